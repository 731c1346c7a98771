//! An LRU list of the LoRA adapters that were requested from an endpoint.
//!
//! An engine's metrics name only the adapters with open requests. It keeps more than these loaded,
//! and evicts the least recently used one when it needs the memory. This list mirrors that order.
//!
//! Replicas share this state as *rows*: one replica's values for one endpoint (see `gossip.rs`).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::{
    EndpointState,
    gossiped::{Gossiped, PendingChanges, ReceiveContext, wire_row},
    hash::mix,
};

/// The length of the list. Engines usually keep fewer adapters loaded.
const ADAPTERS_MAX: usize = 32;

/// A lock-free LRU list of adapters. Concurrent writers may overwrite each other's entry.
#[derive(Debug, Default)]
pub struct AdapterLru {
    ids: [AtomicU64; ADAPTERS_MAX],
    /// The value of `clock` at each entry's last use, or 0 if the entry is free. The lowest bit is
    /// set if this replica sent the request.
    used_at: [AtomicU64; ADAPTERS_MAX],
    /// A logical clock, which advances by two with each use.
    clock: AtomicU64,
}

/// The hash of an adapter's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdapterId {
    hash: u64,
}

wire_row! {
    AdapterId in adapters {
        name: hash,
    }
}

impl AdapterId {
    pub fn new(model: &str) -> Self {
        let word = |bytes: &[u8]| bytes.iter().fold(0, |word, &byte| word << 8 | u64::from(byte));
        Self { hash: model.as_bytes().chunks(8).fold(1, |hash, bytes| mix(hash ^ word(bytes)) | 1) }
    }
}

impl AdapterLru {
    /// Records that this replica has sent a request for `adapter`.
    pub fn record_use(&self, adapter: AdapterId) {
        self.touch(adapter, true);
    }

    /// How many other adapters were used more recently; `None` if `adapter` is not in the list.
    pub fn rank(&self, adapter: AdapterId) -> Option<usize> {
        let index = self.ids.iter().position(|id| id.load(Relaxed) == adapter.hash)?;
        let used_at = self.used_at.get(index)?.load(Relaxed);
        Some(self.used_at.iter().filter(|other| other.load(Relaxed) > used_at).count())
    }

    /// The number of adapters in the list.
    pub fn count(&self) -> usize {
        self.used_at.iter().filter(|used_at| used_at.load(Relaxed) > 0).count()
    }

    fn touch(&self, adapter: AdapterId, is_local: bool) {
        let now = (self.clock.fetch_add(2, Relaxed) + 2) | u64::from(is_local);
        // Use the adapter's own entry, or else the least recently used one.
        let entry = self.ids.iter().zip(&self.used_at).min_by_key(|(id, used_at)| {
            let is_own = id.load(Relaxed) == adapter.hash;
            if is_own { 0 } else { used_at.load(Relaxed).saturating_add(1) }
        });
        if let Some((id, used_at)) = entry {
            id.store(adapter.hash, Relaxed);
            used_at.store(now, Relaxed);
        }
    }

    /// The adapters that this replica has used since `cursor`, oldest first. Advances `cursor`.
    fn local_uses_since(&self, cursor: &mut u64) -> Vec<AdapterId> {
        let now = self.clock.load(Relaxed);
        if now <= *cursor {
            return Vec::new();
        }
        // `cursor | 1` also skips a local use at the cursor itself.
        let entries = self.ids.iter().zip(&self.used_at);
        let mut uses: Vec<_> = entries
            .map(|(id, used_at)| (used_at.load(Relaxed), AdapterId { hash: id.load(Relaxed) }))
            .filter(|(used_at, _)| *used_at > *cursor | 1 && used_at & 1 == 1)
            .collect();
        uses.sort_unstable_by_key(|(used_at, _)| *used_at);
        *cursor = now;
        uses.into_iter().map(|(_, adapter)| adapter).collect()
    }
}

#[derive(Debug, Default)]
pub(crate) struct LoraGossip {
    /// The adapters that this replica has used, oldest first, each with its update number.
    uses: Vec<(AdapterId, u64)>,
    /// The list's clock at the last poll.
    cursor: u64,
}

impl Gossiped for LoraGossip {
    type Row = AdapterId;

    fn attach(&mut self, _state: &EndpointState, is_new_incarnation: bool) {
        if is_new_incarnation {
            *self = Self::default();
        }
    }

    fn poll(&mut self, state: &EndpointState, update: u64) -> PendingChanges {
        let used = state.cache.adapters.local_uses_since(&mut self.cursor);
        if used.is_empty() {
            return PendingChanges::None;
        }
        for adapter in used {
            self.uses.retain(|(known, _)| *known != adapter);
            self.uses.push((adapter, update));
        }
        self.uses.drain(..self.uses.len().saturating_sub(ADAPTERS_MAX));
        PendingChanges::Deferrable
    }

    fn rows(&self, since: Option<u64>) -> impl Iterator<Item = AdapterId> {
        let new = self.uses.iter().filter(move |(_, update)| Some(*update) > since);
        new.map(|(adapter, _)| *adapter)
    }

    fn receive(
        &mut self,
        state: Option<&EndpointState>,
        _previous: Option<AdapterId>,
        adapter: AdapterId,
        context: &ReceiveContext,
    ) {
        // A full state repeats old uses, which must not move an adapter to the front.
        if let Some(state) = state
            && (!context.starts_full_state || state.cache.adapters.rank(adapter).is_none())
        {
            state.cache.adapters.touch(adapter, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapters(count: usize) -> Vec<AdapterId> {
        (0..count).map(|number| AdapterId::new(&format!("adapter-of-tenant-{number}"))).collect()
    }

    #[test]
    fn the_rank_counts_more_recently_used_adapters() {
        let (uses, adapters) = (AdapterLru::default(), adapters(4));
        assert_eq!(uses.rank(adapters[0]), None);
        for index in [0, 1, 2, 2, 1] {
            uses.record_use(adapters[index]);
        }
        let ranks: Vec<_> = adapters.iter().map(|&adapter| uses.rank(adapter)).collect();
        assert_eq!(ranks, [Some(2), Some(0), Some(1), None]);
        uses.touch(adapters[0], false);
        assert_eq!(uses.rank(adapters[0]), Some(0));
    }

    #[test]
    fn the_least_recently_used_adapter_is_evicted_first() {
        let (uses, adapters) = (AdapterLru::default(), adapters(ADAPTERS_MAX + 1));
        adapters.iter().take(ADAPTERS_MAX).for_each(|&adapter| uses.record_use(adapter));
        uses.record_use(adapters[0]);
        uses.record_use(adapters[ADAPTERS_MAX]);
        assert_eq!(uses.rank(adapters[1]), None);
        assert_eq!(uses.rank(adapters[0]), Some(1));
        assert_eq!(uses.rank(adapters[2]), Some(ADAPTERS_MAX - 1));
    }

    #[test]
    fn only_local_uses_are_gossiped_and_only_once() {
        let (uses, adapters, mut cursor) = (AdapterLru::default(), adapters(3), 0);
        uses.record_use(adapters[1]);
        uses.touch(adapters[2], false);
        uses.record_use(adapters[0]);
        assert_eq!(uses.local_uses_since(&mut cursor), [adapters[1], adapters[0]]);
        assert_eq!(uses.local_uses_since(&mut cursor), []);
        uses.touch(adapters[2], false);
        assert_eq!(uses.local_uses_since(&mut cursor), []);
        uses.record_use(adapters[1]);
        assert_eq!(uses.local_uses_since(&mut cursor), [adapters[1]]);
    }
}
