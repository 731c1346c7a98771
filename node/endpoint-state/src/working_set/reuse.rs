//! Counters of the conversations that return to an endpoint: how many, how soon, and whether the
//! cache still had them. The estimator adds them up for the pool.
//!
//! Replicas share this state as *rows*: one replica's values for one endpoint (see `../gossip.rs`).

use std::sync::atomic::Ordering::Relaxed;

use crate::{
    EndpointState,
    counters::counter_set,
    gossiped::{Gossiped, PendingChanges, ReceiveContext, wire_row},
};

counter_set! {
    /// Distances are reuse distances, in thousandths of the cache size that the engine reports.
    pub struct ReuseCounts, AtomicReuseCounts {
        /// The tokens of the prompts that had a lease, and of those that a later turn repeated
        /// within the longest lease time.
        leased_tokens,
        repeated_tokens,
        /// The turns that came within that time of the previous response, with the sums of their
        /// pauses, of the squares of the pauses, and of their conversations' own tokens.
        returns,
        pause_ms,
        pause_ms_squared,
        own_tokens,
        /// The later turns whose context was cached or not, however long their pause was.
        hits,
        misses,
        /// The hits that an engine reported from beyond the assumed capacity.
        far_hits,
        far_hit_distance,
        /// The misses that an engine reported from within the assumed capacity.
        near_misses,
        near_miss_distance,
        /// The hits that an engine reported, and its misses that show that the assumed capacity is
        /// not much too small.
        reported_hits,
        confirming_misses,
    }
}

wire_row! {
    ReuseCounts in reuse {
        leased_tokens: leased_tokens,
        repeated_tokens: repeated_tokens,
        returns: returns,
        pause_ms: pause_ms,
        pause_ms_squared: pause_ms_squared,
        own_tokens: own_tokens,
        hits: hits,
        misses: misses,
        far_hits: far_hits,
        far_hit_distance: far_hit_distance,
        near_misses: near_misses,
        near_miss_distance: near_miss_distance,
        reported_hits: reported_hits,
        confirming_misses: confirming_misses,
    }
}

#[derive(Debug, Default)]
pub(super) struct ReuseCounters {
    local: AtomicReuseCounts,
    peers: AtomicReuseCounts,
}

impl ReuseCounters {
    pub(super) fn record(&self, counts: ReuseCounts) {
        self.local.add(counts);
    }

    /// The counts of all replicas.
    pub(super) fn total(&self) -> ReuseCounts {
        self.local.load(Relaxed).plus(self.peers.load(Relaxed))
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReuseGossip {
    local: ReuseCounts,
}

impl Gossiped for ReuseGossip {
    type Row = ReuseCounts;

    fn attach(&mut self, _state: &EndpointState, _is_new_incarnation: bool) {}

    fn poll(&mut self, state: &EndpointState, _update: u64) -> PendingChanges {
        let counts = state.working_set.reuse.local.load(Relaxed);
        if std::mem::replace(&mut self.local, counts) == counts {
            PendingChanges::None
        } else {
            PendingChanges::Deferrable
        }
    }

    fn rows(&self, _since: Option<u64>) -> impl Iterator<Item = ReuseCounts> {
        std::iter::once(self.local)
    }

    fn receive(
        &mut self,
        state: Option<&EndpointState>,
        previous: Option<ReuseCounts>,
        row: ReuseCounts,
        _context: &ReceiveContext,
    ) {
        // A first row may have been counted already, from an earlier stream.
        if let (Some(state), Some(previous)) = (state, previous) {
            state.working_set.reuse.peers.add(row.since(previous));
        }
    }
}
