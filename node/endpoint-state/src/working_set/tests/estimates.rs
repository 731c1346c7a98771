//! Tests of what the estimator concludes from the traffic of a pool with one engine.

use convoy_proto::replica::WorkingSetEstimates;

use super::*;
use crate::{
    latency::{ObservedEndpoint, PoolLatency},
    load::{Load, Sample},
};

/// The length of every prompt.
const CONTEXT_BLOCKS: u32 = 1024;

struct Pool {
    endpoint: Endpoint,
    estimator: WorkingSetEstimator,
    model: WorkingSetModel,
    /// The number of contexts that the engine claims to have room for.
    reported_contexts: u32,
    has_queue: bool,
    is_holding: bool,
    /// How long each request waits in flow control.
    queued: Duration,
}

#[derive(Clone, Copy, PartialEq)]
enum Cache {
    Hit,
    Miss,
}

impl Pool {
    fn new(reported_contexts: u32) -> Self {
        let mut pool = Self {
            endpoint: Endpoint::new(),
            estimator: WorkingSetEstimator::default(),
            model: WorkingSetModel::PRIOR,
            reported_contexts,
            has_queue: true,
            is_holding: false,
            queued: Duration::ZERO,
        };
        pool.update();
        pool
    }

    fn update(&mut self) {
        let load = Load {
            waiting_requests: Some(self.has_queue.into()),
            cache_blocks: Some(self.reported_contexts * CONTEXT_BLOCKS),
            cache_block_tokens: Some(BLOCK_TOKENS),
            ..Load::default()
        };
        let (state, sample) = (&self.endpoint.0, Sample::new(load, now()));
        let observed = ObservedEndpoint { slot: 0, ready: true, state, sample: Some(&sample) };
        let queues =
            PickerQueues { is_queueing: !self.queued.is_zero(), is_holding: self.is_holding };
        self.model = self.estimator.update([observed], &PoolLatency::PRIOR, queues, now());
    }

    /// Serves one turn of `conversation`, and lets a second pass.
    fn turn(&mut self, conversation: u64, cache: Cache) {
        let waited = PickerWait { queued: self.queued, held: Duration::ZERO };
        let mut tracker =
            self.endpoint.start_after(waited, &[(conversation, CONTEXT_BLOCKS)]).unwrap();
        tracker.on_usage(1000, if cache == Cache::Hit { 1000 } else { 0 });
        drop(tracker);
        advance(SECOND);
        self.update();
    }

    /// Lets `agents` take turns for `seconds`, so that each pauses for `agents` seconds. Returns
    /// whether admission was ever limited.
    fn run(&mut self, agents: u64, seconds: u64, cache: Cache) -> bool {
        let mut was_limited = false;
        for second in 0..seconds {
            self.turn(second % agents, cache);
            was_limited |= self.model.limits_admission;
        }
        was_limited
    }
}

#[test]
fn chats_never_limit_admission_even_if_their_few_returns_miss() {
    let mut pool = Pool::new(10);
    for chat in 0..400 {
        pool.turn(chat, Cache::Miss);
        if chat % 4 == 3 {
            pool.turn(chat, Cache::Miss);
        }
        assert!(pool.model.reuse <= 0.0 && !pool.model.limits_admission, "{:?}", pool.model);
    }
}

#[test]
fn agents_that_miss_limit_admission_only_while_engines_are_busy() {
    let mut pool = Pool { has_queue: false, ..Pool::new(10) };
    assert!(!pool.run(20, 200, Cache::Miss));
    assert!(pool.model.reuse > 0.8 && pool.model.fill > 1.0, "{:?}", pool.model);
    pool.has_queue = true;
    pool.run(20, 60, Cache::Miss);
    assert!(pool.model.is_thrashing && pool.model.limits_admission, "{:?}", pool.model);
}

#[test]
fn agents_that_queue_in_flow_control_keep_their_leases_and_are_seen_to_thrash() {
    let mut pool = Pool { has_queue: false, queued: 99 * SECOND, ..Pool::new(10) };
    pool.endpoint.0.latency.unobserved_prefill_started(1e3, now());
    pool.run(100, 500, Cache::Miss);
    assert!(pool.model.lease > 100 * SECOND && pool.model.fill > 1.0, "{:?}", pool.model);
    assert!(pool.model.is_thrashing, "{:?}", pool.model);
}

#[test]
fn many_earlier_hits_do_not_hide_the_start_of_thrashing() {
    let mut pool = Pool::new(10);
    for _ in 0..20 {
        (0..200).for_each(|turn| pool.endpoint.serve(&[(turn % 5, CONTEXT_BLOCKS)]));
        pool.turn(0, Cache::Hit);
    }
    assert!(pool.run(5, 8, Cache::Miss));
}

#[test]
fn the_limit_stays_while_requests_are_held_and_ends_after_that() {
    let mut pool = Pool::new(10);
    assert!(pool.run(20, 200, Cache::Miss));
    pool.is_holding = true;
    pool.run(5, 300, Cache::Hit);
    assert!(!pool.model.is_thrashing && pool.model.limits_admission, "{:?}", pool.model);
    pool.is_holding = false;
    pool.run(5, 300, Cache::Hit);
    assert!(!pool.model.limits_admission);
}

#[test]
fn admission_is_never_limited_while_agents_hit_whatever_size_is_reported() {
    for reported_contexts in [1, 5, 100] {
        assert!(!Pool::new(reported_contexts).run(40, 600, Cache::Hit), "{reported_contexts}");
    }
}

#[test]
fn the_lease_time_covers_the_agents_pauses_and_not_much_more() {
    assert_eq!(Pool::new(100).model.lease, LEASE_MAX);
    for pause_s in [2, 10, 25] {
        let mut pool = Pool::new(100);
        pool.run(pause_s, 300, Cache::Hit);
        let (pause, lease) = (Duration::from_secs(pause_s), pool.model.lease);
        assert!(lease > pause && lease <= 4 * pause, "{lease:?} for pauses of {pause:?}");
    }
}

#[test]
fn the_capacity_follows_the_hits_and_misses_that_contradict_it() {
    for (agents, cache, expected) in [
        (20, Cache::Hit, 1.8..=2.1),
        (7, Cache::Miss, 0.6..=0.8),
        (7, Cache::Hit, 1.0..=1.0),
        (20, Cache::Miss, 1.0..=1.0),
        // LRU does not explain these misses, so they say nothing about the size.
        (2, Cache::Miss, 1.0..=1.0),
    ] {
        let mut pool = Pool::new(10);
        pool.run(agents, 200, cache);
        let factor = pool.model.capacity_factor;
        assert!(expected.contains(&factor), "{factor} with {agents} agents");
    }
}

#[test]
fn the_capacity_is_probed_while_requests_are_held_although_everything_hits() {
    let mut pool = Pool { is_holding: true, ..Pool::new(10) };
    pool.run(8, 300, Cache::Hit);
    assert!(pool.model.capacity_factor > 1.1, "{:?}", pool.model);
}

#[test]
fn a_new_replica_adopts_the_estimates_of_an_older_one_and_not_the_reverse() {
    let mut old = Pool::new(10);
    old.run(7, 200, Cache::Miss);
    let mut new = Pool::new(10);
    old.estimator.adopt(new.estimator.estimates());
    new.estimator.adopt(old.estimator.estimates());
    old.update();
    new.update();
    assert!(old.model.limits_admission);
    assert_eq!(WorkingSetModel { fill: old.model.fill, ..new.model }, old.model);
}

#[test]
fn invalid_estimates_are_not_adopted() {
    let mut estimator = WorkingSetEstimator::default();
    let own = estimator.estimates();
    let valid = WorkingSetEstimates { history_s: 100.0, ..own };
    for invalid in [
        WorkingSetEstimates { history_s: f64::INFINITY, ..valid },
        WorkingSetEstimates { pause_s: f64::NAN, ..valid },
        WorkingSetEstimates { returns: -1.0, ..valid },
        WorkingSetEstimates { capacity_factor: 0.0, ..valid },
    ] {
        estimator.adopt(invalid);
        assert_eq!(estimator.estimates(), own);
    }
}
