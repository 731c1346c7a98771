//! Detects an endpoint that hangs: requests wait there, but it shows no sign of life.
//!
//! A sign of life is a token or a response for any request, or a change in the scraped values that
//! move while an engine works. So a long response that is not streamed is no hang. Picks and the
//! finding `endpoint-hangs` both follow this state.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use crate::{
    EndpointState, circuit_breaker::BreakerEvent, counters::micros, hash::mix, load::Load,
};

/// How long an endpoint may be silent beyond the time at which a token is overdue.
const STREAMED_PATIENCE: Duration = Duration::from_secs(5);

/// How long it may be silent otherwise. Some engines update their metrics only every few seconds.
const PATIENCE: Duration = Duration::from_secs(12);

/// Measures for how long this replica's requests have waited at an endpoint without a sign of life.
#[derive(Debug, Default)]
pub struct StallDetector {
    /// The time with waiting requests since the last sign of life. Pauses between them do not count.
    silent_us: AtomicU64,
    /// The value of `silent_us` at which the endpoint hangs; 0 stands for [`PATIENCE`].
    limit_us: AtomicU64,
    is_stalled: AtomicBool,
    has_responded: AtomicBool,
    /// Whether requests were waiting at the last check, its time, and a hash of its scraped values.
    was_waiting: AtomicBool,
    checked_us: AtomicU64,
    scraped: AtomicU64,
    epoch: OnceLock<Instant>,
}

impl StallDetector {
    /// Records an observed request whose prefill should be over well within `prefill_max`.
    pub fn expect(&self, prefill_max: Duration, is_streamed: bool) {
        let patience = if is_streamed { STREAMED_PATIENCE } else { PATIENCE };
        let limit = micros(self.silent_for().saturating_add(prefill_max).saturating_add(patience));
        let lower = |earlier| (earlier == 0 || limit < earlier).then_some(limit);
        let _unchanged = self.limit_us.fetch_update(Relaxed, Relaxed, lower);
    }

    /// Records a token or a response. It writes only what changes, since every token calls it.
    pub fn on_output(&self) {
        if !self.has_responded() {
            self.has_responded.store(true, Relaxed);
        }
        self.reset();
    }

    /// Whether this replica has ever seen output from the endpoint.
    pub fn has_responded(&self) -> bool {
        self.has_responded.load(Relaxed)
    }

    pub fn silent_for(&self) -> Duration {
        Duration::from_micros(self.silent_us.load(Relaxed))
    }

    /// Whether the endpoint hangs. That lasts until its next sign of life.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    fn reset(&self) {
        if self.silent_us.load(Relaxed) != 0 || self.limit_us.load(Relaxed) != 0 {
            self.silent_us.store(0, Relaxed);
            self.limit_us.store(0, Relaxed);
            self.is_stalled.store(false, Relaxed);
        }
    }

    /// Returns whether the endpoint has just stalled. `scraped` is `None` if its metrics cannot show
    /// progress.
    fn check(&self, scraped: Option<u64>, is_waiting: bool, now: Instant) -> bool {
        let now_us = micros(now.saturating_duration_since(*self.epoch.get_or_init(|| now)));
        let elapsed_us = now_us.saturating_sub(self.checked_us.fetch_max(now_us, Relaxed));
        let was_waiting = self.was_waiting.swap(is_waiting, Relaxed);
        if scraped.is_none_or(|scraped| self.scraped.swap(scraped, Relaxed) != scraped) {
            // A long prefill keeps its allowance: an engine may allocate its KV cache and then be still.
            let limit_us = self.limit_us.load(Relaxed);
            self.reset();
            if is_waiting && limit_us > micros(PATIENCE) {
                self.limit_us.store(limit_us, Relaxed);
            }
            return false;
        }
        if !(was_waiting && is_waiting) {
            return false;
        }
        let silent_us = self.silent_us.fetch_add(elapsed_us, Relaxed) + elapsed_us;
        let limit_us = match self.limit_us.load(Relaxed) {
            0 => micros(PATIENCE),
            limit_us => limit_us,
        };
        silent_us >= limit_us && !self.is_stalled.swap(true, Relaxed)
    }
}

impl EndpointState {
    /// Compares the last scraped `load` with the one before, and ejects the endpoint if it hangs.
    pub fn check_progress(&self, load: &Load, now: Instant) {
        let values = [load.kv_used_ratio, load.lifetime_tokens].into_iter().flatten();
        let scraped = values.map(f64::to_bits).reduce(|hash, value| mix(hash) ^ value);
        // If the engine has finished a response that has begun, its client is just reading slowly.
        let in_flight = self.load.local_in_flight();
        let is_engine_idle = load.running_requests == Some(0);
        // One request that an idle engine has not scheduled may be waiting for its own images.
        let is_waiting = if is_engine_idle && load.waiting_requests == Some(0) {
            in_flight.prompt_tokens > 0 && in_flight.requests > 1
        } else {
            in_flight.prompt_tokens > 0 || (in_flight.requests > 0 && !is_engine_idle)
        };
        if self.stall.check(scraped, is_waiting, now) {
            self.breaker.record(BreakerEvent::Stalled, now, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which an endpoint with one request is ejected, if it is within a minute.
    fn ejected_after(
        is_streamed: bool,
        each_second: impl Fn(&EndpointState, &mut Load),
    ) -> Option<u64> {
        let (state, start) = (EndpointState::default(), convoy_runtime::clock::now());
        let mut load =
            Load { kv_used_ratio: Some(0.1), running_requests: Some(1), ..Load::default() };
        state.check_progress(&load, start);
        state.load.request_started(1, 100);
        state.stall.expect(Duration::from_secs(1), is_streamed);
        (0..60).find(|&second| {
            each_second(&state, &mut load);
            state.check_progress(&load, start + Duration::from_secs(second));
            assert_eq!(state.stall.is_stalled(), !state.breaker.is_closed());
            state.stall.is_stalled()
        })
    }

    #[test]
    fn an_endpoint_without_signs_of_life_is_ejected() {
        assert_eq!(ejected_after(true, |_, _| {}), Some(6));
        assert_eq!(ejected_after(false, |_, _| {}), Some(13));
    }

    #[test]
    fn output_for_others_or_progress_in_the_metrics_is_a_sign_of_life() {
        assert_eq!(ejected_after(true, |state, _| state.stall.on_output()), None);
        let decode = |_: &EndpointState, load: &mut Load| {
            load.kv_used_ratio = load.kv_used_ratio.map(|used| used + 0.001);
        };
        assert_eq!(ejected_after(false, decode), None);
    }

    #[test]
    fn a_long_prefill_is_no_hang_although_the_metrics_change_only_at_its_start() {
        let (state, start) = (EndpointState::default(), convoy_runtime::clock::now());
        state.load.request_started(1, 100_000);
        state.stall.expect(Duration::from_secs(30), true);
        let load = Load { kv_used_ratio: Some(0.5), running_requests: Some(1), ..Load::default() };
        let stalled_after = (0..60).find(|&second| {
            state.check_progress(&load, start + Duration::from_secs(second));
            state.stall.is_stalled()
        });
        assert_eq!(stalled_after, Some(35));
    }

    #[test]
    fn one_request_that_an_idle_engine_has_not_scheduled_is_no_hang_but_two_are() {
        for (requests, is_ejected) in [(1, false), (2, true)] {
            let preprocess = |state: &EndpointState, load: &mut Load| {
                if state.load.local_in_flight().requests < requests {
                    state.load.request_started(1, 100);
                }
                (load.running_requests, load.waiting_requests) = (Some(0), Some(0));
            };
            assert_eq!(ejected_after(true, preprocess).is_some(), is_ejected);
        }
    }

    #[test]
    fn silence_within_a_response_is_a_hang_only_while_the_engine_runs_it() {
        for (running, expected) in [(1, Some(6)), (0, None)] {
            let after_first_token = |state: &EndpointState, load: &mut Load| {
                if state.load.local_in_flight().prompt_tokens > 0 {
                    state.load.response_started(1, 100);
                }
                load.running_requests = Some(running);
            };
            assert_eq!(ejected_after(true, after_first_token), expected);
        }
    }
}
