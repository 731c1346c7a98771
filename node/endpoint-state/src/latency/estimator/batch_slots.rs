//! Estimates how many requests an engine runs at once.
//!
//! No engine exports that limit. Its sign is a queue while the number of running requests stays
//! the same. Requests also queue while others are prefilled, so a queue counts only if no
//! prefill backlog explains it.

use std::time::{Duration, Instant};

use super::window::SlidingWindow;
use crate::{latency::PoolLatency, load::Sample};

/// The estimate expires after this long without a queue. The limit may have been the KV cache,
/// which allows a varying number of requests.
const EXPIRY: Duration = Duration::from_mins(1);

/// An estimate that is too low keeps away the request that would refute it. So after this long
/// without a queue, one more request is allowed while another engine runs as many.
const PROBE_AFTER: Duration = Duration::from_secs(2);

/// A backlog explains the queue in a scrape for this long. It covers the time between two updates.
const BACKLOG_LAG: Duration = Duration::from_millis(200);

/// Requests that arrive during a step are shown as waiting. So a queue counts once the waiting
/// requests of consecutive scrapes add up to this number, and to a quarter of the running ones.
const WAITING_MIN: u32 = 3;

/// The share by which the proven batch may grow in a second. A burst fills a batch faster, and the
/// requests that it has running say nothing about the next one.
const PROVEN_GROWTH: f64 = 0.1;

/// The share by which it shrinks in a second, since engines may be replaced.
const PROVEN_DECAY: f64 = 0.002;

/// The largest batch that a pool's engines have run for some time: a lower limit of their slots.
#[derive(Debug, Default)]
pub(super) struct ProvenBatch(Option<f64>);

impl ProvenBatch {
    /// Adds the most `running` requests of any engine, `elapsed` after the last update.
    pub(super) fn update(&mut self, running: u32, elapsed: Duration) -> f64 {
        let (running, elapsed_s) = (f64::from(running), elapsed.as_secs_f64().min(1.0));
        let before = self.0.unwrap_or(running);
        let range = [-PROVEN_DECAY, PROVEN_GROWTH].map(|rate| before * (1.0 + rate * elapsed_s));
        *self.0.insert(running.clamp(range[0], range[1]).max(PoolLatency::PRIOR.proven_batch))
    }
}

#[derive(Debug, Default)]
pub(super) struct BatchSlotEstimator {
    /// The running requests of the scrapes that showed a queue for batch slots.
    counts: SlidingWindow<f64>,
    queued_at: Option<Instant>,
    backlogged_at: Option<Instant>,
    scraped_at: Option<Instant>,
    /// The running requests of the last scrape.
    running: u32,
    /// The most that any scrape has shown.
    running_peak: u32,
    /// The sum of the waiting requests since `running` changed.
    waiting: u32,
    /// Whether the last scrape showed more running requests than the estimate, and no queue.
    was_exceeded: bool,
}

impl BatchSlotEstimator {
    /// Records that the engine has enough to prefill to make requests wait.
    pub(super) fn observe_backlog(&mut self, now: Instant) {
        self.backlogged_at = Some(now);
    }

    /// Adds the latest scrape. Passing the same one again changes nothing.
    pub(super) fn observe_scrape(&mut self, sample: &Sample) {
        let at = sample.sampled_at;
        if self.scraped_at.replace(at) == Some(at) {
            return;
        }
        let running = sample.load.running_requests.unwrap_or(0);
        let waiting = sample.load.waiting_requests.unwrap_or(0);
        let is_explained = self.backlogged_at.is_some_and(|it| at <= it + BACKLOG_LAG);
        let earlier = if running == self.running { self.waiting } else { 0 };
        let is_queue = running > 0 && waiting > 0 && !is_explained;
        self.waiting = if is_queue { earlier.saturating_add(waiting) } else { 0 };
        (self.running, self.running_peak) = (running, self.running_peak.max(running));

        let is_exceeded =
            waiting == 0 && self.counts.median().is_some_and(|count| f64::from(running) > count);
        if !self.has_queued_within(EXPIRY, at) || is_exceeded && self.was_exceeded {
            self.counts = SlidingWindow::default();
        }
        self.was_exceeded = is_exceeded;
        if self.has_queue() {
            self.counts.push(running.into(), at);
            self.queued_at = Some(at);
        }
    }

    /// The number of batch slots, in a pool whose busiest engine runs `running_max` requests. What
    /// one scrape suggests holds only until the next, and only if the engine has never run more.
    pub(super) fn estimate(&self, running_max: u32, now: Instant) -> Option<u32> {
        if !self.has_queued_within(EXPIRY, now) {
            return None;
        }
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it was a u32")]
        let learned = self.counts.median().map(|count| count as u32);
        let is_at_limit = self.has_queue() && self.running == self.running_peak;
        let slots = learned.or(is_at_limit.then_some(self.running))?;
        Some(slots + u32::from(running_max > slots && !self.has_queued_within(PROBE_AFTER, now)))
    }

    /// Whether requests have waited for a batch slot in the `time` before `now`.
    pub(super) fn has_queued_within(&self, time: Duration, now: Instant) -> bool {
        self.queued_at.is_some_and(|at| now.saturating_duration_since(at) <= time)
    }

    fn has_queue(&self) -> bool {
        self.waiting >= WAITING_MIN.max(self.running / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Load;

    const INTERVAL: Duration = Duration::from_millis(500);

    /// The estimate after scrapes that show these running and waiting requests.
    fn estimate(scrapes: &[(u32, u32)], has_backlog: bool) -> Option<u32> {
        estimate_beside(0, scrapes, has_backlog)
    }

    /// The same, beside an engine that runs `running_max` requests.
    fn estimate_beside(running_max: u32, scrapes: &[(u32, u32)], has_backlog: bool) -> Option<u32> {
        let (mut estimator, mut now) =
            (BatchSlotEstimator::default(), convoy_runtime::clock::now());
        for &(running, waiting) in scrapes {
            now += INTERVAL;
            if has_backlog {
                estimator.observe_backlog(now);
            }
            let (running_requests, waiting_requests) = (Some(running), Some(waiting));
            let sample =
                Sample::new(Load { waiting_requests, running_requests, ..Load::default() }, now);
            estimator.observe_scrape(&sample);
            estimator.observe_scrape(&sample);
        }
        estimator.estimate(running_max, now)
    }

    #[test]
    fn a_long_or_lasting_queue_reveals_the_batch_slots() {
        assert_eq!(estimate(&[(16, 16)], false), Some(16));
        assert_eq!(estimate(&[(4, 1); 3], false), Some(4));
    }

    #[test]
    fn a_queue_that_passes_or_that_prefill_explains_reveals_nothing() {
        assert_eq!(estimate(&[(4, 1); 2], false), None);
        assert_eq!(estimate(&[(4, 1), (5, 1), (6, 1)], false), None);
        assert_eq!(estimate(&[(1, 9), (10, 0)], false), None);
        assert_eq!(estimate(&[(7, 0), (3, 4)], false), None);
        assert_eq!(estimate(&[(4, 9); 5], true), None);
    }

    #[test]
    fn a_limit_from_a_warm_up_is_probed_while_other_engines_run_more() {
        let history = [[(1, 1); 6], [(1, 0); 6]].concat();
        assert_eq!([1, 4].map(|max| estimate_beside(max, &history, false)), [Some(1), Some(2)]);
    }

    #[test]
    fn the_estimate_expires_when_more_requests_run_or_none_waits_for_a_minute() {
        for (running, scrapes, expected) in [(4, 118, Some(4)), (5, 2, None), (4, 122, None)] {
            let history = [vec![(4, 3); 3], vec![(running, 0); scrapes]].concat();
            assert_eq!(estimate(&history, false), expected, "{scrapes} scrapes with {running}");
        }
    }

    #[test]
    fn no_scrape_moves_a_settled_estimate_and_any_history_is_forgotten() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut any = || random.u32(..) >> random.u32(0..32);
            let mut scrapes: Vec<_> = (0..seed).map(|_| (any(), any())).collect();
            scrapes.extend([(16, 2); 120]);
            assert_eq!(estimate(&scrapes, false), Some(16), "seed {seed}");
            scrapes.push((any(), any() * u32::from(seed % 2 == 0)));
            assert_eq!(estimate(&scrapes, false), Some(16), "seed {seed}");
        }
    }
}
