//! Routing cost: the seconds of waiting that a request adds to the pool if it goes to an endpoint.
//!
//! ```text
//! cost = (W + P) + s·X + (B - 1)·X + λ·S·(W + S/2) + Q + 0.05·B·N + 1.5·K/C + E
//!         wait   prefill    busy     └──────────── delay ─────────┘   full   eviction
//!
//! W  prefill backlog ahead of the request     P  further wait for a batch slot
//! X  its own prefill time, uncached tokens    s  the endpoint's slowdown factor
//! S  its service time, P + s·X                B  current TPOT over the best TPOT seen
//! λ  arrivals per second per endpoint         Q  age of the queue for batch slots, at most 1 s
//! N  requests beyond twice the other candidates' mean, less 2
//! K  tokens in the KV cache                   C  KV cache capacity
//! ```
//!
//! The first two terms are the request's own TTFT. The others are what it costs other requests:
//!
//! - *busy*: a cache miss takes time away from decode, and costs more the busier the pool is.
//! - *delay*: `λ·S·(W + S/2)` is the work that a job adds to the queue, integrated until the job is
//!   done, times the arrival rate: the delay that it imposes on later arrivals in an M/G/1 queue.
//!   `N` covers the requests that share an oversized batch, however little KV cache they use.
//! - *full*: each decode step reads the whole KV cache, and a full cache preempts requests.
//! - *eviction*: the contexts that it displaces must be prefilled again; see `eviction.rs`.
//!
//! `convoy_endpoint_state::latency` estimates the inputs.
//!
//! Source: Hyytiä, Penttinen and Aalto, "Size- and state-aware dispatching problem with
//! queue-specific job sizes", European Journal of Operational Research 217(2), 2012, derives the
//! cost of a job in an M/G/1 FIFO queue. The term here is a first-order approximation.

use std::time::Instant;

use crate::endpoints::{PoolEndpoint, PoolLatency, PrefillWork, ProjectedLoad};

/// The cost of a full KV cache.
const FULL_CACHE_S: f64 = 1.5;

/// Assume that the queue for batch slots persists for as long as it has already existed; one more
/// request delays all that join it meanwhile. The term is capped at this value, because a short
/// wait is better than a long prefill elsewhere.
const QUEUE_AGE_MAX_S: f64 = 1.0;

/// The assumed cost to each request in an oversized batch: a hundredth of a five-second response.
const OVERSIZED_BATCH_S: f64 = 0.05;

/// A batch is oversized beyond twice the others' mean plus this margin for transient differences.
const BATCH_MARGIN: f64 = 2.0;

/// The terms of the routing cost, in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RequestCost {
    /// The prefill backlog and the wait for a batch slot.
    pub wait_s: f64,
    /// The request's own prefill.
    pub prefill_s: f64,
    /// The surcharge on that prefill in a busy pool.
    pub decode_slowdown_s: f64,
    /// The delay imposed on later arrivals and on an oversized batch.
    pub delay_s: f64,
    /// The cost of KV cache pressure.
    pub kv_pressure_s: f64,
    /// The cost of evicting other conversations.
    pub eviction_s: f64,
}

/// The running and waiting requests of a pick's candidates. A batch is compared with these and not
/// with the pool, whose other endpoints may have another role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CandidateRequests {
    requests: u32,
    /// The candidates whose requests are known.
    candidates: u32,
}

impl CandidateRequests {
    pub fn of<'a>(loads: impl IntoIterator<Item = ProjectedLoad<'a>>) -> Self {
        let mut total = Self::default();
        for requests in loads.into_iter().filter_map(|load| load.requests()) {
            total.requests = total.requests.saturating_add(requests);
            total.candidates += 1;
        }
        total
    }

    /// The requests of the average candidate.
    pub(super) fn mean(self) -> f64 {
        f64::from(self.requests) / f64::from(self.candidates.max(1))
    }

    /// `N` in the formula, for a candidate with `requests`.
    fn excess(self, requests: Option<u32>) -> f64 {
        let Some(requests) = requests else { return 0.0 };
        let Some(others @ 1..) = self.candidates.checked_sub(1) else { return 0.0 };
        let mean = f64::from(self.requests.saturating_sub(requests)) / f64::from(others);
        (f64::from(requests) - 2.0 * mean - BATCH_MARGIN).max(0.0)
    }
}

impl RequestCost {
    /// The cost of sending `work` to `endpoint`, without that of eviction.
    pub(super) fn at(
        endpoint: &PoolEndpoint,
        load: Option<ProjectedLoad<'_>>,
        work: PrefillWork,
        candidates: CandidateRequests,
        pool: &PoolLatency,
        now: Instant,
    ) -> Self {
        let latency = &endpoint.state.latency;
        let requests = load.and_then(|load| load.requests());
        let slot_wait_s = requests.and_then(|requests| latency.batch_slot_wait_s(requests));
        let has_queue = load.is_some_and(|load| load.waiting_requests().unwrap_or(0) > 0);
        let is_full = has_queue || slot_wait_s.is_some();
        let queueing = if is_full { latency.queueing_delay(pool, now) } else { None };
        let queueing = queueing.unwrap_or_default();
        let backlog_s = latency.backlog_s(pool, now).max(queueing.remaining_s);
        // Batch slots become free while the backlog is prefilled.
        let slot_wait_s = (slot_wait_s.unwrap_or(0.0) - backlog_s).max(0.0);
        let work_s = pool.prefill_s(work);
        let prefill_s = latency.slowdown_factor() * work_s;
        let service_s = slot_wait_s + prefill_s;
        let arrivals_s = pool.arrival_rate * service_s * (backlog_s + service_s / 2.0);
        let batch_s = pool.decode_slowdown * OVERSIZED_BATCH_S * candidates.excess(requests);
        Self {
            wait_s: backlog_s + slot_wait_s,
            prefill_s,
            // The pool loses the same work on any engine, so there is no slowdown factor.
            decode_slowdown_s: (pool.decode_slowdown - 1.0) * work_s,
            delay_s: arrivals_s + queueing.elapsed_s.min(QUEUE_AGE_MAX_S) + batch_s,
            kv_pressure_s: FULL_CACHE_S * kv_utilization(latency.kv_tokens(), load),
            eviction_s: 0.0,
        }
    }

    pub fn total(&self) -> f64 {
        let ttft_s = self.wait_s + self.prefill_s;
        ttft_s + self.decode_slowdown_s + self.delay_s + self.kv_pressure_s + self.eviction_s
    }
}

/// `K/C` in the formula. It exceeds 1 if requests wait for KV cache. If responses are not observed,
/// `kv_tokens` is 0 and the scraped usage is used. An unknown usage counts as full.
#[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 tokens")]
fn kv_utilization(kv_tokens: u64, load: Option<ProjectedLoad<'_>>) -> f64 {
    let Some(load) = load else { return 1.0 };
    match load.cache_tokens() {
        Some(capacity) if kv_tokens > 0 => kv_tokens as f64 / capacity,
        _ => load.kv_used_ratio().unwrap_or(1.0),
    }
}
