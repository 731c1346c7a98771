//! `traffic`: the routing benchmark in simulated time. It prints a table with one row per
//! configuration. The fields of `Report` explain the columns.

use std::{
    fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use convoy_eppctl::bench::RecordedTraffic;

use super::{Outcome, describe, print};
use crate::routing_benchmark::traffic::{Report, Settings, replay};

const HEADER: &str = "configuration             requests rejected    late  served  cached         \
                      TTFT p50     p90     p99  prefill  busiest\n";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    trace: TraceArgs,
    /// A configuration to compare with the built-in one; may be repeated
    #[arg(long, value_name = "FILE")]
    config_file: Vec<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, clap::Args)]
pub(super) struct TraceArgs {
    /// A request trace in Mooncake's format, with one JSON object per line
    trace: PathBuf,
    /// Replay only the first N requests
    #[arg(long, value_name = "N")]
    requests: Option<NonZeroUsize>,
}

impl TraceArgs {
    pub(super) fn read(&self, seed: u64) -> Result<RecordedTraffic, String> {
        let traffic = read_traffic(&self.trace, seed)?;
        Ok(traffic.first(self.requests.map_or(usize::MAX, NonZeroUsize::get)))
    }
}

pub(super) fn run(args: &Args) -> Outcome {
    let traffic = args.trace.read(args.settings.seed)?;
    print(HEADER);
    for (name, configuration) in read_configurations(&args.config_file)? {
        let report = replay(&traffic, configuration.as_deref(), &args.settings);
        print(&row(&name, &report.map_err(|error| format!("{name}: {error}"))?));
    }
    Ok(true)
}

/// The names and texts of the configurations to compare. The first is the built-in one.
pub(super) fn read_configurations(
    files: &[PathBuf],
) -> Result<Vec<(String, Option<String>)>, String> {
    let mut configurations = vec![("built-in".to_owned(), None)];
    for path in files {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        configurations.push((name.into_owned(), Some(read_text(path)?)));
    }
    Ok(configurations)
}

pub(super) fn read_traffic(path: &Path, seed: u64) -> Result<RecordedTraffic, String> {
    RecordedTraffic::read(&read_text(path)?, seed)
        .map_err(|error| format!("{}: {}", path.display(), describe(error)))
}

/// Reads a file or a pipe as text.
fn read_text(path: &Path) -> Result<String, String> {
    let text = fs::read(path).and_then(convoy_runtime::file::text);
    text.map_err(|error| format!("{}: {error}", path.display()))
}

fn row(name: &str, report: &Report) -> String {
    let Report { requests, rejected, late, busiest, .. } = report;
    let (served, cached) = (report.served_percent(), report.cached_percent());
    let [p50, p90, p99] = report.ttft_percentiles();
    format!(
        "{name:24} {requests:9} {rejected:8} {late:7} {served:5.1} % {cached:5.1} % {p50:13.2} s \
         {p90:5.2} s {p99:5.2} s {:6.0} % {busiest:7.2}\n",
        100.0 * report.prefill_utilization,
    )
}
