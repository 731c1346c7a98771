//! `simulate`: runs the simulations of many seeds. Each seed determines one run of a cluster under
//! random faults (see `crate::simulation`). An id such as C1 names one of `crate::invariants::ALL`.

use std::{
    io::{self, IsTerminal as _, Write as _},
    num::NonZeroUsize,
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use clap::error::ErrorKind;

use super::{Outcome, PROGRAM, print, warn};
use crate::{
    report,
    simulation::{InjectedBug, ROUTING_SEEDS, SeedReport, format_totals, has_mistakes, run_all},
};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The number of runs
    #[arg(long, value_name = "N", default_value = "100")]
    seeds: NonZeroUsize,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    /// The number of runs in parallel [default: the number of CPUs]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Use only the seeds in which an operator makes mistakes
    #[arg(long)]
    mistakes: bool,
    /// Use only the seeds that test routing with odd clients and servers; they begin at 9000000000
    #[arg(long, conflicts_with = "mistakes")]
    routing: bool,
    /// Inject a bug that violates this invariant, such as C1, to check that it is detected
    #[arg(long, value_name = "INVARIANT")]
    inject: Option<InjectedBug>,
}

pub(super) fn run(args: &Args) -> Outcome {
    let count = args.seeds.get();
    if args.from.checked_add(count as u64).is_none() {
        clap::Error::raw(ErrorKind::ValueValidation, "--from plus --seeds is too large\n").exit();
    }
    let Range { start, end } = ROUTING_SEEDS;
    let seeds =
        if args.routing { start + args.from % (end - start)..end } else { args.from..u64::MAX };
    let seeds = seeds.filter(|&seed| !args.mistakes || has_mistakes(seed));
    let jobs = args.jobs.or(thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get);
    let inject_flag = args.inject.map(|bug| format!(" --inject={bug}")).unwrap_or_default();

    // Violations are printed as they are found. A terminal also gets a progress line.
    let (finished, violated) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let on_report = |report: &SeedReport| {
        if let Some((id, detail)) = &report.violation {
            violated.fetch_add(1, Ordering::Relaxed);
            show_progress("");
            let replay = format!("{PROGRAM} replay {}{inject_flag}", report.seed);
            print(&format!("{id} violated: {detail}\n  {replay}\n"));
        }
        let finished = finished.fetch_add(1, Ordering::Relaxed) + 1;
        let violated = violated.load(Ordering::Relaxed);
        show_progress(&format!("{finished} of {count} runs, {violated} with a violation"));
    };
    let reports = std::env::current_exe()
        .and_then(|program| run_all(&program, args.inject, seeds.take(count), jobs, on_report));
    show_progress("");
    let reports = reports.map_err(|error| format!("cannot run a simulation: {error}"))?;

    let violated = violated.into_inner();
    print(&format!("{}, {violated} with a violation\n", format_totals(&reports)));
    if args.inject.is_none() {
        if let Err(error) = report::save(report::SIMULATIONS, &reports) {
            warn(format_args!("cannot save the results for a report: {error}"));
        }
    } else if violated == 0 {
        warn("these seeds do not trigger the injected bug; others may");
    }
    Ok(violated == 0)
}

/// Replaces the progress line, if stderr is a terminal.
fn show_progress(line: &str) {
    if io::stderr().is_terminal() {
        let _closed = write!(io::stderr(), "\r\x1b[2K{line}");
    }
}
