//! The request path: connections, ext_proc, rate limits, the admission queue, prefix lookup and the
//! pick. It contains no actor and never waits for one.

pub mod accept;
pub mod extproc;
pub mod fixture;
pub mod limits;
pub mod metrics;
pub mod pools;
pub mod prefix;
pub mod published;
pub mod queue;
pub mod rate_limit;
pub mod readiness;
pub mod server;
pub mod spans;
mod throttle;
pub mod watchdog;
pub mod working_sets;
