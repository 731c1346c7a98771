//! The benchmarks' deployment: replicas in front of the model servers, and their restarts.

use std::{cell::RefCell, fs, io, sync::Arc, thread, time::Duration};

use convoy_discovery::SOURCES;
use convoy_picking::config::{self, ConfigSource, Overrides};
use convoy_plugins::PLUGINS;
use convoy_runtime::clock;
use convoy_simulation::{Disks, NetworkTrace, SimulatedNetwork, address};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use super::gateway::{self, Clients, Gateway};
use crate::simulation::{
    self,
    engines::Engines,
    entropy,
    links::PeerRegistry,
    peer_listing::PeerListing,
    release::AFTER_ROLLOUT,
    replica::{HANDOVER_TIMEOUT, SimulatedEnv, SimulatedReplica},
    scratch_parent,
};

/// How long replicas may take to form a cluster and learn every load.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// The default age at which a load (an endpoint's scraped metrics) becomes stale.
const LOAD_AGE_MAX: Duration = Duration::from_secs(2);

/// How long a stopping replica serves its open streams, with the default grace period of 30 s.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(27);

/// How often the start or the stop of a replica is checked for progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Settings<'a> {
    pub(super) replicas: u8,
    /// An `EndpointPickerConfig`, or `None` for the built-in configuration.
    pub(super) configuration: Option<&'a str>,
    pub(super) scrape_interval: &'a str,
    pub(super) replication: Replication,
    pub(super) seed: u64,
}

/// The paths on which sightings reach other replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replication {
    Both,
    HintsOnly,
    LogOnly,
}

/// Checks that replicas can load `configuration`.
pub(super) fn validate(configuration: Option<&str>) -> io::Result<()> {
    let Some(text) = configuration else { return Ok(()) };
    let source = ConfigSource::Text(text.to_owned());
    config::load(&source, &Overrides::default(), &PLUGINS.with_sources(SOURCES))
        .map(drop)
        .map_err(|error| io::Error::other(convoy_runtime::error_chain(&error)))
}

/// Runs `benchmark` in simulated time, with all randomness derived from `seed`.
pub(super) fn simulate<T: Send>(
    seed: u64,
    benchmark: impl AsyncFnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    clock::simulate(|| Instant::now().into_std());
    thread::scope(|scope| {
        // Thread-local random state can only be seeded on a new thread.
        let running = thread::Builder::new().name("benchmark".to_owned());
        let running = running.spawn_scoped(scope, || {
            entropy::seed(seed);
            convoy_simulation::runtime()?.block_on(benchmark())
        })?;
        running.join().map_err(|_panic| io::Error::other("the simulation panicked"))?
    })
}

/// The replicas behind a gateway.
pub(super) struct Deployment<'a> {
    gateway: &'a RefCell<Gateway>,
    env: SimulatedEnv,
    replicas: Vec<SimulatedReplica>,
    replication: Replication,
    _directory: TempDir,
}

impl<'a> Deployment<'a> {
    /// Creates the replicas without starting them.
    pub(super) fn new(gateway: &'a RefCell<Gateway>, settings: &Settings<'_>) -> io::Result<Self> {
        let servers = gateway.borrow().servers.clone();
        let directory =
            tempfile::Builder::new().prefix("convoy-traffic-").tempdir_in(scratch_parent())?;
        let secret = directory.path().join("secret");
        fs::write(&secret, format!("{:032x}", settings.seed))?;
        let mut flags = simulation::flags(&secret, None);
        flags.push(format!("--refresh-metrics-interval={}", settings.scrape_interval));
        flags.extend(settings.configuration.map(|text| format!("--config-text={text}")));
        let env = SimulatedEnv {
            network: SimulatedNetwork::new(settings.seed),
            disks: Disks::default(),
            dial: Arc::new(servers.clone()),
            engines: Engines::default(),
            capacity_per_server: None,
            peers: PeerRegistry::default(),
            flags,
            listing: PeerListing::Addresses,
            // The value of `--cluster-size`.
            declared: settings.replicas.into(),
            index_bytes_max: 1 << 30,
            bug: None,
            releases: AFTER_ROLLOUT,
        };
        if settings.replication == Replication::LogOnly {
            env.peers.lose_hints();
        }
        let replica =
            |number| SimulatedReplica::new(number, directory.path(), servers.discovery.clone());
        let replicas = (0..settings.replicas).map(replica).collect();
        let replication = settings.replication;
        Ok(Self { gateway, env, replicas, replication, _directory: directory })
    }

    /// Runs until the clients are done, while `inject_faults` acts on the replicas.
    pub(super) async fn serve(
        &mut self,
        clients: &mut impl Clients,
        inject_faults: impl AsyncFnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let gateway = self.gateway;
        // The faults are polled first, so that the event loop sees their effects at once.
        tokio::select! {
            biased;
            Err(error) = inject_faults(self) => Err(error),
            result = gateway::run(gateway, clients) => result,
        }
    }

    /// Starts all replicas, and waits until they serve.
    pub(super) async fn start(&mut self) -> io::Result<()> {
        for replica in &mut self.replicas {
            replica.start(&self.env).await;
        }
        for number in 0..self.replicas.len() {
            self.connect(number).await?;
        }
        self.gateway.borrow_mut().bypasses_replicas = false;
        Ok(())
    }

    /// Restarts a replica without draining it. It serves again as soon as it knows all loads.
    pub(super) async fn restart(&mut self, number: usize) -> io::Result<()> {
        self.replace(number).await;
        self.connect(number).await
    }

    /// Restarts a replica as a rolling update does. It hands over its Raft roles and drains, and
    /// serves again once it has the cluster's state.
    pub(super) async fn restart_gracefully(&mut self, number: usize) -> io::Result<()> {
        self.gateway.borrow_mut().drain(number);
        if let Some(running) = &self.replicas[number].running {
            let drained = timeout(DRAIN_TIME_MAX, async {
                while self.gateway.borrow().has_streams_to(number) {
                    sleep(CHECK_INTERVAL).await;
                }
            });
            // Streams that outlast the drain are ended below.
            let _ = tokio::join!(biased; running.log.leave(HANDOVER_TIMEOUT), drained);
            if let Some(queue) = &running.service.queue {
                queue.close();
            }
            self.gateway.borrow_mut().disconnect(number);
            // The process lasts long enough to gossip that its requests have ended.
            sleep(CHECK_INTERVAL).await;
        }
        self.replace(number).await;
        if let Some(running) = &self.replicas[number].running {
            let joined = timeout(START_TIMEOUT, async {
                running.log.ready().await;
                if let Some(prefixes) = &running.service.prefixes {
                    prefixes.joined().await;
                }
            });
            joined.await.map_err(|_late| io::Error::other("a restarted replica did not rejoin"))?;
        }
        self.connect(number).await
    }

    /// Partitions the first replica from the others for `duration`.
    pub(super) async fn partition(&self, duration: Duration) {
        self.env.network.set_side(&address(0), 1);
        sleep(duration).await;
        self.env.network.heal();
    }

    /// A hash of all network traffic so far.
    pub(super) fn trace(&self) -> NetworkTrace {
        self.env.network.trace()
    }

    async fn replace(&mut self, number: usize) {
        self.gateway.borrow_mut().disconnect(number);
        self.replicas[number].stop(&self.env).await;
        self.replicas[number].start(&self.env).await;
    }

    /// Waits until a replica knows all loads, and then lets the gateway use it.
    async fn connect(&self, number: usize) -> io::Result<()> {
        let (replica, deadline) = (&self.replicas[number], Instant::now() + START_TIMEOUT);
        while Instant::now() < deadline {
            if replica.knows_loads(replica.pool.get().len(), LOAD_AGE_MAX)
                && let Some(running) = &replica.running
            {
                if self.replication == Replication::HintsOnly
                    && let Some(prefixes) = &running.service.prefixes
                {
                    prefixes.proposals.connect(|_dropped| true);
                }
                let (service, metrics) = (Arc::clone(&running.service), running.metrics.clone());
                self.gateway.borrow_mut().connect(number, service, metrics);
                return Ok(());
            }
            sleep(CHECK_INTERVAL).await;
        }
        Err(io::Error::other("the replicas did not form a cluster"))
    }
}
