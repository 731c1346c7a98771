//! A simulated replica: the core of `epp` (the endpoint picker program), configured by real flags,
//! on an in-memory network, disks and model servers.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use convoy_discovery::SOURCES;
use convoy_epp::{
    command_line::{self, Environment, Invocation},
    replica::{
        Settings,
        core::{CoreResources, ReplicaCore},
        tree::ActorTree,
    },
};
use convoy_picking::config::{self, Discovery, ValidConfig};
use convoy_plugins::PLUGINS;
use convoy_raft::{
    cluster::{ClusterView, RoleView},
    peers::Address,
    state_machine::Threads,
};
use convoy_replication::{
    cluster::{RaftLog, ReplicaHost},
    links::PeerProcess,
};
use convoy_runtime::clock;
use convoy_scrape::{Dial, ScrapeConnections};
use convoy_serving::{extproc::PoolService, limits::ResourceLimiter, pools::PublishedPools};
use convoy_simulation::{Disks, SimulatedNetwork, address};
use prometheus_client::{encoding::text::encode_registry, registry::Registry};

use super::{
    engines::Engines,
    freezable_socket::HostDial,
    gateway::Gateway,
    injected_bug::InjectedBug,
    links::{PeerRegistry, SimulatedLinks},
    peer_listing::PeerListing,
    pool::SimulatedDiscovery,
    release::Release,
};

/// How long a stopping replica may take to hand over its leadership and vote, as in production.
pub(crate) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long each actor may take to drain its mailbox, as in production.
const ACTOR_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The environment that all simulated replicas share.
#[derive(Clone)]
pub(crate) struct SimulatedEnv {
    pub(crate) network: SimulatedNetwork,
    pub(crate) disks: Disks,
    pub(crate) engines: Engines,
    /// Connects scrapers to the model servers.
    pub(crate) dial: Arc<dyn Dial>,
    pub(crate) peers: PeerRegistry,
    /// The flags of all replicas, except those for the replica's own address and its peers.
    pub(crate) flags: Vec<String>,
    pub(crate) listing: PeerListing,
    /// The cluster size in the replicas' flags.
    pub(crate) declared: usize,
    /// May be below the flag's minimum, so that a short run fills the index.
    pub(crate) index_bytes_max: u64,
    /// The concurrent requests that saturate a model server, or `None` without flow control.
    pub(crate) capacity_per_server: Option<usize>,
    pub(crate) bug: Option<InjectedBug>,
    /// The releases from which a starting replica draws its own.
    pub(crate) releases: &'static [Release],
}

/// A replica, which persists across restarts.
pub(crate) struct SimulatedReplica {
    pub(crate) name: String,
    pub(crate) address: Address,
    pub(crate) directory: PathBuf,
    pub(crate) pool: SimulatedDiscovery,
    pub(crate) running: Option<RunningCore>,
    /// Flags that override the shared ones for this replica.
    pub(crate) own_flags: Vec<String>,
    /// If false, it starts as a cluster of one.
    pub(crate) has_peers: bool,
    number: u8,
    /// How often its name or address has changed.
    changes: u8,
}

/// A replica's state between a start and the next stop or crash.
pub(crate) struct RunningCore {
    pub(crate) service: Arc<PoolService>,
    pub(crate) log: RaftLog,
    pub(crate) gateway: Gateway,
    pub(crate) started_at: tokio::time::Instant,
    pub(crate) metrics: ReplicaMetrics,
    tree: ActorTree,
}

/// The registries behind a replica's `/metrics`.
#[derive(Clone)]
pub(crate) struct ReplicaMetrics {
    process: Arc<Registry>,
    pools: PublishedPools,
}

impl ReplicaMetrics {
    /// The metrics in Prometheus text format.
    pub(crate) fn render(&self) -> String {
        let (pool, mut text) = (&self.pools.load().default_pool, String::new());
        for registry in [&self.process, &pool.metrics, &pool.configured_metrics] {
            // Writing to a `String` cannot fail.
            let _infallible = encode_registry(&mut text, registry);
        }
        text
    }
}

impl RunningCore {
    /// Whether the supervisor has given up, which makes a real process exit.
    pub(crate) fn has_ended(&self) -> bool {
        self.tree.has_ended()
    }

    /// Kills all actors without draining them.
    pub(crate) async fn kill(&mut self) {
        // Awaiting the supervisor's task a second time would panic.
        if !self.has_ended() {
            self.tree.kill();
            self.tree.ended().await;
        }
    }
}

impl SimulatedReplica {
    /// Creates a stopped replica whose data directory is inside `directory`.
    pub(crate) fn new(number: u8, directory: &Path, pool: SimulatedDiscovery) -> Self {
        let name = format!("epp-{number}");
        let directory = directory.join(&name);
        Self {
            name,
            address: address(number),
            directory,
            pool,
            running: None,
            own_flags: Vec::new(),
            has_peers: true,
            number,
            changes: 0,
        }
    }

    fn settings(&self, env: &SimulatedEnv) -> Settings {
        let mut flags = env.flags.clone();
        if self.has_peers {
            flags.extend(env.listing.flags(env.declared));
            flags.push(format!("--cluster-advertise={}", self.address));
        }
        flags.push(format!("--data-dir={}", self.directory.display()));
        let name_of = |flag: &str| flag.split('=').next().unwrap_or_default().to_owned();
        let replaced: Vec<_> = self.own_flags.iter().map(|flag| name_of(flag)).collect();
        flags.retain(|flag| !replaced.contains(&name_of(flag)));
        let arguments = flags.iter().chain(&self.own_flags).map(Into::into);
        let environment = Environment { name: Some(self.name.clone()), ..Environment::default() };
        match command_line::parse(arguments, &environment) {
            Ok(Invocation::Run(settings)) => *settings,
            other => unreachable!("the simulation's own flags are valid: {other:?}"),
        }
    }

    /// Starts the replica on whatever its disk holds, and returns the release that it runs.
    pub(crate) async fn start(&mut self, env: &SimulatedEnv) -> Release {
        let mut settings = self.settings(env);
        env.disks.empty(&self.temporary());
        settings.cluster.temporary_parents = vec![self.temporary()];
        settings.cluster.index_bytes_max = env.index_bytes_max;
        let plugins = PLUGINS.with_sources(SOURCES);
        let configuration =
            config::load(&settings.configuration, &settings.scraping.overrides, &plugins)
                .unwrap_or_else(|error| {
                    unreachable!("the built-in configuration is valid: {error}")
                });
        let source = Arc::new(self.pool.clone());
        let discovery = Discovery::Plugin { plugin_type: "simulated-discovery", source };
        let configuration = ValidConfig { discovery, ..configuration };
        let origin = PeerProcess { name: settings.cluster.name.clone(), start: fastrand::u64(..) };
        let SimulatedEnv { network, disks, dial, peers, .. } = env;
        let release = Release::draw(env.releases);
        let dial = HostDial {
            dial: Arc::clone(dial),
            network: network.clone(),
            host: self.address.clone(),
        };
        let resources = CoreResources {
            host: ReplicaHost {
                storage: disks.storage(),
                threads: Threads::Inline,
                network: self
                    .has_peers
                    .then(|| SimulatedLinks::host(network, peers, &self.address, origin, release)),
            },
            limiter: ResourceLimiter::new(settings.limits),
            scrapes: ScrapeConnections::with_dialer(Arc::new(dial), 1024),
            keeps_picks: false,
            plugins,
            traces: None,
        };
        let mut registry = Registry::default();
        let core = ReplicaCore::new(&settings, &configuration, resources, &mut registry);
        let core = core.unwrap_or_else(|error| unreachable!("nothing is bound: {error}"));
        let (service, log) = (core.default_service(), core.log.clone());
        let pools = core.pools.clone();
        let tree = core.start(&settings, &mut registry).await;
        let tree = tree.unwrap_or_else(|error| unreachable!("its actors start: {error}"));
        let gateway = Gateway::new(Arc::clone(&service), env.bug);
        let started_at = tokio::time::Instant::now();
        let metrics = ReplicaMetrics { process: Arc::new(registry), pools };
        self.running = Some(RunningCore { service, log, gateway, started_at, metrics, tree });
        release
    }

    /// Crashes the replica's host, which loses unsynced writes. Returns the endpoints of the
    /// requests that were in flight.
    pub(crate) async fn crash(
        &mut self,
        env: &SimulatedEnv,
        random: &mut fastrand::Rng,
    ) -> Vec<SocketAddr> {
        let Some(mut running) = self.running.take() else { return Vec::new() };
        self.disconnect(env);
        env.disks.crash(&self.directory, random);
        env.disks.crash(&self.temporary(), random);
        running.kill().await;
        // It may have opened another Raft log just before it was killed.
        env.disks.release(&self.directory);
        running.gateway.abort()
    }

    /// Shuts the replica down gracefully, after its handover. Returns the endpoints of the requests
    /// that were in flight.
    pub(crate) async fn stop(&mut self, env: &SimulatedEnv) -> Vec<SocketAddr> {
        let Some(running) = self.running.take() else { return Vec::new() };
        running.tree.shutdown(ACTOR_DRAIN_TIMEOUT).await;
        self.disconnect(env);
        env.disks.release(&self.directory);
        running.gateway.abort()
    }

    /// The fallback directory for the Raft log. It is empty at each start, as in a container.
    fn temporary(&self) -> PathBuf {
        self.directory.with_extension("tmp")
    }

    pub(crate) fn rename(&mut self) {
        self.changes += 1;
        self.name = format!("epp-{}-{}", self.number, self.changes);
    }

    /// Gives the replica an address that is in no peer list.
    pub(crate) fn readdress(&mut self) {
        self.changes += 1;
        self.address = address(10 * (self.number + 1) + self.changes % 10);
    }

    /// Whether its flags or its address are wrong.
    pub(crate) fn is_misconfigured(&self) -> bool {
        !self.own_flags.is_empty() || !self.has_peers || self.address != address(self.number)
    }

    pub(crate) fn correct(&mut self) {
        (self.own_flags, self.has_peers) = (Vec::new(), true);
        self.address = address(self.number);
    }

    fn disconnect(&self, env: &SimulatedEnv) {
        env.network.close(&self.address);
        env.peers.detach(&self.address);
    }

    /// Whether it is running and has a load (scraped metrics) no older than `age_max` for each of
    /// the `servers` model servers.
    pub(crate) fn knows_loads(&self, servers: usize, age_max: Duration) -> bool {
        let Some(running) = &self.running else { return false };
        let (view, now) = (running.service.view.load(), clock::now());
        let mut members = view.members.iter();
        view.members.len() == servers && members.all(|member| member.load(now, age_max).is_some())
    }

    pub(crate) fn leads(&self) -> bool {
        self.view().is_some_and(|view| matches!(view.role, RoleView::Leader | RoleView::Alone))
    }

    /// Its view of the cluster, if it is running.
    pub(crate) fn view(&self) -> Option<Arc<ClusterView>> {
        self.running.as_ref().map(|running| running.log.view())
    }
}
