//! Metrics, under the names of llm-d-router (formerly the Gateway API Inference Extension's picker).
//!
//! Its current names begin with `llm_d_epp_`. The names before those are kept beside them, so that dashboards
//! of either generation work.

mod buckets;
mod catalogue;
mod decisions;
mod histogram;
mod labels;
mod picks;
mod queue;
mod recorder;
mod requests;
mod streams;
mod totals;
mod waiting;

pub use catalogue::SeriesCounter;
pub use labels::{DEFAULT_TENANT, LegacyLabels, RequestLabels, countable};
pub use picks::{PickMetrics, PluginTimings};
pub use queue::{ImmediatePicks, QueueMetrics, WaitEnd};
pub use recorder::{Failure, Finished, Recorder};
pub use requests::RequestMetrics;
pub use streams::{Bound, GatewayFault, StreamEnd, StreamMetrics};
pub use totals::PickTotals;
pub use waiting::{CountedWait, WaitingCounts, WaitingSum};

use prometheus_client::registry::{Metric, Registry};

/// The prefix of current names.
const CURRENT: &str = "llm_d_epp_";

/// Registers `metric` under its current name.
pub fn current(registry: &mut Registry, name: &str, help: &str, metric: impl Metric) {
    registry.register(current_name(name), current_help(help), metric);
}

fn current_name(name: &str) -> String {
    format!("{CURRENT}{name}")
}

fn current_help(help: &str) -> String {
    format!("[ALPHA] {}", text(help))
}

fn legacy_help(successor: &str, help: &str) -> String {
    format!("[ALPHA] [Deprecated: Use {CURRENT}{successor}] {}", text(help))
}

/// Registers `metric` under an older name, whose current one is `successor`.
pub fn legacy(
    registry: &mut Registry,
    name: &str,
    successor: &str,
    help: &str,
    metric: impl Metric,
) {
    registry.register(name, legacy_help(successor, help), metric);
}

/// Help as it is registered: the registry ends it with a dot.
fn text(help: &str) -> &str {
    help.trim_end_matches('.')
}
