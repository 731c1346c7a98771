//! The command line of `convoy-chaos`, with one module per subcommand.

mod agents;
mod cluster;
mod faults;
mod live;
mod replay;
mod simulate;
mod traffic;
mod troubles;

use std::{
    fmt,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Parser;

use crate::report;

/// The command that starts this program from a checkout with the same profile. The profile matters
/// because some checks exist only in debug builds.
const PROGRAM: &str =
    if cfg!(debug_assertions) { "cargo chaos" } else { "cargo run --release -p convoy-chaos --" };

/// Tests Convoy's invariants under injected faults, and benchmarks its routing.
#[derive(Debug, Parser)]
#[command(
    bin_name = "cargo chaos",
    args_override_self = true,
    after_help = "The exit code is 0 if all invariants held, 1 if one was violated or the run did \
                  not finish, and 2 if the command line is invalid."
)]
enum Command {
    /// Run many deterministic simulations, one per seed
    Simulate(simulate::Args),
    /// Run the simulation of one seed and print its events
    Replay(replay::Args),
    /// Inject faults into local replicas behind Envoy, one at a time and under load
    Faults(faults::Args),
    /// Inject faults into a picker that is installed in Kubernetes, after asking for confirmation
    Cluster(cluster::Args),
    /// Routing benchmark: replay a request trace in simulated time and compare configurations
    #[command(visible_alias = "routing-benchmark")]
    Traffic(traffic::Args),
    /// Routing benchmark with coding agents that wait for their responses, in simulated time
    #[command(visible_alias = "agents-benchmark")]
    Agents(agents::Args),
    /// Routing benchmark in real time: replay a trace through Envoy to running pickers and servers
    Live(live::Args),
    /// Cause incidents under load, and check that `eppctl status` names each cause and nothing else
    Troubles(troubles::Args),
    /// Write the results of the latest runs as an HTML page
    Report {
        /// Where to write the page [default: target/chaos/report.html]
        file: Option<PathBuf>,
    },
}

/// Whether all invariants held, or why the command could not finish.
type Outcome = Result<bool, String>;

/// Runs `convoy-chaos` with the arguments of this process.
pub fn run() -> ExitCode {
    let outcome = match Command::parse() {
        Command::Simulate(args) => simulate::run(&args),
        Command::Replay(args) => replay::run(&args),
        Command::Faults(args) => faults::run(&args),
        Command::Cluster(args) => block_on(cluster::run(args)),
        Command::Traffic(args) => traffic::run(&args),
        Command::Agents(args) => agents::run(&args),
        Command::Live(args) => block_on(live::run(args)),
        Command::Troubles(args) => Ok(troubles::run(args)),
        Command::Report { file } => write_report(file.as_deref()),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            warn(error);
            ExitCode::FAILURE
        }
    }
}

fn write_report(file: Option<&Path>) -> Outcome {
    let path = report::write(file).map_err(|error| format!("cannot write the report: {error}"))?;
    print(&format!("{}\n", path.display()));
    Ok(true)
}

fn block_on<T>(future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::runtime::Runtime::new().map_err(describe)?.block_on(future)
}

/// Formats an error with all of its sources.
fn describe(error: impl std::error::Error + 'static) -> String {
    convoy_runtime::error_chain(&error)
}

/// Prints to stderr, unless it is closed.
fn warn(message: impl fmt::Display) {
    let _closed = writeln!(io::stderr(), "convoy-chaos: {message}");
}

/// Prints to stdout, unless it is closed.
fn print(text: &str) {
    let _closed = io::stdout().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, clap::Error> {
        Command::try_parse_from(format!("convoy-chaos {line}").split(' '))
    }

    #[test]
    fn every_released_flag_is_accepted() {
        for line in [
            "simulate --seeds 1 --seeds 2 --from 3 --jobs 1 --mistakes --inject c1",
            "replay 17 --inject=C1 --log --output json",
            "faults --minutes 1 --count 2 --replicas 8 --seed 3 --picker ./epp",
            "cluster -n a -y --minutes 1 --count 2 --seed 3 --gateway g --model m --host h --only \
             kill,roll-out --workload w --model-servers a=b --context c --kubeconfig k",
            "traffic t --config-file a --config-file b --speed 1 --replicas 1 --servers 2 \
             --cache-blocks 3 --claimed-blocks 4 --requests 5 --deadline 5s --seed 6 --attention \
             --burst --pages-every 1s --hints-only --log-only --restarts --partition",
            "live t --picker 127.0.0.1:1 --server 127.0.0.1:2 --speed 2 --requests 3 --model m",
            "troubles server-slow none --minutes 1",
            "report page.html",
        ] {
            parse(line).unwrap();
        }
    }

    #[test]
    fn an_invalid_command_line_exits_with_2_and_says_what_is_expected() {
        for (line, expected) in [
            ("cluster", "--namespace"),
            ("cluster -n a --gateway b", "--model"),
            ("cluster -n a --only delete,explode", "delete, kill, evict"),
            ("replay 1 --inject X9", "A2, A3"),
            ("faults --replicas 9", "1..=8"),
            ("agents t --chat-rate 2", "--chats"),
            ("agents t --pause-max 10", "such as 5s"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.exit_code() == 2 && error.to_string().contains(expected), "{error}");
        }
    }
}
