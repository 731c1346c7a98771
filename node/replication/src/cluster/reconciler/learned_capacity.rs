//! Learns a model server's effective prefix cache size, as a factor of the size that it reports.
//!
//! The cache is smaller if others share it, and larger with offloading to memory or disk. If the
//! index overestimates it, it predicts hits that miss. If it underestimates it, it routes prompts
//! away from where they are cached, which costs more.
//!
//! An LRU cache evicts old tokens first, so a multiplicative controller compares two hit rates:
//!
//! ```text
//! ratio = (actual / predicted hits of old tokens) / (the same for young tokens)
//! ratio < 0.5                     factor *= 0.92
//! ratio ≥ 0.9, and index is full  factor *= 1.1
//! ```
//!
//! *Old* tokens are in the older half of the index's LRU. A low hit rate overall says nothing about
//! the size: models with recurrent layers can reuse a prefix only at a few positions.
//!
//! One response can decide one step at most, so it moves the factor by a tenth at most. A step needs
//! hits on old tokens, and evictions are final, so recovery takes longer than a minute: with enough
//! such hits, any factor comes to between 0.9 and 1.4 times the true one within five minutes.

use std::time::{Duration, Instant};

use convoy_picking::endpoints::CacheHits;

/// The predicted old tokens that the pool needs for a step.
const OLD_TOKENS_MIN: u64 = 25_000;

/// Shrinking needs more evidence: a few long prompts can miss by chance, and evictions are final.
const OLD_TOKENS_MIN_TO_SHRINK: u64 = 200_000;

/// The weight of the pool's hit rate as the prior of an endpoint's.
const PRIOR_TOKENS: f64 = 25_000.0;

const SHRINK_BELOW: f64 = 0.5;

const GROW_FROM: f64 = 0.9;

/// Below this, the server does not report its cache hits, or has almost none.
const YOUNG_HIT_RATE_MIN: f64 = 0.02;

const SHRINK: f64 = 0.92;
const GROW: f64 = 1.1;

const FACTOR_MIN: f64 = 0.05;
const FACTOR_MAX: f64 = 8.0;

/// A new leader relearns smaller factors. They may only show that the previous leader had another
/// estimate of the bytes per token.
const RESUMED_MIN: f64 = 1.5;

/// The time between steps, so that evicted prompts have a chance to be requested again.
const LEARN_INTERVAL: Duration = Duration::from_secs(5);

/// The learned factor of one endpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct LearnedCapacity {
    factor: f64,
    is_resumed: bool,
    /// A previous leader's capacity in blocks, until it can be converted to a factor; otherwise 0.
    inherited: u32,
    /// The cache hit counters of the endpoint and of the pool at the last step.
    learned: (CacheHits, CacheHits),
    /// `None` before the first observation, which only sets the baseline.
    learned_at: Option<Instant>,
}

impl Default for LearnedCapacity {
    fn default() -> Self {
        Self {
            factor: 1.0,
            is_resumed: false,
            inherited: 0,
            learned: Default::default(),
            learned_at: None,
        }
    }
}

impl LearnedCapacity {
    /// Resumes from the capacity that the Raft log had at the first call (`logged`).
    ///
    /// Its ratio to the `reported` one is a factor only once the bytes per token have settled, which
    /// a restarted replica must learn again. Until then the logged capacity stays in effect.
    pub(super) fn resume(&mut self, logged: Option<u32>, reported: u32, is_settled: bool) {
        if !std::mem::replace(&mut self.is_resumed, true) {
            self.inherited = logged.filter(|&logged| logged > reported).unwrap_or(0);
        }
        if is_settled {
            let factor =
                f64::from(std::mem::take(&mut self.inherited)) / f64::from(reported.max(1));
            if factor >= RESUMED_MIN {
                self.factor = (self.factor * factor).min(FACTOR_MAX);
            }
        }
    }

    /// Drops an inherited capacity, because a restarted engine may have another size.
    pub(super) fn engine_restarted(&mut self) {
        self.inherited = 0;
    }

    /// Updates the factor from the cumulative hit counters of the endpoint and of the pool. It
    /// grows only if the index has filled the endpoint's capacity.
    pub(super) fn observe(&mut self, own: CacheHits, pool: CacheHits, is_full: bool, now: Instant) {
        let Some(learned_at) = self.learned_at else {
            (self.learned, self.learned_at) = ((own, pool), Some(now));
            return;
        };
        let (own_before, pool_before) = self.learned;
        let is_due = now.saturating_duration_since(learned_at) >= LEARN_INTERVAL;
        let recent = (own.since(own_before), pool.since(pool_before));
        if !is_due || recent.1.old_predicted < OLD_TOKENS_MIN {
            return;
        }
        if let Some(ratio) = old_to_young_ratio(recent.0, recent.1) {
            if ratio < SHRINK_BELOW {
                if recent.1.old_predicted < OLD_TOKENS_MIN_TO_SHRINK {
                    return;
                }
                self.factor = (self.factor * SHRINK).max(FACTOR_MIN);
            } else if ratio >= GROW_FROM && is_full {
                self.factor = (self.factor * GROW).min(FACTOR_MAX);
            }
        }
        (self.learned, self.learned_at) = ((own, pool), Some(now));
    }

    /// Scales a reported cache size by the learned factor.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and the factor is positive"
    )]
    pub(super) fn scale(self, reported: u32) -> u32 {
        let (reported, inherited) = (f64::from(reported), f64::from(self.inherited));
        let blocks = reported.max(inherited) * self.factor;
        (blocks.min(inherited.max(reported * FACTOR_MAX)) as u32).max(1)
    }
}

/// The hit rate of old tokens relative to young ones, or `None` if young ones hardly ever hit.
fn old_to_young_ratio(own: CacheHits, pool: CacheHits) -> Option<f64> {
    let young = |cached: CacheHits| {
        let predicted = cached.predicted.saturating_sub(cached.old_predicted);
        (predicted, cached.actual.saturating_sub(cached.old_actual))
    };
    let old = |cached: CacheHits| (cached.old_predicted, cached.old_actual);
    let (old, young) =
        (smoothed_hit_rate(old(own), old(pool)), smoothed_hit_rate(young(own), young(pool)));
    (young >= YOUNG_HIT_RATE_MIN).then_some(old / young)
}

/// An endpoint's hit rate, with the pool's rate as a prior.
#[expect(clippy::cast_precision_loss, reason = "a rate needs no more than 52 bits")]
fn smoothed_hit_rate(
    (predicted, actual): (u64, u64),
    (pool_predicted, pool_actual): (u64, u64),
) -> f64 {
    let in_pool =
        if pool_predicted == 0 { 1.0 } else { pool_actual as f64 / pool_predicted as f64 };
    (actual as f64 + in_pool * PRIOR_TOKENS) / (predicted as f64 + PRIOR_TOKENS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use convoy_runtime::clock;

    /// Counters for 100,000 predicted old and as many young tokens, at these hit percentages.
    fn hits(old: u64, young: u64) -> CacheHits {
        CacheHits {
            predicted: 200_000,
            actual: 1000 * (old + young),
            old_predicted: 100_000,
            old_actual: 1000 * old,
        }
    }

    /// The capacity learned for 1,000 reported blocks, if each step adds `own` and `pool`.
    fn learned(steps: u32, own: CacheHits, pool: CacheHits, is_full: bool) -> u32 {
        let (began_at, mut capacity) = (clock::now(), LearnedCapacity::default());
        let mut all = (CacheHits::default(), CacheHits::default());
        for step in 0..=steps {
            capacity.observe(all.0, all.1, is_full, began_at + LEARN_INTERVAL * step);
            all = (all.0.plus(own), all.1.plus(pool));
        }
        capacity.scale(1000)
    }

    #[track_caller]
    fn check(steps: u32, cached: CacheHits, expected: u32) {
        assert_eq!(learned(steps, cached, cached, true), expected, "{cached:?}");
    }

    #[test]
    fn misses_of_old_prompts_shrink_the_capacity() {
        check(1, hits(0, 100), 1000);
        check(2, hits(0, 100), 920);
        check(4, hits(40, 100), 846);
        check(100, hits(0, 100), 50);
        check(5, hits(80, 100), 1000);
    }

    #[test]
    fn hits_of_old_prompts_grow_the_capacity() {
        check(1, hits(100, 100), 1100);
        check(100, hits(95, 98), 8000);
        assert_eq!(learned(100, hits(100, 100), hits(100, 100), false), 1000, "half empty");
    }

    #[test]
    fn a_low_hit_rate_overall_leaves_the_capacity_unchanged() {
        check(100, hits(40, 50), 1000);
        assert!(learned(100, hits(10, 10), hits(10, 10), false) == 1000);
        check(3, hits(0, 0), 1000);
    }

    #[test]
    fn the_pool_is_the_prior_for_an_endpoint_with_little_evidence() {
        let (nothing, ten) = (CacheHits::default(), hits(100, 100));
        let pool = (0..10).fold(nothing, |all, _| all.plus(ten));
        assert_eq!(learned(1, nothing, pool, true), 1100);
        assert_eq!(learned(1, hits(0, 100), pool.plus(hits(0, 100)), true), 920);
    }

    #[test]
    fn a_new_leader_resumes_from_the_logged_capacity() {
        let mut capacity = LearnedCapacity::default();
        capacity.resume(Some(2500), 1000, true);
        assert_eq!(capacity.scale(1000), 2500);
        capacity.observe(CacheHits::default(), CacheHits::default(), true, clock::now());
        capacity.resume(Some(1000), 1000, true);
        assert_eq!(capacity.scale(1000), 2500);
    }

    #[test]
    fn a_learned_factor_survives_a_restart_with_long_tokens() {
        let mut capacity = LearnedCapacity::default();
        for (reported, is_settled) in [(1000, false), (1500, false), (1750, true), (1750, true)] {
            capacity.resume(Some(3500), reported, is_settled);
            assert_eq!(capacity.scale(reported), 3500);
        }
        assert_eq!(capacity.scale(1000), 2000);
    }

    #[test]
    fn a_capacity_that_was_never_learned_or_is_outdated_is_not_inherited() {
        let mut capacity = LearnedCapacity::default();
        capacity.resume(Some(1000), 1000, false);
        capacity.resume(Some(1000), 500, true);
        assert_eq!(capacity.scale(500), 500, "tokens turn out to have two bytes");
        let mut capacity = LearnedCapacity::default();
        capacity.resume(Some(1750), 1000, false);
        capacity.engine_restarted();
        assert_eq!(capacity.scale(300), 300);
    }

    /// A pool of one endpoint, whose counters are observed once per interval.
    struct Learner(LearnedCapacity, CacheHits, Instant);

    impl Learner {
        fn step(&mut self, new: CacheHits) -> f64 {
            (self.1, self.2) = (self.1.plus(new), self.2 + LEARN_INTERVAL);
            self.0.observe(self.1, self.1, true, self.2);
            self.0.factor
        }

        /// Requests blocks at each percentile of the index's LRU, of which a cache of `truth` times
        /// the reported size has the younger ones.
        fn serve(&mut self, truth: f64) -> f64 {
            let cached = |percent: &u32| f64::from(*percent) / 100.0 * self.0.factor < truth;
            let [young, old] = [0..50, 50..100].map(|half| 2 * half.filter(cached).count() as u64);
            self.step(hits(old, young))
        }
    }

    #[test]
    fn any_history_is_corrected_in_five_minutes_and_one_sample_moves_a_tenth_at_most() {
        for seed in 0..100 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut learner =
                Learner(LearnedCapacity::default(), CacheHits::default(), clock::now());
            let history = hits(random.u64(0..=100), random.u64(0..=100));
            for _ in 0..random.u32(0..100) {
                learner.step(history);
            }
            let truth = 0.5 + 3.5 * random.f64();
            for _ in 0..60 {
                learner.serve(truth);
            }
            let settled = learner.0.factor;
            assert!((0.9..=1.4).contains(&(settled / truth)), "seed {seed}: {settled} for {truth}");
            let predicted = 1 << random.u32(0..60);
            let actual = if random.bool() { predicted } else { 0 };
            learner.step(CacheHits {
                predicted,
                actual,
                old_predicted: predicted,
                old_actual: actual,
            });
            let moved = learner.step(CacheHits::default()) / settled - 1.0;
            assert!(moved.abs() < 0.100_001, "seed {seed}: {moved}");
        }
    }

    #[test]
    fn a_cache_of_short_tokens_does_not_shrink_with_each_restart() {
        let mut capacity = LearnedCapacity::default();
        capacity.resume(Some(380), 1000, false);
        capacity.resume(Some(380), 380, true);
        assert_eq!(capacity.scale(380), 380);
    }

    #[test]
    fn too_little_evidence_or_time_changes_nothing() {
        let (now, mut capacity) = (clock::now(), LearnedCapacity::default());
        let old = |tokens| CacheHits { predicted: tokens, old_predicted: tokens, ..hits(0, 0) };
        capacity.observe(old(90_000), old(90_000), true, now);
        capacity.observe(old(91_000), old(91_000), true, now + LEARN_INTERVAL);
        capacity.observe(old(181_000), old(181_000), true, now);
        assert_eq!(capacity.scale(1000), 1000);
    }
}
