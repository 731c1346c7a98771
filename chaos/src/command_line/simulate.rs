//! `simulate`: many histories.

use std::{
    io::{self, IsTerminal as _, Write as _},
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use lexopt::{Arg, Parser, ValueExt as _};

use super::{PROGRAM, fail, positive, print, replay::injected, warn, whole_number};
use crate::{
    report,
    simulation::{SeedReport, has_mistakes, run_all},
};

/// Seeds without `--seeds`.
const SEEDS: u64 = 100;

pub(super) fn run(mut parser: Parser) -> Result<ExitCode, lexopt::Error> {
    let (mut seeds, mut from, mut flags) = (SEEDS, 0_u64, Vec::new());
    let mut jobs = thread::available_parallelism().map_or(1, usize::from);
    let mut only_mistakes = false;
    while let Some(argument) = parser.next()? {
        match argument {
            Arg::Long("seeds") => seeds = positive(&mut parser, "--seeds")? as u64,
            Arg::Long("from") => from = whole_number(&mut parser, "--from")?,
            Arg::Long("jobs") => jobs = positive(&mut parser, "--jobs")?,
            Arg::Long("mistakes") => only_mistakes = true,
            Arg::Long("inject") => {
                let id = parser.value()?.string()?;
                injected(&id)?;
                flags.push(format!("--inject={id}"));
            }
            unexpected @ (Arg::Short(_) | Arg::Long(_) | Arg::Value(_)) => {
                return Err(unexpected.unexpected());
            }
        }
    }
    from.checked_add(seeds).ok_or("--from and --seeds are too large together")?;
    let all = (from..u64::MAX).filter(|&seed| !only_mistakes || has_mistakes(seed));
    let chosen = all.take(usize::try_from(seeds).unwrap_or(usize::MAX));
    let progress = SeedProgress::new(seeds, &flags);
    let reports = std::env::current_exe().and_then(|program| {
        run_all(&program, &flags, chosen, jobs, |report| progress.ended(report))
    });
    let reports = match reports {
        Ok(reports) => reports,
        Err(error) => {
            return Ok(fail(format_args!("cannot run a simulation: {error}")));
        }
    };
    print(&summary(&reports));
    if flags.is_empty()
        && let Err(error) = report::keep_simulations(&reports)
    {
        warn(format_args!("nothing is kept for a report: {error}"));
    }
    let is_broken = reports.iter().any(|report| report.broken.is_some());
    if !flags.is_empty() && !is_broken {
        warn("the injected bug did not show in these histories; others may show it");
    }
    Ok(if is_broken { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Prints each breach when it is found, and in a terminal how far it is.
struct SeedProgress<'f> {
    flags: &'f [String],
    seeds: u64,
    ended: AtomicU64,
    broken: AtomicU64,
    is_shown: bool,
}

impl<'f> SeedProgress<'f> {
    fn new(seeds: u64, flags: &'f [String]) -> Self {
        let is_shown = io::stderr().is_terminal();
        Self { flags, seeds, ended: AtomicU64::new(0), broken: AtomicU64::new(0), is_shown }
    }

    fn ended(&self, report: &SeedReport) {
        let ended = self.ended.fetch_add(1, Ordering::Relaxed) + 1;
        let is_broken = u64::from(report.broken.is_some());
        let broken = self.broken.fetch_add(is_broken, Ordering::Relaxed) + is_broken;
        if let Some((id, what)) = &report.broken {
            self.clear();
            let replay = format!("{PROGRAM} replay {} {}", report.seed, self.flags.join(" "));
            print(&format!("{id} broken: {what}\n  {}\n", replay.trim_end()));
        }
        if self.is_shown {
            let end = if ended == self.seeds { "\n" } else { "" };
            let _ =
                write!(io::stderr(), "\r{ended} of {} histories, {broken} broken{end}", self.seeds);
        }
    }

    /// Makes room for a line of output in the terminal.
    fn clear(&self) {
        if self.is_shown {
            let _closed = write!(io::stderr(), "\r\x1b[2K");
        }
    }
}

fn summary(reports: &[SeedReport]) -> String {
    let sum = |of: fn(&SeedReport) -> u64| reports.iter().map(of).sum::<u64>();
    let lasted_s = reports.iter().map(|report| report.lasted_s).fold(0.0, |a, b| a + b);
    format!(
        "{} histories, {:.1} hours of simulated time, {} faults, {} picks, {} refusals, {} broken\n",
        reports.len(),
        lasted_s / 3600.0,
        sum(|report| report.faults),
        sum(|report| report.picked),
        sum(|report| report.refused),
        sum(|report| u64::from(report.broken.is_some())),
    )
}
