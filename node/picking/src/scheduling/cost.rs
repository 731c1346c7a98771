//! Routing cost: the seconds of waiting that a request adds to the pool if it goes to an endpoint.
//!
//! ```text
//! cost = (W + P) + s·X + L·T + (B - 1)·X + λ·S·(W + S/2) + Q + 0.05·B·N + 1.5·K + E + U
//!         wait  prefill decode    busy     └──────────── delay ─────────┘  full eviction
//!
//! W  prefill backlog ahead of the request     P  further wait for a batch slot
//! X  its own prefill time, uncached tokens    s  the endpoint's slowdown factor
//! L  the median length of a response          T  the endpoint's TPOT beyond the fastest one's
//! S  its service time, P + s·X                B  the pool's decode slowdown
//! λ  arrivals per second per endpoint         Q  age of the queue for batch slots, at most 1 s
//! N  requests by which the batch is oversized K  share of the KV cache in use
//! U  surcharge if the endpoint's load is unknown
//! ```
//!
//! The first three terms are the request's own latency, less the decode time that it has anywhere.
//! The others are what it costs other requests:
//!
//! - *busy*: a cache miss takes time away from decode, and costs more the busier the pool is.
//! - *delay*: `λ·S·(W + S/2)` is the work that a job adds to the queue, integrated until the job is
//!   done, times the arrival rate: the delay that it imposes on later arrivals in an M/G/1 queue.
//!   `N` covers the requests that share an oversized batch, however little KV cache they use. While
//!   an engine's batch slots are unknown, the expected wait for one, at most 1 s, is added to this
//!   term and to `S`.
//! - *full*: each decode step reads the whole KV cache, and a full cache preempts requests.
//! - *eviction*: the contexts that it displaces must be prefilled again; see `eviction.rs`.
//!
//! Without a fresh scrape, an endpoint's load is what is in flight there. Its responses show whether
//! it works: `U` is small while they come, and grows while one is overdue.
//!
//! `convoy_endpoint_state::latency` estimates the inputs.
//!
//! Source: Hyytiä, Penttinen and Aalto, "Size- and state-aware dispatching problem with
//! queue-specific job sizes", European Journal of Operational Research 217(2), 2012, derives the
//! cost of a job in an M/G/1 FIFO queue. The term here is a first-order approximation.

use std::time::Duration;

use super::{Candidate, PickContext, adapter::AdapterCost, eviction::Eviction};
use crate::endpoints::{Member, PrefillWork, ProjectedLoad};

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

/// A batch is also oversized beyond twice the smallest one plus this margin. Engines seldom have
/// fewer batch slots, so none is filled beside an idle one before its limit is known.
const SMALLEST_BATCH_MARGIN: f64 = 8.0;

/// The share of its TTFT that an unknown load adds: enough to lose a tie, but not a cached prefix.
const UNKNOWN_LOAD_SHARE: f64 = 0.1;

/// The surcharge for an unknown load without a sign of life. The engine may be down, so it is tried
/// only when the others make requests wait.
const NO_SIGN_OF_LIFE_S: f64 = 1.0;

/// KV cache usage changes slowly, so a stale scrape of this age still says something about it.
const KV_USAGE_AGE_MAX: Duration = Duration::from_secs(10);

/// The terms of the routing cost, in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RequestCost {
    /// The prefill backlog and the wait for a batch slot.
    pub wait_s: f64,
    /// The request's own prefill.
    pub prefill_s: f64,
    /// Its decode, beyond what that takes on the fastest engine.
    pub decode_s: f64,
    /// The surcharge on its prefill in a busy pool.
    pub decode_slowdown_s: f64,
    /// The delay imposed on later arrivals and on an oversized batch.
    pub delay_s: f64,
    /// The cost of KV cache pressure.
    pub kv_pressure_s: f64,
    /// The cost of evicting other conversations.
    pub eviction_s: f64,
    /// The surcharge for an unknown load.
    pub unknown_load_s: f64,
}

/// A summary of the loads of a pick's candidates. An endpoint is compared with these and not with
/// the pool, whose other endpoints may have another role.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CandidateLoads {
    candidates: u32,
    /// Their running and waiting requests.
    requests: u32,
    /// The fewest requests at a candidate that is not avoided for a slow engine or an unknown load.
    requests_min: Option<u32>,
    kv_usage_min: Option<f64>,
    /// The smallest KV cache, in tokens.
    capacity_min: Option<f64>,
    any_is_known: bool,
}

impl CandidateLoads {
    pub fn of(context: &PickContext<'_>, candidates: impl IntoIterator<Item = Candidate>) -> Self {
        let mut all = Self::default();
        for member in candidates.into_iter().filter_map(|candidate| context.member(candidate)) {
            let (latency, load) = (&member.endpoint.state.latency, known_load(member, context));
            let requests = requests(member, load);
            all.candidates += 1;
            all.requests = all.requests.saturating_add(requests);
            let Some(load) = load else { continue };
            all.any_is_known = true;
            all.kv_usage_min = lower(all.kv_usage_min, latency.kv_usage(load));
            all.capacity_min = lower(all.capacity_min, load.cache_tokens());
            if all.requests_min.is_none_or(|fewest| requests < fewest) {
                let speed = latency.priced_speed(&context.latency);
                if speed.slowdown_factor <= 1.0 && speed.extra_tpot_s <= 0.0 {
                    all.requests_min = Some(requests);
                }
            }
        }
        all
    }

    /// The requests of the average candidate.
    fn mean(self) -> f64 {
        f64::from(self.requests) / f64::from(self.candidates.max(1))
    }

    /// `N` in the formula, for a candidate with `requests`.
    fn excess(self, requests: u32) -> f64 {
        let Some(others @ 1..) = self.candidates.checked_sub(1) else { return 0.0 };
        let mean = f64::from(self.requests.saturating_sub(requests)) / f64::from(others);
        let smallest = self.requests_min.map_or(f64::INFINITY, f64::from);
        let limit = (2.0 * mean + BATCH_MARGIN).min(2.0 * smallest + SMALLEST_BATCH_MARGIN);
        (f64::from(requests) - limit).max(0.0)
    }

    /// `K` for a candidate without a fresh measurement. It never looks emptier than all that have one.
    #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 tokens")]
    fn assumed_kv_usage(self, member: &Member, context: &PickContext<'_>) -> f64 {
        let latency = &member.endpoint.state.latency;
        let stale = member.load(context.now, KV_USAGE_AGE_MAX).and_then(|it| latency.kv_usage(it));
        let prompts = self.capacity_min.map(|capacity| latency.kv_tokens() as f64 / capacity);
        stale.or(prompts).into_iter().chain(self.kv_usage_min).fold(0.0, f64::max)
    }
}

impl PickContext<'_> {
    /// What the request would cost at the candidate; `None` for a candidate of another view.
    pub fn cost(&self, candidate: Candidate, among: CandidateLoads) -> Option<RequestCost> {
        let member = self.member(candidate)?;
        let work = self.work(candidate);
        let eviction = Eviction {
            work,
            new_conversation: self.is_new_conversation.then_some(self.prompt_tokens),
            running_requests: if self.is_concurrent { 0.0 } else { among.mean() },
        };
        let mut cost = RequestCost {
            eviction_s: eviction.cost_s(
                &member.endpoint.state.working_set,
                &self.working_sets,
                &self.latency,
            ),
            ..RequestCost::at(member, work, among, self)
        };
        let adapter = AdapterCost::at(member, self.model);
        cost.wait_s += adapter.wait_s;
        cost.eviction_s += adapter.eviction_s;
        Some(cost)
    }
}

impl RequestCost {
    /// The cost of sending `work` to `member`, without that of eviction.
    fn at(
        member: &Member,
        work: PrefillWork,
        among: CandidateLoads,
        context: &PickContext<'_>,
    ) -> Self {
        let (latency, pool, now) = (&member.endpoint.state.latency, &context.latency, context.now);
        let load = known_load(member, context);
        let (requests, speed) = (requests(member, load), latency.priced_speed(pool));
        let slot_wait_s = latency.batch_slot_wait_s(requests);
        let waiting = load.and_then(|load| load.waiting_requests());
        let may_be_full = load.is_none() || waiting.unwrap_or(0) > 0 || slot_wait_s.is_some();
        let queueing = if may_be_full { latency.queueing_delay(pool, now) } else { None };
        let queueing = queueing.unwrap_or_default();
        let backlog_s = latency.backlog_s(pool, now).max(queueing.remaining_s);
        // Batch slots become free while the backlog is prefilled.
        let slot_wait_s = (slot_wait_s.unwrap_or(0.0) - backlog_s).max(0.0);
        let work_s = pool.prefill_s(work);
        let prefill_s = speed.slowdown_factor * work_s;
        // Without scrapes, no batch size could ever be proven.
        let is_scraped = load.is_some_and(|load| load.running_requests().is_some());
        let risk_s = if is_scraped && !latency.knows_batch_slots() {
            pool.unproven_batch_wait_s(requests).min(QUEUE_AGE_MAX_S)
        } else {
            0.0
        };
        let service_s = slot_wait_s + risk_s + prefill_s;
        let arrivals_s = pool.arrival_rate * service_s * (backlog_s + service_s / 2.0);
        let batch_s = pool.decode_slowdown * OVERSIZED_BATCH_S * among.excess(requests);

        let kv_usage = load.and_then(|load| latency.kv_usage(load));
        let kv_usage = kv_usage.unwrap_or_else(|| among.assumed_kv_usage(member, context));
        let unknown_load_s = if load.is_none() && among.any_is_known {
            let silence_s = latency.silence_s(now).unwrap_or(NO_SIGN_OF_LIFE_S);
            UNKNOWN_LOAD_SHARE * (backlog_s + service_s) + silence_s
        } else {
            0.0
        };
        Self {
            wait_s: backlog_s + slot_wait_s,
            prefill_s,
            decode_s: pool.output_tokens * speed.extra_tpot_s,
            // The pool loses the same work on any engine, so there is no slowdown factor.
            decode_slowdown_s: (pool.decode_slowdown - 1.0) * work_s,
            delay_s: arrivals_s + queueing.elapsed_s.min(QUEUE_AGE_MAX_S) + batch_s + risk_s,
            kv_pressure_s: FULL_CACHE_S * kv_usage,
            eviction_s: 0.0,
            unknown_load_s,
        }
    }

    pub fn total(&self) -> f64 {
        let own_s = self.wait_s + self.prefill_s + self.decode_s;
        let others_s = self.decode_slowdown_s + self.delay_s + self.kv_pressure_s + self.eviction_s;
        own_s + others_s + self.unknown_load_s
    }
}

/// The member's load, if a fresh scrape shows its requests or its KV cache usage.
fn known_load<'a>(member: &'a Member, context: &PickContext<'_>) -> Option<ProjectedLoad<'a>> {
    let load = member.load(context.now, context.load_age_max)?;
    (load.requests().is_some() || load.kv_used_ratio().is_some()).then_some(load)
}

/// The member's running and waiting requests: as scraped, or else those in flight.
fn requests(member: &Member, load: Option<ProjectedLoad<'_>>) -> u32 {
    let scraped = load.and_then(|load| load.requests());
    scraped.unwrap_or_else(|| member.endpoint.state.load.in_flight().requests)
}

fn lower(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    a.into_iter().chain(b).reduce(f64::min)
}
