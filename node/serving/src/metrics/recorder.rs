//! One serving thread's request metrics for one label set.

use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use super::{buckets, histogram::SharedHistogram, series::Series};

#[derive(Debug)]
pub struct Recorder {
    pub(super) total: AtomicU64,
    pub(super) running: AtomicI64,
    /// Indexed by [`Failure`].
    failures: [AtomicU64; ERROR_CODES.len()],
    pub(super) ttft_streaming: SharedHistogram,
    pub(super) ttft_non_streaming: SharedHistogram,
    pub(super) predicted_ttft: SharedHistogram,
    pub(super) duration: SharedHistogram,
    pub(super) request_bytes: SharedHistogram,
    pub(super) response_bytes: SharedHistogram,
    pub(super) input_tokens: SharedHistogram,
    pub(super) output_tokens: SharedHistogram,
    pub(super) cached_tokens: SharedHistogram,
    pub(super) ntpot: SharedHistogram,
    pub(super) tpot: SharedHistogram,
    pub(super) itl: SharedHistogram,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    BadRequest,
    PreconditionFailed,
    PayloadTooLarge,
    ResourceExhausted,
    Internal,
    ServiceUnavailable,
    DeadlineExceeded,
    /// The model server responded with an error status or an error event.
    ModelServerError,
}

/// The `error_code` label of each [`Failure`], in variant order.
const ERROR_CODES: [&str; Failure::ModelServerError as usize + 1] = [
    "BadRequest",
    "PreconditionFailed",
    "PayloadTooLarge",
    "ResourceExhausted",
    "Internal",
    "ServiceUnavailable",
    "DeadlineExceeded",
    "ModelServerError",
];

/// A completed response. Durations are measured from the request headers.
#[derive(Clone, Copy, Debug)]
pub struct Finished {
    /// Sampling weight: the number of requests that this one represents.
    pub weight: u32,
    pub streaming: bool,
    pub response_bytes: u64,
    pub first_token_after: Option<Duration>,
    pub last_byte_after: Duration,
    pub prompt_tokens: u64,
    pub completion_tokens: u64,
    /// The output tokens of the longest sequence, and those of them after its first chunk.
    pub sequence_tokens: u64,
    pub decoded_tokens: u64,
    /// `None` if the model server does not report it.
    pub cached_tokens: Option<u64>,
}

impl Recorder {
    /// Counts a forwarded request with a body of `bytes`, and the TTFT that its pick predicts.
    pub fn picked(&self, bytes: u64, predicted_ttft_s: f64) {
        self.predicted_ttft.observe(predicted_ttft_s, 1);
        self.total.fetch_add(1, Ordering::Relaxed);
        self.request_bytes.observe(as_f64(bytes), 1);
    }

    pub fn started(&self, requests: u32) {
        self.running.fetch_add(i64::from(requests), Ordering::Relaxed);
    }

    pub fn stopped(&self, requests: u32) {
        self.running.fetch_sub(i64::from(requests), Ordering::Relaxed);
    }

    /// Counts a failure with a sampling weight of `requests`.
    pub fn failed(&self, failure: Failure, requests: u32) {
        if let Some(count) = self.failures.get(failure as usize) {
            count.fetch_add(requests.into(), Ordering::Relaxed);
        }
    }

    /// Records the inter-token latency (ITL) of `tokens` tokens that arrived together after `gap`.
    pub(crate) fn observe_itl(&self, gap: Duration, tokens: u64, weight: u32) {
        let samples = u32::try_from(tokens).unwrap_or(u32::MAX).saturating_mul(weight);
        self.itl.observe(gap.as_secs_f64() / as_f64(tokens.max(1)), samples);
    }

    pub fn finished(&self, finished: &Finished) {
        let weight = finished.weight;
        let total_s = finished.last_byte_after.as_secs_f64();
        self.duration.observe(total_s, weight);
        self.response_bytes.observe(as_f64(finished.response_bytes), weight);
        if finished.prompt_tokens > 0 {
            self.input_tokens.observe(as_f64(finished.prompt_tokens), weight);
        }
        if finished.completion_tokens > 0 {
            self.output_tokens.observe(as_f64(finished.completion_tokens), weight);
            self.ntpot.observe(total_s / as_f64(finished.sequence_tokens.max(1)), weight);
        }
        if let Some(cached) = finished.cached_tokens {
            self.cached_tokens.observe(as_f64(cached), weight);
        }
        let Some(ttft_s) = finished.first_token_after.map(|after| after.as_secs_f64()) else {
            return;
        };
        let ttft = if finished.streaming { &self.ttft_streaming } else { &self.ttft_non_streaming };
        ttft.observe(ttft_s, weight);
        if finished.streaming && finished.decoded_tokens > 0 && ttft_s < total_s {
            self.tpot.observe((total_s - ttft_s) / as_f64(finished.decoded_tokens), weight);
        }
    }

    /// The non-zero failure counts, by error code.
    pub(super) fn failed_by_code(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.failures.iter().map(|count| count.load(Ordering::Relaxed));
        ERROR_CODES.into_iter().zip(counts).filter(|(_, count)| *count > 0)
    }

    fn histograms(&self) -> [&SharedHistogram; 12] {
        [
            &self.predicted_ttft,
            &self.ttft_streaming,
            &self.ttft_non_streaming,
            &self.duration,
            &self.request_bytes,
            &self.response_bytes,
            &self.input_tokens,
            &self.output_tokens,
            &self.cached_tokens,
            &self.ntpot,
            &self.tpot,
            &self.itl,
        ]
    }
}

impl Series for Recorder {
    fn empty() -> Self {
        Self {
            total: AtomicU64::new(0),
            running: AtomicI64::new(0),
            failures: ERROR_CODES.map(|_| AtomicU64::new(0)),
            ttft_streaming: SharedHistogram::new(buckets::TTFT_SECONDS),
            ttft_non_streaming: SharedHistogram::new(buckets::TTFT_SECONDS),
            predicted_ttft: SharedHistogram::new(buckets::DURATION_SECONDS),
            duration: SharedHistogram::new(buckets::DURATION_SECONDS),
            request_bytes: SharedHistogram::new(buckets::REQUEST_BYTES),
            response_bytes: SharedHistogram::new(buckets::RESPONSE_BYTES),
            input_tokens: SharedHistogram::new(buckets::INPUT_TOKENS),
            output_tokens: SharedHistogram::new(buckets::OUTPUT_TOKENS),
            cached_tokens: SharedHistogram::new(buckets::INPUT_TOKENS),
            ntpot: SharedHistogram::new(buckets::NTPOT_SECONDS),
            tpot: SharedHistogram::new(buckets::TPOT_SECONDS),
            itl: SharedHistogram::new(buckets::ITL_SECONDS),
        }
    }

    fn add(&self, other: &Self) {
        self.total.fetch_add(other.total.load(Ordering::Relaxed), Ordering::Relaxed);
        self.running.fetch_add(other.running.load(Ordering::Relaxed), Ordering::Relaxed);
        for (own, others) in self.failures.iter().zip(&other.failures) {
            own.fetch_add(others.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        for (own, others) in self.histograms().into_iter().zip(other.histograms()) {
            own.add(others);
        }
    }

    fn is_empty(&self) -> bool {
        let failed = self.failures.iter().any(|count| count.load(Ordering::Relaxed) != 0);
        let counted = self.histograms().into_iter().any(|histogram| !histogram.is_empty());
        let running = self.running.load(Ordering::Relaxed) != 0;
        !failed && !counted && !running && self.total.load(Ordering::Relaxed) == 0
    }
}

#[expect(clippy::cast_precision_loss, reason = "sizes and token counts are far below 2^53")]
pub(crate) fn as_f64(count: u64) -> f64 {
    count as f64
}
