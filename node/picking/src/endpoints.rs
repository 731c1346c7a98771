//! The pool's endpoints: where they come from, and the view of them that a pick reads.
//!
//! Each endpoint's state is defined in `convoy-endpoint-state`. Its types appear in the view,
//! so they are re-exported here.

mod records;
mod roster;
mod scrape_assignment;
mod scrape_pace;
mod slots;
mod source;
mod view;

pub use convoy_endpoint_state::{
    EndpointState,
    attribution::{Attempt, Avoidance, Cause, Scope, Signature},
    cache::{AdapterId, CacheHits},
    circuit_breaker::{BreakerEvent, BreakerState},
    latency::{LatencyEstimator, PoolLatency, PrefillEstimate, PrefillWork, RequestTracker},
    load::{
        InFlightCounter, InFlightRequests, Load, LoraAdapters, ProjectedLoad, Sample, TOKENS_MIN,
    },
    responses::{ResponseStat, ResponseStats, TTFT_BUCKETS},
    working_set::{
        EarlierTurn, Fingerprint, LeaseRequest, LeaseTracker, PickerQueues, PickerWait, WorkingSet,
        WorkingSetEstimator, WorkingSetModel,
    },
};
pub use records::{PoolChange, PoolRecords, ScrapedLoad, restarts_seen};
pub use roster::{Roster, RosterChange};
pub use scrape_assignment::{ScrapeAssignment, ScrapeAttempt};
pub use scrape_pace::ScrapePace;
pub use slots::Slots;
pub use source::{
    DiscoveredEndpoint, DiscoveredPool, EndpointSource, PickerService, PoolConfiguration,
    PoolEvent, SourceListener, SourceTask, SourceUnusable, SourceUpdate, all_endpoints,
};
pub use view::{EndpointKey, Member, PoolEndpoint, View};
