//! Histories in simulated time.

use std::{path::Path, sync::Mutex, thread};

use convoy_chaos::{
    promises::{self, Configured},
    simulation::{InjectedBug, SeedReport, run_all},
};

const PROGRAM: &str = env!("CARGO_BIN_EXE_convoy-chaos");

/// Within so many seeds an injected bug is found.
const SEEDS_MAX: u64 = 200;

fn report(seed: u64, flags: &[String]) -> SeedReport {
    run_all(Path::new(PROGRAM), flags, seed..=seed, 1, |_| {}).unwrap().remove(0)
}

#[test]
fn a_seed_makes_one_history() {
    let [first, again, other] = [3, 3, 5].map(|seed| report(seed, &[]));
    assert_eq!(first, again);
    assert_ne!(first.trace, other.trace);
}

/// Seeds that broke a promise, and what was wrong.
const REGRESSIONS: &[(u64, &str)] = &[
    (2, "replicas that were fewer than before did not form a cluster again"),
    (12, "two clusters never merged, and a replica without peers waited for a leader"),
    (19, "a restored replica without peers gave committed positions to other entries"),
    (35, "a merge lost what only the snapshot of the older generation had"),
    (37, "one of three replicas voted alone, and both sides of a split had a leader"),
    (57, "a replica without a leader forgot the sightings of model servers that had restarted"),
    (60, "a replica that was listed under another name counted twice"),
    (61, "a log that began without endpoints refused the sightings that an older log still had"),
    (63, "a replica that started again as the leader did not apply what was committed"),
    (86, "a leader that lost entries on its way down gave their positions to others"),
    (117, "a prompt counted eight times after a change of blockSizeTokens"),
    (140, "a replica whose leader left before the first entry never joined the other cluster"),
    (
        149,
        "a sighting was lost whose base only a model server had held that restarted in the newer log",
    ),
    (181, "a rollback deleted a newer release's snapshot"),
    (259, "with more endpoints than an index has room for, none joined it"),
    (275, "a new model server was set aside for one whose load was unknown"),
    (325, "a follower on an older copy of its disk never caught up"),
    (705, "a replica whose disk was full went on to name a leader that was gone"),
    (866, "replicas with empty disks formed a cluster beside one whose disk was full"),
    (1008, "loads that had waited on their way to another replica counted as new"),
    (1128, "sightings were lost that later ones overtook while the leader changed"),
    (1253, "clusters that merged twice lost what only a snapshot had"),
    (1489, "what only the last leader had written was lost with its disk"),
    (1563, "a replica whose disk was full left its sightings to a leader that was gone"),
    (15_925, "a simulated process that crashed kept a log open"),
    (1_000_284, "the only voter of a restored backup gave committed positions to other entries"),
    (
        771_000_618,
        "replicas that were added during a partition formed a cluster that refused the first one",
    ),
    (
        771_000_696,
        "a simulated link had no room for the batches that are sent before an answer is read",
    ),
];

#[test]
fn promises_that_were_broken_once_are_kept() {
    let seeds = REGRESSIONS.iter().map(|&(seed, _)| seed);
    let reports = run_all(Path::new(PROGRAM), &[], seeds, 2, |_| {}).unwrap();
    for &(seed, what) in REGRESSIONS {
        let report = reports.iter().find(|report| report.seed == seed).unwrap();
        assert_eq!(report.broken, None, "seed {seed}: {what}");
    }
}

#[test]
fn a_bug_that_breaks_each_promise_is_found() {
    let promises: Vec<_> =
        promises::all(&Configured::default()).iter().map(|promise| promise.id()).collect();
    assert_eq!(InjectedBug::ALL.map(|(promise, _)| promise).as_slice(), promises);
    let next = Mutex::new(InjectedBug::ALL.iter());
    let search = || {
        let take = || next.lock().unwrap().next();
        while let Some((promise, _)) = take() {
            let flags = [format!("--inject={promise}")];
            let is_found = (0..SEEDS_MAX).any(|seed| {
                let broken = report(seed, &flags).broken;
                broken.is_some_and(|(id, _)| id == *promise)
            });
            assert!(is_found, "{promise} is never found to be broken");
        }
    };
    thread::scope(|scope| {
        scope.spawn(search);
        search();
    });
}

/// Histories in which the number of replicas changes. A loss shows only in those with a replica that outlives the faults.
const SCALED: [u64; 4] = [42, 50, 10, 26];

#[test]
fn an_index_that_is_lost_when_the_number_of_replicas_changes_is_found() {
    let broken =
        SCALED.into_iter().find_map(|seed| report(seed, &["--inject=C7".to_owned()]).broken);
    assert_eq!(broken.map(|(promise, _)| promise), Some("C7".to_owned()));
}

#[test]
fn the_document_names_every_promise() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/chaos.md");
    let page = std::fs::read_to_string(page).unwrap();
    for promise in promises::all(&Configured::default()) {
        let row = format!("| {} | {} |", promise.id(), promise.text());
        assert!(page.contains(&row), "{row}");
    }
}
