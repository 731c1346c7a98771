//! `replay`: runs the simulation of one seed. The seed determines all faults and requests (see
//! `crate::simulation`). An id such as S3 (no process crashes) names one of
//! `crate::invariants::ALL`.

use std::{panic, sync::OnceLock};

use convoy_epp::logging::{self, Encoder, LogSettings, TimeEncoding};
use tracing::Level;

use super::{Outcome, describe, print, warn};
use crate::{
    routing_benchmark::oddities,
    simulation::{self, InjectedBug, ROUTING_SEEDS, SimulationOutcome, Violation},
};

static FIRST_PANIC: OnceLock<String> = OnceLock::new();

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The same seed always produces the same run
    seed: u64,
    /// Inject a bug that violates this invariant, such as C1, to check that it is detected
    #[arg(long, value_name = "INVARIANT")]
    inject: Option<InjectedBug>,
    /// Print the replicas' logs to stderr
    #[arg(long)]
    log: bool,
    /// Print a summary in this format instead of the events
    #[arg(long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

pub(super) fn run(args: &Args) -> Outcome {
    let (encoder, time) = (Encoder::Console, TimeEncoding::Millis);
    let log = args.log.then(|| logging::start(LogSettings { encoder, time, level: Level::INFO }));
    let log = log.transpose().map_err(|error| format!("--log: {error}"))?;
    // An actor that panics is restarted and the run continues, so only the hook notices.
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        FIRST_PANIC.get_or_init(|| panic.to_string());
        previous_hook(panic);
    }));
    let is_routing =
        args.inject.map_or(ROUTING_SEEDS.contains(&args.seed), InjectedBug::is_in_routing);
    let run = if is_routing { oddities::run } else { simulation::run };
    let mut outcome = run(args.seed, args.inject).map_err(describe)?;
    drop(log);

    if let Some(detail) = FIRST_PANIC.get().cloned() {
        outcome.violation.get_or_insert(Violation { id: "S3", detail, at: outcome.duration });
    }
    if args.inject.is_some() && outcome.violation.is_none() {
        warn("this seed does not trigger the injected bug; others may");
    }
    if args.output.is_some() {
        print(&(serde_json::to_string(&outcome.report()).map_err(describe)? + "\n"));
    } else {
        print_events(&outcome);
    }
    Ok(outcome.violation.is_none())
}

fn print_events(outcome: &SimulationOutcome) {
    let SimulationOutcome { seed, trace, picked, rejected, duration, .. } = outcome;
    for (at, event) in &outcome.journal {
        print(&format!("{:8.3} s  {event}\n", at.as_secs_f64()));
    }
    print(&format!(
        "seed {seed}: {:.1} s, {picked} picks, {rejected} rejections, {} messages, trace {:016x}\n",
        duration.as_secs_f64(),
        trace.messages,
        trace.hash
    ));
    match &outcome.violation {
        None => print("all invariants held\n"),
        Some(Violation { id, detail, at }) => {
            print(&format!("{id} was violated after {:.3} s: {detail}\n", at.as_secs_f64()));
        }
    }
}
