//! The replicated log, for the rest of the process.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use convoy_raft::{
    cluster::{Cluster, ClusterView, ProposeError},
    machine::{Applier, PublishedMachine},
    transport::{Caller, Frames, Lane, LinkError, ServePeers},
};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{
    LogLocation, ReportSource,
    reports::{self, OwnReport},
    secret::{HashKey, SecretError},
};
use crate::links::ReplicaNetwork;

/// The log that this replica takes part in. Published state stays readable while the log's driver restarts. Clones are
/// handles of the same.
#[derive(Clone)]
pub struct ReplicatedLog {
    shared: Arc<SharedLog>,
}

struct SharedLog {
    /// The driver's handle; `None` before the first one has started.
    cluster: ArcSwapOption<Cluster>,
    applier: ArcSwapOption<Applier>,
    ready: watch::Sender<bool>,
    location: watch::Sender<LogLocation>,
    /// `None` in a cluster of one.
    links: Option<Arc<dyn ReplicaNetwork>>,
    /// The configured key of the block hashes, and its file.
    secret: Option<(PathBuf, HashKey)>,
    propose_after: Duration,
    report: OwnReport,
}

/// A log without a driver: it has no state, and refuses proposals.
impl Default for ReplicatedLog {
    fn default() -> Self {
        Self::new(None, None, Duration::ZERO)
    }
}

impl ReplicatedLog {
    /// A log without state, until a driver runs.
    pub(super) fn new(
        links: Option<Arc<dyn ReplicaNetwork>>,
        secret: Option<(PathBuf, HashKey)>,
        propose_after: Duration,
    ) -> Self {
        let (cluster, applier) = (ArcSwapOption::empty(), ArcSwapOption::empty());
        let ready = watch::Sender::new(false);
        let location = watch::Sender::default();
        let report = OwnReport::default();
        let shared =
            SharedLog { cluster, applier, ready, location, links, secret, propose_after, report };
        Self { shared: Arc::new(shared) }
    }

    /// The delay from a sighting to its proposal. Later sightings join it meanwhile.
    pub fn propose_after(&self) -> Duration {
        self.shared.propose_after
    }

    /// The state after the last entry applied here; `None` before this replica has any state.
    pub fn published(&self) -> Option<Arc<PublishedMachine>> {
        let applier = self.shared.applier.load();
        applier.as_ref().map(|applier| applier.reading().load_full())
    }

    /// The applier, to ask for a digest.
    pub fn applier(&self) -> Option<Arc<Applier>> {
        self.shared.applier.load_full()
    }

    /// The state of this replica and its cluster.
    pub fn view(&self) -> Arc<ClusterView> {
        let cluster = self.shared.cluster.load();
        cluster.as_ref().map_or_else(Arc::default, |cluster| cluster.view())
    }

    /// Whether this replica has caught up with the cluster since it started.
    pub fn is_ready(&self) -> bool {
        *self.shared.ready.borrow()
    }

    /// Waits until [`Self::is_ready`].
    pub async fn ready(&self) {
        let mut ready = self.shared.ready.subscribe();
        // Its sender is here.
        drop(ready.wait_for(|ready| *ready).await);
    }

    /// The location of the log.
    pub fn location(&self) -> LogLocation {
        self.shared.location.borrow().clone()
    }

    /// Waits until the log cannot be stored, and returns the reason. Then nothing can be learned from the cluster's
    /// log.
    pub async fn lost(&self) -> String {
        let mut location = self.shared.location.subscribe();
        loop {
            if let LogLocation::Unavailable { why } = &*location.borrow_and_update() {
                return why.clone();
            }
            // Its sender is here.
            drop(location.changed().await);
        }
    }

    pub(super) fn set_location(&self, location: LogLocation) {
        self.shared.location.send_replace(location);
    }

    /// Checks that the cluster was formed with the configured key, if that is known.
    pub fn check_secret(&self) -> Result<(), SecretError> {
        let (Some((path, key)), Some(published)) = (&self.shared.secret, self.published()) else {
            return Ok(());
        };
        if published.parameters.hash.key() == *key {
            return Ok(());
        }
        Err(SecretError::Other { path: path.clone() })
    }

    /// The reports on `topic` of the other replicas that answer in time.
    pub async fn reports(&self, topic: &[u8]) -> Vec<Bytes> {
        match self.links() {
            Some(links) => reports::ask(links, &self.view(), topic).await,
            None => Vec::new(),
        }
    }

    /// Sets what other replicas are told that ask for this one's report.
    pub fn report_with(&self, source: ReportSource) {
        self.shared.report.set(source);
    }

    /// The links to the other replicas; `None` in a cluster of one.
    pub fn links(&self) -> Option<&dyn ReplicaNetwork> {
        self.shared.links.as_deref()
    }

    /// Puts a batch into the log, directly or through the leader. See [`Cluster::propose`].
    pub async fn propose(&self, batch: Bytes) -> Result<u64, ProposeError> {
        let cluster = self.shared.cluster.load_full().ok_or(ProposeError::Stopped)?;
        cluster.propose(batch).await
    }

    /// Hands leadership and vote over. False if that takes longer than `timeout`.
    pub async fn leave(&self, timeout: Duration) -> bool {
        match self.shared.cluster.load_full() {
            Some(cluster) => cluster.leave(timeout).await,
            None => true,
        }
    }

    /// Uses `cluster` from now on. The future publishes its state.
    pub(super) fn follow(&self, cluster: Cluster) -> impl Future<Output = ()> + Send + use<> {
        let (mut applier, mut ready) = (cluster.applier(), cluster.ready());
        self.shared.cluster.store(Some(Arc::new(cluster)));
        let shared = Arc::clone(&self.shared);
        async move {
            applier.mark_changed();
            ready.mark_changed();
            loop {
                tokio::select! {
                    Ok(()) = applier.changed() => {
                        if let Some(applier) = applier.borrow_and_update().clone() {
                            if let (Some(links), Some(formed)) =
                                (&shared.links, &applier.reading().load().facts.cluster)
                            {
                                links.joined(formed.id);
                            }
                            shared.applier.store(Some(Arc::new(applier)));
                        }
                    }
                    Ok(()) = ready.changed() => {
                        if *ready.borrow_and_update() {
                            shared.ready.send_replace(true);
                        }
                    }
                    else => return,
                }
            }
        }
    }
}

/// Requests of other replicas go to the current driver.
impl ServePeers for ReplicatedLog {
    fn call(&self, from: Caller, question: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        if let Some(answer) = self.shared.report.answer(&question) {
            return answer;
        }
        match self.shared.cluster.load_full() {
            Some(cluster) => cluster.call(from, question),
            None => Box::pin(std::future::ready(Err(LinkError::Closed))),
        }
    }

    fn stream(
        &self,
        from: Caller,
        lane: Lane,
        frames: Frames,
    ) -> BoxFuture<'static, Result<Frames, LinkError>> {
        match self.shared.cluster.load_full() {
            Some(cluster) => cluster.stream(from, lane, frames),
            None => Box::pin(std::future::ready(Err(LinkError::Closed))),
        }
    }
}

impl fmt::Debug for ReplicatedLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicatedLog").field("links", &self.shared.links).finish_non_exhaustive()
    }
}
