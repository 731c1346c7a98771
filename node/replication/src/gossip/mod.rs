//! Gossip: each endpoint is scraped by one replica, and every replica knows its load.
//!
//! ```text
//!  view ─update─> Mesh ──frame──> links ══ other replicas
//!                  │ ▲                        │
//!  book <──loads───┘ └────────receive─────────┘
//!  scrapers <─duty─┘
//! ```
//!
//! Every replica sends its own facts directly to each of the others, in order: the endpoints that it lists, how many
//! requests it has sent there less those that ended, and the loads that it scraped. A new stream begins with the whole
//! state.

pub mod gossiper;

mod handle;

mod mesh;

mod endpoints;

mod heard_outcomes;

mod remote_replica;

mod outcomes;

mod duty;

mod frame;

mod delay;

mod wire;

mod status;

mod metrics;

pub use frame::{Cursor, PendingChanges};
pub use handle::{GossipHandle, GossipMessage};
pub use mesh::{GossipIdentity, Mesh};
pub use metrics::GossipMetrics;
pub use status::{GossipStatus, SharedEndpoint};
pub use wire::Garbled;

#[cfg(test)]
mod tests;
