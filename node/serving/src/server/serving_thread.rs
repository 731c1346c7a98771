//! What the connections of one serving thread share, with each other and with those of other threads.

use std::{
    cell::RefCell,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use convoy_http2::Limits;
use rustls_server::ServerConfig;
use tokio::sync::watch;

use super::{ServerPhase, contexts::PoolContexts};
use crate::{
    extproc::ProcessService, pools::PublishedPools, readiness::Readiness, watchdog::Heartbeat,
};

/// What all serving threads share.
#[derive(Clone)]
pub(super) struct SharedServer {
    pub(super) service: Arc<ProcessService>,
    pub(super) pools: PublishedPools,
    pub(super) tls: Option<Arc<ServerConfig>>,
    pub(super) limits: Limits,
    pub(super) readiness: Readiness,
    pub(super) serves_health: bool,
    pub(super) connection_age_max: Option<Duration>,
    pub(super) phase: watch::Receiver<ServerPhase>,
    /// Exchanges opened since the start.
    pub(super) opened: Arc<AtomicU64>,
}

/// A serving thread, as its connections see it.
pub(super) struct ServingThread {
    pub(super) contexts: RefCell<PoolContexts>,
    pub(super) heartbeat: Heartbeat,
    pub(super) shared: SharedServer,
}

impl ServingThread {
    pub(super) fn new(shared: SharedServer, heartbeat: Heartbeat) -> Self {
        let contexts = PoolContexts::new(shared.pools.clone());
        Self { contexts: RefCell::new(contexts), heartbeat, shared }
    }
}
