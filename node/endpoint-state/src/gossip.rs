//! The mechanism by which replicas share per-endpoint counters.
//!
//! Each replica sends its own cumulative counters, and never those of others. A receiver keeps the
//! last row from each peer and applies the difference, so a repeated row changes nothing and a
//! skipped one loses nothing. This is the idea of a state-based counter CRDT.
//!
//! ```text
//! sender    EndpointState ──poll──> EndpointGossip ──write──> frame
//! receiver  frame ──read_rows──> EndpointGossip::receive ──> EndpointState
//!                                        │ ▲ previous row
//!                                      PeerRows
//! ```
//!
//! A *row* is one replica's values of one *concept* (such as the load or the circuit breaker) for
//! one endpoint, and a *frame* is one gossip message. Each concept implements the trait `Gossiped`,
//! and maps its row to the columns of a protobuf message with `wire_row!`. Change tracking, full
//! state, validation and the bookkeeping per peer are generic. `convoy_replication::gossip` carries
//! the frames without knowing any of the counters.
//!
//! # Adding a gossiped counter
//!
//! 1. `proto/schema/convoy/replica/v1/gossip.proto`: add a column to the concept's message.
//! 2. The concept's module, such as `cache.rs`: add the field to its `counter_set!` and to its
//!    `wire_row!`, under `optional`, because the previous release does not send it.
//! 3. The file that observes the value: record it.
//!
//! Tests that spell out every field of the counter set or the message need the new field, too.
//!
//! A new concept also needs its own message, a field of [`EndpointState`], and a line in the
//! `gossiped!` list below.

use std::sync::Arc;

use convoy_proto::replica::Gossip;

pub use crate::gossiped::{FrameError, PendingChanges, ReceiveContext};
pub use crate::load::wire::{
    GossipedLoad, age_ms, read_engine_info, read_loads, same_engine_info, write_engine_info,
    write_load,
};
use crate::{
    EndpointState,
    attribution::AttributionGossip,
    cache::{CacheGossip, LoraGossip},
    circuit_breaker::BreakerGossip,
    gossiped::{Gossiped, WireRow as _},
    latency::LatencyGossip,
    load::{InFlightCounter, LoadGossip},
    working_set::ReuseGossip,
};

/// Generates the types and methods that apply each [`Gossiped`] operation to every concept.
macro_rules! gossiped {
    ($($group:ident { $($name:ident: $concept:ident),+ })+) => {
        /// The gossip state of one endpoint, for all concepts.
        #[derive(Debug, Default)]
        pub struct EndpointGossip {
            /// `None` while only other replicas list the endpoint.
            state: Option<Arc<EndpointState>>,
            changed_at: ChangedAt,
            $($($name: $concept,)+)+
        }

        /// The update in which each group last changed.
        #[derive(Debug, Default)]
        struct ChangedAt {
            $($group: u64,)+
        }

        /// The last rows that one peer has sent for one endpoint.
        #[derive(Debug, Default)]
        pub struct PeerRows {
            $($($name: Option<<$concept as Gossiped>::Row>,)+)+
        }

        #[derive(Clone, Copy, Debug)]
        #[expect(clippy::enum_variant_names, reason = "they are named after the concepts' types")]
        enum AnyRow {
            $($($concept(<$concept as Gossiped>::Row),)+)+
        }

        /// The counter rows of `frame`, each with the sender's endpoint id.
        pub fn read_rows(frame: &Gossip) -> Result<impl Iterator<Item = (u32, Row)>, FrameError> {
            let rows = std::iter::empty();
            $($(
                let next = <$concept as Gossiped>::Row::read(frame)?;
                let rows = rows.chain(next.map(|(id, row)| (id, Row(AnyRow::$concept(row)))));
            )+)+
            Ok(rows)
        }

        impl EndpointGossip {
            /// Connects to the state of the incarnation that this replica lists.
            pub fn attach(&mut self, state: &Arc<EndpointState>) {
                let previous = self.state.replace(Arc::clone(state));
                let is_new = previous.is_none_or(|previous| !previous.is_same(state));
                $($(self.$name.attach(state, is_new);)+)+
            }

            /// Reads the local counters, and marks what has changed with the number `update`.
            pub fn poll(&mut self, update: u64) -> PendingChanges {
                let mut pending = PendingChanges::None;
                let Some(state) = &self.state else { return pending };
                $($(
                    let change = self.$name.poll(state, update);
                    if change != PendingChanges::None {
                        self.changed_at.$group = update;
                        pending = pending.max(change);
                    }
                )+)+
                pending
            }

            /// Appends the rows that have changed after the update `since`, or all rows for `None`.
            pub fn write(&self, id: u32, since: Option<u64>, frame: &mut Gossip) {
                $(if since.is_none_or(|since| self.changed_at.$group > since) {
                    $(for row in self.$name.rows(since) {
                        row.write(id, frame);
                    })+
                })+
            }

            /// Applies a peer's row, and stores it in `peer`.
            pub fn receive(&mut self, peer: &mut PeerRows, row: Row, context: &ReceiveContext) {
                let state = self.state.as_deref();
                match row.0 {
                    $($(AnyRow::$concept(row) => {
                        self.$name.receive(state, peer.$name.replace(row), row, context);
                    })+)+
                }
            }

            /// Adds a peer whose full state is complete. `previous` has the rows of the stream
            /// that this one replaces; pass them to [`peer_left`](Self::peer_left) first.
            pub fn peer_joined(
                &mut self,
                previous: Option<&PeerRows>,
                peer: &PeerRows,
                context: &ReceiveContext,
            ) {
                $($(if let Some(row) = peer.$name {
                    let previous = previous.and_then(|previous| previous.$name);
                    self.$name.peer_joined(self.state.as_deref(), previous, row, context);
                })+)+
            }

            /// Removes a peer that had joined from the totals.
            pub fn peer_left(&mut self, peer: &PeerRows) {
                $($(if let Some(row) = peer.$name {
                    self.$name.peer_left(self.state.as_deref(), row);
                })+)+
            }
        }
    };
}

// A group's concepts are sent together when any of them changes. Rows are applied in this order.
gossiped! {
    requests { load: LoadGossip, latency: LatencyGossip }
    cache { cache: CacheGossip }
    breaker { breaker: BreakerGossip }
    attribution { attribution: AttributionGossip }
    lora { lora: LoraGossip }
    reuse { reuse: ReuseGossip }
}

/// One concept's counters for one endpoint, as received from a peer.
#[derive(Clone, Copy, Debug)]
pub struct Row(AnyRow);

impl EndpointGossip {
    /// Records that this replica no longer lists the endpoint.
    pub fn detach(&mut self) {
        self.state = None;
    }

    /// Converts a value of the endpoint's in-flight counter here to the cluster-wide sum, which
    /// all replicas share. `None` if this replica does not list the endpoint.
    pub fn to_cluster_counter(&self, local: InFlightCounter) -> Option<InFlightCounter> {
        Some(local + self.load.cluster_offset(self.state.as_ref()?))
    }

    /// The inverse of [`to_cluster_counter`](Self::to_cluster_counter).
    pub fn to_local_counter(&self, cluster: InFlightCounter) -> Option<InFlightCounter> {
        Some(cluster - self.load.cluster_offset(self.state.as_ref()?))
    }
}
