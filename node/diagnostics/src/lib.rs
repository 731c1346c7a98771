//! Diagnostics: what a replica reports to operators about itself, its cluster and its endpoints.
//!
//! - `findings` derives findings (problems, each with its effect and its fix) from a status report.
//! - `outliers` detects endpoints that fail, hang or are slow compared with their peers.
//! - `overload` detects a pool whose conversations do not fit its KV caches.
//! - `watcher` runs these periodically, logs the findings and exports them as metrics.
//! - `status` builds the reports that the admin port serves, including explanations of picks.
//! - `history` records pick statistics for the dashboard's charts.
//!
//! Reports are built from published snapshots, so no pick waits for them. The one exception is the
//! index digest, which the Raft state machine computes on request.

mod findings;
mod history;
mod outliers;
mod overload;
mod status;
mod watcher;

use std::time::Instant;

pub use history::{History, HistoryPoint, recorder};
pub use outliers::EndpointTrafficMetrics;
pub use status::{LatestEvaluation, PICKS_TOPIC, ProcessLimits, RemoteStatus, Reporter};
pub use watcher::watcher;

/// The age of `at` in milliseconds, the unit of the reports.
fn elapsed_ms(at: Instant, now: Instant) -> u64 {
    u64::try_from(now.saturating_duration_since(at).as_millis()).unwrap_or(u64::MAX)
}
