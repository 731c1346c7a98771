//! Prometheus metrics, compatible with llm-d-router.
//!
//! Its current names start with `llm_d_epp_`. Its legacy names, from the Gateway API Inference
//! Extension's picker, are exported too, so that both generations of dashboards work.

mod buckets;
mod decisions;
mod histogram;
mod labels;
mod picks;
mod queue;
mod recorder;
mod requests;
mod series;
mod streams;
mod totals;
mod waiting;

pub(crate) use histogram::SharedHistogram;
pub use labels::{DEFAULT_TENANT, LegacyLabels, RequestLabels, label_value};
pub(crate) use picks::IndexPlugin;
pub use picks::PickMetrics;
pub use queue::{BypassCounters, QueueMetrics, QueueOutcome};
pub(crate) use recorder::as_f64;
pub use recorder::{Failure, Finished, Recorder};
pub use requests::RequestMetrics;
pub use series::SeriesCounter;
pub use streams::{GatewayError, Limit, StreamEnd, StreamMetrics};
pub use totals::PickTotals;
pub use waiting::{CountedWait, WaitingCounts, WaitingSum};

use std::fmt::Error;

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::MetricType,
    registry::{Metric, Registry},
};

const CURRENT: &str = "llm_d_epp_";

/// Registers `metric` under its current name.
pub fn current(registry: &mut Registry, name: &str, help: &str, metric: impl Metric) {
    let MetricName { name, help } = MetricName::current(name, help);
    registry.register(name, help, metric);
}

/// Registers `metric` under a legacy name. `successor` is the current one.
pub fn legacy(
    registry: &mut Registry,
    name: &str,
    successor: &str,
    help: &str,
    metric: impl Metric,
) {
    let MetricName { name, help } = MetricName::legacy(name, successor, help);
    registry.register(name, help, metric);
}

/// Registers `metric` under its current name and its `inference_extension_` name.
fn current_and_legacy(
    registry: &mut Registry,
    name: &str,
    help: &str,
    metric: &(impl Metric + Clone),
) {
    current(registry, name, help, metric.clone());
    legacy(registry, &format!("inference_extension_{name}"), name, help, metric.clone());
}

/// Converts a count for a gauge or a span attribute, saturating.
pub(crate) fn to_i64(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

/// A metric's name and help text. The help has no final full stop, because the registry adds one.
pub(crate) struct MetricName {
    pub(crate) name: String,
    pub(crate) help: String,
}

impl MetricName {
    pub(crate) fn current(name: &str, help: &str) -> Self {
        let help = help.trim_end_matches('.');
        Self { name: format!("{CURRENT}{name}"), help: format!("[ALPHA] {help}") }
    }

    fn legacy(name: &str, successor: &str, help: &str) -> Self {
        let help = help.trim_end_matches('.');
        let help = format!("[ALPHA] [Deprecated: Use {CURRENT}{successor}] {help}");
        Self { name: name.to_owned(), help }
    }

    /// Encodes the metric from a collector. Writes nothing if there are no rows.
    pub(crate) fn encode<L: EncodeLabelSet, M: EncodeMetric>(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        kind: MetricType,
        rows: impl Iterator<Item = (L, M)>,
    ) -> Result<(), Error> {
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            return Ok(());
        }
        let help = format!("{}.", self.help);
        let mut family = encoder.encode_descriptor(&self.name, &help, None, kind)?;
        for (labels, metric) in rows {
            metric.encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
