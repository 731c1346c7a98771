//! A request that waits, and what replicas know of each other's.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Names a waiting request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueTicket(pub u64);

/// A request that has to wait.
#[derive(Clone, Debug)]
pub struct WaitingRequest {
    pub priority: i32,
    /// The fairness id.
    pub tenant: Arc<str>,
    pub bytes: u64,
    pub arrived_at: Instant,
    /// How long its prompt takes to read, at the endpoint that holds most of it; zero if the ordering ignores it.
    pub reading: Duration,
    /// When its client wants the first token.
    pub wanted_at: Option<Instant>,
    /// How long its client lets it wait, if that is less than the settings do.
    pub wait_max: Option<Duration>,
}

/// Why a request cannot wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("queue at capacity")]
pub struct QueueFull;

/// A tenant's part of the requests of one priority.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DemandKey {
    pub priority: i32,
    pub tenant: Arc<str>,
}

/// A tenant's waiting requests on one replica, and how much that replica has served it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TenantDemand {
    pub requests: u64,
    pub bytes: u64,
    /// When the oldest request came.
    pub oldest_at: Instant,
    /// When the next request is due: its deadline or its arrival.
    pub next_at: Instant,
    /// Older service counts less.
    pub served: f64,
    /// Requests that went, since the tenant is known.
    pub released: u64,
    /// When the last of them went, or its response ended.
    pub last_turn_at: Option<Instant>,
}

/// The waiting requests of one priority on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PriorityDemand {
    pub priority: i32,
    /// Tenants with waiting requests.
    pub tenants: u64,
    pub requests: u64,
    pub bytes: u64,
    pub oldest_at: Instant,
}

/// A request whose response is over.
#[derive(Clone, Copy, Debug)]
pub struct CountedRequest {
    pub response_tokens: u64,
    /// The bytes of a request that did not wait, so that it was not counted before.
    pub uncounted_bytes: Option<u64>,
}
