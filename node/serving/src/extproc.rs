//! Envoy's external processing (ext_proc) protocol: from a request's messages to the pick, and then
//! the response.
//!
//! [`Exchange`] serves one stream.

mod body_mode;
mod cache_prediction;
mod calling_gateway;
mod chunks;
mod conversation;
mod exchange;
mod incoming_request;
mod model_rename;
mod names;
mod observation;
mod outbox;
mod outcome;
mod pick;
mod picked_endpoint;
mod protocol;
mod recent_picks;
mod record;
mod rejection;
mod replies;
mod reporting;
mod request_trace;
mod response_observer;
mod service;
mod sessions;
mod signature;
mod thread_context;

pub use calling_gateway::CallingGateway;
pub use exchange::{Exchange, Flow, StreamError};
pub use observation::{ObservedShare, ResponseObservation};
pub use outbox::Outbox;
pub use recent_picks::{CandidateRecord, RECENT_PICKS_MAX, RecentPick, RecentPicks};
pub use record::{PickOutcome, PickRecord};
pub use rejection::{QueueRejection, Rejection};
pub use service::{ExtProcOptions, PoolService, ProcessService};
pub use thread_context::ThreadContext;
