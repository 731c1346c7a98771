//! What the attention watcher found at its last look, and what replicas tell each other for that.

use std::sync::Arc;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use super::traffic::{TrafficFindings, TrafficWindow};

/// The topic under which replicas ask each other for their [`ReplicaLook`].
pub(super) const LOOK_TOPIC: &[u8] = b"/look";

/// The last look. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct PublishedLook(pub(super) Arc<ArcSwap<ClusterLook>>);

#[derive(Debug, Default)]
pub(super) struct ClusterLook {
    /// This replica first, then those that answered; empty before the first look.
    pub(super) replicas: Vec<ReplicaLook>,
    pub(super) traffic: TrafficFindings,
    /// Looks until a missing leader or replica is a problem; 0 if the cluster has not been whole lately.
    pub(super) grace_looks: u8,
}

/// What one replica knows, and the others cannot see.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReplicaLook {
    pub(super) name: String,
    /// The digest of its configuration.
    pub(super) configuration: Option<u64>,
    pub(super) log_trouble: Option<String>,
    pub(super) window: TrafficWindow,
}
