//! Gossip: each endpoint is scraped by one replica, and every replica knows its load. A replica
//! *lists* the endpoints that it has discovered (its view). `links` is the peer transport.
//!
//! ```text
//! view ──update──> Mesh ──frame──> links ══ peers
//!                   │ ▲                       │
//! store <──loads────┤ └────────receive────────┘
//! scrapers <──assignment
//! ```
//!
//! This is delta-state replication over a full mesh; unlike epidemic gossip, nothing is forwarded.
//! Every 5 ms, each replica sends each peer what has changed in its own state: the endpoints that
//! it lists, the loads that it scraped, its counters and its queues. Streams are ordered, so the
//! last value from a peer is the current one. A new stream starts with the full state, which is
//! repeated every 30 s as anti-entropy.
//!
//! This module has the transport and the membership. The counters, and how to add one, are in
//! [`convoy_endpoint_state::gossip`].

mod gossiper;

mod handle;

mod mesh;

mod queues;

mod endpoints;

mod peer;

mod admission;
mod assignment;

mod frame;

mod delay;

pub use convoy_endpoint_state::gossip::PendingChanges;
pub use frame::Cursor;
pub use gossiper::GossiperParts;
pub use handle::GossipHandle;
pub use mesh::{GossipIdentity, GossipStatus, Mesh, SharedEndpoint};

#[cfg(test)]
mod tests;
