//! Estimates, for a pool, how much its traffic reuses prompts, how long a lease should last, how
//! much the caches really keep, and whether they are thrashing.
//!
//! | estimate | method |
//! |---|---|
//! | reuse | decayed share of prompt tokens that a later turn repeats within a minute |
//! | lease time | twice the mean pause, weighted by length so that no fast client can dominate it |
//! | capacity | moves towards the reuse distances of the hits and misses that contradict it |
//! | thrashing | returning conversations miss, and engines spend most of their time on prefill |
//!
//! A miss is reported only at the end of a response, which takes minutes in a thrashing pool. So a
//! pool also counts as thrashing while its engines queue for KV cache and nothing hits. Admission
//! then stays limited only if misses follow.
//!
//! One hit or miss moves the capacity by a tenth at most, and a few hundred turns around the true
//! capacity bring it within a fifth of that. `traffic.rs` states the same for the other estimates.
//! The lease time also has a limit that depends on 1 − reuse, which is more sensitive than reuse.
//!
//! All inputs are gossiped counters, so replicas reach the same estimates. One that has just
//! started [adopts](WorkingSetEstimator::adopt) those of an older peer.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use convoy_proto::replica::WorkingSetEstimates;

use super::{
    LEASE_MAX, QUEUED_LEASE_MAX,
    reuse::ReuseCounts,
    table::LEASES_MAX,
    traffic::{self, reuse},
    whole,
};
use crate::{
    counters::float,
    latency::{ObservedEndpoint, PoolLatency, PrefillWork},
};

/// The time constant of the hits and misses, which spans a turn of most agents.
const MISSES_DECAY_S: f64 = 30.0;

/// The most hits and misses that are remembered per endpoint. Hits come much faster than misses, so
/// those of the past would otherwise hide the start of thrashing.
const RETURNS_MAX: f64 = 16.0;

/// The time constant of the shares of engines that are busy.
const BUSY_DECAY_S: f64 = 10.0;

/// Working sets matter from the upper share of reuse on, until it falls below the lower one. Agents
/// are far above both, and chats far below.
const REUSE_HYSTERESIS: RangeInclusive<f64> = 0.35..=0.5;

/// The pauses that are needed to shorten the lease time.
const PAUSES_MIN: f64 = 4.0;

const LEASE_MIN: Duration = Duration::from_secs(1);

/// A pool thrashes if this share of the returning conversations miss, and at least so many, ...
const THRASHING_MISS_SHARE: f64 = 0.25;
const THRASHING_MISSES_MIN: f64 = 2.0;

/// ... while this share of its engines prefill. Misses are cheap as long as engines have time.
const THRASHING_BUSY_SHARE: f64 = 0.6;

/// An engine with a queue lacks KV cache if its running requests use this share of that.
const SATURATED_KV_USAGE: f64 = 0.75;

/// Admission control stays active for this long after the last thrashing or held request.
const COOL_DOWN: Duration = Duration::from_mins(1);

/// The effective capacity over the reported one. Offloading makes caches larger than reported.
const CAPACITY_FACTORS: RangeInclusive<f64> = 0.5..=16.0;

/// The share of the difference by which one contradicting hit or miss corrects the capacity.
const CAPACITY_GAIN: f64 = 0.3;

/// The most that one hit or miss counts as differing from the capacity, as a share of that.
const CAPACITY_ERROR_MAX: f64 = 0.1 / CAPACITY_GAIN;

/// The time constant with which a lowered capacity returns to the reported one. It is also how long
/// a miss near the capacity confirms that.
const CAPACITY_MEMORY_S: f64 = 3600.0;

/// While requests are held although everything hits and no miss has confirmed the capacity, it is
/// raised by this share per second, which doubles it in seven minutes.
const PROBING_RATE: f64 = 0.1 / 60.0;

/// What picks and operators know about a pool's working sets.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WorkingSetModel {
    /// The share of prompt tokens that are requested again soon; 0 if it is too low to matter.
    pub reuse: f64,
    /// How long a prompt stays in the working set after its response.
    pub lease: Duration,
    /// The tokens that caches are found to keep, over those that engines report.
    pub capacity_factor: f64,
    /// The working sets over the capacities, of all ready endpoints that report theirs.
    pub fill: f64,
    /// The mean capacity of those endpoints; `None` if there are none.
    pub capacity_tokens: Option<f64>,
    /// The mean tokens of a returning conversation, without any shared system prompt.
    pub context_tokens: f64,
    pub is_thrashing: bool,
    /// Whether admission control, if it is configured, holds requests that do not fit.
    pub limits_admission: bool,
}

/// Where requests of the pool wait, on any replica.
#[derive(Clone, Copy, Debug, Default)]
pub struct PickerQueues {
    /// Whether flow control queues requests, which would otherwise queue in the engines.
    pub is_queueing: bool,
    /// Whether admission by working set holds requests.
    pub is_holding: bool,
}

/// The estimator of one pool. Its owner [updates](Self::update) it several times a second.
#[derive(Debug)]
pub struct WorkingSetEstimator {
    /// Tells this pool from others that share an endpoint.
    id: u64,
    estimates: WorkingSetEstimates,
    /// The counters of each endpoint at the last update, by slot.
    counted: BTreeMap<u32, ReuseCounts>,
    updated_at: Option<Instant>,
}

impl WorkingSetModel {
    /// The model before anything is observed.
    pub const PRIOR: Self = Self {
        reuse: 0.0,
        lease: LEASE_MAX,
        capacity_factor: 1.0,
        fill: 0.0,
        capacity_tokens: None,
        context_tokens: 0.0,
        is_thrashing: false,
        limits_admission: false,
    };

    /// Whether a prompt of `tokens` gets a lease. Shorter ones could not fill a cache before they
    /// had filled its table of leases.
    pub fn tracks(&self, tokens: u32) -> bool {
        let leases = float(LEASES_MAX as u64);
        self.capacity_tokens.is_some_and(|capacity| f64::from(tokens) * leases >= capacity)
    }
}

impl Default for WorkingSetModel {
    fn default() -> Self {
        Self::PRIOR
    }
}

impl Default for WorkingSetEstimator {
    fn default() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let estimates = WorkingSetEstimates { capacity_factor: 1.0, ..Default::default() };
        Self {
            id: NEXT_ID.fetch_add(1, Relaxed),
            estimates,
            counted: BTreeMap::new(),
            updated_at: None,
        }
    }
}

impl WorkingSetEstimator {
    /// Takes the new counts of `endpoints`, refreshes their working sets, and returns the pool's
    /// model.
    pub fn update<'a>(
        &mut self,
        endpoints: impl IntoIterator<Item = ObservedEndpoint<'a>>,
        latency: &PoolLatency,
        PickerQueues { is_queueing, is_holding }: PickerQueues,
        now: Instant,
    ) -> WorkingSetModel {
        let endpoints: Vec<_> = endpoints.into_iter().collect();
        let elapsed = now.saturating_duration_since(self.updated_at.replace(now).unwrap_or(now));
        let (new, elapsed_s) = (self.take_counts(&endpoints), elapsed.as_secs_f64());
        self.estimates.history_s += elapsed_s;
        self.observe_traffic(new, elapsed_s);
        self.observe_capacity(new, is_holding, elapsed_s);
        self.observe_misses(new, endpoints.len(), elapsed_s);
        self.observe_engines(&endpoints, latency, is_queueing, now, elapsed_s);
        let is_thrashing = self.decide_limiting(is_holding, elapsed_s);

        let estimates = &self.estimates;
        let reported = |it: &ObservedEndpoint<'_>| it.sample?.load.cache_tokens();
        let sized = || endpoints.iter().filter(|it| it.ready && reported(it).is_some());
        let capacity = sized().filter_map(reported).sum::<f64>() * estimates.capacity_factor;
        let mut model = WorkingSetModel {
            reuse: if estimates.is_reused { reuse(estimates) } else { 0.0 },
            capacity_factor: estimates.capacity_factor,
            capacity_tokens: (capacity > 0.0).then(|| capacity / float(sized().count() as u64)),
            context_tokens: traffic::context_tokens(estimates),
            is_thrashing,
            limits_admission: estimates.is_reused && estimates.limiting_s > 0.0,
            ..WorkingSetModel::PRIOR
        };
        model.lease = self.lease(&model, latency);
        for endpoint in &endpoints {
            let set = &endpoint.state.working_set;
            set.refresh(&set.shared_model(self.id, &model, now), reported(endpoint), now);
        }
        let tokens = sized().map(|it| it.state.working_set.tokens()).sum();
        WorkingSetModel { fill: float(tokens) / capacity.max(1.0), ..model }
    }

    /// The estimates, for peers to adopt.
    pub fn estimates(&self) -> WorkingSetEstimates {
        self.estimates
    }

    /// Replaces the estimates by a peer's, if those are valid and rest on a longer history.
    pub fn adopt(&mut self, peer: WorkingSetEstimates) {
        let sums = [
            peer.history_s,
            peer.leased_tokens,
            peer.repeated_tokens,
            peer.returns,
            peer.pause_s,
            peer.pause_s_squared,
            peer.own_tokens,
            peer.hits,
            peer.misses,
            peer.reported_hits,
            peer.busy_share,
            peer.kv_saturated_share,
            peer.limiting_s,
            peer.confirmed_s,
        ];
        let is_valid = sums.iter().all(|sum| (0.0..1e18).contains(sum))
            && CAPACITY_FACTORS.contains(&peer.capacity_factor);
        // The margin covers the time between two updates.
        if is_valid && peer.history_s > self.estimates.history_s + 1.0 {
            self.estimates = peer;
        }
    }

    /// The counts of all endpoints since the last call.
    fn take_counts(&mut self, endpoints: &[ObservedEndpoint<'_>]) -> ReuseCounts {
        let mut new = ReuseCounts::default();
        for endpoint in endpoints {
            let counts = endpoint.state.working_set.reuse.total();
            new = new
                .plus(counts.since(self.counted.insert(endpoint.slot, counts).unwrap_or(counts)));
        }
        if self.counted.len() > endpoints.len() {
            self.counted.retain(|slot, _| endpoints.iter().any(|it| it.slot == *slot));
        }
        new
    }

    fn observe_traffic(&mut self, new: ReuseCounts, elapsed_s: f64) {
        let estimates = &mut self.estimates;
        traffic::observe(estimates, new, elapsed_s);
        let threshold =
            if estimates.is_reused { REUSE_HYSTERESIS.start() } else { REUSE_HYSTERESIS.end() };
        estimates.is_reused = reuse(estimates) > *threshold;
    }

    fn observe_misses(&mut self, new: ReuseCounts, endpoints: usize, elapsed_s: f64) {
        let estimates = &mut self.estimates;
        let kept =
            RETURNS_MAX * float(endpoints as u64) / (estimates.hits + estimates.misses).max(1.0);
        let weight = decay(elapsed_s, MISSES_DECAY_S).min(kept);
        estimates.hits = estimates.hits * weight + float(new.hits);
        estimates.misses = estimates.misses * weight + float(new.misses);
        estimates.reported_hits = estimates.reported_hits * weight + float(new.reported_hits);
    }

    /// Averages the shares of the ready engines that are prefilling, and that lack KV cache.
    fn observe_engines(
        &mut self,
        endpoints: &[ObservedEndpoint<'_>],
        latency: &PoolLatency,
        is_queueing: bool,
        now: Instant,
        elapsed_s: f64,
    ) {
        // Without reported hits, misses may only be predictions from a cache size that is too small.
        // An engine then counts as busy only if requests queue for it, there or in flow control.
        let counts_backlog = self.estimates.reported_hits >= 1.0 || is_queueing;
        let (mut ready, mut busy, mut kv_saturated) = (0.0_f64, 0.0, 0.0);
        for endpoint in endpoints.iter().filter(|it| it.ready) {
            let load = endpoint.sample.map(|sample| &sample.load);
            let has_queue = load.and_then(|load| load.waiting_requests).unwrap_or(0) > 0;
            let kv_usage = load.and_then(|load| load.kv_used_ratio).unwrap_or(0.0);
            ready += 1.0;
            let is_prefilling = endpoint.state.latency.backlog_s(latency, now) > 0.0;
            busy += f64::from(has_queue || counts_backlog && is_prefilling);
            kv_saturated += f64::from(has_queue && kv_usage >= SATURATED_KV_USAGE);
        }
        let (estimates, gain) = (&mut self.estimates, 1.0 - decay(elapsed_s, BUSY_DECAY_S));
        estimates.busy_share += gain * (busy / ready.max(1.0) - estimates.busy_share);
        estimates.kv_saturated_share +=
            gain * (kv_saturated / ready.max(1.0) - estimates.kv_saturated_share);
    }

    /// Starts, prolongs or ends the limiting of admission. Returns whether the pool is thrashing.
    fn decide_limiting(&mut self, is_holding: bool, elapsed_s: f64) -> bool {
        let estimates = &mut self.estimates;
        let returned = estimates.hits + estimates.misses;
        let is_missing =
            estimates.misses >= THRASHING_MISSES_MIN.max(THRASHING_MISS_SHARE * returned);
        let is_kv_saturated =
            estimates.kv_saturated_share >= THRASHING_BUSY_SHARE && estimates.hits < 1.0;
        let is_thrashing = estimates.is_reused
            && (is_kv_saturated || is_missing && estimates.busy_share >= THRASHING_BUSY_SHARE);
        estimates.limiting_s =
            if is_thrashing || is_holding && estimates.is_reused && estimates.has_missed {
                COOL_DOWN.as_secs_f64()
            } else {
                (estimates.limiting_s - elapsed_s).max(0.0)
            };
        estimates.has_missed = estimates.limiting_s > 0.0 && (estimates.has_missed || is_missing);
        is_thrashing
    }

    fn observe_capacity(&mut self, new: ReuseCounts, is_holding: bool, elapsed_s: f64) {
        let estimates = &mut self.estimates;
        let mut factor = estimates.capacity_factor;
        let samples =
            [(new.far_hits, new.far_hit_distance), (new.near_misses, new.near_miss_distance)];
        for (count, distance) in samples.into_iter().filter(|&(count, _)| count > 0) {
            let mean = float(distance) / float(count) / 1000.0;
            let error_max = factor * CAPACITY_ERROR_MAX;
            let target = mean.clamp(factor - error_max, factor + error_max);
            factor += (1.0 - (1.0 - CAPACITY_GAIN).powf(float(count))) * (target - factor);
        }
        estimates.confirmed_s = if new.confirming_misses > 0 {
            CAPACITY_MEMORY_S
        } else {
            (estimates.confirmed_s - elapsed_s).max(0.0)
        };
        let all_hit = estimates.reported_hits >= 1.0 && estimates.misses < 1.0;
        if is_holding && all_hit && estimates.confirmed_s <= 0.0 {
            factor *= 1.0 + PROBING_RATE * elapsed_s;
        } else if factor < 1.0 {
            factor += (1.0 - decay(elapsed_s, CAPACITY_MEMORY_S)) * (1.0 - factor);
        }
        estimates.capacity_factor =
            factor.clamp(*CAPACITY_FACTORS.start(), *CAPACITY_FACTORS.end());
    }

    /// The time within which nearly all conversations return that do so within [`LEASE_MAX`].
    fn lease(&self, model: &WorkingSetModel, latency: &PoolLatency) -> Duration {
        let estimates = &self.estimates;
        let (true, Some(capacity)) = (estimates.returns >= PAUSES_MIN, model.capacity_tokens)
        else {
            return LEASE_MAX;
        };
        let pause_s = traffic::mean_pause_s(estimates);
        // Pauses include the wait in flow control, and only that makes them so long.
        let lease_max_s =
            (1.25 * pause_s).clamp(LEASE_MAX.as_secs_f64(), QUEUED_LEASE_MAX.as_secs_f64());
        let mut lease_s = (2.0 * pause_s).min(lease_max_s);
        if model.reuse > 0.0 {
            // A conversation that has ended occupies the cache until its lease expires, so a long
            // lease limits throughput. This cap keeps that limit at twice a thrashing engine's:
            //
            //     lease ≤ ½ · (time to prefill a whole cache) / (1 − reuse)
            let tokens = u32::try_from(whole(model.context_tokens)).unwrap_or(u32::MAX).max(1);
            let per_token_s =
                latency.prefill_s(PrefillWork::new(tokens, tokens)) / f64::from(tokens);
            lease_s = lease_s.min(capacity * per_token_s / (1.0 - model.reuse) / 2.0);
        }
        Duration::try_from_secs_f64(lease_s).unwrap_or(LEASE_MAX).max(LEASE_MIN)
    }
}

/// The weight that an observation has left after `elapsed_s`, under exponential decay.
fn decay(elapsed_s: f64, time_constant_s: f64) -> f64 {
    (-elapsed_s / time_constant_s).exp()
}
