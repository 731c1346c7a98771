//! Tests that single samples and odd histories do not mislead the estimator. They record the counts
//! of turns directly, at a pool with one engine.

use super::*;
use crate::{
    latency::{ObservedEndpoint, PoolLatency},
    load::{Load, Sample},
};

const REPORTED_TOKENS: u32 = 10_000_000;

/// Turns that are all alike.
#[derive(Clone, Copy, Debug)]
struct Turn {
    tokens: u64,
    repeated_percent: u64,
    pause_ms: u64,
}

impl Turn {
    fn normal(random: &mut fastrand::Rng) -> Self {
        Self {
            tokens: random.u64(20_000..100_000),
            repeated_percent: random.u64(60..95),
            pause_ms: random.u64(5000..25_000),
        }
    }

    fn odd(random: &mut fastrand::Rng, tokens_max: u64) -> Self {
        Self {
            tokens: tokens_max >> random.u32(0..10),
            repeated_percent: random.choice([0, 1, 50, 100]).unwrap(),
            pause_ms: random.choice([0, 1, 60_000]).unwrap(),
        }
    }

    fn counts(self) -> ReuseCounts {
        let repeated_tokens = self.tokens * self.repeated_percent / 100;
        let leased = ReuseCounts { leased_tokens: self.tokens, ..ReuseCounts::default() };
        if repeated_tokens == 0 {
            return leased;
        }
        ReuseCounts {
            repeated_tokens,
            returns: 1,
            pause_ms: self.pause_ms,
            pause_ms_squared: self.pause_ms.pow(2),
            own_tokens: repeated_tokens,
            ..leased
        }
    }
}

fn update(estimator: &mut WorkingSetEstimator, endpoint: &Endpoint) -> WorkingSetModel {
    let (cache_blocks, cache_block_tokens) = (Some(REPORTED_TOKENS), Some(1));
    let sample = Sample::new(Load { cache_block_tokens, cache_blocks, ..Load::default() }, now());
    let observed =
        ObservedEndpoint { slot: 0, ready: true, state: &endpoint.0, sample: Some(&sample) };
    estimator.update([observed], &PoolLatency::PRIOR, PickerQueues::default(), now())
}

struct Pool(WorkingSetEstimator, Endpoint);

impl Pool {
    fn new() -> Self {
        let mut pool = Self(WorkingSetEstimator::default(), Endpoint::new());
        pool.record(ReuseCounts::default(), Duration::ZERO);
        pool
    }

    fn record(&mut self, counts: ReuseCounts, time: Duration) -> WorkingSetModel {
        self.1.set().reuse.record(counts);
        advance(time);
        update(&mut self.0, &self.1)
    }

    /// Serves a turn every two seconds. Returns the reuse, the lease time and the context size.
    fn run(&mut self, turn: Turn, turns: u32) -> [f64; 3] {
        let model =
            (0..turns).fold(WorkingSetModel::PRIOR, |_, _| self.record(turn.counts(), 2 * SECOND));
        [model.reuse, model.lease.as_secs_f64(), model.context_tokens]
    }

    /// Serves a turn at a reuse distance of `distance` thousandths of the reported size.
    fn reuse(&mut self, distance: u64, is_hit: bool) -> f64 {
        let is_far =
            self.1.set().capacity_tokens() < Some(distance * u64::from(REPORTED_TOKENS / 1000));
        let mut counts = ReuseCounts::default();
        if is_hit && is_far {
            (counts.far_hits, counts.far_hit_distance) = (1, distance);
        } else if !is_hit && !is_far {
            (counts.near_misses, counts.near_miss_distance) = (1, distance);
        }
        self.record(counts, SECOND / 4).capacity_factor
    }
}

#[track_caller]
fn assert_near(found: [f64; 3], expected: [f64; 3], tolerance: f64, seed: u64) {
    let is_near = |(found, expected): (f64, f64)| (found / expected - 1.0).abs() <= tolerance;
    assert!(found.into_iter().zip(expected).all(is_near), "seed {seed}: {found:?}, {expected:?}");
}

#[test]
fn one_turn_of_any_size_moves_reuse_lease_and_context_by_a_tenth_at_most() {
    for seed in 0..100 {
        let (mut pool, mut random) = (Pool::new(), fastrand::Rng::with_seed(seed));
        let normal = Turn { pause_ms: random.u64(0..25_000), ..Turn::normal(&mut random) };
        let settled = pool.run(normal, 150);
        assert_near(pool.run(Turn::odd(&mut random, u32::MAX.into()), 1), settled, 0.1, seed);
    }
}

#[test]
fn steady_traffic_corrects_reuse_lease_and_context_in_45_minutes() {
    for seed in 0..20 {
        let (mut pool, mut random) = (Pool::new(), fastrand::Rng::with_seed(seed));
        for _ in 0..2 {
            pool.run(Turn::odd(&mut random, 4_000_000), 300);
        }
        let normal = Turn::normal(&mut random);
        assert_near(pool.run(normal, 45 * 30), Pool::new().run(normal, 10), 0.2, seed);
    }
}

#[test]
fn the_capacity_recovers_in_a_minute_and_one_turn_moves_it_by_a_tenth_at_most() {
    for seed in 0..50 {
        let (mut pool, mut random) = (Pool::new(), fastrand::Rng::with_seed(seed));
        let (distance, is_hit) = random.choice([(500, false), (1 << 30, true)]).unwrap();
        for _ in 0..random.u32(0..50) {
            pool.reuse(distance, is_hit);
        }
        let (truth, mut settled) = (random.u64(700..4000), 0.0);
        for _ in 0..240 {
            let distance = random.u64(500..2 * truth);
            settled = pool.reuse(distance, distance <= truth);
        }
        let error = settled * 1000.0 / float(truth) - 1.0;
        assert!(error.abs() <= 0.2, "seed {seed}: {error}");
        let moved = pool.reuse(distance, is_hit) / settled - 1.0;
        assert!(moved.abs() <= 0.101, "seed {seed}: {moved}");
    }
}

#[test]
fn two_pools_learn_from_a_shared_endpoint_which_applies_the_larger_capacity() {
    let (mut first, mut second) = (Pool::new(), WorkingSetEstimator::default());
    for _ in 0..50 {
        first.reuse(2000, true);
    }
    update(&mut second, &first.1);
    let turn = Turn::normal(&mut fastrand::Rng::with_seed(0));
    let models = [first.record(turn.counts(), SECOND), update(&mut second, &first.1)];
    assert!(models.iter().all(|model| model.reuse > 0.5), "{models:?}");
    assert!(first.1.set().capacity_tokens() > Some(19_000_000));
    // The first pool no longer has the endpoint.
    advance(3 * SECOND);
    update(&mut second, &first.1);
    assert_eq!(first.1.set().capacity_tokens(), Some(REPORTED_TOKENS.into()));
}
