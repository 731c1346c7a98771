//! Deterministic simulation testing: complete replicas run in one thread and in simulated time.
//!
//! Gossip, Raft, the overlay, the scrapers and the request path are `epp`'s own code. Sockets,
//! disks and clocks are in memory. A seed determines everything, so any run can be replayed. A run
//! has these phases, and checks the [invariants] throughout:
//!
//! ```text
//! bootstrap -> 8 to 19 random faults -> heal -> converge
//!   -> overload (with flow control) -> rollout, or a server leaves -> experiment (a few seeds)
//! ```
//!
//! The [`ROUTING_SEEDS`] have other phases, which `routing_benchmark::oddities` describes.
//!
//! The regression tests identify runs by their seed. Adding, removing or reordering a random draw
//! changes what every seed does.
#![expect(
    clippy::indexing_slicing,
    reason = "indexes of replicas and servers are drawn from the current range"
)]

mod bug_injection;
pub(crate) mod engines;
pub(crate) mod entropy;
mod experiments;
pub(crate) mod ext_proc;
mod fault_injection;
mod faults;
mod freezable_socket;
pub(crate) mod gateway;
mod injected_bug;
pub(crate) mod links;
mod mistakes;
mod overload;
pub(crate) mod peer_listing;
pub(crate) mod pool;
mod recovery;
pub(crate) mod release;
pub(crate) mod replica;
mod runner;
mod scenario;
mod traffic;
mod world;

use std::{
    fs, io,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use convoy_prefix_index::HOLDING_BYTES;
use convoy_runtime::clock;
use convoy_simulation::{Disks, NetworkTrace, SimulatedNetwork};
use memchr::memmem;

use self::{
    engines::Engines,
    faults::Experiment,
    links::PeerRegistry,
    peer_listing::PeerListing,
    pool::SimulatedDiscovery,
    replica::{SimulatedEnv, SimulatedReplica},
    scenario::Scenario,
    traffic::SECRET,
    world::ClusterSimulation,
};
pub use self::{
    injected_bug::InjectedBug,
    runner::{SeedReport, format_totals, run_all},
    scenario::{ROUTING_SEEDS, has_mistakes},
    world::Violation,
};
use crate::invariants::{self, Limits};

const REPLICAS_MAX: usize = 5;

/// With flow control: the concurrent requests that saturate a model server, and the TTL of a queued
/// request.
const CAPACITY_PER_SERVER: usize = 3;
const QUEUE_TIME_MAX: Duration = Duration::from_secs(5);

/// How long an unreachable replica stays a member, in scenarios that scale.
const REMOVE_AFTER: Duration = Duration::from_secs(30);

/// The outcome of one run.
#[derive(Clone, Debug)]
pub struct SimulationOutcome {
    pub seed: u64,
    pub violation: Option<Violation>,
    /// A hash of all network traffic, which is equal for identical runs.
    pub trace: NetworkTrace,
    /// The run's events with their times.
    pub journal: Vec<(Duration, String)>,
    pub faults: u64,
    pub picked: u64,
    pub rejected: u64,
    /// The simulated time that the run took.
    pub duration: Duration,
}

impl SimulationOutcome {
    /// The summary that `--output json` prints.
    pub fn report(&self) -> SeedReport {
        let violation = self.violation.as_ref();
        SeedReport {
            seed: self.seed,
            violation: violation
                .map(|violation| (violation.id.to_owned(), violation.detail.clone())),
            faults: self.faults,
            picked: self.picked,
            rejected: self.rejected,
            duration_s: self.duration.as_secs_f64(),
            trace: format!("{:016x}", self.trace.hash),
        }
    }
}

/// Runs the simulation of `seed`, optionally with an injected bug.
pub fn run(seed: u64, bug: Option<InjectedBug>) -> io::Result<SimulationOutcome> {
    clock::simulate(|| tokio::time::Instant::now().into_std());
    // Thread-local random state can only be seeded on a new thread.
    let running = thread::Builder::new().name(format!("seed-{seed}")).spawn(move || {
        entropy::seed(seed);
        convoy_simulation::runtime()?.block_on(simulate(seed, bug))
    })?;
    running.join().map_err(|_panic| io::Error::other(format!("seed {seed} panicked")))?
}

async fn simulate(seed: u64, bug: Option<InjectedBug>) -> io::Result<SimulationOutcome> {
    let mut random = fastrand::Rng::with_seed(seed);
    let directory = tempfile::Builder::new().prefix("convoy-chaos-").tempdir_in(scratch_parent())?;
    let secret = directory.path().join("secret");
    fs::write(&secret, format!("{:032x}", random.u128(..)))?;

    let drawn = *random.choice(&[3_u8, 3, 3, 3, 5, 5, 2, 1]).unwrap_or(&3);
    // Four replicas include a non-voter. The count is drawn in any case, to keep the sequence of
    // random numbers.
    let count = if seed % 16 == 7 { 4 } else { drawn };
    let is_small = bug == Some(InjectedBug::LargerIndex) || random.u8(..4) == 0;
    let index_bytes: u64 = if is_small { 8 << 10 } else { 64 << 20 };
    let limits = Limits {
        // A membership is a (block, endpoint) pair. The index budgets `HOLDING_BYTES` for each.
        memberships_max: index_bytes / HOLDING_BYTES,
        load_age_max: Duration::from_secs(2),

        queue_time_max: QUEUE_TIME_MAX,
    };
    let index_bytes_max =
        if bug == Some(InjectedBug::LargerIndex) { 16 * index_bytes } else { index_bytes };
    // One run in sixteen has flow control, as does every run whose injected bug needs it.
    let has_flow_control = seed % 16 == 4 || bug.is_some_and(InjectedBug::needs_flow_control);
    let mut flags = flags(&secret, bug);
    flags.extend(has_flow_control.then(|| flow_control(bug)));
    let scenario = Scenario::for_seed(seed, has_flow_control);
    flags.extend(
        scenario.is_scalable().then(|| format!("--remove-after={}s", REMOVE_AFTER.as_secs())),
    );
    let (network, leaks) = (SimulatedNetwork::new(seed), Arc::<Mutex<Vec<String>>>::default());
    let (finder, found) = (memmem::Finder::new(SECRET.as_bytes()).into_owned(), Arc::clone(&leaks));
    network.tap(move |message| {
        if finder.find(message).is_some() {
            let location = "a message between replicas".to_owned();
            found.lock().unwrap_or_else(PoisonError::into_inner).push(location);
        }
    });
    peer_listing::name_hosts(&network);
    let engines = Engines::new(random.u8(2..7));
    let (disks, peers) = (Disks::default(), PeerRegistry::default());
    let env = SimulatedEnv {
        network: network.clone(),
        disks,
        dial: Arc::new(engines.clone()),
        engines,
        peers,
        flags,
        listing: if scenario.is_scalable() {
            PeerListing::AllAddresses
        } else {
            PeerListing::Addresses
        },
        // The value of `--cluster-size`.
        declared: count.into(),
        index_bytes_max,
        capacity_per_server: has_flow_control.then_some(CAPACITY_PER_SERVER),
        bug,
        releases: scenario.first_releases(),
    };
    let replicas = replicas(&env, count, directory.path());
    let mut simulation = ClusterSimulation::new(env, replicas, &limits, scenario, random);
    // Only some runs do this, so that the regression seeds still reproduce their bugs.
    simulation.serves_while_stopping = seed.is_multiple_of(4);
    let ended = async {
        run_phases(&mut simulation, directory.path(), &leaks, is_small).await?;
        simulation.end_with(Experiment::last(seed, bug)).await
    };
    let ended = ended.await;
    let outcome = SimulationOutcome {
        seed,
        violation: ended.err(),
        trace: network.trace(),
        faults: simulation.faults,
        picked: simulation.traffic.picked,
        rejected: simulation.traffic.rejected,
        duration: simulation.now(),
        journal: std::mem::take(&mut simulation.journal),
    };
    for index in 0..simulation.replicas.len() {
        simulation.crash(index).await;
    }
    Ok(outcome)
}

/// Creates the replicas without starting them.
fn replicas(env: &SimulatedEnv, count: u8, directory: &Path) -> Vec<SimulatedReplica> {
    let listed: Vec<_> = env.engines.lock().iter().map(engines::Engine::listed).collect();
    let replica = |number| {
        let pool = SimulatedDiscovery::new(listed.clone());
        let lacks_objectives = env.bug == Some(InjectedBug::UnknownObjective) && number == 0;
        let pool = if lacks_objectives { pool.without_objectives() } else { pool };
        SimulatedReplica::new(number, directory, pool)
    };
    (0..count).map(replica).collect()
}

/// The main phases of a run: bootstrap, faults and recovery.
async fn run_phases(
    simulation: &mut ClusterSimulation,
    directory: &Path,
    leaks: &Mutex<Vec<String>>,
    index_is_small: bool,
) -> Result<(), Violation> {
    simulation.start_all().await;
    simulation.converge().await?;
    simulation.note(format!("a cluster has formed; replicas: {}", simulation.replicas.len()));
    simulation.inject_bug().await;
    if simulation.scenario == Scenario::RolledOut {
        simulation.env.releases = release::DURING_ROLLOUT;
    }
    for _ in 0..simulation.random.usize(8..20) {
        let (replicas, servers) = (simulation.replicas.len(), simulation.env.engines.lock().len());
        let fault = simulation.scenario.draw(&mut simulation.random, replicas, servers);
        simulation.inject_fault(fault).await?;
        let time = Duration::from_millis(simulation.random.u64(50..1500));
        simulation.advance(time).await?;
    }
    simulation.heal_all().await?;
    let mut recovery = recovery::recover(simulation, index_is_small).await?;
    recovery.leaks.clone_from(&leaks.lock().unwrap_or_else(PoisonError::into_inner));
    recovery.leaks.extend(recovery::find_stored_prompts(simulation, directory));
    simulation.check(invariants::check_recovery(&recovery))
}

/// The flags that all replicas share.
pub(crate) fn flags(secret: &Path, bug: Option<InjectedBug>) -> Vec<String> {
    let reform = if bug == Some(InjectedBug::NoQuorumRecovery) { "100h" } else { "10s" };
    vec![
        "--pool-name=simulated".to_owned(),
        format!("--cluster-secret-file={}", secret.display()),
        format!("--reform-after={reform}"),
        "--refresh-metrics-interval=200ms".to_owned(),
    ]
}

/// The `--config-text` flag that enables flow control.
fn flow_control(bug: Option<InjectedBug>) -> String {
    let capacity = match bug {
        Some(InjectedBug::LargerCapacity) => 3 * CAPACITY_PER_SERVER,
        Some(InjectedBug::SmallerCapacity) => 1,
        Some(_) | None => CAPACITY_PER_SERVER,
    };
    let wait = QUEUE_TIME_MAX.as_secs();
    format!(
        "--config-text=apiVersion: llm-d.ai/v1alpha1\nkind: EndpointPickerConfig\nfeatureGates: [flowControl]\nplugins:\n\
         - type: queue-scorer\n- type: kv-cache-utilization-scorer\n- type: prefix-cache-scorer\n\
         - {{type: concurrency-detector, parameters: {{maxConcurrency: {capacity}}}}}\n\
         - type: round-robin-fairness-policy\n\
         flowControl:\n  saturationDetector: {{pluginRef: concurrency-detector}}\n  defaultRequestTTL: {wait}s\n  \
         defaultPriorityBand: {{fairnessPolicyRef: round-robin-fairness-policy}}\n"
    )
}

/// A directory on tmpfs if there is one, and otherwise the usual temporary directory.
pub(crate) fn scratch_parent() -> std::path::PathBuf {
    let shared = Path::new("/dev/shm");
    if shared.is_dir() { shared.to_owned() } else { std::env::temp_dir() }
}
