//! Simulation runs: they are deterministic, old bugs stay fixed, and injected bugs are detected.
//!
//! A seed determines one run, and its trace is a hash of all network traffic. Ids such as C6 refer
//! to `invariants::ALL`. Two clusters merge when replicas that had formed separate Raft groups join
//! into one.

use std::{
    io::{self, Write as _},
    path::Path,
    sync::Mutex,
    thread,
};

use convoy_chaos::{
    invariants,
    simulation::{InjectedBug, ROUTING_SEEDS, SeedReport, run_all},
};

fn run(bug: Option<InjectedBug>, seeds: impl Iterator<Item = u64> + Send) -> Vec<SeedReport> {
    run_all(Path::new(env!("CARGO_BIN_EXE_convoy-chaos")), bug, seeds, 2, |_| {}).unwrap()
}

/// Whether the run of `seed` reports `bug` as a violation of its own invariant. A crash of the
/// harness is reported as S3 as well, but does not count: its report has no trace.
fn detects(bug: InjectedBug, seed: u64) -> bool {
    let report = run(Some(bug), seed..=seed).remove(0);
    !report.trace.is_empty() && report.violation.is_some_and(|(id, _)| id == bug.to_string())
}

#[test]
fn the_same_seed_produces_the_same_run() {
    let [first, again, other] = &run(None, [3, 3, 5].into_iter())[..] else { unreachable!() };
    assert_eq!(first, again);
    assert_ne!(first.trace, other.trace);
}

/// Seeds that once violated an invariant, and the bug that they found.
const REGRESSIONS: &[(u64, &str)] = &[
    (2, "a cluster did not recover after scaling down"),
    (12, "two clusters never merged, and a replica without peers waited for a leader"),
    (19, "a restored replica without peers overwrote committed entries"),
    (35, "a merge lost what only the snapshot of the older generation had"),
    (37, "one of three replicas voted alone, and both sides of a split had a leader"),
    (57, "a replica without a leader forgot the sightings of model servers that had restarted"),
    (60, "a replica that was listed under another name counted twice"),
    (61, "a new generation without endpoints rejected the sightings of an older one"),
    (63, "a replica that restarted as the leader did not apply what was committed"),
    (86, "a leader that lost entries in a crash reused their log indexes"),
    (117, "a prompt counted eight times after a change of blockSizeTokens"),
    (140, "a replica whose leader left before the first entry never joined the other cluster"),
    (149, "a sighting was lost whose prefix only a since-restarted model server had cached"),
    (181, "a rollback deleted a newer release's snapshot"),
    (259, "no endpoint joined the index when the pool exceeded its capacity"),
    (275, "a new model server was passed over for one whose load was unknown"),
    (325, "a follower on an older copy of its disk never caught up"),
    (705, "a replica whose disk was full kept reporting a leader that was gone"),
    (866, "replicas with empty disks formed a cluster beside one whose disk was full"),
    (1008, "loads that were delayed in gossip counted as fresh"),
    (1128, "sightings were lost when later ones overtook them during a leader change"),
    (1253, "clusters that merged twice lost what only a snapshot had"),
    (1489, "what only the last leader had written was lost with its disk"),
    (1563, "a replica whose disk was full proposed its sightings to a leader that was gone"),
    (15_925, "a simulated process that crashed kept a log open"),
    (1_000_284, "a sole voter restored from a backup overwrote committed entries"),
    (
        771_000_618,
        "replicas that were added during a partition formed a cluster that rejected the first one",
    ),
    (
        771_000_696,
        "a simulated link could not buffer the batches that are sent before a reply is read",
    ),
];

#[test]
fn regression_seeds_violate_no_invariant() {
    let reports = run(None, REGRESSIONS.iter().map(|&(seed, _)| seed));
    for &(seed, bug) in REGRESSIONS {
        let report = reports.iter().find(|report| report.seed == seed).unwrap();
        assert_eq!(report.violation, None, "seed {seed}: {bug}");
    }
}

/// A server that lacks the model, and a client whose requests fail everywhere.
#[test]
fn odd_servers_and_clients_violate_no_invariant() {
    for report in run(None, [0, 17].into_iter().map(|kind| ROUTING_SEEDS.start + kind)) {
        assert_eq!(report.violation, None, "seed {}", report.seed);
    }
}

/// A seed that is known to expose `bug`.
fn recorded_seed(bug: InjectedBug) -> u64 {
    match &*bug.to_string() {
        "C6" | "G2" => 1,
        "C5" | "C7" | "F4" => 3,
        "J1" => 23,
        "J4" => 17,
        _ => 0,
    }
}

/// How many seeds are searched if the recorded one no longer exposes its bug.
const SEARCHED_SEEDS: u64 = 200;

#[test]
fn every_invariant_has_an_injected_bug_that_is_detected() {
    assert_eq!(InjectedBug::ALL.map(|(id, _)| id), invariants::ALL.map(|(id, _)| id));
    let remaining = Mutex::new(InjectedBug::ALL.into_iter());
    let next = || remaining.lock().unwrap().next();
    let work = || {
        while let Some((id, bug)) = next() {
            if detects(bug, recorded_seed(bug)) {
                continue;
            }
            let seed = (0..SEARCHED_SEEDS).find(|&seed| detects(bug, seed));
            let seed = seed.unwrap_or_else(|| panic!("no seed exposes the bug that violates {id}"));
            // Unlike `eprintln!`, this shows even though the test passes.
            writeln!(io::stderr(), "{id}: change `recorded_seed` in {} to {seed}", file!())
                .unwrap();
        }
    };
    thread::scope(|scope| {
        scope.spawn(work);
        work();
    });
}

/// Seeds of the scaling scenario. A loss shows only if some replica outlives the faults.
const SCALING_SEEDS: [u64; 4] = [42, 50, 10, 26];

#[test]
fn an_index_that_is_lost_by_scaling_is_detected() {
    let violation = |seed| run(Some(InjectedBug::LostDisks), seed..=seed).remove(0).violation;
    assert_eq!(SCALING_SEEDS.into_iter().find_map(violation).unwrap().0, "C7");
}

#[test]
fn the_documentation_lists_every_invariant() {
    let page = include_str!("../../../docs/chaos.md");
    for (id, text) in invariants::ALL {
        let row = format!("| {id} | {text} |");
        assert!(page.contains(&row), "{row}");
    }
}
