//! The overlay's index with the endpoints that have joined it, and the commands that keep it current.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Instant};

use convoy_picking::{
    endpoints::{Member, PoolEndpoint, Roster, RosterChange, View},
    settings::{CAPACITY_CHANGE_INTERVAL, PrefixSettings, TextSizes},
};
use convoy_prefix_index::{
    BlockHash, Command, Endpoint as IndexEndpoint, EndpointSlot, Incarnation, IndexReader, Outcome,
    Overlay, Parameters, Refusal, Sighted, Stamp,
};
use convoy_serving::prefix::{IndexSlot, IndexSource};

/// The one writer's state. Time is passed in.
#[derive(Debug)]
pub(super) struct OverlayLedger {
    overlay: Overlay,
    settings: PrefixSettings,
    block_bytes: u32,
    roster: Roster,
    /// By the endpoint's own slot.
    joined: BTreeMap<u32, Joined>,
    addresses: BTreeMap<SocketAddr, u32>,
    /// Endpoints that the index refused, by their own slot: an earlier incarnation has not left
    /// yet, or there are too many endpoints.
    refused: BTreeMap<u32, Arc<PoolEndpoint>>,
    /// The slots of endpoints that left, until [`Self::left`] takes them.
    left: Vec<EndpointSlot>,
    lives: u64,
}

/// An endpoint in the index.
#[derive(Debug)]
struct Joined {
    /// Held so that its own slot is not reused while the index still names it.
    endpoint: Arc<PoolEndpoint>,
    name: IndexEndpoint,
    slot: EndpointSlot,
    capacity_blocks: u32,
    /// When its capacity was last changed.
    resized_at: Option<Instant>,
}

/// Outcomes of commands, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LedgerTally {
    pub(super) applied: u64,
    /// Holdings that were new.
    pub(super) added: u64,
    pub(super) refused: Vec<Refusal>,
}

impl OverlayLedger {
    pub(super) fn new(parameters: Parameters, settings: PrefixSettings) -> Self {
        let block_bytes = parameters.hash.block_bytes();
        Self {
            overlay: Overlay::new(parameters),
            block_bytes,
            settings,
            roster: Roster::default(),
            joined: BTreeMap::new(),
            addresses: BTreeMap::new(),
            refused: BTreeMap::new(),
            left: Vec::new(),
            lives: 0,
        }
    }

    pub(super) fn reader(&self) -> &IndexReader {
        self.overlay.reader()
    }

    /// What picks need: the index, and its slot of each endpoint.
    pub(super) fn source(&self) -> IndexSource {
        let length = self.joined.last_key_value().map_or(0, |(&slot, _)| slot as usize + 1);
        let mut places = vec![None; length];
        for (&slot, joined) in &self.joined {
            if let Some(place) = places.get_mut(slot as usize) {
                let endpoint = Arc::clone(&joined.endpoint);
                *place = Some(IndexSlot { slot: joined.slot, endpoint });
            }
        }
        IndexSource { reader: self.reader().clone(), places, reservation: None }
    }

    /// The slots of the endpoints that left since the last call.
    pub(super) fn left(&mut self) -> Vec<EndpointSlot> {
        std::mem::take(&mut self.left)
    }

    /// Frees a slot that no pick uses any more.
    pub(super) fn release(&mut self, slot: EndpointSlot) {
        self.overlay.release(slot);
    }

    /// The endpoint at `address` in the index.
    pub(super) fn at(&self, address: SocketAddr) -> Option<Arc<PoolEndpoint>> {
        let joined = self.joined.get(self.addresses.get(&address)?)?;
        Some(Arc::clone(&joined.endpoint))
    }

    /// Whether the index has this incarnation of `endpoint`.
    pub(super) fn knows(&self, endpoint: &PoolEndpoint) -> bool {
        self.joined.contains_key(&endpoint.slot)
    }

    /// Brings the index in line with the endpoints of `view`; true if [`Self::source`] changed.
    pub(super) fn follow(&mut self, view: &View, tally: &mut LedgerTally) -> bool {
        let changes = self.roster.update(view);
        if changes.is_empty() {
            return false;
        }
        let mut differs = false;
        for change in changes {
            match change {
                RosterChange::Left(endpoint) => differs |= self.leave(&endpoint, tally),
                RosterChange::Joined(endpoint) => {
                    drop(self.refused.insert(endpoint.slot, endpoint));
                }
            }
        }
        // Those that were refused before are tried again: the cause may have left.
        let waiting = std::mem::take(&mut self.refused);
        for endpoint in waiting.into_values() {
            differs |= self.join(endpoint, tally);
        }
        differs
    }

    /// Takes over the capacities of the endpoints in `view`: what the log has for them, which the leader learns from
    /// answers, or else what their engines report, with tokens of this length.
    pub(super) fn resize(
        &mut self,
        view: &View,
        (agreed, bytes_per_token): (impl Fn(&Member) -> Option<u32>, f64),
        now: Instant,
        tally: &mut LedgerTally,
    ) {
        let sizes = TextSizes { block_bytes: self.block_bytes, bytes_per_token };
        for member in &view.members {
            let reported = || {
                let sample = member.sample.as_deref()?;
                self.settings.reported_blocks(&sample.load, sizes)
            };
            let Some(blocks) = agreed(member).or_else(reported) else { continue };
            let Some(joined) = self.joined.get_mut(&member.endpoint.slot) else { continue };
            let recently =
                |at: Instant| now.saturating_duration_since(at) < CAPACITY_CHANGE_INTERVAL;
            if joined.capacity_blocks == blocks || joined.resized_at.is_some_and(recently) {
                continue;
            }
            (joined.capacity_blocks, joined.resized_at) = (blocks, Some(now));
            let endpoint = joined.name;
            self.apply(&Command::CapacityChanged { endpoint, capacity_blocks: blocks }, tally);
        }
    }

    /// See [`Overlay::expire`].
    pub(super) fn expire(&mut self, stamp: Stamp) {
        self.overlay.expire(stamp);
    }

    /// Applies the next part of `chain`, which `endpoint` was sent. The first `applied` blocks were applied
    /// before.
    pub(super) fn sighted(
        &mut self,
        endpoint: &PoolEndpoint,
        (chain, applied): (&[BlockHash], usize),
        stamp: Stamp,
        tally: &mut LedgerTally,
    ) -> Sighted {
        let Some(joined) = self.joined.get(&endpoint.slot) else { return Sighted::Whole };
        // The index would cut off the rest each time.
        let chain = chain.get(..joined.capacity_blocks as usize).unwrap_or(chain);
        let (sighted, outcome) =
            self.overlay.sighted((joined.name, joined.slot), (chain, applied), stamp);
        if let Some(outcome) = outcome {
            tally.count(outcome);
        }
        sighted
    }

    /// Takes back the last `blocks` blocks of a chain that ends with `last` and that `endpoint` was sent.
    pub(super) fn withdraw(&mut self, endpoint: &PoolEndpoint, last: BlockHash, blocks: u32) {
        if let Some(joined) = self.joined.get(&endpoint.slot) {
            self.overlay.withdraw(&joined.name, last, blocks);
        }
    }

    fn join(&mut self, endpoint: Arc<PoolEndpoint>, tally: &mut LedgerTally) -> bool {
        self.lives += 1;
        let name = IndexEndpoint::new(endpoint.key.address, Incarnation(self.lives));
        let capacity_blocks = self.settings.assumed_blocks(TextSizes::of_blocks(self.block_bytes));
        let command = Command::Joined { endpoint: name, replaces: None, capacity_blocks };
        let Outcome::Joined { slot } = self.apply(&command, tally) else {
            self.refused.insert(endpoint.slot, endpoint);
            return false;
        };
        let own_slot = endpoint.slot;
        let joined = Joined { endpoint, name, slot, capacity_blocks, resized_at: None };
        self.addresses.insert(joined.endpoint.key.address, own_slot);
        self.joined.insert(own_slot, joined);
        true
    }

    fn leave(&mut self, endpoint: &PoolEndpoint, tally: &mut LedgerTally) -> bool {
        self.refused.remove(&endpoint.slot);
        let Some(joined) = self.joined.remove(&endpoint.slot) else { return false };
        self.addresses.remove(&endpoint.key.address);
        self.apply(&Command::Left { endpoint: joined.name }, tally);
        self.left.push(joined.slot);
        true
    }

    fn apply(&mut self, command: &Command, tally: &mut LedgerTally) -> Outcome {
        let outcome = self.overlay.apply(command);
        tally.count(outcome);
        outcome
    }
}

impl LedgerTally {
    fn count(&mut self, outcome: Outcome) {
        if let Outcome::Refused(refusal) = outcome {
            tracing::debug!(%refusal, "the overlay refused a command");
            self.refused.push(refusal);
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
