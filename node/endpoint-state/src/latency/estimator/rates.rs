//! Estimators of a pool's arrival rate and decode slowdown.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use crate::counters::float;

const ARRIVAL_WINDOW: Duration = Duration::from_secs(30);

/// The window is shorter right after the start, but never counts as shorter than this.
const ARRIVAL_WINDOW_MIN: Duration = Duration::from_secs(5);

/// The resolution of the window.
const ARRIVAL_STEP: Duration = Duration::from_secs(1);

/// The time constant of the prefill utilization's EWMA.
const UTILIZATION_DECAY: Duration = Duration::from_secs(10);

/// One update stands for at most this long. After a pause of the picker, the engines only seem to
/// be prefilling, because their first tokens have not been read yet.
const UPDATE_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// The limit of the prefill utilization. Near 1, the slowdown is very sensitive to errors in it.
const PREFILL_UTILIZATION_MAX: f64 = 0.8;

/// Requests per second: a winsorized mean over a sliding window. The busiest second counts as the
/// second busiest, because one burst says nothing about later arrivals.
#[derive(Debug, Default)]
pub(super) struct ArrivalRate {
    /// The start and the requests of each step, oldest first.
    steps: VecDeque<(Instant, u64)>,
}

impl ArrivalRate {
    /// Adds `new_requests` and returns the rate.
    pub(super) fn update(&mut self, new_requests: u64, now: Instant) -> f64 {
        let age = |at: Instant| now.saturating_duration_since(at);
        match self.steps.back_mut() {
            Some((at, requests)) if age(*at) < ARRIVAL_STEP => {
                *requests = requests.saturating_add(new_requests);
            }
            _ => self.steps.push_back((now, new_requests)),
        }
        while self.steps.pop_front_if(|(at, _)| age(*at) > ARRIVAL_WINDOW).is_some() {}
        let (mut others, mut highest, mut second) = (0.0, 0, 0);
        for &(_, requests) in &self.steps {
            let lower = requests.min(highest);
            others += float(lower);
            (highest, second) = (highest.max(requests), second.max(lower));
        }
        let window = self.steps.front().map_or(Duration::ZERO, |&(at, _)| age(at));
        (others + float(second)) / window.max(ARRIVAL_WINDOW_MIN).as_secs_f64()
    }
}

/// The factor by which prefill stretches decode, `1 / (1 - prefill utilization)`: engines decode in
/// the time that prefill leaves them.
///
/// It does not use the times of tokens, which also depend on clients, proxies and the picker.
#[derive(Debug, Default)]
pub(super) struct DecodeSlowdown {
    /// An EWMA of the share of engines that are prefilling.
    prefill_utilization: f64,
}

impl DecodeSlowdown {
    /// Adds the share of engines that are prefilling, `elapsed` after the last one, and returns the
    /// slowdown.
    pub(super) fn update(&mut self, prefilling_share: f64, elapsed: Duration) -> f64 {
        let gain = elapsed.min(UPDATE_INTERVAL_MAX).div_duration_f64(UTILIZATION_DECAY);
        self.prefill_utilization += gain * (prefilling_share - self.prefill_utilization);
        1.0 / (1.0 - self.prefill_utilization.min(PREFILL_UTILIZATION_MAX))
    }
}
