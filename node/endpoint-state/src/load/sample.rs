//! The load in an engine's metrics, and its projection to the present.

use std::{sync::Arc, time::Instant};

use super::{InFlightCounter, InFlightDelta, TOKENS_MIN};

/// The values from one scrape of `/metrics`. A missing metric is `None`, never zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Load {
    pub waiting_requests: Option<u32>,
    pub running_requests: Option<u32>,
    /// Share of the KV cache in use, 0.0 to 1.0.
    pub kv_used_ratio: Option<f64>,
    pub lora: Option<Arc<LoraAdapters>>,
    /// The tokens in one block of the KV cache.
    pub cache_block_tokens: Option<u32>,
    /// The capacity of the KV cache, in blocks.
    pub cache_blocks: Option<u32>,
    /// When the engine's process started, in seconds since the Unix epoch by its own clock. A
    /// change is a new incarnation.
    pub process_start_s: Option<f64>,
    /// A counter that only grows while the engine's process runs, for engines that do not report
    /// its start time. A decrease is a new incarnation.
    pub lifetime_tokens: Option<f64>,
    /// Whether the engine is in sleep mode, and would have to reload its model for a request.
    pub is_asleep: bool,
}

impl Load {
    /// The size of the KV cache in tokens, if the engine reports it.
    pub fn cache_tokens(&self) -> Option<f64> {
        let (blocks, tokens) = self.cache_blocks.zip(self.cache_block_tokens)?;
        Some(f64::from(blocks) * f64::from(tokens)).filter(|&capacity| capacity > 0.0)
    }
}

/// The LoRA adapters that have open requests at an engine, or that had the last ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoraAdapters {
    pub running: Vec<String>,
    pub waiting: Vec<String>,
    pub adapters_max: u32,
    /// The base model of the adapters; empty if the metrics do not name it.
    pub base_model: String,
}

/// A load with the time of its scrape.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    pub load: Load,
    pub sampled_at: Instant,
    /// The in-flight counter at that time. Later requests are not part of the load.
    pub counted: InFlightCounter,
    /// Whether this replica did the scrape itself.
    pub scraped_here: bool,
}

impl Sample {
    /// A load that this replica scraped before any request was counted.
    pub fn new(load: Load, sampled_at: Instant) -> Self {
        Self { load, sampled_at, counted: InFlightCounter::default(), scraped_here: true }
    }
}

/// The estimated current load: the last sample, corrected by the requests sent and finished since.
///
/// Without this, all picks between two samples, on all replicas, would find the same endpoint idle.
#[derive(Clone, Copy, Debug)]
pub struct ProjectedLoad<'a> {
    pub(super) sampled: &'a Load,
    pub(super) since: InFlightDelta,
}

impl<'a> ProjectedLoad<'a> {
    /// Raises the projection to at least `requests`. Some engines update their metrics only every
    /// few steps, so a fresh scrape can miss requests that were sent before it.
    #[must_use]
    pub(super) fn at_least(mut self, requests: u32) -> Self {
        if let Some(known) = self.requests().filter(|known| *known < requests) {
            self.since.requests = self.since.requests.saturating_add_unsigned(requests - known);
        }
        self
    }

    pub fn waiting_requests(&self) -> Option<u32> {
        let waiting = self.sampled.waiting_requests?;
        let change = if self.new_requests_wait(waiting) { self.since.requests } else { 0 };
        Some(waiting.saturating_add_signed(change))
    }

    pub fn running_requests(&self) -> Option<u32> {
        let running = self.sampled.running_requests?;
        let change = match self.sampled.waiting_requests {
            // Waiting requests have taken the batch slots of those that finished.
            Some(waiting) if self.new_requests_wait(waiting) => {
                self.since.requests.saturating_add_unsigned(waiting).min(0)
            }
            Some(_) | None => self.since.requests,
        };
        Some(running.saturating_add_signed(change))
    }

    /// The requests sent since the sample, minus those that finished. Whether they run or wait is
    /// not known yet.
    pub fn requests_since(&self) -> i32 {
        self.since.requests
    }

    /// Waiting and running requests together. Unknown unless the engine reports both, since one
    /// alone would look like a low load.
    pub fn requests(&self) -> Option<u32> {
        Some(self.waiting_requests()?.saturating_add(self.running_requests()?))
    }

    /// Share of the KV cache in use, 0.0 to 1.0. It stays as sampled if the engine does not report
    /// the size of its cache.
    pub fn kv_used_ratio(&self) -> Option<f64> {
        let used = self.sampled.kv_used_ratio?;
        let change = self.cache_tokens().map_or(0.0, |capacity| self.tokens_since() / capacity);
        Some((used + change).clamp(0.0, 1.0))
    }

    /// The tokens in the KV cache. If the engine does not report its usage, the estimate is
    /// [`TOKENS_MIN`] for each sampled request, plus the tokens sent since. It is `None` if the
    /// engine does not report its requests either.
    pub fn tokens(&self) -> Option<f64> {
        if let Some((used, capacity)) = self.kv_used_ratio().zip(self.cache_tokens()) {
            return Some(used * capacity);
        }
        let sampled = self.sampled.waiting_requests?.saturating_add(self.sampled.running_requests?);
        Some((f64::from(sampled) * f64::from(TOKENS_MIN) + self.tokens_since()).max(0.0))
    }

    /// Whether `tokens` more fit into the KV cache; `None` if its size or usage is unknown.
    pub fn has_headroom_for(&self, tokens: u32) -> Option<bool> {
        let (used, capacity) = self.kv_used_ratio().zip(self.cache_tokens())?;
        Some(used * capacity + f64::from(tokens) <= capacity)
    }

    #[expect(clippy::cast_precision_loss, reason = "a difference has at most 40 bits")]
    fn tokens_since(&self) -> f64 {
        self.since.tokens as f64
    }

    /// The size of the cache in tokens, if the engine reports it.
    pub fn cache_tokens(&self) -> Option<f64> {
        self.sampled.cache_tokens()
    }

    pub fn lora(&self) -> Option<&'a Arc<LoraAdapters>> {
        self.sampled.lora.as_ref()
    }

    /// Whether a new request counts as waiting: if others wait, or the running ones are unknown.
    fn new_requests_wait(&self, waiting: u32) -> bool {
        waiting > 0 || self.sampled.running_requests.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sampled(waiting_requests: Option<u32>, running_requests: Option<u32>) -> Load {
        Load { waiting_requests, running_requests, ..Load::default() }
    }

    fn project(sampled: &Load, requests: i32, tokens: i64) -> ProjectedLoad<'_> {
        ProjectedLoad { sampled, since: InFlightDelta { requests, tokens } }
    }

    /// Each row has the sampled `(waiting, running)`, the requests since, and the projected pair.
    #[test]
    fn new_requests_wait_if_others_do_and_run_otherwise() {
        let rows = [
            ((Some(0), Some(3)), 2, (Some(0), Some(5))),
            ((Some(0), Some(3)), -2, (Some(0), Some(1))),
            ((Some(0), Some(3)), -9, (Some(0), Some(0))),
            ((Some(4), Some(8)), 2, (Some(6), Some(8))),
            ((Some(4), Some(8)), -3, (Some(1), Some(8))),
            ((Some(4), Some(8)), -6, (Some(0), Some(6))),
            ((Some(0), None), 2, (Some(2), None)),
            ((None, Some(1)), 2, (None, Some(3))),
            ((None, None), 2, (None, None)),
        ];
        for ((waiting, running), requests, expected) in rows {
            let sampled = sampled(waiting, running);
            let load = project(&sampled, requests, 0);
            let projected = (load.waiting_requests(), load.running_requests());
            assert_eq!(projected, expected, "{sampled:?} and {requests}");
        }
    }

    /// Each row is (sampled waiting and running, requests since, known minimum, projection).
    #[test]
    fn stale_metrics_hide_no_request() {
        let rows = [
            ((0, 0), 0, 50, (0, 50)),
            ((0, 3), 2, 4, (0, 5)),
            ((0, 3), 2, 9, (0, 9)),
            ((4, 8), 0, 20, (12, 8)),
            ((4, 8), 0, 0, (4, 8)),
        ];
        for ((waiting, running), requests, minimum, expected) in rows {
            let sampled = sampled(Some(waiting), Some(running));
            let load = project(&sampled, requests, 0).at_least(minimum);
            let projected = (load.waiting_requests().unwrap(), load.running_requests().unwrap());
            assert_eq!(projected, expected, "{sampled:?}, {requests} and {minimum}");
        }
    }

    #[test]
    fn an_engine_that_reports_half_of_its_requests_is_not_idle() {
        for sampled in [sampled(Some(0), None), sampled(None, Some(0)), sampled(None, None)] {
            let load = project(&sampled, 0, 0);
            assert_eq!((load.requests(), load.tokens()), (None, None), "{sampled:?}");
        }
    }

    #[test]
    fn new_tokens_raise_the_usage_only_if_the_capacity_is_known() {
        let mut sampled = Load { kv_used_ratio: Some(0.5), ..Load::default() };
        let used = |sampled: &Load, tokens| project(sampled, 0, tokens).kv_used_ratio().unwrap();
        assert_eq!(used(&sampled, 1600).to_bits(), 0.5_f64.to_bits());
        sampled.cache_blocks = Some(1000);
        sampled.cache_block_tokens = Some(16);
        for (tokens, expected) in [(1600, 0.6), (-1600, 0.4), (1 << 38, 1.0), (-(1 << 38), 0.0)] {
            assert!((used(&sampled, tokens) - expected).abs() < 1e-9, "{tokens}");
        }
    }

    #[test]
    fn tokens_come_from_the_cache_usage_or_else_from_requests() {
        let mut sampled = Load { kv_used_ratio: Some(0.5), ..sampled(None, Some(10)) };
        let tokens = |sampled: &Load, tokens| project(sampled, 0, tokens).tokens().unwrap().round();
        assert_eq!(project(&sampled, 0, 300).tokens(), None, "the waiting requests are unknown");
        sampled.waiting_requests = Some(0);
        assert!((tokens(&sampled, 300) - 940.0).abs() < 0.1);
        assert!(tokens(&sampled, -800).abs() < 0.1);
        (sampled.cache_blocks, sampled.cache_block_tokens) = (Some(1000), Some(16));
        assert!((tokens(&sampled, 300) - 8300.0).abs() < 0.1);
    }
}
