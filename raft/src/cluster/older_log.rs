//! What the log of an older generation has and a newer one lacks, as batches that the newer one can take.
//!
//! A sighting names only the blocks that its index did not know, after a base that any endpoint may have held. The newer
//! index may have forgotten that base, or refuse the sighting that brought it, since that endpoint has restarted. So the
//! blocks before the base go along, as far as the older log has them. Those that only its snapshot has do not.

use std::{
    collections::{HashMap, HashSet},
    io,
};

use convoy_prefix_index::{BlockHash, Origin, Sequence, Stamp};
use openraft::{
    EntryPayload,
    storage::{RaftLogReader as _, RaftLogStorage},
};

use crate::{
    batch::{Batch, BatchBuilder, EndpointChange, Item, ItemRefused, SightedBlocks, SightingItem},
    types::Types,
};

/// Entries read at once.
const READ_ENTRIES: u64 = 32;

/// The sightings of a log and the endpoints that joined, before and after the last entry that a newer log has.
#[derive(Debug, Default)]
pub(super) struct OlderLog {
    common: Vec<Batch>,
    pub(super) missing: Vec<Batch>,
}

impl OlderLog {
    /// Reads a log of which the newer one has the entries up to `held`. What is unreadable is lost, which costs cache misses.
    pub(super) async fn read(log: impl RaftLogStorage<Types>, held: Option<u64>) -> Self {
        Self::try_read(log, held).await.unwrap_or_else(|fault| {
            tracing::error!(%fault, "cannot read an older log; the sightings that only it had are lost");
            Self::default()
        })
    }

    async fn try_read(mut log: impl RaftLogStorage<Types>, held: Option<u64>) -> io::Result<Self> {
        let state = log.get_log_state().await?;
        let kept = state.last_purged_log_id.map_or(0, |id| id.index + 1);
        let end = state.last_log_id.map_or(0, |id| id.index + 1);
        let (mut older, mut reader) = (Self::default(), log.get_log_reader().await);
        // What both logs have is of use only with something after it.
        let mut at = if held.is_some_and(|held| end <= held + 1) { end } else { kept };
        while at < end {
            let upto = end.min(at + READ_ENTRIES);
            for entry in reader.try_get_log_entries(at..upto).await? {
                let EntryPayload::Normal(payload) = entry.payload else { continue };
                let Ok(mut batch) = Batch::decode(&payload.0) else { continue };
                batch.items.retain(is_known_elsewhere);
                let is_common = Some(entry.log_id.index) <= held;
                let part = if is_common { &mut older.common } else { &mut older.missing };
                part.extend((!batch.items.is_empty()).then_some(batch));
            }
            at = upto;
        }
        Ok(older)
    }

    /// The missing items, each sighting after the blocks before its base. Those are sightings of `origin`, and go once to
    /// each endpoint. Takes a while for a long log.
    pub(super) fn with_bases(self, origin: Origin) -> Vec<Item> {
        let missing = aged(self.missing);
        let items = || self.common.iter().chain(&missing).flat_map(|batch| &batch.items);
        let bases: HashSet<_> = items().filter_map(|item| held_blocks(item)?.1).collect();
        // For each base, the blocks of a sighting up to it, and the base of that one.
        let mut pieces = HashMap::new();
        for (_, base, hashes) in items().filter_map(held_blocks) {
            for (at, block) in hashes.iter().enumerate().filter(|(_, block)| bases.contains(block))
            {
                pieces.insert(*block, (base, hashes.split_at(at + 1).0));
            }
        }
        let (mut all, mut sent, mut sequence) = (Vec::new(), HashSet::new(), 0);
        for item in missing.iter().flat_map(|batch| &batch.items) {
            if let Some((&SightingItem { endpoint, age_ms, .. }, mut base, hashes)) =
                held_blocks(item)
            {
                let mut before = Vec::new();
                while let Some(block) = base
                    && sent.insert((endpoint, block))
                    && let Some(&(earlier, hashes)) = pieces.get(&block)
                {
                    before.push(SightedBlocks::Held { base: earlier, hashes: hashes.to_vec() });
                    base = earlier;
                }
                for seen in before.into_iter().rev() {
                    sequence += 1;
                    let sequence = Sequence(sequence);
                    all.push(Item::Sighted(SightingItem {
                        origin,
                        sequence,
                        endpoint,
                        age_ms,
                        seen,
                    }));
                }
                sent.extend(hashes.last().map(|&last| (endpoint, last)));
            }
            all.push(item.clone());
        }
        all
    }
}

/// A sighting that adds blocks, its base, and the blocks after that.
fn held_blocks(item: &Item) -> Option<(&SightingItem, Option<BlockHash>, &[BlockHash])> {
    let Item::Sighted(sighted) = item else { return None };
    let SightedBlocks::Held { base, hashes } = &sighted.seen else { return None };
    Some((sighted, *base, hashes))
}

/// As few batches as hold `items`, in their order.
pub(super) fn in_batches(items: impl Iterator<Item = Item>) -> Vec<Batch> {
    let (mut batches, mut builder, unstamped) =
        (Vec::new(), BatchBuilder::default(), Stamp::default());
    for mut item in items {
        // None is too large, since each was in an entry.
        while let Err(ItemRefused::Full(refused)) = builder.push(item, unstamped) {
            batches.push(builder.finish(unstamped));
            item = *refused;
        }
    }
    batches.push(builder.finish(unstamped));
    batches
}

/// Whether an item means the same in another log of the cluster. A log that has just begun has no endpoints, and refuses
/// sightings of those that have not joined.
fn is_known_elsewhere(item: &Item) -> bool {
    matches!(item, Item::Sighted(_) | Item::Endpoint(EndpointChange::Joined { .. }))
}

/// Adds to the age of sightings of another log the time to its last stamp.
pub(super) fn aged(mut batches: Vec<Batch>) -> Vec<Batch> {
    let last = batches.iter().map(|batch| batch.stamp).max().unwrap_or_default();
    for batch in &mut batches {
        let since = u32::try_from(last.0.saturating_sub(batch.stamp.0)).unwrap_or(u32::MAX);
        for item in &mut batch.items {
            if let Item::Sighted(sighted) = item {
                sighted.age_ms = sighted.age_ms.saturating_add(since);
            }
        }
        // The new leader stamps them.
        batch.stamp = Stamp::default();
    }
    batches
}
