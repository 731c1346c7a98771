//! Rules for source files.

use super::{
    assert_none,
    tree::{self, File},
};

const FILE_LINES_MAX: usize = 800;

/// Tests that may sleep, and why. Other tests wait for a condition or take the time as an argument.
const SLEEPS: &[(&str, &str)] = &[
    ("node/epp/src/metrics_port/server.rs", "a slow scrape, while others arrive"),
    ("node/eppctl/src/bench/precise_timer.rs", "it tests a timer"),
    ("node/discovery/src/file/tests.rs", "polls until the file has been read"),
    ("node/epp/src/replica/tree/tests.rs", "polls until actors have restarted"),
    ("raft/tests/suite/store/crash.rs", "kills a process at a random time"),
    ("tests/harness/src/conversations/tests.rs", "a slow server, under paused time"),
    ("tests/tests/suite/envoy/autoscaling.rs", "agents pause between their turns"),
    ("tests/tests/suite/envoy/load.rs", "load runs for a fixed time"),
    ("tests/tests/suite/envoy/restarts.rs", "endpoint discovery is delayed on purpose"),
    ("tests/tests/suite/envoy/server_failures.rs", "picks are counted for a fixed time"),
    ("tests/tests/suite/watchdog.rs", "a process is paused for a fixed time"),
];

/// The request path, where nothing may wait for another thread.
const WITHOUT_LOCKS: &[&str] = &[
    "node/endpoint-state/src/",
    "node/http2/src/",
    "node/serving/src/extproc/",
    "node/serving/src/metrics/histogram.rs",
    "node/serving/src/metrics/recorder.rs",
    "node/formats/src/",
    "node/plugins/src/",
    "node/picking/src/scheduling/",
    "node/serving/src/server/streams.rs",
];

#[test]
fn the_request_path_has_no_lock() {
    let locks = ["Mutex", "RwLock", "Condvar", "Semaphore", "Family"];
    let mut violations = Vec::new();
    for &location in WITHOUT_LOCKS {
        let files = tree::rust_files();
        let inside: Vec<_> = files.iter().filter(|file| file.path.starts_with(location)).collect();
        if inside.is_empty() {
            violations.push(format!("{location} is listed, but does not exist"));
        }
        for file in inside {
            let lines = (1..).zip(file.text.lines());
            let code = lines.filter(|(_, line)| !line.trim_start().starts_with("//"));
            let found = code.filter(|(_, line)| locks.iter().any(|lock| line.contains(lock)));
            violations
                .extend(found.map(|(at, line)| format!("{}:{at}: {}", file.path, line.trim())));
        }
    }
    assert_none(&violations);
}

#[test]
fn source_files_have_at_most_800_lines() {
    let mut violations = Vec::new();
    for file in tree::files() {
        let is_source = ["rs", "proto", "sh", "py"].iter().any(|kind| file.has_extension(kind));
        let lines = file.text.lines().count();
        if is_source && lines > FILE_LINES_MAX {
            violations.push(format!("{} has {lines} lines", file.path));
        }
    }
    assert_none(&violations);
}

#[test]
fn every_rust_file_is_a_declared_module() {
    let files = tree::rust_files();
    let declares = |file: &File, module: &str| {
        let declared = format!("mod {module};");
        file.text.lines().any(|line| line.trim_end().ends_with(&declared))
    };
    // Manifests name the root files of binaries outside `src/bin`.
    let roots: Vec<_> = tree::packages()
        .iter()
        .flat_map(|package| {
            let manifest = tree::file(&format!("{package}/Cargo.toml")).text;
            let paths = manifest.lines().filter_map(|line| line.strip_prefix("path = \""));
            paths
                .map(|path| format!("{package}/{}", path.trim_end_matches('"')))
                .collect::<Vec<_>>()
        })
        .collect();
    let mut orphans = Vec::new();
    for file in &files {
        let (directory, name) = file.path.rsplit_once('/').unwrap_or_default();
        let stem = name.trim_end_matches(".rs");
        let is_root = roots.contains(&file.path)
            || matches!(stem, "main" | "lib" | "build")
            // Tests and benches include it with `#[path]`.
            || file.path == "prefix-index/workload.rs"
            || directory.ends_with("/bin")
            || directory.ends_with("/benches")
            || directory.ends_with("/examples");
        let parents = ["main.rs", "lib.rs"].map(|parent| format!("{directory}/{parent}"));
        let own = format!("{directory}.rs");
        let is_parent = |other: &&File| {
            let is_beside =
                other.path.rsplit_once('/').is_some_and(|(beside, _)| beside == directory);
            parents.contains(&other.path)
                || other.path == own
                || (is_beside && roots.contains(&other.path))
        };
        if !is_root && !files.iter().filter(is_parent).any(|parent| declares(parent, stem)) {
            orphans.push(file.path.clone());
        }
    }
    assert_none(&orphans);
}

#[test]
fn no_test_sleeps_unless_listed() {
    let calls = [concat!("sleep", "("), concat!("sleep_", "until(")];
    let mut violations = Vec::new();
    for file in tree::rust_files() {
        let first_sleep =
            file.test_lines().find(|(_, line)| calls.iter().any(|call| line.contains(call)));
        let is_listed = SLEEPS.iter().any(|&(path, _)| path == file.path);
        match first_sleep {
            Some((line, _)) if !is_listed => {
                violations.push(format!("{}:{line} sleeps", file.path));
            }
            None if is_listed => {
                violations.push(format!("{} is listed, but does not sleep", file.path));
            }
            _ => {}
        }
    }
    assert_none(&violations);
}

#[test]
fn no_file_contains_a_local_absolute_path() {
    let locations = ["work", "home", "tmp", "root"].map(|location| format!("/{location}/"));
    let mut violations = Vec::new();
    for File { path, text } in tree::files() {
        for (at, line) in (1..).zip(text.lines()) {
            let named = locations.iter().any(|location| {
                line.match_indices(location).any(|(from, _)| {
                    let before = line[..from].chars().next_back();
                    !before.is_some_and(|char| char.is_alphanumeric() || "._-})".contains(char))
                })
            });
            if named {
                violations.push(format!("{path}:{at}: {}", line.trim()));
            }
        }
    }
    assert_none(&violations);
}
