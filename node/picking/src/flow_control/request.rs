//! A waiting request, and the summaries of waiting requests that replicas exchange.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Identifies a waiting request in its replica's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueTicket(pub u64);

#[derive(Clone, Debug)]
pub struct WaitingRequest {
    pub priority: i32,
    /// The tenant's name, which llm-d-router calls the fairness id.
    pub tenant: Arc<str>,
    pub bytes: u64,
    pub arrived_at: Instant,
    /// The prefill time at the endpoint with the best cache hit; zero if the ordering ignores it.
    pub prefill_time: Duration,
    /// The client's deadline for the first token.
    pub deadline: Option<Instant>,
    /// The client's queue timeout, which applies if it is shorter than the configured one.
    pub wait_max: Option<Duration>,
}

/// The request would exceed a limit on the queue's requests or bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("queue at capacity")]
pub struct QueueFull;

/// Identifies one tenant within one priority band.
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
    /// When the oldest request arrived.
    pub oldest_at: Instant,
    /// When the next request is due: its deadline or its arrival.
    pub next_at: Instant,
    /// The requests or tokens that the tenant was served, with exponential decay.
    pub served: f64,
    /// The requests that were released since the tenant became known.
    pub released: u64,
    /// When a request was last released or finished.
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

/// A request whose response has ended.
#[derive(Clone, Copy, Debug)]
pub struct FinishedRequest {
    pub response_tokens: u64,
    /// The bytes of a request that did not wait, so that it was not counted before.
    pub uncounted_bytes: Option<u64>,
    /// The bytes of the request that only escape its text, and are refunded.
    pub escape_bytes: u64,
}
