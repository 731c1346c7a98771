//! The counters of one engine, as in vLLM's metrics.

use std::time::Duration;

/// One of vLLM's histogram families.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistogramFamily {
    PromptTokens,
    GenerationTokens,
    IterationTokens,
    GenerationTokensRequested,
    ChoicesRequested,
    MaxTokensRequested,
    TimeToFirstToken,
    InterTokenLatency,
    TimePerOutputToken,
    Latency,
    QueueTime,
    InferenceTime,
    PrefillTime,
    DecodeTime,
}

/// The name, the help text and the bounds of a histogram.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    pub family: HistogramFamily,
    pub name: &'static str,
    pub help: &'static str,
    pub bounds: &'static [f64],
}

const TOKENS: &[f64] = &[
    1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0, 2000.0, 5000.0, 10_000.0,
    20_000.0, 50_000.0, 100_000.0,
];
const STEP_TOKENS: &[f64] =
    &[1.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0, 2048.0, 4096.0, 8192.0, 16_384.0];
const CHOICES: &[f64] = &[1.0, 2.0, 5.0, 10.0, 20.0];
const TTFT: &[f64] = &[
    0.001, 0.005, 0.01, 0.02, 0.04, 0.06, 0.08, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0,
    20.0, 40.0, 80.0, 160.0, 640.0, 2560.0,
];
const TPOT: &[f64] = &[
    0.01, 0.025, 0.05, 0.075, 0.1, 0.15, 0.2, 0.3, 0.4, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0, 20.0,
    40.0, 80.0,
];
const REQUEST_TIME: &[f64] = &[
    0.3, 0.5, 0.8, 1.0, 1.5, 2.0, 2.5, 5.0, 10.0, 15.0, 20.0, 30.0, 40.0, 50.0, 60.0, 120.0, 240.0,
    480.0, 960.0, 1920.0, 7680.0,
];

const fn describe(
    family: HistogramFamily,
    name: &'static str,
    help: &'static str,
    bounds: &'static [f64],
) -> Description {
    Description { family, name, help, bounds }
}

/// All histograms, in the order of `/metrics` and of [`HistogramFamily`].
pub const FAMILIES: [Description; 14] = [
    describe(
        HistogramFamily::PromptTokens,
        "vllm:request_prompt_tokens",
        "Number of prefill tokens processed.",
        TOKENS,
    ),
    describe(
        HistogramFamily::GenerationTokens,
        "vllm:request_generation_tokens",
        "Number of generation tokens processed.",
        TOKENS,
    ),
    describe(
        HistogramFamily::IterationTokens,
        "vllm:iteration_tokens_total",
        "Histogram of number of tokens per engine_step.",
        STEP_TOKENS,
    ),
    describe(
        HistogramFamily::GenerationTokensRequested,
        "vllm:request_max_num_generation_tokens",
        "Histogram of maximum number of requested generation tokens.",
        TOKENS,
    ),
    describe(
        HistogramFamily::ChoicesRequested,
        "vllm:request_params_n",
        "Histogram of the n request parameter.",
        CHOICES,
    ),
    describe(
        HistogramFamily::MaxTokensRequested,
        "vllm:request_params_max_tokens",
        "Histogram of the max_tokens request parameter.",
        TOKENS,
    ),
    describe(
        HistogramFamily::TimeToFirstToken,
        "vllm:time_to_first_token_seconds",
        "Histogram of time to first token in seconds.",
        TTFT,
    ),
    describe(
        HistogramFamily::InterTokenLatency,
        "vllm:inter_token_latency_seconds",
        "Histogram of inter-token latency in seconds.",
        TPOT,
    ),
    describe(
        HistogramFamily::TimePerOutputToken,
        "vllm:request_time_per_output_token_seconds",
        "Histogram of time_per_output_token_seconds per request.",
        TPOT,
    ),
    describe(
        HistogramFamily::Latency,
        "vllm:e2e_request_latency_seconds",
        "Histogram of e2e request latency in seconds.",
        REQUEST_TIME,
    ),
    describe(
        HistogramFamily::QueueTime,
        "vllm:request_queue_time_seconds",
        "Histogram of time spent in WAITING phase for request.",
        REQUEST_TIME,
    ),
    describe(
        HistogramFamily::InferenceTime,
        "vllm:request_inference_time_seconds",
        "Histogram of time spent in RUNNING phase for request.",
        REQUEST_TIME,
    ),
    describe(
        HistogramFamily::PrefillTime,
        "vllm:request_prefill_time_seconds",
        "Histogram of time spent in PREFILL phase for request.",
        REQUEST_TIME,
    ),
    describe(
        HistogramFamily::DecodeTime,
        "vllm:request_decode_time_seconds",
        "Histogram of time spent in DECODE phase for request.",
        REQUEST_TIME,
    ),
];

/// Observations per bucket. The counts become cumulative only when they are rendered.
#[derive(Clone, Debug)]
pub struct BucketHistogram {
    bounds: &'static [f64],
    /// One count for each bound, and one for values beyond the last.
    counts: Vec<u64>,
    sum: f64,
}

impl BucketHistogram {
    fn new(bounds: &'static [f64]) -> Self {
        Self { bounds, counts: vec![0; bounds.len() + 1], sum: 0.0 }
    }

    fn observe(&mut self, value: f64) {
        let bucket = self.bounds.partition_point(|&bound| bound < value);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.sum += value;
    }

    /// The cumulative counts of the buckets; the last one counts all observations.
    pub fn cumulative(&self) -> impl Iterator<Item = u64> {
        self.counts.iter().scan(0, |total, count| {
            *total += count;
            Some(*total)
        })
    }

    pub fn sum(&self) -> f64 {
        self.sum
    }
}

/// How a sequence ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finish {
    /// The model ended the response.
    Stop,
    /// The limit of tokens was reached.
    Length,
    /// The client disconnected.
    Abort,
}

impl Finish {
    /// The `finish_reason` in responses and metrics.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Length => "length",
            Self::Abort => "abort",
        }
    }
}

/// The counters since the start of an engine.
#[derive(Clone, Debug, Default)]
pub struct EngineCounters {
    pub submitted: u64,
    pub stopped: u64,
    pub length_limited: u64,
    pub aborted: u64,
    pub prompt_tokens: u64,
    pub generation_tokens: u64,
    /// Prompt tokens that were looked up in the prefix cache, and how many of them were hits.
    pub cache_queries: u64,
    pub cache_hits: u64,
    pub preemptions: u64,
    /// The part of all steps' durations that went to prefill, including recomputation.
    pub prefill_time: Duration,
    /// The largest numbers of running and of waiting sequences.
    pub running_peak: u64,
    pub waiting_peak: u64,
    histograms: EngineHistograms,
}

/// A histogram for each of [`FAMILIES`].
#[derive(Clone, Debug)]
struct EngineHistograms([BucketHistogram; FAMILIES.len()]);

impl Default for EngineHistograms {
    fn default() -> Self {
        Self(FAMILIES.map(|family| BucketHistogram::new(family.bounds)))
    }
}

impl EngineCounters {
    /// Counts one observation of `family`: tokens, choices or seconds.
    pub fn observe(&mut self, family: HistogramFamily, value: f64) {
        if let Some(histogram) = self.histograms.0.get_mut(family as usize) {
            histogram.observe(value);
        }
    }

    /// Counts the end of a sequence.
    pub fn finished(&mut self, finish: Finish) {
        match finish {
            Finish::Stop => self.stopped += 1,
            Finish::Length => self.length_limited += 1,
            Finish::Abort => self.aborted += 1,
        }
    }

    pub fn histogram(&self, family: HistogramFamily) -> &BucketHistogram {
        self.histograms.0.get(family as usize).expect("FAMILIES lists every family, in order")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_are_listed_in_the_order_of_the_enum() {
        for (index, description) in FAMILIES.iter().enumerate() {
            assert_eq!(description.family as usize, index, "{}", description.name);
        }
    }

    #[test]
    fn an_observation_counts_in_its_bucket_and_all_later_ones() {
        let mut counters = EngineCounters::default();
        counters.observe(HistogramFamily::ChoicesRequested, 2.0);
        counters.observe(HistogramFamily::ChoicesRequested, 21.0);
        let histogram = counters.histogram(HistogramFamily::ChoicesRequested);
        assert_eq!(histogram.cumulative().collect::<Vec<_>>(), [0, 1, 1, 1, 1, 2]);
        assert!((histogram.sum() - 23.0).abs() < f64::EPSILON);
    }
}
