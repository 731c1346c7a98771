//! A replica: one running picker process, from startup to shutdown.
//!
//! Startup generates keys, binds every port, loads what picks need, and only then reports
//! `SERVING`. Shutdown reports `NOT_SERVING` and keeps serving until gateways stop sending new
//! requests; see [`StopSettings`]. Here `tree` is the supervision tree of actors, and `Prefixes` is
//! the picks' handle to the replicated prefix index, which is the cluster's state.

use std::{io, time::Duration};

use convoy_kubernetes::ApiConnectError;
use convoy_picking::{config::ConfigError, registry::Registry};
use convoy_replication::cluster::{ClusterError, RaftLog};
use convoy_runtime::clock;
use convoy_serving::{
    pools::PublishedPools,
    prefix::Prefixes,
    readiness::{LifePhase, Readiness},
    server::{ExtProcServer, tls::TlsError},
    watchdog::{self, Heartbeat},
};
use tokio::time::sleep;
use tracing::Instrument as _;

use self::{
    stop::StopSignals,
    tree::{ActorTree, TreeError},
};
use crate::{logging::LogWriter, metrics_port::MetricsTlsError, traces::TraceExport};

mod fd_limit;

mod settings;

pub use settings::{AdminAddress, PoolReference, Scraping, SelectedPods, Serving, Settings, Tls};

pub mod tree;

pub mod core;

pub mod checks;

mod ports;

mod start;

mod summary;

mod stop;

pub use stop::{GatewayActivity, StopSettings, StopStep};

/// How often a stopping replica checks whether gateways still use it.
const GATEWAYS_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time for handing over Raft leadership and leaving the voters, which cannot succeed without a
/// quorum.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for each actor to drain its mailbox.
const ACTOR_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The exit code when the request path hangs: the "software error" of `sysexits.h`.
const HUNG_EXIT_CODE: i32 = 70;

/// The time for flushing the log of a hung process. Gateways wait meanwhile.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_millis(300);

/// Why a replica failed to start, or stopped without a signal.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the metrics cannot be served with TLS")]
    MetricsTls(#[from] MetricsTlsError),
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("cannot listen on port {port}")]
    Bind { port: u16, flag: &'static str, source: io::Error },
    #[error("the process may open {descriptors} files, and needs {least} at least")]
    Descriptors { descriptors: u64, least: u64 },
    #[error("cannot get a thread, a signal handler or random bytes from the system")]
    System(#[from] io::Error),
    #[error("an actor failed repeatedly; the log says why")]
    RestartLimitExceeded,
}

impl ReplicaError {
    /// What the operator can do, if that is known.
    pub fn fix(&self) -> Option<String> {
        match self {
            Self::Config(error) => Some(error.fix()),
            Self::Discovery(error) => Some(error.fix().to_owned()),
            Self::Tls(error) => Some(error.fix().to_owned()),
            Self::MetricsTls(error) => Some(error.fix().to_owned()),
            Self::Tree(error) => Some(error.fix()),
            Self::Cluster(error) => error.fix().map(str::to_owned),
            Self::Bind { source, .. } if source.kind() == io::ErrorKind::AddrNotAvailable => Some(
                "give --monitoring-address and --admin-listen addresses of this machine".to_owned(),
            ),
            Self::Bind { flag, .. } => {
                Some(format!("stop the process that uses it, or choose another with --{flag}"))
            }
            Self::Descriptors { .. } => {
                Some("raise the limit on open files (ulimit -n)".to_owned())
            }
            Self::System(_) | Self::RestartLimitExceeded => None,
        }
    }
}

/// A replica that serves.
pub(crate) struct RunningReplica {
    server: ExtProcServer,
    pools: PublishedPools,
    prefixes: Prefixes,
    readiness: Readiness,
    tree: ActorTree,
    log: RaftLog,
    traces: Option<TraceExport>,
}

/// Runs a replica until a signal stops it, and returns once it has stopped.
pub async fn run(
    settings: Settings,
    log_writer: LogWriter,
    plugins: &Registry,
) -> Result<(), ReplicaError> {
    let mut signals = StopSignals::listen()?;
    let (stop, ready_timeout) = (settings.serving.stop, settings.cluster.timeouts.ready);
    let mut replica = start::start(settings, &log_writer, plugins).await?;
    start_watchdog(&replica.server, log_writer)?;
    let (log, readiness) = (replica.log.clone(), replica.readiness.clone());
    let prefixes = replica.prefixes.clone();
    let pool_synced = replica.tree.pool_synced();
    // The timeout counts from the start, as that of a readiness probe does.
    let timeout = sleep(ready_timeout);
    let mut first_step = StopStep::Drain;
    let outcome = tokio::select! {
        error = async {
            // Until discovery has synced, every request would be rejected.
            pool_synced.await;
            serve(&log, &prefixes, &readiness, timeout).await
        } => Err(error.into()),
        signal = signals.next() => {
            first_step = StopStep::first(signal, replica.server.opened());
            tracing::info!(signal = signal.name(), "stopping: {first_step}");
            Ok(())
        }
        () = replica.tree.ended() => Err(ReplicaError::RestartLimitExceeded),
    };
    replica.stop(stop, first_step, &mut signals).await;
    outcome
}

/// Marks the replica ready once it has the cluster's state, cannot get it, or `timeout` has passed.
/// Returns only if the replica must not serve.
async fn serve(
    log: &RaftLog,
    prefixes: &Prefixes,
    readiness: &Readiness,
    timeout: impl Future<Output = ()>,
) -> ClusterError {
    tokio::select! {
        biased;
        () = join(log, prefixes) => {}
        why = log.lost() => tracing::warn!(why, "serving without the cluster's state"),
        () = timeout => {
            let waiting = log.view().waiting.clone().unwrap_or_default();
            tracing::warn!(waiting, "--ready-after is over: serving without the cluster's state");
        }
    }
    if let Err(error) = log.check_secret() {
        // Log the error now, since it is otherwise printed only after shutdown, which takes
        // seconds.
        tracing::error!("{error}");
        return error.into();
    }
    readiness.set(LifePhase::Serving);
    std::future::pending().await
}

/// Waits until this replica has the cluster's state and picks read it.
async fn join(log: &RaftLog, prefixes: &Prefixes) {
    log.ready().await;
    prefixes.joined().await;
}

/// Starts the watchdog, which ends the process if a serving thread or the main thread hangs.
#[expect(
    clippy::disallowed_methods,
    reason = "it shows that this runtime makes progress, and ends with it"
)]
fn start_watchdog(server: &ExtProcServer, log: LogWriter) -> Result<(), ReplicaError> {
    let mut heartbeats = server.heartbeats();
    let own = Heartbeat::default();
    heartbeats.push(own.clone());
    tokio::spawn(async move {
        let mut beats = tokio::time::interval(Heartbeat::INTERVAL);
        loop {
            beats.tick().await;
            own.beat();
        }
    });
    watchdog::watch(heartbeats, clock::now, move |thread| {
        tracing::error!(thread, "the request path made no progress for a second; the process ends");
        log.flush(LOG_FLUSH_TIMEOUT);
        std::process::exit(HUNG_EXIT_CODE);
    })?;
    Ok(())
}

impl RunningReplica {
    /// Stops step by step, beginning with `step`. A second signal ends the replica at once.
    async fn stop(mut self, settings: StopSettings, step: StopStep, signals: &mut StopSignals) {
        let traces = self.traces.take();
        self.stop_serving(settings, step, signals).instrument(tracing::info_span!("stop")).await;
        if let Some(traces) = traces {
            traces.finish().await;
        }
        tracing::info!("stopped");
    }

    async fn stop_serving(
        self,
        settings: StopSettings,
        mut step: StopStep,
        signals: &mut StopSignals,
    ) {
        self.readiness.set(LifePhase::Draining);
        let began_at = clock::now();
        let (mut opened, mut opened_at) = (self.server.opened(), began_at);
        let mut checks = tokio::time::interval(GATEWAYS_CHECK_INTERVAL);
        // The Raft handover runs concurrently with draining.
        let leaving = self.log.leave(HANDOVER_TIMEOUT.min(settings.leave_before()));
        tokio::pin!(leaving);
        let mut has_left = false;
        while step != StopStep::End {
            tokio::select! {
                _ = checks.tick() => {}
                _ = &mut leaving, if !has_left => has_left = true,
                signal = signals.next_urgent() => {
                    tracing::warn!(signal = signal.name(), "stopping at once");
                    has_left = true;
                    break;
                }
            }
            let now = clock::now();
            if opened != self.server.opened() {
                (opened, opened_at) = (self.server.opened(), now);
            }
            let activity = GatewayActivity {
                since_signal: now.saturating_duration_since(began_at),
                since_last_opened: now.saturating_duration_since(opened_at),
                connections: self.server.connections(),
            };
            let next = settings.step(step, activity);
            if next != step {
                step = next;
                self.log_step(step, activity);
                self.begin(step);
            }
        }
        // Without gateways the steps take no time, and the handover may still be going on.
        tokio::select! {
            _ = &mut leaving, if !has_left => {}
            signal = signals.next_urgent(), if !has_left => {
                tracing::warn!(signal = signal.name(), "stopping at once");
            }
            else => {}
        }
        self.tree.shutdown(ACTOR_DRAIN_TIMEOUT).await;
    }

    fn log_step(&self, step: StopStep, activity: GatewayActivity) {
        let since_signal_ms = u64::try_from(activity.since_signal.as_millis()).unwrap_or(u64::MAX);
        let (connections, streams) = (
            activity.connections,
            self.pools.load().default_pool.service.process.resources.streams(),
        );
        tracing::info!(since_signal_ms, connections, streams, "{step}");
    }

    fn begin(&self, step: StopStep) {
        match step {
            StopStep::Drain | StopStep::End => {}
            StopStep::GoAway => self.server.go_away(),
            StopStep::Leave => {
                for pool in self.pools.load().served() {
                    pool.service.working_sets.close();
                    if let Some(queue) = &pool.service.queue {
                        queue.close();
                    }
                }
                self.server.go_away();
                self.server.close_streams();
            }
        }
    }
}

/// Why Kubernetes discovery cannot start.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("no pool is named, and the configuration names no other source of endpoints")]
    NoPool,
    #[error("endpoints cannot come from Kubernetes")]
    Connect(#[from] ApiConnectError),
}

impl DiscoveryError {
    fn fix(&self) -> &'static str {
        match self {
            Self::NoPool => {
                "set --pool-name, or --endpoint-selector with --endpoint-target-ports, or declare a plugin of type \
                 file-discovery and name it as dataLayer.discovery.pluginRef"
            }
            Self::Connect(error) => error.fix(),
        }
    }
}

#[cfg(test)]
mod tests;
