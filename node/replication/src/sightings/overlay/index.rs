//! The overlay's index, with the mapping from the pool's endpoints to index slots. A *slot* is an
//! endpoint's small number, and the pool and the index each have their own. A *publication* is a
//! version of that mapping which picks read. To *withdraw* a chain is to undo its sighting.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Instant,
};

use convoy_picking::{
    endpoints::{Member, PoolEndpoint, Roster, RosterChange, View},
    settings::{CAPACITY_CHANGE_INTERVAL, PrefixSettings, TextSizes},
};
use convoy_prefix_index::{
    BlockHash, Command, Endpoint as IndexEndpoint, EndpointSlot, Held, Incarnation, IndexReader,
    Origin, Outcome, Overlay, Parameters, Refusal, Sequence, Sighted, Stamp,
};
use convoy_serving::prefix::{IndexSlot, IndexSource, PublishedIndexes};

use crate::sightings::hints::Base;

/// The origin of the commands for deltas. [`Overlay`] numbers its own commands under another.
const DELTA_ORIGIN: Origin = Origin { replica: 0, start: 1 };

/// The writer's side of the overlay's index. Time is passed in.
#[derive(Debug)]
pub(super) struct OverlayIndex {
    overlay: Overlay,
    settings: PrefixSettings,
    block_bytes: u32,
    roster: Roster,
    /// The endpoints in the index, by their slot in the pool (not in the index).
    joined: BTreeMap<u32, Joined>,
    addresses: BTreeMap<SocketAddr, u32>,
    /// Endpoints that could not join, by pool slot: an earlier incarnation has not left yet, or
    /// there are too many endpoints.
    rejected: BTreeMap<u32, Arc<PoolEndpoint>>,
    /// The slots of endpoints that left since the last publication.
    left: Vec<EndpointSlot>,
    /// Deferred reclamation, as in RCU: the slots of endpoints that left earlier, with the last
    /// publication that lists them. A pick may use a slot until it ends, so a slot is free only
    /// when every publication that lists it has been dropped.
    retired: VecDeque<(Weak<PublishedIndexes>, Vec<EndpointSlot>)>,
    /// Slots that no pick uses. Each is released repeatedly until it is reused, because the index
    /// may still be reclaiming its blocks.
    free: BTreeSet<EndpointSlot>,
    last_incarnation: u64,
    last_delta: u64,
    /// Outcomes of commands since they were last taken.
    pub(super) counts: CommandCounts,
}

#[derive(Debug)]
struct Joined {
    /// Keeps the endpoint's pool slot from being reused while the index refers to it.
    endpoint: Arc<PoolEndpoint>,
    name: IndexEndpoint,
    slot: EndpointSlot,
    capacity_blocks: u32,
    /// When its capacity was last changed.
    resized_at: Option<Instant>,
    /// Prefixes of withdrawn chains that could not be removed because other chains share them. They
    /// go once the last of those is withdrawn, too. Maps a prefix's last block to the number of
    /// leading blocks that must stay.
    withdrawn_prefixes: BTreeMap<BlockHash, u32>,
}

/// The limit on `withdrawn_prefixes`. A prefix beyond it stays in the overlay until it expires.
const WITHDRAWN_PREFIXES_MAX: usize = 64;

/// Outcomes of commands, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CommandCounts {
    pub(super) applied: u64,
    /// The number of new (block, endpoint) pairs.
    pub(super) added: u64,
    pub(super) rejected: Vec<Refusal>,
}

impl OverlayIndex {
    pub(super) fn new(parameters: Parameters, settings: PrefixSettings) -> Self {
        let block_bytes = parameters.hash.block_bytes();
        Self {
            overlay: Overlay::new(parameters),
            block_bytes,
            settings,
            roster: Roster::default(),
            joined: BTreeMap::new(),
            addresses: BTreeMap::new(),
            rejected: BTreeMap::new(),
            left: Vec::new(),
            retired: VecDeque::new(),
            free: BTreeSet::new(),
            last_incarnation: 0,
            last_delta: 0,
            counts: CommandCounts::default(),
        }
    }

    pub(super) fn reader(&self) -> &IndexReader {
        self.overlay.reader()
    }

    /// The index reader and the slot of each endpoint, for picks.
    pub(super) fn source(&self) -> IndexSource {
        let slot = |joined: &Joined| IndexSlot {
            slot: joined.slot,
            endpoint: Arc::clone(&joined.endpoint),
        };
        IndexSource::new(self.reader().clone(), self.joined.values().map(slot))
    }

    /// Records that a new [`Self::source`] was published in place of `before`.
    pub(super) fn replaced(&mut self, before: &Arc<PublishedIndexes>) {
        self.retired.push_back((Arc::downgrade(before), std::mem::take(&mut self.left)));
    }

    /// Frees the slots that no pick uses any more.
    pub(super) fn release_slots(&mut self) {
        // In order, because an older publication also lists the endpoints that left later.
        while self.retired.front().is_some_and(|(published, _)| published.strong_count() == 0) {
            self.free.extend(self.retired.pop_front().into_iter().flat_map(|(_, left)| left));
        }
        for &slot in &self.free {
            self.overlay.release(slot);
        }
    }

    pub(super) fn at(&self, address: SocketAddr) -> Option<Arc<PoolEndpoint>> {
        let joined = self.joined.get(self.addresses.get(&address)?)?;
        Some(Arc::clone(&joined.endpoint))
    }

    /// Whether the index has this incarnation of `endpoint`.
    pub(super) fn knows(&self, endpoint: &PoolEndpoint) -> bool {
        self.joined.contains_key(&endpoint.slot)
    }

    /// Synchronizes the index's endpoints with `view`. Returns whether [`Self::source`] changed.
    pub(super) fn sync(&mut self, view: &View) -> bool {
        let changes = self.roster.update(view);
        if changes.is_empty() {
            return false;
        }
        let mut is_modified = false;
        for change in changes {
            match change {
                RosterChange::Left(endpoint) => is_modified |= self.leave(&endpoint),
                RosterChange::Joined(endpoint) => {
                    drop(self.rejected.insert(endpoint.slot, endpoint));
                }
            }
        }
        // Also retries endpoints that were rejected earlier, since the obstacle may have left.
        let candidates = std::mem::take(&mut self.rejected);
        for endpoint in candidates.into_values() {
            is_modified |= self.join(endpoint);
        }
        is_modified
    }

    /// Updates the endpoints' capacities. The replicated capacity, which the leader learns from
    /// responses, takes precedence over the cache size that an engine reports.
    pub(super) fn resize(
        &mut self,
        view: &View,
        replicated_capacity: impl Fn(&Member) -> Option<u32>,
        bytes_per_token: f64,
        now: Instant,
    ) {
        let sizes = TextSizes { block_bytes: self.block_bytes, bytes_per_token };
        for member in &view.members {
            let reported = || {
                let sample = member.sample.as_deref()?;
                self.settings.reported_blocks(&sample.load, sizes)
            };
            let Some(blocks) = replicated_capacity(member).or_else(reported) else { continue };
            let Some(joined) = self.joined.get_mut(&member.endpoint.slot) else { continue };
            let recently =
                |at: Instant| now.saturating_duration_since(at) < CAPACITY_CHANGE_INTERVAL;
            if joined.capacity_blocks == blocks || joined.resized_at.is_some_and(recently) {
                continue;
            }
            (joined.capacity_blocks, joined.resized_at) = (blocks, Some(now));
            let endpoint = joined.name;
            self.apply(&Command::CapacityChanged { endpoint, capacity_blocks: blocks });
        }
    }

    pub(super) fn expire(&mut self, stamp: Stamp) {
        self.overlay.expire(stamp);
    }

    /// Applies the next part of `chain`, which `endpoint` was sent. The first `applied` blocks were
    /// applied before.
    pub(super) fn sighted(
        &mut self,
        endpoint: &PoolEndpoint,
        chain: &[BlockHash],
        applied: usize,
        stamp: Stamp,
    ) -> Sighted {
        let Some(joined) = self.joined.get(&endpoint.slot) else { return Sighted::Whole };
        let chain = self.fitting(endpoint, chain);
        let (sighted, outcome) =
            self.overlay.sighted((joined.name, joined.slot), (chain, applied), stamp);
        if let Some(outcome) = outcome {
            self.counts.count(outcome);
        }
        sighted
    }

    /// Records that `endpoint` was sent the chain that ends with `base` and then `blocks`.
    pub(super) fn extend(
        &mut self,
        endpoint: &PoolEndpoint,
        base: Base,
        blocks: &[BlockHash],
        stamp: Stamp,
    ) -> Result<(), Refusal> {
        let Some(joined) = self.joined.get(&endpoint.slot) else { return Ok(()) };
        // Such a base cannot be stored, so asking for it would not help.
        if base.depth > joined.capacity_blocks as usize {
            return Ok(());
        }
        self.last_delta += 1;
        let held = Held {
            endpoint: joined.name,
            base: Some(base.block),
            hashes: blocks.to_vec(),
            stamp,
            origin: DELTA_ORIGIN,
            sequence: Sequence(self.last_delta),
        };
        let Outcome::Refused(refusal) = self.apply(&Command::Held(held)) else { return Ok(()) };
        Err(refusal)
    }

    /// Removes `blocks`, the end of a chain, from `endpoint`. The last of them may be gone already.
    pub(super) fn withdraw_end(&mut self, endpoint: &PoolEndpoint, mut blocks: &[BlockHash]) {
        let Some(joined) = self.joined.get(&endpoint.slot) else { return };
        while let Some(&last) = blocks.last() {
            let count = u32::try_from(blocks.len()).unwrap_or(u32::MAX);
            let removed = self.overlay.withdraw(&joined.name, last, count).max(1);
            let left = blocks.len().saturating_sub(usize::try_from(removed).unwrap_or(usize::MAX));
            blocks = blocks.get(..left).unwrap_or_default();
        }
    }

    /// The prefix of `chain` that fits the endpoint's capacity. The index would truncate the rest.
    pub(super) fn fitting<'c>(
        &self,
        endpoint: &PoolEndpoint,
        chain: &'c [BlockHash],
    ) -> &'c [BlockHash] {
        let capacity = self.joined.get(&endpoint.slot).map_or(0, |joined| joined.capacity_blocks);
        chain.get(..capacity as usize).unwrap_or(chain)
    }

    /// Removes the blocks of `chain` beyond the first `cached_before` from `endpoint`. Later
    /// sightings may have evicted the chain's suffix, or may share its prefix.
    pub(super) fn withdraw(
        &mut self,
        endpoint: &PoolEndpoint,
        chain: &[BlockHash],
        cached_before: u32,
    ) {
        let Some(joined) = self.joined.get_mut(&endpoint.slot) else { return };
        let reader = self.overlay.reader();
        let mut depths = vec![0; reader.slots()];
        reader.depths(chain, &mut depths);
        let mut cached = depths.get(joined.slot.0 as usize).copied().unwrap_or(0);
        let last_of = |blocks: u32| chain.get((blocks as usize).checked_sub(1)?).copied();
        let mut keep = cached_before;
        while let Some(last) = last_of(cached) {
            keep = keep.min(joined.withdrawn_prefixes.remove(&last).unwrap_or(u32::MAX));
            if cached <= keep {
                return;
            }
            let removed = self.overlay.withdraw(&joined.name, last, cached - keep);
            if removed == 0 {
                if joined.withdrawn_prefixes.len() >= WITHDRAWN_PREFIXES_MAX {
                    joined.withdrawn_prefixes.pop_first();
                }
                joined.withdrawn_prefixes.insert(last, keep);
                return;
            }
            cached = cached.saturating_sub(u32::try_from(removed).unwrap_or(u32::MAX));
        }
    }

    fn join(&mut self, endpoint: Arc<PoolEndpoint>) -> bool {
        self.last_incarnation += 1;
        let name = IndexEndpoint::new(endpoint.key.address, Incarnation(self.last_incarnation));
        let capacity_blocks =
            self.settings.assumed_blocks(TextSizes::with_block_bytes(self.block_bytes));
        let command = Command::Joined { endpoint: name, replaces: None, capacity_blocks };
        let Outcome::Joined { slot } = self.apply(&command) else {
            self.rejected.insert(endpoint.slot, endpoint);
            return false;
        };
        self.free.remove(&slot);
        let pool_slot = endpoint.slot;
        let joined = Joined {
            endpoint,
            name,
            slot,
            capacity_blocks,
            resized_at: None,
            withdrawn_prefixes: BTreeMap::new(),
        };
        self.addresses.insert(joined.endpoint.key.address, pool_slot);
        self.joined.insert(pool_slot, joined);
        true
    }

    fn leave(&mut self, endpoint: &PoolEndpoint) -> bool {
        self.rejected.remove(&endpoint.slot);
        let Some(joined) = self.joined.remove(&endpoint.slot) else { return false };
        self.addresses.remove(&endpoint.key.address);
        self.apply(&Command::Left { endpoint: joined.name });
        self.left.push(joined.slot);
        true
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        let outcome = self.overlay.apply(command);
        self.counts.count(outcome);
        outcome
    }
}

impl CommandCounts {
    fn count(&mut self, outcome: Outcome) {
        if let Outcome::Refused(refusal) = outcome {
            tracing::debug!(%refusal, "the overlay rejected a command");
            self.rejected.push(refusal);
            return;
        }
        self.applied += 1;
        if let Outcome::Held { added, .. } = outcome {
            self.added += u64::from(added);
        }
    }
}

#[cfg(test)]
mod tests;
