//! What a replica knows about one endpoint: its load, circuit breaker, latency model, cache
//! statistics and working set. Each module holds one concept's state, rules and wire form, and
//! [`gossip`] shares the counters between replicas.
//!
//! All state is atomic, so the request path reads and writes it without a lock. Time and random
//! numbers are arguments.
//!
//! A request and its response enter the package through these calls:
//!
//! | what is observed | call |
//! |---|---|
//! | start and end | [`LoadCounters::request_started`], `response_started`, `request_finished` |
//! | the timing of tokens | [`latency::RequestTracker`] |
//! | the prompt's use of the KV cache | [`working_set::LeaseTracker`] |
//! | success or failure | [`EndpointState::record_success`], `record_failure`, `record_elsewhere` |
//! | signs of life | [`StallDetector::on_output`], [`EndpointState::check_progress`] |
//! | cached tokens in the usage | [`CacheStats::record_hits`] |
//! | totals for operators | [`ResponseStats::add`] |

pub mod attribution;
pub mod cache;
pub mod circuit_breaker;
mod counters;
pub mod gossip;
mod gossiped;
pub mod hash;
pub mod latency;
pub mod load;
pub mod responses;
pub mod stall;
pub mod working_set;

use self::{
    attribution::ScopedBreakers, cache::CacheStats, circuit_breaker::CircuitBreaker,
    latency::LatencyModel, load::LoadCounters, responses::ResponseStats, stall::StallDetector,
    working_set::WorkingSet,
};

/// The state of one incarnation of an endpoint. It is shared through an `Arc`, so it survives a
/// change of the endpoint's labels. A restarted engine gets a new one.
#[derive(Debug, Default)]
pub struct EndpointState {
    pub load: LoadCounters,
    pub breaker: CircuitBreaker,
    pub scoped: ScopedBreakers,
    pub stall: StallDetector,
    pub latency: LatencyModel,
    pub cache: CacheStats,
    pub working_set: WorkingSet,
    pub responses: ResponseStats,
}

impl EndpointState {
    /// Whether both are the state of the same incarnation of the same endpoint.
    pub fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}
