//! Decides how many leading blocks a hint may omit, because the peers have them. It is pure: time
//! is passed in.
//!
//! Every sighting is hinted to all replicas, so the peers normally have what this replica's overlay
//! has. There are two exceptions, in which a chain is sent whole:
//!
//! - A peer lost a hint or has restarted, and has reported the *base* of a delta as missing: the
//!   block that the delta follows. It reports to all replicas, since any may get the next turn.
//! - A peer runs a release without deltas. Its own hints reveal that, and a peer that sends none
//!   serves no requests and needs none.

use std::time::{Duration, Instant};

use convoy_prefix_index::BlockHash;

use super::hints::Base;

/// A delta must save 2 KiB. Less is not worth depending on an earlier hint.
const OMITTED_BLOCKS_MIN: usize = 256;

/// The most missing bases. Further reports are ignored, and are repeated at the next delta.
/// Dropping the oldest instead could drop every one before its conversation's next turn.
const MISSING_MAX: usize = 1024;

/// How long a report is remembered: longer than most pauses between two turns.
const REPORT_TTL: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
pub(super) struct DeltaPolicy {
    /// The bases that some peer lacks, and since when.
    missing: Vec<(Base, Instant)>,
    /// When a peer without deltas last sent a hint.
    older_peer_at: Option<Instant>,
}

impl DeltaPolicy {
    /// The blocks to omit from the hint of `chain`, of which the overlay had `known` before.
    pub(super) fn omitted(&mut self, chain: &[BlockHash], known: usize) -> usize {
        let was_missing = self.on_hinted(0, chain);
        if was_missing || self.older_peer_at.is_some() || known < OMITTED_BLOCKS_MIN {
            return 0;
        }
        known.min(chain.len())
    }

    /// Records that all replicas were sent `blocks`, which follow the first `depth` of their chain.
    /// Returns whether one of them was missing.
    pub(super) fn on_hinted(&mut self, depth: usize, blocks: &[BlockHash]) -> bool {
        let before = self.missing.len();
        self.missing.retain(|(base, _)| {
            base.depth.checked_sub(depth + 1).and_then(|at| blocks.get(at)) != Some(&base.block)
        });
        self.missing.len() < before
    }

    pub(super) fn on_missing(&mut self, base: Base, now: Instant) {
        if self.missing.len() < MISSING_MAX && self.missing.iter().all(|(it, _)| *it != base) {
            self.missing.push((base, now));
        }
    }

    pub(super) fn on_older_peer(&mut self, now: Instant) {
        self.older_peer_at = Some(now);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < REPORT_TTL;
        self.missing.retain(|&(_, at)| is_recent(at));
        self.older_peer_at = self.older_peer_at.filter(|&at| is_recent(at));
    }
}
