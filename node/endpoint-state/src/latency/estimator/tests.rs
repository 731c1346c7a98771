//! Tests of the estimates for simulated engines of known speed. A failing property names its seed.

use fastrand::Rng;

use super::*;
use crate::{
    latency::{DecodeSample, LatencyModel, PrefillWork, RequestTracker},
    load::Load,
};

const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(100);

struct Pool {
    engines: Vec<Arc<EndpointState>>,
    estimator: LatencyEstimator,
    /// The scrape of the first engine.
    scrape: Option<Sample>,
    model: PoolLatency,
    now: Instant,
}

/// The true seconds per prompt, token and unit of attention cost, and the TPOT.
#[derive(Clone, Copy, Debug)]
struct Engine([f64; 3], f64);

const GPU: Engine = Engine([0.02, 0.000_1, 0.000_001_3], 0.01);

impl Engine {
    fn prefill_s(self, tokens: u32) -> f64 {
        let [per_prompt_s, per_token_s, per_attention_s] = self.0;
        PoolLatency { per_prompt_s, per_token_s, per_attention_s, ..PoolLatency::PRIOR }
            .prefill_s(prompt(tokens))
    }

    fn slower(self, factor: f64) -> Self {
        Self(self.0.map(|time_s| time_s * factor), self.1 * factor)
    }
}

fn prompt(tokens: u32) -> PrefillWork {
    PrefillWork::new(tokens, tokens)
}

fn log_uniform(random: &mut Rng, low: f64, high: f64) -> f64 {
    low * (high / low).powf(random.f64())
}

fn any_tokens(random: &mut Rng) -> u32 {
    random.u32(1..4_000_000) >> random.u32(0..20)
}

#[track_caller]
fn assert_within(share: f64, actual: &[f64], expected: &[f64], seed: u64) {
    let is_close = |(actual, expected): (&f64, &f64)| (actual - expected).abs() <= share * expected;
    assert!(actual.iter().zip(expected).all(is_close), "seed {seed}: {actual:?}, not {expected:?}");
}

impl Pool {
    fn new(engines: usize) -> Self {
        Self::of((0..engines).map(|_| Arc::default()).collect())
    }

    fn of(engines: Vec<Arc<EndpointState>>) -> Self {
        let (estimator, now) = (LatencyEstimator::default(), convoy_runtime::clock::now());
        let mut pool = Self { engines, estimator, scrape: None, model: PoolLatency::PRIOR, now };
        pool.advance(Duration::ZERO);
        pool
    }

    fn engine(&self, index: usize) -> &LatencyModel {
        &self.engines[index].latency
    }

    fn start(&self, index: usize, tokens: u32, is_streamed: bool) -> RequestTracker {
        let state = &self.engines[index];
        let estimate = state.latency.estimate(prompt(tokens), tokens, &self.model, self.now);
        let clock = convoy_runtime::clock::now;
        RequestTracker::start(state, state, estimate, is_streamed, 1, self.now, clock)
    }

    /// Records a whole streamed response of 101 tokens that begins now.
    fn respond(&self, index: usize, tokens: u32, ttft_s: f64, tpot_s: f64) {
        let mut tracker = self.start(index, tokens, true);
        tracker.on_tokens(1, self.now + SECOND.mul_f64(ttft_s));
        tracker.on_end(Some(101), self.now + SECOND.mul_f64(ttft_s + 100.0 * tpot_s));
    }

    /// Gives each engine one request a second, and adds 5 % of noise to its times.
    fn serve(&mut self, engines: &[Engine], seconds: u32, random: &mut Rng) {
        for _ in 0..seconds {
            for (index, engine) in engines.iter().enumerate() {
                let (tokens, noise) = (random.u32(500..4000), log_uniform(random, 0.95, 1.05));
                self.respond(index, tokens, engine.prefill_s(tokens) * noise, engine.1 * noise);
            }
            self.advance(SECOND);
        }
    }

    fn advance(&mut self, time: Duration) {
        self.now += time;
        let observed = |(slot, state)| {
            let sample = if slot == 0 { self.scrape.as_ref() } else { None };
            ObservedEndpoint { slot, ready: true, state, sample }
        };
        self.model = self.estimator.update((0..).zip(&self.engines).map(observed), self.now);
    }

    fn slowdown_factors(&self) -> Vec<f64> {
        self.engines.iter().map(|engine| engine.latency.slowdown_factor()).collect()
    }

    fn speeds(&self) -> Vec<RelativeSpeed> {
        self.engines.iter().map(|engine| engine.latency.priced_speed(&self.model)).collect()
    }

    /// The predicted times of three prompts, the output length, and each engine's slowdown factor
    /// and TPOT, given that of the fastest.
    fn estimates(&self, tpot_s: f64) -> Vec<f64> {
        let mut all =
            [1000, 2000, 3500].map(|tokens| self.model.prefill_s(prompt(tokens))).to_vec();
        all.push(self.model.output_tokens);
        all.extend(
            self.speeds().iter().flat_map(|it| [it.slowdown_factor, tpot_s + it.extra_tpot_s]),
        );
        all
    }
}

/// Three engines of a random speed, the last three times slower, and their true estimates.
fn random_engines(random: &mut Rng) -> ([Engine; 3], Vec<f64>) {
    let per_token_s = log_uniform(random, 0.000_1, 0.002);
    let prefill =
        [log_uniform(random, 0.005, 0.05), per_token_s, per_token_s * random.f64() / 20.0];
    let engine = Engine(prefill, log_uniform(random, 0.005, 0.1));
    let mut truth = [1000, 2000, 3500].map(|tokens| engine.prefill_s(tokens)).to_vec();
    truth.extend([101.0, 1.0, engine.1, 1.0, engine.1, 3.0, 3.0 * engine.1]);
    ([engine, engine, engine.slower(3.0)], truth)
}

#[test]
fn one_response_moves_no_settled_fit_slowdown_factor_tpot_or_length_by_more_than_a_tenth() {
    for seed in 0..100 {
        let (mut pool, mut random) = (Pool::new(3), Rng::with_seed(seed));
        let (engines, _) = random_engines(&mut random);
        pool.serve(&engines, random.u32(60..80), &mut random);
        let before = pool.estimates(engines[0].1);
        let mut tracker = pool.start(random.usize(..3), any_tokens(&mut random), seed % 4 > 0);
        let first_token_at = pool.now + SECOND.mul_f64(log_uniform(&mut random, 1e-6, 1e3));
        tracker.on_tokens(1, first_token_at);
        let decode = SECOND.mul_f64(log_uniform(&mut random, 1e-6, 1e3));
        tracker.on_end(Some(any_tokens(&mut random).into()), first_token_at + decode);
        drop(tracker);
        pool.advance(TICK);
        assert_within(0.1, &pool.estimates(engines[0].1), &before, seed);
    }
}

#[test]
fn a_minute_of_traffic_corrects_the_fit_slowdown_factors_and_tpots_after_any_history() {
    for seed in 0..100 {
        let (mut pool, mut random) = (Pool::new(3), Rng::with_seed(seed));
        for _ in 0..random.u32(1..6) {
            let mut any = |low, high| log_uniform(&mut random, low, high);
            let odd = Engine([any(1e-5, 100.0), any(1e-9, 0.1), any(1e-12, 1e-4)], any(1e-6, 10.0));
            let (noise, engines) = (any(1.0, 1000.0), random.usize(1..=3));
            for _ in 0..random.u32(1..100) {
                let (tokens, noise) =
                    (any_tokens(&mut random), log_uniform(&mut random, 1.0, noise));
                pool.respond(
                    random.usize(..engines),
                    tokens,
                    odd.prefill_s(tokens) * noise,
                    odd.1 * noise,
                );
                pool.advance(TICK);
            }
        }
        let (engines, truth) = random_engines(&mut random);
        pool.serve(&engines, 60, &mut random);
        assert_within(0.2, &pool.estimates(engines[0].1), &truth, seed);
    }
}

#[test]
fn the_arrival_rate_ignores_one_burst_and_forgets_any_history() {
    for seed in 0..100 {
        let (mut rate, mut random) = (ArrivalRate::default(), Rng::with_seed(seed));
        let mut now = convoy_runtime::clock::now();
        let mut update = |requests| {
            now += TICK;
            rate.update(requests, now)
        };
        for _ in 0..seed * 5 {
            update(random.u64(..) >> random.u32(0..64));
        }
        let settled = (0..600).map(|_| update(random.u64(0..=4))).fold(0.0, |_, last| last);
        assert_within(0.2, &[settled], &[20.0], seed);
        assert_within(0.1, &[update(random.u64(..) >> random.u32(0..64))], &[settled], seed);
    }
}

#[test]
fn the_decode_slowdown_ignores_one_update_and_forgets_any_history() {
    for seed in 0..100 {
        let (mut slowdown, mut random) = (DecodeSlowdown::default(), Rng::with_seed(seed));
        let any = |random: &mut Rng| {
            (random.f64().round(), SECOND.mul_f64(log_uniform(random, 1e-3, 1e3)))
        };
        for _ in 0..seed * 5 {
            let (share, elapsed) = any(&mut random);
            slowdown.update(share, elapsed);
        }
        let share = 0.8 * random.f64();
        let settled = (0..600).map(|_| slowdown.update(share, TICK)).fold(0.0, |_, last| last);
        assert_within(0.2, &[settled], &[1.0 / (1.0 - share)], seed);
        let (share, elapsed) = any(&mut random);
        assert_within(0.1, &[slowdown.update(share, elapsed)], &[settled], seed);
    }
}

#[test]
fn bunched_chunks_and_a_paused_picker_change_nothing() {
    let (mut pool, mut random) = (Pool::new(2), Rng::with_seed(1));
    pool.serve(&[GPU; 2], 10, &mut random);
    for pause in [Duration::ZERO, 8 * TICK] {
        for _ in 0..20 {
            let mut tracker = pool.start(0, 1000, true);
            for _ in 0..40 {
                tracker.on_tokens(1, pool.now + pause);
            }
            tracker.on_end(Some(40), pool.now + pause);
        }
        pool.advance(pause + TICK);
        assert_eq!(pool.speeds(), [RelativeSpeed::default(); 2]);
        assert_within(0.01, &[pool.model.decode_slowdown], &[1.0], 1);
    }
}

#[test]
fn neither_a_long_non_streaming_response_nor_a_warm_up_makes_an_engine_slow() {
    for (is_streamed, time) in [(false, 60 * SECOND), (true, 5 * SECOND)] {
        let (mut pool, mut random) = (Pool::new(3), Rng::with_seed(1));
        let mut tracker = pool.start(2, 100, is_streamed);
        tracker.on_tokens(1, pool.now + time);
        tracker.on_end(Some(1000), pool.now + time);
        pool.advance(time);
        for _ in 0..10 {
            pool.serve(&[GPU; 3], 1, &mut random);
            assert_eq!(pool.speeds(), [RelativeSpeed::default(); 3]);
        }
    }
}

#[test]
fn non_streaming_responses_alone_teach_the_fit_and_the_tpot() {
    let (mut pool, mut random, cpu) = (Pool::new(2), Rng::with_seed(1), GPU.slower(10.0));
    for _ in 0..100 {
        let (tokens, output) = (random.u32(50..4000), random.u32(1..200));
        let time = SECOND.mul_f64(cpu.prefill_s(tokens) + cpu.1 * f64::from(output));
        pool.start(0, tokens, false).on_end(Some(output.into()), pool.now + time);
        pool.advance(time);
    }
    assert_within(0.2, &[pool.model.prefill_s(prompt(2000))], &[cpu.prefill_s(2000)], 1);
    for _ in 0..3 {
        pool.start(1, 100, false).on_end(Some(100), pool.now + 50 * SECOND);
        pool.advance(50 * SECOND);
    }
    assert_within(0.2, &[pool.speeds()[1].extra_tpot_s], &[0.4], 1);
}

#[test]
fn the_first_engine_to_respond_is_not_blamed_for_a_wrong_prior() {
    let mut pool = Pool::new(2);
    for engines in [1, 2] {
        pool.serve(&vec![GPU.slower(100.0); engines], 5, &mut Rng::with_seed(1));
        assert_eq!(pool.slowdown_factors(), [1.0; 2]);
    }
}

#[test]
fn the_same_engines_do_not_differ_by_their_load() {
    for (kv_used, stalled_ms, tpot_ms) in
        [(0.9, 0, 40), (0.0, 1500, 25), (0.0, 9000, 100), (0.9, 0, 10)]
    {
        let mut pool = Pool::new(2);
        pool.scrape =
            Some(Sample::new(Load { kv_used_ratio: Some(kv_used), ..Load::default() }, pool.now));
        for _ in 0..10 {
            let (time_us, stalled_us) = (tpot_ms * 100_000, stalled_ms * 1000);
            pool.engine(0).record_sample(DecodeSample { time_us, stalled_us, tokens: 100 });
            pool.respond(1, 100, 0.02, 0.01);
            pool.advance(SECOND);
        }
        assert_eq!(pool.speeds(), [RelativeSpeed::default(); 2], "at {tpot_ms} ms");
    }
}

#[test]
fn a_slow_engine_is_probed_with_one_request_at_a_time_until_it_has_recovered() {
    let (mut pool, mut random) = (Pool::new(2), Rng::with_seed(1));
    pool.serve(&[GPU, GPU.slower(5.0)], 10, &mut random);
    for _ in 0..2 {
        pool.serve(&[GPU], 10, &mut random);
        assert!(pool.speeds()[1].slowdown_factor > 4.0, "{:?}", pool.speeds());
        pool.serve(&[GPU], 6, &mut random);
        assert_eq!(pool.speeds()[1], RelativeSpeed::default());
        pool.respond(1, 1000, GPU.prefill_s(1000), GPU.1);
        assert!(pool.speeds()[1].extra_tpot_s > 0.03, "{:?}", pool.speeds());
        pool.advance(SECOND);
    }
    pool.serve(&[GPU; 2], 1, &mut random);
    assert_eq!(pool.speeds(), [RelativeSpeed::default(); 2]);
}

#[test]
fn long_prompts_are_learned_from_an_engine_that_is_never_idle() {
    let (mut pool, dense) = (Pool::new(1), Engine([0.005, 0.000_025, 0.000_001_3], 0.01));
    pool.serve(&[dense], 100, &mut Rng::with_seed(1));
    let mut queue: Vec<_> = (0..5).map(|_| pool.start(0, 200_000, true)).collect();
    for tracker in &mut queue[..3] {
        pool.now += SECOND.mul_f64(dense.prefill_s(200_000));
        tracker.on_tokens(1, pool.now);
        pool.advance(Duration::ZERO);
    }
    assert_within(0.2, &[pool.model.prefill_s(prompt(200_000))], &[dense.prefill_s(200_000)], 1);
    assert_eq!(pool.engine(0).queueing_delay(&pool.model, pool.now), None);
}

#[test]
fn neither_a_hanging_request_nor_a_wait_for_a_batch_slot_is_taken_for_prefill() {
    let (mut pool, mut random) = (Pool::new(2), Rng::with_seed(1));
    pool.serve(&[GPU; 2], 30, &mut random);
    let before = pool.estimates(GPU.1);
    let _hanging = pool.start(1, 10, true);
    for _ in 0..30 {
        let load = Load { running_requests: Some(4), waiting_requests: Some(4), ..Load::default() };
        pool.scrape = Some(Sample::new(load, pool.now));
        pool.advance(3 * SECOND);
        pool.respond(0, 1000, 2.0, GPU.1);
        pool.respond(1, 1000, GPU.prefill_s(1000), GPU.1);
    }
    assert_within(0.01, &pool.estimates(GPU.1), &before, 1);
    // Responses take a second, so one of the four slots is freed every quarter of a second.
    assert_within(0.1, &[pool.engine(0).batch_slot_wait_s(5).unwrap()], &[0.5], 1);
}

#[test]
fn pools_that_share_endpoints_both_learn() {
    let (mut first, mut random) = (Pool::new(2), Rng::with_seed(1));
    let (mut second, mut subset) =
        (Pool::of(first.engines.clone()), Pool::of(first.engines[1..].to_vec()));
    for _ in 0..30 {
        first.serve(&[GPU, GPU.slower(3.0)], 1, &mut random);
        second.advance(SECOND);
        subset.advance(SECOND);
    }
    assert_within(0.2, &[second.model.prefill_s(prompt(2000))], &[GPU.prefill_s(2000)], 1);
    assert_within(0.2, &first.slowdown_factors(), &[1.0, 3.0], 1);
}
