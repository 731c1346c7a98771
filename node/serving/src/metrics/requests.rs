//! Metrics of requests: sizes, tokens, durations and errors. Each serving thread counts in its own
//! `Recorder` per label set, and a scrape sums them. Current names are llm-d-router's, and legacy
//! names are those of its predecessors.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};

use super::{
    MetricName,
    histogram::SharedHistogram,
    labels::{CardinalityLimiter, RequestLabels},
    recorder::Recorder,
    series::{Series as _, SeriesRegistry},
};

/// Describes one histogram of [`Recorder`].
struct Distribution {
    current: &'static str,
    /// The legacy name, which follows one of [`REQUEST_PREFIXES`].
    legacy: Option<&'static str>,
    help: &'static str,
    histogram: fn(&Recorder) -> &SharedHistogram,
}

const DISTRIBUTIONS: [Distribution; 10] = [
    Distribution {
        current: "request_predicted_ttft_seconds",
        legacy: None,
        help: "TTFT that picks predict: the endpoint's prefill backlog plus the request's prefill",
        histogram: |recorder| &recorder.predicted_ttft,
    },
    Distribution {
        current: "request_duration_seconds",
        legacy: Some("request_duration_seconds"),
        help: "End-to-end request latency distribution in seconds",
        histogram: |recorder| &recorder.duration,
    },
    Distribution {
        current: "request_size_bytes",
        legacy: Some("request_sizes"),
        help: "Incoming request body size distribution in bytes",
        histogram: |recorder| &recorder.request_bytes,
    },
    Distribution {
        current: "response_size_bytes",
        legacy: Some("response_sizes"),
        help: "Outgoing response body size distribution in bytes",
        histogram: |recorder| &recorder.response_bytes,
    },
    Distribution {
        current: "request_input_tokens",
        legacy: Some("input_tokens"),
        help: "Input token count distribution per request",
        histogram: |recorder| &recorder.input_tokens,
    },
    Distribution {
        current: "request_output_tokens",
        legacy: Some("output_tokens"),
        help: "Output token count distribution per request",
        histogram: |recorder| &recorder.output_tokens,
    },
    Distribution {
        current: "request_cached_tokens",
        legacy: Some("prompt_cached_tokens"),
        help: "Prompt tokens read from cache per request, as the model server reports them",
        histogram: |recorder| &recorder.cached_tokens,
    },
    Distribution {
        current: "request_ntpot_seconds",
        legacy: Some("normalized_time_per_output_token_seconds"),
        help: "End-to-end latency divided by the number of output tokens, in seconds",
        histogram: |recorder| &recorder.ntpot,
    },
    Distribution {
        current: "request_streaming_tpot_seconds",
        legacy: None,
        help: "Time per output token (TPOT) of streamed responses, in seconds",
        histogram: |recorder| &recorder.tpot,
    },
    Distribution {
        current: "request_streaming_itl_seconds",
        legacy: None,
        help: "Inter-token latency (ITL): time between tokens of streamed responses, in seconds",
        histogram: |recorder| &recorder.itl,
    },
];

/// Prefixes of the legacy names, newest first.
const REQUEST_PREFIXES: [&str; 2] = ["inference_objective_", "inference_model_"];

const TOTAL: &str = "Requests for which an endpoint was picked";
const ERRORS: &str = "Rejected requests, and error responses from model servers";
const RUNNING: &str = "Requests in flight";
const TTFT: &str =
    "Time to first token (TTFT): from the request headers to the first output in the response body";

/// Clones share the metrics.
#[derive(Clone, Debug)]
pub struct RequestMetrics(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    series: SeriesRegistry<RequestLabels, Recorder>,
    /// Serving threads never take this lock.
    limiter: Mutex<CardinalityLimiter>,
}

impl RequestMetrics {
    pub fn register(registry: &mut Registry) -> Self {
        let (series, limiter) = (SeriesRegistry::new(RequestLabels::other()), Mutex::default());
        let metrics = Self(Arc::new(Shared { series, limiter }));
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Creates a per-thread recorder for these labels. This takes a few microseconds and no lock.
    pub fn recorder(
        &self,
        model: &str,
        target: &str,
        fairness_id: &str,
        priority: i32,
    ) -> Arc<Recorder> {
        self.0.series.series(RequestLabels::new(model, target, fairness_id, priority))
    }

    /// Collects the recorders created since the last call.
    pub fn collect_series(&self) {
        let mut limiter = self.limiter();
        self.0.series.collect(|labels| limiter.limit(&labels));
    }

    /// Limits how many fairness ids appear in metrics by name.
    pub fn set_tenants_max(&self, tenants_max: usize) {
        self.limiter().set_tenants_max(tenants_max);
    }

    /// How often a label set was merged into another because of the cardinality limits.
    pub fn merged(&self) -> u64 {
        self.limiter().merged()
    }

    /// The estimated size of the request series in `/metrics`, and its limit.
    pub fn label_bytes(&self) -> (u64, u64) {
        let (used, max) = self.limiter().bytes();
        (used as u64, max as u64)
    }

    fn limiter(&self) -> MutexGuard<'_, CardinalityLimiter> {
        self.0.limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Collector for RequestMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.collect_series();
        let sums = self.0.series.sums();
        if sums.is_empty() {
            return Ok(());
        }
        let limiter = self.limiter();
        let histogram_sums = grouped(&sums, |labels| limiter.detailed(labels));
        let merged = limiter.merged();
        drop(limiter);
        let help = "Request series merged into others because of the cardinality limits.";
        let name = "convoy_metrics_series_merged";
        let counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(merged).encode(counter)?;
        let mut output = RequestEncoder { encoder };
        output.current(&sums, &histogram_sums)?;
        REQUEST_PREFIXES.iter().try_for_each(|prefix| output.legacy(prefix, &sums, &histogram_sums))
    }
}

/// The totals of one label set.
type LabelledSum = (RequestLabels, Recorder);

trait Labels: EncodeLabelSet + Clone {}
impl<L: EncodeLabelSet + Clone> Labels for L {}

struct RequestEncoder<'e> {
    encoder: DescriptorEncoder<'e>,
}

impl RequestEncoder<'_> {
    /// Encodes the metrics under their current names. Totals and gauges come from `sums`.
    /// Histograms and errors come from `histogram_sums`, which has fewer label sets because each
    /// takes many lines.
    fn current(&mut self, sums: &[LabelledSum], histogram_sums: &[LabelledSum]) -> fmt::Result {
        self.totals(&MetricName::current("request", TOTAL), sums)?;
        self.errors(&MetricName::current("request_error", ERRORS), histogram_sums)?;
        self.running(&MetricName::current("request_running", RUNNING), sums)?;
        let ttft = histogram_sums.iter().flat_map(|(labels, sum)| {
            let both = [("true", &sum.ttft_streaming), ("false", &sum.ttft_non_streaming)];
            both.map(|(streaming, ttft)| ((labels.clone(), [("streaming", streaming)]), ttft))
        });
        self.histograms(&MetricName::current("request_ttft_seconds", TTFT), ttft)?;
        for Distribution { current, help, histogram, .. } in &DISTRIBUTIONS {
            let rows = histogram_sums.iter().map(|(labels, sum)| (labels.clone(), histogram(sum)));
            self.histograms(&MetricName::current(current, help), rows)?;
        }
        Ok(())
    }

    /// Encodes the same data under the legacy names with `prefix`, which have fewer labels.
    fn legacy(
        &mut self,
        prefix: &str,
        sums: &[LabelledSum],
        histogram_sums: &[LabelledSum],
    ) -> fmt::Result {
        let name_of =
            |name, successor, help| MetricName::legacy(&format!("{prefix}{name}"), successor, help);
        let by_priority =
            grouped(sums, |labels| (labels.legacy(), [("priority", labels.priority.clone())]));
        self.totals(&name_of("request", "request_total", TOTAL), &by_priority)?;
        let by_model = grouped(sums, |labels| [("model_name", labels.model_name.clone())]);
        self.running(&name_of("running_requests", "request_running", RUNNING), &by_model)?;
        let histogram_sums = grouped(histogram_sums, RequestLabels::legacy);
        self.errors(&name_of("request_error", "request_error_total", ERRORS), &histogram_sums)?;
        for Distribution { current, legacy, help, histogram } in &DISTRIBUTIONS {
            if let Some(legacy) = legacy {
                let rows =
                    histogram_sums.iter().map(|(labels, sum)| (labels.clone(), histogram(sum)));
                self.histograms(&name_of(legacy, current, help), rows)?;
            }
        }
        Ok(())
    }

    fn totals<L: Labels>(&mut self, name: &MetricName, sums: &[(L, Recorder)]) -> fmt::Result {
        let total = |sum: &Recorder| ConstCounter::new(sum.total.load(Ordering::Relaxed));
        let rows = sums.iter().map(|(labels, sum)| (labels.clone(), total(sum)));
        name.encode(&mut self.encoder, MetricType::Counter, rows)
    }

    fn running<L: Labels>(&mut self, name: &MetricName, sums: &[(L, Recorder)]) -> fmt::Result {
        let running = |sum: &Recorder| ConstGauge::new(sum.running.load(Ordering::Relaxed));
        let rows = sums.iter().map(|(labels, sum)| (labels.clone(), running(sum)));
        name.encode(&mut self.encoder, MetricType::Gauge, rows)
    }

    fn errors<L: Labels>(&mut self, name: &MetricName, sums: &[(L, Recorder)]) -> fmt::Result {
        let rows = sums.iter().flat_map(|(labels, sum)| {
            sum.failed_by_code().map(|(code, count)| {
                ((labels.clone(), [("error_code", code)]), ConstCounter::new(count))
            })
        });
        name.encode(&mut self.encoder, MetricType::Counter, rows)
    }

    fn histograms<'h, L: EncodeLabelSet>(
        &mut self,
        name: &MetricName,
        rows: impl Iterator<Item = (L, &'h SharedHistogram)>,
    ) -> fmt::Result {
        let mut is_first = true;
        // Empty histograms would dominate the output. The first is kept so that the metric exists.
        let rows =
            rows.filter(|(_, histogram)| std::mem::take(&mut is_first) || !histogram.is_empty());
        let rows = rows.map(|(labels, histogram)| (labels, histogram.clone()));
        name.encode(&mut self.encoder, MetricType::Histogram, rows)
    }
}

/// Aggregates `sums` by a coarser label set.
fn grouped<L: Ord>(
    sums: &[LabelledSum],
    labels: impl Fn(&RequestLabels) -> L,
) -> Vec<(L, Recorder)> {
    let mut groups: BTreeMap<L, Recorder> = BTreeMap::new();
    for (own, sum) in sums {
        groups.entry(labels(own)).or_insert_with(Recorder::empty).add(sum);
    }
    groups.into_iter().collect()
}
