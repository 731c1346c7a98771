//! `agents`: the closed-loop routing benchmark. It sweeps configurations, numbers of agents and
//! seeds. The fields of `Report` explain the results.

mod plot;
mod table;

use std::{
    collections::BTreeMap,
    fs,
    num::NonZeroUsize,
    path::PathBuf,
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
};

use clap::value_parser;
use serde::Serialize;

use super::{
    Outcome, describe, print,
    traffic::{read_configurations, read_traffic},
};
use crate::routing_benchmark::agents::{Report, Run, Settings, Trace};

#[derive(Debug, clap::Args)]
#[command(mut_arg("chat_rate", |rate| rate.requires("chats")))]
pub(super) struct Args {
    /// Recorded conversations: files, or directories of JSON files
    #[arg(value_name = "TRACE", required = true)]
    traces: Vec<PathBuf>,
    /// The numbers of agents in the whole pool, such as 32,48,64
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "32")]
    agents: Vec<u16>,
    /// A configuration to compare with the built-in one; may be repeated
    #[arg(long, value_name = "FILE")]
    config_file: Vec<PathBuf>,
    /// Leave out the built-in configuration
    #[arg(long, requires = "config_file")]
    no_built_in: bool,
    /// Mix in the chats of a trace in Mooncake's format, in an open loop
    #[arg(long, value_name = "FILE")]
    chats: Option<PathBuf>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The number of seeds; the table has their means
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    seeds: u16,
    /// The number of runs at a time [default: the number of cores]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Print one line per run in this format instead of the table
    #[arg(long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
    /// Plot throughput and hit rate against the number of agents
    #[arg(long, value_name = "FILE.svg")]
    plot: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

/// The results of all seeds for one configuration and number of agents.
struct Row<'a> {
    configuration: &'a str,
    agents: usize,
    reports: Vec<Report>,
}

impl Row<'_> {
    fn mean(&self, value: impl Fn(&Report) -> f64) -> f64 {
        let count = u32::try_from(self.reports.len()).unwrap_or(u32::MAX);
        self.reports.iter().map(value).sum::<f64>() / f64::from(count)
    }
}

#[derive(Serialize)]
struct JsonLine<'a> {
    configuration: &'a str,
    agents: usize,
    seed: u64,
    #[serde(flatten)]
    report: &'a Report,
}

pub(super) fn run(args: &Args) -> Outcome {
    let trace = Trace::read(&args.traces).map_err(describe)?;
    let chats = args.chats.as_deref().map(|path| read_traffic(path, args.seed)).transpose()?;
    let configurations = read_configurations(&args.config_file)?;
    let mut runs = Vec::new();
    for (name, text) in configurations.iter().skip(args.no_built_in.into()) {
        let (chats, configuration) = (chats.as_ref(), text.as_deref());
        let run = Run { chats, configuration, ..Run::new(&trace, &args.settings, 0) };
        run.validate().map_err(|error| format!("{name}: {error}"))?;
        for &agents in &args.agents {
            let seeds = (0..args.seeds).map(|offset| args.seed.wrapping_add(offset.into()));
            runs.extend(
                seeds.map(|seed| (name.as_str(), Run { agents: agents.into(), seed, ..run })),
            );
        }
    }
    let table = table::Table::new(runs.iter().map(|&(name, _)| name), chats.is_some());
    let (mut rows, mut reports) = (Vec::new(), Vec::new());
    simulate_all(&runs, args.jobs, |configuration, &Run { agents, seed, .. }, report| {
        if args.output.is_some() {
            let line = JsonLine { configuration, agents, seed, report: &report };
            print(&(serde_json::to_string(&line).map_err(describe)? + "\n"));
        } else if args.settings.timeline {
            print(&format!("\n{configuration}, {agents} agents, seed {seed}\n"));
            print(&table::timeline(&report.timeline));
        }
        reports.push(report);
        if reports.len() == usize::from(args.seeds) {
            let row = Row { configuration, agents, reports: std::mem::take(&mut reports) };
            if args.output.is_none() {
                if rows.is_empty() || args.settings.timeline {
                    print(&table.header());
                }
                print(&table.row(&row));
            }
            rows.push(row);
        }
        Ok(())
    })?;
    if let Some(path) = &args.plot {
        fs::write(path, plot::svg(&rows))
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(true)
}

/// Simulates the named runs on several threads, and passes their reports on in order.
fn simulate_all<'a>(
    runs: &[(&'a str, Run<'_>)],
    jobs: Option<NonZeroUsize>,
    mut on_report: impl FnMut(&'a str, &Run<'_>, Report) -> Result<(), String>,
) -> Result<(), String> {
    let jobs = jobs.or_else(|| thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get);
    let next = &AtomicUsize::new(0);
    thread::scope(|scope| {
        // After an error the receiver is dropped, which stops the threads.
        let (sender, receiver) = mpsc::channel();
        for sender in vec![sender; jobs.min(runs.len())] {
            scope.spawn(move || {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    let Some((_, run)) = runs.get(number) else { break };
                    if sender.send((number, run.simulate())).is_err() {
                        break;
                    }
                }
            });
        }
        let (mut finished, mut pending) = (BTreeMap::new(), runs.iter().enumerate().peekable());
        for (number, report) in receiver {
            finished.insert(number, report);
            while let Some(&(number, (name, run))) = pending.peek()
                && let Some(report) = finished.remove(&number)
            {
                pending.next();
                on_report(name, run, report.map_err(|error| format!("{name}: {error}"))?)?;
            }
        }
        Ok(())
    })
}
