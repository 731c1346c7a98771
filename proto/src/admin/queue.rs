//! The response of `GET /v1/queue`: the requests that wait in the picker until the pool has
//! capacity (flow control).

use serde::{Deserialize, Serialize};

use super::HeldStatus;

/// The queued requests by tenant, highest priority first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueReport {
    /// Whether the feature gate `flowControl` is on.
    pub enabled: bool,
    /// The pool's load as a fraction of its capacity. Requests queue at 1 and above.
    pub saturation: f64,
    pub tenants: Vec<TenantReport>,
    /// The number of tenants omitted from `tenants` to limit its size.
    pub more_tenants: u64,
    /// The requests that wait for KV cache capacity, with or without flow control.
    #[serde(default)]
    pub held: HeldStatus,
}

/// A summary of the queue, for `GET /v1/status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueStatus {
    pub saturation: f64,
    /// The queued requests of all replicas, highest priority first.
    pub priorities: Vec<PriorityStatus>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriorityStatus {
    pub priority: i32,
    /// Tenants with waiting requests.
    pub tenants: u64,
    pub requests: u64,
    pub bytes: u64,
    /// The age of the oldest queued request.
    pub oldest_ms: u64,
}

/// The requests that were queued on all replicas when another one arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedBehind {
    pub higher_priority: u64,
    pub same_priority: u64,
}

/// The requests of one tenant and priority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantReport {
    pub priority: i32,
    /// The tenant's name, from the request's fairness id header.
    pub tenant: String,
    /// The requests that are queued on this replica.
    pub here: WaitingReport,
    /// The total over all replicas whose gossip this one receives.
    pub all: WaitingReport,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitingReport {
    pub requests: u64,
    pub bytes: u64,
    /// The age of the oldest queued request, if there is one.
    pub oldest_ms: Option<u64>,
    /// Requests recently dispatched from the queue.
    pub released: u64,
}
