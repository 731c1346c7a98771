//! The latency model. It predicts an endpoint's time to first token (TTFT), and compares its time
//! per output token (TPOT) with that of the others.
//!
//! ```text
//! TTFT    = backlog + wait for a batch slot + s · prefill(request)
//! prefill = a · prompts + b · uncached tokens + c · attention cost
//! backlog = s · prefill(all requests of the busy period) - time since the period began
//!
//! a, b, c  fitted for the pool (PoolLatency)      s  the endpoint's slowdown factor
//! ```
//!
//! A *busy period*, as in queueing theory, lasts from the first prompt that an idle engine gets
//! until every prompt sent there has its first token. Its length measures the prefill speed,
//! however the engine orders and batches the prompts. A long one is timed in *segments*, so that an
//! engine that is never idle is measured, too.
//!
//! A prefill is *unobserved* if its first token cannot be seen, as with a non-streaming response.
//! It counts as done when its estimated time has passed.
//!
//! A [`RequestTracker`] records each request in the endpoint's [`LatencyModel`]. All its fields are
//! sums, so the reports of peers can be added. The [`LatencyEstimator`] periodically reads the
//! observations of all endpoints and fits the coefficients.
//!
//! Replicas share this state as *rows*: one replica's values for one endpoint (see `gossip.rs`).

mod estimator;
mod observations;
mod prefill;
mod tracker;

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

pub use self::{
    estimator::{LatencyEstimator, ObservedEndpoint},
    observations::{DecodeSample, Observations, TimedWork, Traffic},
    prefill::{PoolLatency, PrefillWork},
    tracker::{PrefillEstimate, RequestTracker},
};
use self::{
    observations::{AtomicDecodeSample, AtomicObservations},
    prefill::AtomicPrefillWork,
};
use crate::{
    EndpointState,
    counters::{counter_set, float, micros, non_negative, seconds},
    gossiped::{Gossiped, PendingChanges, ReceiveContext, wire_row},
    load::ProjectedLoad,
};

/// A segment of a busy period is at least this long. A step that ends one prompt also begins the
/// next, and the error from that must be small.
const SEGMENT_MIN_US: u64 = 2_000_000;

/// A response is a sign of life for this long.
const SIGN_OF_LIFE_US: u64 = 60_000_000;

/// The backlog is at least this share of the pending prefill time, however overdue that is.
const BACKLOG_SHARE_MIN: f64 = 0.1;

/// If a busy period takes this many times its estimate, prefill is not what requests wait for.
const QUEUEING_FACTOR: f64 = 2.0;

/// The latency state of one endpoint.
#[derive(Debug, Default)]
pub struct LatencyModel {
    /// The origin of all times in microseconds, which is set on first use.
    epoch: OnceLock<Instant>,
    local: LocalCounters,
    peer_pending: AtomicPrefillWork,
    peer_kv_tokens: AtomicU64,
    /// The observed prefills that all replicas have started.
    started: AtomicPrefillWork,
    /// The estimated time of all replicas' unobserved prefills.
    unobserved_us: AtomicU64,
    /// When the unobserved prefills should all be done.
    unobserved_until_us: AtomicU64,
    period: BusyPeriod,
    /// The length of all busy periods that have ended.
    busy_us: AtomicU64,
    /// When the engine last sent tokens to any replica, plus one; 0 if it never has.
    responded_us: AtomicU64,
    /// When the first response since then is due, plus one; 0 if this replica awaits none.
    response_due_us: AtomicU64,
    /// The bits of an `f32`; 0 if the factor is unknown.
    slowdown_factor: AtomicU32,
    extra_tpot_us: AtomicU64,
    /// The number of the endpoint's request that is to be a probe; 0 if it was never probed.
    probe_request: AtomicU64,
    /// The fields of a [`BatchSlots`]; 0 slots if it is unknown.
    batch_slots: AtomicU32,
    batch_slot_interval_us: AtomicU64,
    observations: AtomicObservations,
}

/// What one replica gossips about its requests to an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatencyReport {
    /// A gauge of the observed prefills that have no first token yet.
    pub pending: PrefillWork,
    /// All observed prefills since the engine started.
    pub started: PrefillWork,
    /// The estimated time of all unobserved prefills. It decreases when one ends early.
    pub unobserved_us: u64,
    /// The decode times of all streamed responses.
    pub decode: DecodeTotals,
    /// The sum of the samples of the decode speed.
    pub sampled: DecodeSample,
    /// A gauge of the prompt tokens of running requests, cached or not.
    pub kv_tokens: u64,
}

wire_row! {
    LatencyReport in latency {
        pending_prompts: pending.prompts,
        pending_tokens: pending.tokens,
        pending_attention: pending.attention,
        started_prompts: started.prompts,
        started_tokens: started.tokens,
        started_attention: started.attention,
        unobserved_us: unobserved_us,
        decode_us: decode.time_us,
        decode_tokens: decode.tokens,
        kv_tokens: kv_tokens,
    } optional {
        sampled_us: sampled.time_us,
        sampled_stalled_us: sampled.stalled_us,
        sampled_tokens: sampled.tokens,
    }
}

counter_set! {
    /// Sums over streamed responses, whose ratio is the mean TPOT.
    pub struct DecodeTotals, AtomicDecodeTotals {
        /// The time from the first token to the last.
        time_us,
        /// The tokens after the first.
        tokens,
    }
}

/// The speed of an engine, compared with the others of its pool.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RelativeSpeed {
    /// How many times longer its prefill takes than that of the median engine.
    pub slowdown_factor: f64,
    /// How much longer it takes for an output token than the fastest engine.
    pub extra_tpot_s: f64,
}

impl Default for RelativeSpeed {
    fn default() -> Self {
        Self { slowdown_factor: 1.0, extra_tpot_s: 0.0 }
    }
}

impl RelativeSpeed {
    fn fastest(pool: &PoolLatency) -> Self {
        Self { slowdown_factor: pool.slowdown_factor_min, extra_tpot_s: 0.0 }
    }
}

/// The delay of prompts that get their first tokens far later than prefill explains, typically
/// because they wait for a batch slot.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct QueueingDelay {
    /// The time until all have their first token, at the rate seen so far.
    pub remaining_s: f64,
    /// How long the queue has existed.
    pub elapsed_s: f64,
}

/// The concurrency limit of an engine.
#[derive(Clone, Copy, Debug)]
struct BatchSlots {
    /// How many requests the engine runs at once.
    count: u32,
    /// The mean time until the next slot is free, when all are taken.
    interval_s: f64,
}

/// The counters behind this replica's [`LatencyReport`].
#[derive(Debug, Default)]
struct LocalCounters {
    started: AtomicPrefillWork,
    finished: AtomicPrefillWork,
    unobserved_us: AtomicU64,
    decode: AtomicDecodeTotals,
    sampled: AtomicDecodeSample,
    kv_tokens: AtomicU64,
}

#[derive(Debug, Default)]
struct BusyPeriod {
    /// When the period began, plus one; 0 while the engine is idle.
    began_us: AtomicU64,
    /// The values of the model's `started` and `unobserved_us` at that time.
    started_before: AtomicPrefillWork,
    unobserved_before_us: AtomicU64,
    /// The backlog of unobserved prefills at that time. Unless it is 0, the period's length is not
    /// a valid measurement.
    initial_backlog_us: AtomicU64,
    /// When the current segment began, and the prefills that had finished by then.
    segment_began_us: AtomicU64,
    finished_before_segment: AtomicPrefillWork,
}

impl BusyPeriod {
    /// Keeps the period out of the fit.
    fn invalidate(&self) {
        self.initial_backlog_us.fetch_max(1, Relaxed);
    }
}

/// Predictions, which picks read.
impl LatencyModel {
    /// Predicts the wait and the prefill time of a prompt of `tokens`.
    pub fn estimate(
        &self,
        work: PrefillWork,
        tokens: u32,
        pool: &PoolLatency,
        now: Instant,
    ) -> PrefillEstimate {
        let prefill_s = self.slowdown_factor() * pool.prefill_s(work);
        let wait_s = self.backlog_s(pool, now);
        PrefillEstimate { work, tokens, wait_s, prefill_s, is_lower_bound: false }
    }

    /// The seconds until the engine has prefilled everything that was sent to it.
    pub fn backlog_s(&self, pool: &PoolLatency, now: Instant) -> f64 {
        let now_us = self.since_epoch_us(now);
        let (began_us, pending) = (self.period.began_us.load(Relaxed), self.pending());
        if began_us == 0 || pending.prompts == 0 {
            return seconds(self.unobserved_until_us.load(Relaxed).saturating_sub(now_us));
        }
        let factor = self.slowdown_factor();
        let pending_s = factor * pool.prefill_s(pending);
        let before_us = self.period.unobserved_before_us.load(Relaxed);
        let added_us = self.unobserved_us.load(Relaxed).wrapping_sub(before_us).cast_signed();
        let initial_us = self.period.initial_backlog_us.load(Relaxed);
        let unobserved_s = seconds(initial_us.saturating_add_signed(added_us));
        let total_s = factor * pool.prefill_s(self.started_in_period()) + unobserved_s;
        let elapsed_s = seconds(now_us.saturating_sub(began_us - 1));
        (total_s - elapsed_s).min(pending_s + unobserved_s).max(BACKLOG_SHARE_MIN * pending_s)
    }

    /// Returns `None` as long as prefill explains the length of the busy period.
    pub fn queueing_delay(&self, pool: &PoolLatency, now: Instant) -> Option<QueueingDelay> {
        let began_us = self.period.began_us.load(Relaxed).checked_sub(1)?;
        let (started, pending) = (self.started_in_period(), self.pending());
        let elapsed_s = seconds(self.since_epoch_us(now).saturating_sub(began_us));
        let is_queueing =
            elapsed_s > QUEUEING_FACTOR * self.slowdown_factor() * pool.prefill_s(started);
        let finished = float(started.prompts.saturating_sub(pending.prompts).max(1));
        // A few finished prompts say little about many pending ones, which may all be waiting for
        // one long prefill. The second summand keeps the result below twice the elapsed time.
        let remaining_s = elapsed_s / (finished / float(pending.prompts) + 0.5);
        is_queueing.then_some(QueueingDelay { remaining_s, elapsed_s })
    }

    /// The seconds that one more request waits for a batch slot. Returns `None` unless `requests`
    /// are known to take all slots.
    pub fn batch_slot_wait_s(&self, requests: u32) -> Option<f64> {
        let slots = Some(self.batch_slots.load(Relaxed)).filter(|&slots| slots > 0)?;
        let ahead = requests.checked_sub(slots)?;
        Some((f64::from(ahead) + 1.0) * seconds(self.batch_slot_interval_us.load(Relaxed)))
    }

    pub fn knows_batch_slots(&self) -> bool {
        self.batch_slots.load(Relaxed) > 0
    }

    /// Whether the next request measures anew an engine that seems slow.
    pub fn is_probe_due(&self) -> bool {
        let probe_request = self.probe_request.load(Relaxed);
        probe_request > 0 && probe_request > self.observations.traffic.load(Relaxed).requests
    }

    /// The speed by which to price the next request. While a probe is due, it is the pool's best.
    pub fn priced_speed(&self, pool: &PoolLatency) -> RelativeSpeed {
        if self.is_probe_due() {
            return RelativeSpeed::fastest(pool);
        }
        let extra_tpot_s = seconds(self.extra_tpot_us.load(Relaxed));
        RelativeSpeed { slowdown_factor: self.slowdown_factor(), extra_tpot_s }
    }

    /// For how long a response has been overdue while the engine has sent nothing at all. `None` if
    /// it has shown no sign of life for a minute.
    pub fn silence_s(&self, now: Instant) -> Option<f64> {
        let now_us = self.since_epoch_us(now);
        let responded_us = self.responded_us.load(Relaxed).checked_sub(1)?;
        let due_us = self.response_due_us.load(Relaxed).checked_sub(1).unwrap_or(now_us);
        let is_alive = now_us.saturating_sub(responded_us) <= SIGN_OF_LIFE_US;
        is_alive.then(|| seconds(now_us.saturating_sub(due_us)))
    }

    /// The share of the KV cache that requests need: the larger of the scraped usage, which includes
    /// their output, and their prompts, which include those that wait. So it can exceed 1.
    pub fn kv_usage(&self, load: ProjectedLoad<'_>) -> Option<f64> {
        let prompts = load.cache_tokens().map(|capacity| float(self.kv_tokens()) / capacity);
        prompts.into_iter().chain(load.kv_used_ratio()).reduce(f64::max)
    }

    /// How many times longer this engine takes than the pool's median engine.
    pub fn slowdown_factor(&self) -> f64 {
        let bits = self.slowdown_factor.load(Relaxed);
        if bits == 0 { 1.0 } else { f32::from_bits(bits).into() }
    }

    /// The prompt tokens of all replicas' running requests, which occupy the KV cache.
    pub fn kv_tokens(&self) -> u64 {
        let local = self.local.kv_tokens.load(Relaxed);
        non_negative(local.wrapping_add(self.peer_kv_tokens.load(Relaxed)))
    }

    pub fn local_report(&self) -> LatencyReport {
        let started = self.local.started.load(Relaxed);
        LatencyReport {
            pending: started.wrapping_sub(self.local.finished.load(Relaxed)).non_negative(),
            started,
            unobserved_us: self.local.unobserved_us.load(Relaxed),
            decode: self.local.decode.load(Relaxed),
            sampled: self.local.sampled.load(Relaxed),
            kv_tokens: self.local.kv_tokens.load(Relaxed),
        }
    }

    /// A clock that runs while the engine prefills. Only differences have a meaning.
    fn prefill_clock_us(&self, now: Instant) -> u64 {
        let began_us = self.period.began_us.load(Relaxed).checked_sub(1);
        let current_us =
            began_us.map_or(0, |began_us| self.since_epoch_us(now).saturating_sub(began_us));
        (self.busy_us.load(Relaxed) + current_us).wrapping_add(self.unobserved_us.load(Relaxed))
    }

    fn started_in_period(&self) -> PrefillWork {
        let before = self.period.started_before.load(Relaxed);
        self.started.load(Relaxed).wrapping_sub(before).non_negative()
    }

    /// The observed prefills of all replicas that have no first token yet.
    fn pending(&self) -> PrefillWork {
        let local =
            self.local.started.load(Relaxed).wrapping_sub(self.local.finished.load(Relaxed));
        local.wrapping_add(self.peer_pending.load(Relaxed)).non_negative()
    }

    fn since_epoch_us(&self, now: Instant) -> u64 {
        micros(now.saturating_duration_since(*self.epoch.get_or_init(|| now)))
    }
}

/// Observations, which a [`RequestTracker`] records in the right order.
impl LatencyModel {
    /// Counts a prefill whose first token will be observed.
    pub fn prefill_started(&self, work: PrefillWork, now: Instant) {
        self.observations.traffic.add(Traffic::of_requests(1));
        self.begin_period(now);
        self.local.started.add(work);
        self.started.add(work);
    }

    /// Records the first token of a [started](Self::prefill_started) prefill.
    pub fn prefill_finished(&self, work: PrefillWork, now: Instant) {
        self.local.finished.add(work);
        self.end_period_if_idle(now);
    }

    /// Records that a started prefill will have no first token. Its time is not used for the fit.
    fn prefill_abandoned(&self, work: PrefillWork, now: Instant) {
        self.period.invalidate();
        self.prefill_finished(work, now);
    }

    /// Keeps the current busy period out of the fit on all replicas. No replica times a period
    /// during which the sum of unobserved prefills changes, and that sum is gossiped.
    fn exclude_period(&self, now: Instant) {
        self.local.unobserved_us.fetch_add(1, Relaxed);
        self.add_unobserved(1, now);
    }

    /// Counts an unobserved prefill that should take `estimate_s`.
    pub fn unobserved_prefill_started(&self, estimate_s: f64, now: Instant) {
        self.observations.traffic.add(Traffic::of_requests(1));
        let added_us = signed_micros(estimate_s);
        self.local.unobserved_us.fetch_add(added_us.cast_unsigned(), Relaxed);
        self.add_unobserved(added_us, now);
    }

    /// Records that an unobserved prefill ended with `remaining_s` of its estimate left.
    fn unobserved_prefill_ended(&self, remaining_s: f64, now: Instant) {
        let removed_us = signed_micros(remaining_s);
        self.local.unobserved_us.fetch_sub(removed_us.cast_unsigned(), Relaxed);
        self.add_unobserved(-removed_us, now);
    }

    /// Counts the whole prompt of a running request.
    pub fn add_kv_tokens(&self, tokens: u32) {
        self.local.kv_tokens.fetch_add(tokens.into(), Relaxed);
    }

    fn remove_kv_tokens(&self, tokens: u32) {
        self.local.kv_tokens.fetch_sub(tokens.into(), Relaxed);
    }

    /// Records that `tokens` of a streamed response arrived within `time`.
    pub fn record_decode(&self, tokens: u64, time: Duration) {
        self.local.decode.add(DecodeTotals { time_us: micros(time), tokens });
    }

    /// Records a sample of the decode speed.
    pub fn record_sample(&self, sample: DecodeSample) {
        self.local.sampled.add(sample);
        self.observations.decode.add(sample);
    }

    /// Records that a response is due `wait_s` after `now`.
    fn expect_response(&self, wait_s: f64, now: Instant) {
        let due_us = self.due_us(wait_s, now);
        let _unless_set = self.response_due_us.compare_exchange(0, due_us, Relaxed, Relaxed);
    }

    /// Undoes [`Self::expect_response`] with the same arguments. Otherwise one cancelled or rejected
    /// request would make an idle engine look ever more overdue.
    fn stop_expecting_response(&self, wait_s: f64, sent_at: Instant) {
        let due_us = self.due_us(wait_s, sent_at);
        let _unless_replaced = self.response_due_us.compare_exchange(due_us, 0, Relaxed, Relaxed);
    }

    /// The value of `response_due_us` for a response that is due `wait_s` after `sent_at`.
    fn due_us(&self, wait_s: f64, sent_at: Instant) -> u64 {
        self.since_epoch_us(sent_at) + signed_micros(wait_s).cast_unsigned() + 1
    }

    fn record_sign_of_life(&self, now: Instant) {
        self.responded_us.store(self.since_epoch_us(now) + 1, Relaxed);
        self.response_due_us.store(0, Relaxed);
    }

    /// Adds the difference between two reports of a peer. The second was made at `sent_at`.
    fn add_peer_report(&self, previous: &LatencyReport, report: &LatencyReport, sent_at: Instant) {
        // A counter that has decreased belongs to a new incarnation of the engine.
        let has_restarted = report.started.prompts < previous.started.prompts;
        let before = if has_restarted { PrefillWork::default() } else { previous.started };
        let started = report.started.wrapping_sub(before);
        if started.prompts > 0 {
            self.observations.traffic.add(Traffic::of_requests(started.prompts));
            self.begin_period(sent_at);
            self.started.add(started);
            if report.pending.prompts == 0 {
                // The prefills began and ended between two reports, so their time is unknown.
                self.period.invalidate();
            }
        }
        let unobserved_us = report.unobserved_us.wrapping_sub(previous.unobserved_us).cast_signed();
        if unobserved_us != 0 {
            self.add_unobserved(unobserved_us, sent_at);
        }
        self.observations.decode.add(report.sampled.since(previous.sampled));
        if report.decode.tokens > previous.decode.tokens
            || report.sampled.tokens > previous.sampled.tokens
        {
            self.record_sign_of_life(sent_at);
        }
    }

    fn add_unobserved(&self, time_us: i64, now: Instant) {
        let now_us = self.since_epoch_us(now);
        self.unobserved_us.fetch_add(time_us.cast_unsigned(), Relaxed);
        let extend = |until_us: u64| Some(until_us.max(now_us).saturating_add_signed(time_us));
        let _always_ok = self.unobserved_until_us.fetch_update(Relaxed, Relaxed, extend);
    }

    /// Begins a busy period, unless the engine is busy already.
    fn begin_period(&self, now: Instant) {
        let period = &self.period;
        let began_us = period.began_us.load(Relaxed);
        if began_us != 0 && self.pending().prompts != 0 {
            return;
        }
        let now_us = self.since_epoch_us(now);
        // If two threads race here, the loser's prompt may be left out of this one period.
        if period.began_us.compare_exchange(began_us, now_us + 1, Relaxed, Relaxed).is_ok() {
            let started = self.started.load(Relaxed);
            period.started_before.store(started);
            period.finished_before_segment.store(started);
            period.segment_began_us.store(now_us, Relaxed);
            period.unobserved_before_us.store(self.unobserved_us.load(Relaxed), Relaxed);
            let backlog_us = self.unobserved_until_us.load(Relaxed).saturating_sub(now_us);
            period.initial_backlog_us.store(backlog_us, Relaxed);
        }
    }

    /// Ends the busy period if no prefill is pending, and records its length for the fit.
    fn end_period_if_idle(&self, now: Instant) {
        if self.pending().prompts != 0 {
            return;
        }
        let Some(began_us) = self.period.began_us.swap(0, Relaxed).checked_sub(1) else { return };
        let now_us = self.since_epoch_us(now);
        self.busy_us.fetch_add(now_us.saturating_sub(began_us), Relaxed);
        let time_us = now_us.saturating_sub(self.period.segment_began_us.load(Relaxed));
        self.record_segment(time_us, self.finished_in_segment());
    }

    /// Ends the segment of a busy period, if it is long enough, at the first token of a request that
    /// was sent at `sent_at`.
    fn end_segment(&self, sent_at: Instant, now: Instant) {
        let (period, now_us) = (&self.period, self.since_epoch_us(now));
        let began_us = period.segment_began_us.load(Relaxed);
        let time_us = now_us.saturating_sub(began_us);
        if time_us < SEGMENT_MIN_US || period.began_us.load(Relaxed) == 0 {
            return;
        }
        // Short prompts may overtake a long one, whose prefill then took most of the time.
        let (finished, pending) = (self.finished_in_segment(), self.pending());
        if finished.tokens < pending.tokens / pending.prompts.max(1) / 2
            || period.segment_began_us.compare_exchange(began_us, now_us, Relaxed, Relaxed).is_err()
        {
            return;
        }
        period.finished_before_segment.add(finished);
        // A request that hangs keeps the period open. Only one that has waited all the time and then
        // got a token shows that the engine was busy.
        if self.since_epoch_us(sent_at) <= began_us {
            self.record_segment(time_us, finished);
        }
    }

    fn finished_in_segment(&self) -> PrefillWork {
        let finished = self.started.load(Relaxed).wrapping_sub(self.pending());
        finished.wrapping_sub(self.period.finished_before_segment.load(Relaxed)).non_negative()
    }

    fn record_segment(&self, time_us: u64, prefill: PrefillWork) {
        let is_fully_observed = self.period.initial_backlog_us.load(Relaxed) == 0
            && self.period.unobserved_before_us.load(Relaxed) == self.unobserved_us.load(Relaxed);
        if is_fully_observed && prefill.prompts > 0 {
            self.observations.streamed.add(TimedWork::new(time_us, prefill, 0));
        }
    }
}

/// The interface to the [`LatencyEstimator`].
impl LatencyModel {
    pub fn observations(&self) -> Observations {
        self.observations.load()
    }

    pub fn set_slowdown_factor(&self, factor: f32) {
        self.slowdown_factor.store(factor.to_bits(), Relaxed);
    }

    fn set_speed(&self, speed: RelativeSpeed) {
        #[expect(clippy::cast_possible_truncation, reason = "24 bits are enough")]
        self.set_slowdown_factor(speed.slowdown_factor as f32);
        self.extra_tpot_us.store(signed_micros(speed.extra_tpot_s).cast_unsigned(), Relaxed);
    }

    /// Prices the engine like the fastest one until it has had more than `requests`.
    fn allow_probe(&self, requests: u64) {
        self.probe_request.store(requests.saturating_add(1), Relaxed);
    }

    fn set_batch_slots(&self, slots: Option<BatchSlots>) {
        let (count, interval_s) = slots.map_or((0, 0.0), |slots| (slots.count, slots.interval_s));
        self.batch_slots.store(count, Relaxed);
        self.batch_slot_interval_us.store(signed_micros(interval_s).cast_unsigned(), Relaxed);
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn signed_micros(seconds: f64) -> i64 {
    (seconds.max(0.0) * 1e6) as i64
}

#[derive(Debug, Default)]
pub(crate) struct LatencyGossip {
    local: LatencyReport,
    /// The sums of the gauges of all peers that have joined.
    peer_pending: PrefillWork,
    peer_kv_tokens: u64,
}

impl LatencyGossip {
    /// Replaces the gauges of one peer's `old` report by those of its `new` one.
    fn replace_gauges(
        &mut self,
        state: Option<&EndpointState>,
        old: LatencyReport,
        new: LatencyReport,
    ) {
        self.peer_pending = self.peer_pending.wrapping_sub(old.pending).wrapping_add(new.pending);
        self.peer_kv_tokens =
            self.peer_kv_tokens.wrapping_sub(old.kv_tokens).wrapping_add(new.kv_tokens);
        if let Some(state) = state {
            self.store_gauges(&state.latency);
        }
    }

    fn store_gauges(&self, model: &LatencyModel) {
        model.peer_pending.store(self.peer_pending);
        model.peer_kv_tokens.store(self.peer_kv_tokens, Relaxed);
    }
}

impl Gossiped for LatencyGossip {
    type Row = LatencyReport;

    fn attach(&mut self, state: &EndpointState, _is_new_incarnation: bool) {
        self.store_gauges(&state.latency);
    }

    fn poll(&mut self, state: &EndpointState, _update: u64) -> PendingChanges {
        let report = state.latency.local_report();
        let previous = std::mem::replace(&mut self.local, report);
        if report.started != previous.started || report.unobserved_us > previous.unobserved_us {
            PendingChanges::Urgent
        } else if report == previous {
            PendingChanges::None
        } else {
            PendingChanges::Deferrable
        }
    }

    fn rows(&self, _since: Option<u64>) -> impl Iterator<Item = LatencyReport> {
        std::iter::once(self.local)
    }

    fn receive(
        &mut self,
        state: Option<&EndpointState>,
        previous: Option<LatencyReport>,
        report: LatencyReport,
        context: &ReceiveContext,
    ) {
        if !context.has_joined {
            return;
        }
        // The counters in a peer's first report cover a time that was not observed here.
        if let (Some(state), Some(previous)) = (state, previous) {
            state.latency.add_peer_report(&previous, &report, context.sent_at);
        }
        self.replace_gauges(state, previous.unwrap_or_default(), report);
        if let Some(state) = state {
            state.latency.end_period_if_idle(context.sent_at);
        }
    }

    fn peer_joined(
        &mut self,
        state: Option<&EndpointState>,
        _previous: Option<LatencyReport>,
        report: LatencyReport,
        _context: &ReceiveContext,
    ) {
        self.replace_gauges(state, LatencyReport::default(), report);
    }

    fn peer_left(&mut self, state: Option<&EndpointState>, report: LatencyReport) {
        self.replace_gauges(state, report, LatencyReport::default());
    }
}

#[cfg(test)]
mod tests;
