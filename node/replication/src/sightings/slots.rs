//! The slots of endpoints in both indexes, as their writers need them.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Weak},
};

use arc_swap::ArcSwap;
use convoy_prefix_index::EndpointSlot;
use convoy_raft::machine::IndexedEndpoints;
use convoy_serving::prefix::{IndexSource, PublishedIndexes};

/// The log's index.
#[derive(Clone, Debug)]
pub(super) struct ReplicatedIndex {
    pub(super) source: IndexSource,
    /// The log's own names of endpoints.
    pub(super) endpoints: Arc<IndexedEndpoints>,
    /// The number of the naming that its blocks have.
    pub(super) naming: u32,
}

/// The overlay's slots that no pick uses any more.
///
/// A pick that found an endpoint's slot may use it until it ends. So a slot is free for another endpoint when
/// every publication that names it has been replaced and dropped.
#[derive(Debug, Default)]
pub(super) struct RetiredOverlaySlots {
    named: VecDeque<(Weak<PublishedIndexes>, Vec<EndpointSlot>)>,
    free: BTreeSet<EndpointSlot>,
}

impl RetiredOverlaySlots {
    /// Publishes what no longer names the slots in `left`.
    pub(super) fn publish(
        &mut self,
        place: &ArcSwap<PublishedIndexes>,
        published: PublishedIndexes,
        left: Vec<EndpointSlot>,
    ) {
        let before = place.swap(Arc::new(published));
        self.named.push_back((Arc::downgrade(&before), left));
    }

    /// The free slots, in order. An index that is still clearing a slot does not take it back, so a slot is
    /// returned again by every call until [`Self::taken`].
    pub(super) fn free(&mut self) -> impl Iterator<Item = EndpointSlot> {
        // In order: an older publication may name what left after it was replaced.
        while self.named.front().is_some_and(|(published, _)| published.strong_count() == 0) {
            let left = self.named.pop_front().map(|(_, left)| left).unwrap_or_default();
            self.free.extend(left);
        }
        self.free.iter().copied()
    }

    /// The index gave `slot` to an endpoint.
    pub(super) fn taken(&mut self, slot: EndpointSlot) {
        self.free.remove(&slot);
    }
}
