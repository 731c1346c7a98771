//! Fits the latency model to the observations of all endpoints of a pool.
//!
//! Each estimator is a type of its own, which can be replaced without touching the others:
//!
//! | estimate | type | method |
//! |---|---|---|
//! | prefill coefficients | `TtftFit` | Kalman filter with clipped errors and limited steps |
//! | slowdown factor, TPOT | `SpeedSamples` | quantiles of a sliding window, against the median engine's |
//! | output length | `SlidingWindow` | median |
//! | batch slots | `BatchSlotEstimator` | median of the requests that run while others wait |
//! | proven batch | `ProvenBatch` | slew-rate-limited peak of the running requests |
//! | decode slowdown | `DecodeSlowdown` | EWMA of the prefill utilization |
//! | arrival rate | `ArrivalRate` | winsorized mean over a sliding window |
//!
//! A *sample* is all that an endpoint has recorded between two updates, so whatever arrives
//! together, as after a pause of the picker, counts once. The property tests check that one sample
//! moves a settled estimate by a tenth at most, and that a minute with a request per engine and second
//! corrects it to within a fifth. The proven batch is an exception: it takes minutes to shrink.
//!
//! An engine that seems slow gets few requests, and could not show that it has recovered. So it is
//! *probed*: now and then it is priced like the fastest engine, until it gets one request.

mod batch_slots;
mod rates;
mod speed;
mod ttft_fit;
mod window;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use self::{
    batch_slots::{BatchSlotEstimator, ProvenBatch},
    rates::{ArrivalRate, DecodeSlowdown},
    speed::SpeedSamples,
    ttft_fit::{Timing, TtftFit},
    window::SlidingWindow,
};
use super::{BatchSlots, Observations, PoolLatency, QUEUEING_FACTOR, RelativeSpeed};
use crate::{EndpointState, counters::float, load::Sample};

/// Non-streaming responses teach the fit only after this long without a streamed one, because
/// their decode time hides their prefill time.
const STREAMED_PRECEDENCE: Duration = Duration::from_mins(1);

/// A time with more decode than this says nothing about an engine's prefill speed.
const DECODE_SHARE_MAX: f64 = 0.25;

/// An engine starts all waiting prompts in one step, unless they take about this long.
const QUEUEING_BACKLOG_MIN_S: f64 = 0.1;

/// A queue that a scrape shows may last this much longer.
const SCRAPE_LAG_S: f64 = 1.0;

/// An engine is probed after this long without a request, at the earliest.
const PROBE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// At most about one of this many requests of a pool is a probe.
const REQUESTS_PER_PROBE: u64 = 16;

/// One endpoint of the pool, as the estimator needs it.
#[derive(Clone, Copy, Debug)]
pub struct ObservedEndpoint<'a> {
    /// A number that is unique in the pool.
    pub slot: u32,
    pub ready: bool,
    pub state: &'a Arc<EndpointState>,
    /// The latest scrape.
    pub sample: Option<&'a Sample>,
}

/// The estimators of one pool. Their owner [updates](Self::update) them several times a second.
#[derive(Debug, Default)]
pub struct LatencyEstimator {
    pool: PoolLatency,
    fit: TtftFit,
    streamed_at: Option<Instant>,
    /// Lengths vary far more than speeds, so their median needs more samples.
    output_tokens: SlidingWindow<f64, 32>,
    /// The histories by slot.
    engines: BTreeMap<u32, EngineHistory>,
    /// All requests so far.
    requests: u64,
    /// The running requests of the busiest engine at the last update.
    running_max: u32,
    proven_batch: ProvenBatch,
    arrivals: ArrivalRate,
    decode: DecodeSlowdown,
    updated_at: Option<Instant>,
}

#[derive(Debug)]
struct EngineHistory {
    state: Arc<EndpointState>,
    /// The endpoint's counters at the last update. Other pools may read them, too.
    counted: Observations,
    samples: SpeedSamples,
    /// The speed that this estimator has last set.
    speed: Option<RelativeSpeed>,
    batch_slots: BatchSlotEstimator,
    /// The time of the engine's last request, and the pool's requests until then.
    picked: (Instant, u64),
}

impl LatencyEstimator {
    /// Reads the new observations of `endpoints`, sets their speeds and batch slots, and returns
    /// the pool's model.
    pub fn update<'a>(
        &mut self,
        endpoints: impl IntoIterator<Item = ObservedEndpoint<'a>>,
        now: Instant,
    ) -> PoolLatency {
        let elapsed = now.saturating_duration_since(self.updated_at.replace(now).unwrap_or(now));
        let mut previous = std::mem::take(&mut self.engines);
        let (requests_before, mut has_samples) = (self.requests, false);
        let (mut ready, mut prefilling, mut running_max) = (0.0_f64, 0.0, None);
        for endpoint in endpoints {
            let known =
                previous.remove(&endpoint.slot).filter(|it| it.state.is_same(endpoint.state));
            let mut engine =
                known.unwrap_or_else(|| EngineHistory::new(endpoint.state, self.requests, now));
            let backlog_s = endpoint.state.latency.backlog_s(&self.pool, now);
            engine.update_batch_slots(
                endpoint.sample,
                backlog_s,
                self.running_max,
                &self.pool,
                now,
            );
            has_samples |= self.observe(&mut engine, endpoint.sample, now);
            self.engines.insert(endpoint.slot, engine);
            running_max = running_max.max(endpoint.sample.and_then(|it| it.load.running_requests));
            ready += f64::from(endpoint.ready);
            prefilling += f64::from(endpoint.ready && backlog_s > 0.0);
        }
        if has_samples || !previous.is_empty() {
            self.set_speeds();
        }
        self.allow_probes(now);
        if let Some(running) = running_max {
            self.running_max = running;
            self.pool.proven_batch = self.proven_batch.update(running, elapsed);
        }
        let (ready, new_requests) = (ready.max(1.0), self.requests.wrapping_sub(requests_before));
        self.pool.decode_slowdown = self.decode.update(prefilling / ready, elapsed);
        self.pool.arrival_rate = self.arrivals.update(new_requests, now) / ready;
        self.pool
    }

    /// Adds what an engine has recorded since the last update. Returns whether that has a timing.
    fn observe(
        &mut self,
        engine: &mut EngineHistory,
        scrape: Option<&Sample>,
        now: Instant,
    ) -> bool {
        let counted = engine.state.latency.observations();
        let Observations { traffic, streamed, unstreamed, decode } =
            counted.since(std::mem::replace(&mut engine.counted, counted));
        if traffic.requests > 0 {
            self.requests = self.requests.wrapping_add(traffic.requests);
            engine.picked = (now, self.requests);
        }
        if traffic.responses > 0 {
            self.output_tokens.push(float(traffic.output_tokens) / float(traffic.responses), now);
            self.pool.output_tokens =
                self.output_tokens.median().unwrap_or(self.pool.output_tokens);
        }
        let is_recent = |at| now.saturating_duration_since(at) < STREAMED_PRECEDENCE;
        if streamed.prompts > 0 {
            self.streamed_at = Some(now);
            self.observe_timing(engine, streamed.into(), now);
        } else if unstreamed.prompts > 0 && !self.streamed_at.is_some_and(is_recent) {
            self.observe_timing(engine, unstreamed.into(), now);
        }
        if decode.tokens > 0 && decode.time_us > 0 {
            let state = &engine.state;
            let load = scrape.map(|scrape| state.load.project(scrape));
            let requests = load.and_then(|load| load.running_requests());
            let requests = requests.unwrap_or_else(|| state.load.in_flight().requests);
            let kv_usage = load.and_then(|load| state.latency.kv_usage(load)).unwrap_or(0.0);
            engine.samples.observe_decode(decode, requests, kv_usage, now);
        }
        streamed.prompts > 0 || unstreamed.prompts > 0 || decode.tokens > 0
    }

    /// Adds a timing to the fit and to its engine's samples, unless it measures a queue.
    fn observe_timing(&mut self, engine: &mut EngineHistory, mut timing: Timing, now: Instant) {
        let factor = engine.speed.unwrap_or_default().slowdown_factor;
        let covered = Duration::try_from_secs_f64(timing.time_s + SCRAPE_LAG_S).unwrap_or_default();
        if engine.batch_slots.has_queued_within(covered, now)
            && timing.time_s > QUEUEING_FACTOR * factor * self.fit.predicted_s(&timing)
            && self.fit.is_settled_for(&timing)
        {
            return;
        }
        if self.fit.decode_share(&timing) <= DECODE_SHARE_MAX {
            engine.samples.observe_prefill(timing, now);
        }
        timing.time_s /= factor;
        self.fit.observe(timing);
        let pool = &mut self.pool;
        [pool.per_prompt_s, pool.per_token_s, pool.per_attention_s, _] = self.fit.coefficients();
    }

    fn set_speeds(&mut self) {
        let samples: Vec<_> = self.engines.values().map(|engine| &engine.samples).collect();
        let (speeds, tpot_s) = speed::compare(&samples, &self.fit);
        self.pool.tpot_s = tpot_s.unwrap_or(PoolLatency::PRIOR.tpot_s);
        self.pool.slowdown_factor_min =
            speeds.iter().map(|it| it.slowdown_factor).fold(1.0, f64::min);
        for (engine, speed) in self.engines.values_mut().zip(speeds) {
            // Only changes are stored. Another pool may have the same endpoint, but no faster engine
            // to compare it with.
            if engine.speed.replace(speed) != Some(speed) {
                engine.state.latency.set_speed(speed);
            }
        }
    }

    fn allow_probes(&self, now: Instant) {
        let fastest = Some(RelativeSpeed::fastest(&self.pool));
        let slower = self.engines.values().filter(|it| it.speed.is_some() && it.speed != fastest);
        let requests_min = REQUESTS_PER_PROBE * slower.clone().count() as u64;
        for engine in slower {
            let (picked_at, requests_then) = engine.picked;
            if now.saturating_duration_since(picked_at) >= PROBE_INTERVAL_MIN
                && self.requests.wrapping_sub(requests_then) >= requests_min
                && engine.state.latency.backlog_s(&self.pool, now) <= 0.0
            {
                engine.state.latency.allow_probe(engine.counted.traffic.requests);
            }
        }
    }
}

impl EngineHistory {
    fn new(state: &Arc<EndpointState>, pool_requests: u64, now: Instant) -> Self {
        Self {
            state: Arc::clone(state),
            counted: state.latency.observations(),
            samples: SpeedSamples::default(),
            speed: None,
            batch_slots: BatchSlotEstimator::default(),
            picked: (now, pool_requests),
        }
    }

    fn update_batch_slots(
        &mut self,
        scrape: Option<&Sample>,
        backlog_s: f64,
        running_max: u32,
        pool: &PoolLatency,
        now: Instant,
    ) {
        let latency = &self.state.latency;
        if backlog_s >= QUEUEING_BACKLOG_MIN_S && latency.queueing_delay(pool, now).is_none() {
            self.batch_slots.observe_backlog(now);
        }
        if let Some(scrape) = scrape {
            self.batch_slots.observe_scrape(scrape);
        }
        latency.set_batch_slots(self.batch_slots.estimate(running_max, now).map(|count| {
            let response_s = pool.output_tokens * self.samples.tpot_s().unwrap_or(pool.tpot_s);
            BatchSlots { count, interval_s: response_s / f64::from(count) }
        }));
    }
}

#[cfg(test)]
mod tests;
