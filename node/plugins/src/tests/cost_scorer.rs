//! How `cost-scorer` divides traffic among simulated engines that prefill one prompt at a time.
//!
//! A `PickFixture` is a test pool with one request, built from one `EndpointSpec` per endpoint,
//! such as `unsampled()` for one that was never scraped (see
//! `convoy_picking::scheduling::fixture`).

use std::{
    collections::VecDeque,
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use convoy_picking::endpoints::RequestTracker;

use super::*;

const BLOCK_TOKENS: u32 = 64;

/// The prefill time per token of an engine at full speed.
const TOKEN_TIME: Duration = Duration::from_micros(40);

struct SimulatedPool {
    world: PickFixture,
    estimator: LatencyEstimator,
    engines: Vec<SimulatedEngine>,
}

#[derive(Default)]
struct SimulatedEngine {
    /// Its slowdown factor, where 1 is full speed.
    slowdown: u32,
    /// The pending prefills, with their completion times.
    pending: VecDeque<(RequestTracker, Instant)>,
    requests: u32,
    tokens: u32,
}

impl SimulatedPool {
    fn of(slowdown: &[u32]) -> Self {
        let engine = |&slowdown| SimulatedEngine { slowdown, ..SimulatedEngine::default() };
        Self {
            world: PickFixture::of(&vec![kv_used(0.0); slowdown.len()]),
            estimator: LatencyEstimator::default(),
            engines: slowdown.iter().map(engine).collect(),
        }
    }

    /// Sends a prompt to the engine with the lowest cost, and returns that engine.
    fn send(&mut self, blocks: u32) -> usize {
        self.world.prompt = Some((blocks, BLOCK_TOKENS));
        let (world, scores) = (&self.world, scores(&self.world, "cost-scorer", ""));
        // Ties go to the engine with the fewest requests, like random tie-breaking on average.
        let rank = |&at: &usize| (scores[at].to_bits(), u32::MAX - self.engines[at].requests);
        let best = (0..scores.len()).max_by_key(rank).unwrap();
        let uncached = (blocks - world.matched[best]) * BLOCK_TOKENS;
        let tracker = self.start(best, PrefillWork::new(uncached, blocks * BLOCK_TOKENS));
        let engine = &mut self.engines[best];
        let begins_at = engine.pending.back().map_or(world.now, |&(_, done_at)| done_at);
        let time = (Duration::from_millis(10) + TOKEN_TIME * uncached) * engine.slowdown;
        engine.pending.push_back((tracker, begins_at + time));
        engine.requests += 1;
        engine.tokens += uncached;
        best
    }

    fn advance(&mut self, time: Duration) {
        let world = &mut self.world;
        world.now += time;
        for engine in &mut self.engines {
            while let Some((mut tracker, at)) =
                engine.pending.pop_front_if(|(_, at)| *at <= world.now)
            {
                tracker.on_tokens(1, at);
            }
        }
        world.latency = self.estimator.update(world.view.observed(), world.now);
    }

    /// Sends a streaming request to an engine, without a pick.
    fn start(&self, engine: usize, work: PrefillWork) -> RequestTracker {
        let (world, state) = (&self.world, &self.world.view.members[engine].endpoint.state);
        let estimate = state.latency.estimate(work, 0, &world.latency, world.now);
        RequestTracker::start(state, state, estimate, true, 1, world.now, || {
            PickFixture::of(&[]).now
        })
    }

    /// Records a response of 101 tokens that begins now.
    fn respond(&self, engine: usize, ttft: Duration, tpot: Duration) {
        let mut tracker = self.start(engine, PrefillWork::new(64, 64));
        tracker.on_tokens(1, self.world.now + ttft);
        tracker.on_end(Some(101), self.world.now + ttft + 100 * tpot);
    }

    fn requests(&self) -> Vec<u32> {
        self.engines.iter().map(|engine| engine.requests).collect()
    }
}

/// Sends 160 requests, `pause` apart, whose system prompt only the first of eight engines has
/// cached. Returns the requests per engine.
fn hot_prefix_requests(pause: Duration) -> Vec<u32> {
    let (mut pool, system_blocks) = (SimulatedPool::of(&[1; 8]), 32);
    pool.world.matched[0] = system_blocks;
    for _ in 0..160 {
        let picked = pool.send(system_blocks + 1);
        pool.world.matched[picked] = system_blocks;
        pool.advance(pause);
    }
    pool.requests()
}

#[test]
fn a_hot_prefix_stays_on_one_engine_while_there_is_no_backlog() {
    assert_eq!(hot_prefix_requests(Duration::from_millis(20)), [160, 0, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn a_hot_prefix_spreads_when_the_backlog_costs_more_than_a_new_prefill() {
    let requests = hot_prefix_requests(Duration::ZERO);
    assert!(requests.iter().all(|requests| (16..=30).contains(requests)), "{requests:?}");
}

/// A pool with one half-speed engine, after Poisson arrivals of `blocks` at the utilization `load`.
fn busy_pool(blocks: RangeInclusive<u32>, load: f64) -> SimulatedPool {
    let (mut pool, mut random) = (SimulatedPool::of(&[1, 1, 1, 2]), fastrand::Rng::with_seed(1));
    // A prompt of 35 blocks takes 0.1 s, so the pool can prefill 35 of them per second.
    for _ in 0..10_000 {
        pool.send(random.u32(blocks.clone()));
        pool.advance(Duration::from_secs_f64(-(1.0 - random.f64()).ln() / (35.0 * load)));
    }
    pool
}

#[test]
fn a_half_speed_engine_gets_half_the_requests_or_fewer_below_full_load() {
    for (load, expected) in [(1.0, 0.45..0.55), (0.9, 0.2..0.45)] {
        let requests = busy_pool(35..=35, load).requests();
        let share = f64::from(requests[3]) / f64::from(requests[0]);
        assert!(expected.contains(&share), "{requests:?} at {load}");
    }
}

#[test]
fn a_slow_engine_gets_the_shorter_prompts() {
    let pool = busy_pool(1..=69, 0.9);
    let [fast, slow] = [0, 3].map(|at| pool.engines[at].tokens / pool.engines[at].requests);
    assert!(slow < fast / 2, "{slow} and {fast} tokens on average");
}

/// The engine picked for a prompt with 0.4 s of prefill, which only `warm` has cached.
fn pick_between(
    warm: EndpointSpec,
    other: EndpointSpec,
    prepare: impl Fn(&mut PickFixture),
) -> usize {
    let mut pool = SimulatedPool::of(&[1, 1]);
    pool.world = PickFixture::of(&[warm.with_match(150), other]);
    prepare(&mut pool.world);
    pool.advance(Duration::from_secs(1));
    pool.send(150)
}

/// An engine with these running and waiting requests, and negligible KV cache usage.
fn engine(running: u32, waiting: u32) -> EndpointSpec {
    loaded(engine_load(running, waiting))
}

fn engine_load(running: u32, waiting: u32) -> Load {
    let (running_requests, waiting_requests) = (Some(running), Some(waiting));
    Load { running_requests, waiting_requests, kv_used_ratio: Some(0.0), ..Load::default() }
}

#[test]
fn a_hot_prefix_spreads_when_its_requests_crowd_one_batch() {
    // Rows are (running on the warm engine, running on the other, expected pick).
    for (warm, other, expected) in [(6, 0, 0), (14, 0, 1), (40, 20, 0), (60, 20, 1)] {
        let picked = pick_between(engine(warm, 0), engine(other, 0), |_| {});
        assert_eq!(picked, expected, "{warm} and {other}");
    }
}

#[test]
fn crowding_is_judged_among_the_candidates_not_the_whole_pool() {
    let mut rows = vec![engine(40, 0).with_match(150), engine(20, 0)];
    rows.resize(8, engine(0, 0));
    let mut world = PickFixture::of(&rows);
    world.prompt = Some((150, BLOCK_TOKENS));
    world.latency = LatencyEstimator::default().update(world.view.observed(), world.now);
    let mut scores = [0.0; 2];
    let plugin = role!("cost-scorer", "", Scorer);
    plugin.score(&world.context(), &world.candidates()[..2], &mut scores);
    assert!(scores[0] > scores[1], "{scores:?}");
}

#[test]
fn a_hot_prefix_spreads_when_requests_wait_for_a_batch_slot() {
    let sent_a_second_ago = |world: &mut PickFixture| {
        let latency = &world.view.members[0].endpoint.state.latency;
        latency.prefill_started(PrefillWork::new(64, 9600), world.now);
    };
    assert_eq!(pick_between(engine(4, 1), engine(0, 0), sent_a_second_ago), 1);
    assert_eq!(pick_between(engine(5, 0), engine(0, 0), sent_a_second_ago), 0);
}

#[test]
fn a_hot_prefix_spreads_before_the_learned_batch_size_is_reached() {
    for (running, expected) in [(3, 0), (4, 1)] {
        let mut pool = SimulatedPool::of(&[1, 1]);
        pool.world = PickFixture::of(&[engine(4, 1).with_match(150), engine(0, 0)]);
        for _ in 0..5 {
            let scrape = Sample::new(engine_load(4, 1), pool.world.now);
            pool.world.view.members[0].sample = Some(Arc::new(scrape));
            pool.advance(Duration::from_millis(500));
        }
        for (member, running) in pool.world.view.members.iter_mut().zip([running, 0]) {
            let load = engine_load(running, 0);
            member.sample = Some(Arc::new(Sample::new(load, pool.world.now)));
        }
        pool.advance(Duration::from_millis(100));
        assert_eq!(pool.send(150), expected, "with {running} running");
    }
}

#[test]
fn a_hot_prefix_spreads_when_a_short_queue_for_batch_slots_persists() {
    for (rounds, expected) in [(1, 0), (10, 1)] {
        let mut pool = SimulatedPool::of(&[1, 1]);
        pool.world = PickFixture::of(&[engine(4, 1).with_match(150), engine(0, 0)]);
        let (warm, work) =
            (pool.world.view.members[0].endpoint.state.clone(), PrefillWork::new(64, 9600));
        warm.latency.prefill_started(work, pool.world.now);
        // Whenever a request gets a batch slot, the next one is already waiting.
        for _ in 0..rounds {
            pool.advance(Duration::from_millis(100));
            warm.latency.prefill_started(work, pool.world.now);
            warm.latency.prefill_finished(work, pool.world.now);
        }
        assert_eq!(pool.send(150), expected, "after {rounds} rounds");
    }
}

#[test]
fn a_slow_engine_does_not_idle_beside_a_busy_pool() {
    let mut pool = SimulatedPool::of(&[1, 2]);
    let [fast, slow] = [0, 1].map(|at| &pool.world.view.members[at].endpoint.state.latency);
    fast.prefill_started(PrefillWork::new(30_000, 30_000), pool.world.now);
    slow.set_slowdown_factor(2.0);
    pool.world.latency.decode_slowdown = 15.0;
    assert_eq!(pool.send(150), 1);
}

const TTFT: Duration = Duration::from_millis(12);
const TPOT: Duration = Duration::from_millis(10);

#[test]
fn a_cache_that_long_responses_have_filled_is_avoided() {
    let filled = |used| engine(4, 0).with_kv_cache(1000, used);
    let short_prompts = |world: &mut PickFixture| {
        world.view.members[0].endpoint.state.latency.add_kv_tokens(100);
        world.view.members[1].endpoint.state.latency.add_kv_tokens(400);
    };
    assert_eq!(pick_between(filled(0.97), filled(0.05), short_prompts), 1);
}

#[test]
fn of_two_idle_engines_the_one_that_decodes_faster_wins() {
    for (tpot_ms, ties) in [(55, false), (20, false), (12, true)] {
        let mut pool = SimulatedPool::of(&[1, 1]);
        for _ in 0..4 {
            pool.respond(0, TTFT, Duration::from_millis(tpot_ms));
            pool.respond(1, TTFT, TPOT);
            pool.advance(Duration::from_millis(100));
        }
        let scores = scores(&pool.world, "cost-scorer", "");
        assert_eq!((scores[0] > 0.98, scores[1] > 0.98), (ties, true), "at {tpot_ms} ms");
    }
}

/// Each engine has 16 batch slots. No response ends, and no scrape shows a queue.
#[test]
fn no_batch_fills_up_beside_an_idle_engine() {
    let (mut pool, system_blocks) = (SimulatedPool::of(&[1; 8]), 32);
    pool.world = PickFixture::of(&vec![engine(0, 0); 8]);
    for _ in 0..160 {
        let picked = pool.send(system_blocks + 1);
        pool.world.matched[picked] = system_blocks;
        pool.world.view.members[picked].endpoint.state.load.request_started(1, 64);
        pool.advance(Duration::from_millis(20));
        for member in &mut pool.world.view.members {
            member.sample = Some(Arc::new(Sample::new(engine_load(0, 0), pool.world.now)));
        }
        let requests = pool.requests();
        assert!(requests[picked] <= 16 || !requests.contains(&0), "{requests:?}");
    }
    assert_eq!(pool.requests(), [20; 8]);
}

#[test]
fn a_burst_spreads_before_it_makes_a_batch_far_larger_than_any_seen() {
    for (largest, expected) in [(7, 1), (30, 0)] {
        let mut pool = SimulatedPool::of(&[1, 1]);
        pool.world = PickFixture::of(&[engine(largest, 0).with_match(150), engine(6, 0)]);
        for running in [largest, 14] {
            let scrape = Sample::new(engine_load(running, 0), pool.world.now);
            pool.world.view.members[0].sample = Some(Arc::new(scrape));
            pool.advance(Duration::from_millis(500));
        }
        assert_eq!(pool.send(150), expected, "after a batch of {largest}");
    }
}

#[test]
fn a_scraped_queue_counts_even_if_no_prefill_is_pending() {
    assert_eq!(pick_between(engine(16, 16), engine(15, 0), |_| {}), 1);
}

#[test]
fn an_engine_with_stale_metrics_keeps_its_conversations_while_it_responds() {
    // Rows are (cached blocks, whether it has responded, whether a response is overdue, pick).
    let rows =
        [(30, true, false, 0), (30, false, false, 1), (30, true, true, 1), (0, true, false, 1)];
    for (cached, has_responded, is_overdue, expected) in rows {
        let mut pool = SimulatedPool::of(&[1, 1]);
        pool.world = PickFixture::of(&[engine(0, 0).stale().with_match(cached), engine(0, 0)]);
        if has_responded {
            pool.respond(0, TTFT, Duration::ZERO);
        }
        // A request that its client has cancelled is not overdue.
        drop(pool.start(0, PrefillWork::new(64, 64)));
        let _waiting = is_overdue.then(|| pool.start(0, PrefillWork::new(64, 64)));
        pool.advance(Duration::from_secs(1));
        assert_eq!(pool.send(31), expected, "{cached}, {has_responded} and {is_overdue}");
    }
}

#[test]
fn without_any_metrics_the_load_is_what_is_in_flight() {
    for (in_flight, expected) in [(6, 0), (14, 1)] {
        let warm = unscraped().with_requests(in_flight, 0);
        assert_eq!(
            pick_between(warm, unscraped(), |world| {
                let latency = &world.view.members[0].endpoint.state.latency;
                for _ in 0..in_flight {
                    latency.prefill_finished(PrefillWork::new(0, 0), world.now);
                }
            }),
            expected
        );
    }
}
