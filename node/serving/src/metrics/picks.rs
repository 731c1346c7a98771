//! Metrics of picks: duration, chosen endpoints and predicted cache hits. Current names are
//! llm-d-router's, and legacy names are those of its predecessors.

use std::time::Duration;

use convoy_picking::{endpoints::PoolEndpoint, scheduling::SplitStages};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::{Metric, Registry},
};

use super::{
    buckets, current, current_and_legacy,
    decisions::{self, Decisions},
    histogram::{Buckets, SharedHistogram},
    legacy,
    series::SeriesCounter,
    totals::PickTotals,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PluginLabels {
    extension_point: String,
    plugin_type: String,
    plugin_name: String,
}

/// Clones share the metrics.
#[derive(Clone, Debug)]
pub struct PickMetrics {
    duration: SharedHistogram,
    request_processing: SharedHistogram,
    hold: SharedHistogram,
    plugins: Family<PluginLabels, SharedHistogram, Buckets>,
    attempts: Decisions<5>,
    hit_ratio: SharedHistogram,
    hit_bytes: SharedHistogram,
    rerouted: Counter,
    rewrites: Decisions<3>,
    stages: Decisions<4>,
}

impl PickMetrics {
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            duration: SharedHistogram::new(buckets::PICK_SECONDS),
            request_processing: SharedHistogram::new(buckets::REQUEST_PROCESSING_SECONDS),
            hold: SharedHistogram::new(buckets::HOLD_SECONDS),
            plugins: Family::new_with_constructor(Buckets(buckets::PICK_SECONDS)),
            attempts: Decisions::new(&decisions::ATTEMPTS),
            hit_ratio: SharedHistogram::new(buckets::RATIO),
            hit_bytes: SharedHistogram::new(buckets::HIT_BYTES),
            rerouted: Counter::default(),
            rewrites: Decisions::new(&decisions::REWRITES),
            stages: Decisions::new(&decisions::STAGES),
        };
        let help = "Duration of a pick, in seconds.";
        current_and_legacy(registry, "scheduler_e2e_duration_seconds", help, &metrics.duration);
        let help = "Time from a request's first message to its pick, in seconds.";
        let name = "request_processing_duration_seconds";
        current(registry, name, help, metrics.request_processing.clone());
        let help = "Time for which requests were held, until they were admitted or rejected";
        registry.register("convoy_hold_seconds", help, metrics.hold.clone());
        let help = "Duration of each plugin, in seconds.";
        current_and_legacy(registry, "plugin_duration_seconds", help, &metrics.plugins);
        registry.register_collector(Box::new(metrics.attempts.clone()));
        registry.register_collector(Box::new(metrics.rewrites.clone()));
        registry.register_collector(Box::new(metrics.stages.clone()));
        let help = "Requests that the gateway sent to an endpoint other than the picked one";
        registry.register("convoy_picks_not_obeyed", help, metrics.rerouted.clone());
        metrics
    }

    /// Registers the prefix hit metrics, labelled with the plugin that configures the index.
    pub fn register_prefixes(&self, registry: &mut Registry, kind: &'static str, name: &str) {
        let mut plugin = IndexPlugin { registry, kind, name };
        let help = "Predicted fraction of the prompt's blocks cached at the picked endpoint.";
        plugin.register("prefix_indexer_hit_ratio", help, &self.hit_ratio);
        let help = "Predicted prompt bytes cached at the picked endpoint.";
        plugin.register("prefix_indexer_hit_bytes", help, &self.hit_bytes);
    }

    /// Records the time from a request's first message until it is forwarded.
    pub(crate) fn processed(&self, duration: Duration) {
        self.request_processing.observe(duration.as_secs_f64(), 1);
    }

    /// Records how long admission by working set has held a request.
    pub(crate) fn held(&self, duration: Duration) {
        self.hold.observe(duration.as_secs_f64(), 1);
    }

    pub fn took(&self, duration: Duration) {
        self.duration.observe(duration.as_secs_f64(), 1);
    }

    /// Records a predicted cache hit of `matched` out of `blocks` blocks.
    pub fn matched(&self, matched: u32, blocks: u32, block_bytes: u32) {
        let ratio = f64::from(matched) / f64::from(blocks.max(1));
        let bytes = f64::from(matched) * f64::from(block_bytes);
        self.hit_ratio.observe(ratio, 1);
        self.hit_bytes.observe(bytes, 1);
    }

    /// Totals since the process started.
    pub fn totals(&self) -> PickTotals {
        let prompts = self.hit_ratio.counts().iter().map(|(_, prompts)| prompts).sum();
        PickTotals { durations: self.duration.counts(), prompts, matched: self.hit_ratio.sum() }
    }

    pub(crate) fn rerouted(&self) {
        self.rerouted.inc();
    }

    /// Creates a per-thread counter of picks for `target_model`. Failed picks have no `endpoint`.
    pub fn attempts(&self, target_model: &str, endpoint: Option<&PoolEndpoint>) -> SeriesCounter {
        let Some(PoolEndpoint { key, .. }) = endpoint else {
            return self.attempts.counter(["failure", target_model, "", "", ""]);
        };
        let port = key.address.port().to_string();
        self.attempts.counter(["success", target_model, &key.name, &key.namespace, &port])
    }

    /// Creates a per-thread counter of requests that rewrite `name` maps from `model` to `target`.
    pub fn rewrites(&self, name: &str, model: &str, target: &str) -> SeriesCounter {
        self.rewrites.counter([name, model, target])
    }

    /// Creates a per-thread counter of requests for `model` that were disaggregated as in `split`.
    pub(crate) fn stages(&self, split: &SplitStages<'_>, model: &str) -> SeriesCounter {
        self.stages.counter([split.name, split.plugin_type, model, decision_type(split)])
    }

    /// Collects the counters created since the last call.
    pub fn collect_series(&self) {
        self.attempts.collect_series();
        self.rewrites.collect_series();
        self.stages.collect_series();
    }

    /// The duration histogram of one plugin at one extension point.
    pub(crate) fn plugin(&self, extension_point: &str, kind: &str, name: &str) -> SharedHistogram {
        let labels = PluginLabels {
            extension_point: extension_point.to_owned(),
            plugin_type: kind.to_owned(),
            plugin_name: name.to_owned(),
        };
        self.plugins.get_or_create_owned(&labels)
    }
}

/// The label values match llm-d-router's.
fn decision_type(split: &SplitStages<'_>) -> &'static str {
    match (split.encode, split.prefill) {
        (false, false) => "decode-only",
        (false, true) => "prefill-decode",
        (true, false) => "encode-decode",
        (true, true) => "encode-prefill-decode",
    }
}

/// Registers metrics for the plugin that configures the prefix index.
pub(crate) struct IndexPlugin<'a> {
    pub(crate) registry: &'a mut Registry,
    pub(crate) kind: &'static str,
    pub(crate) name: &'a str,
}

impl IndexPlugin<'_> {
    /// The current name gets the plugin's labels, and the legacy name none.
    pub(crate) fn register(&mut self, name: &str, help: &str, metric: &(impl Metric + Clone)) {
        let labels = [("plugin_name", self.name), ("plugin_type", self.kind)];
        let labels = labels.into_iter().map(|(key, value)| (key.into(), value.to_owned().into()));
        current(self.registry.sub_registry_with_labels(labels), name, help, metric.clone());
        legacy(self.registry, &format!("inference_extension_{name}"), name, help, metric.clone());
    }
}
