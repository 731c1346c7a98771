//! The proposer's queue, which delta-encodes sightings against the replicated index. It is pure:
//! time is passed in.
//!
//! The index already has most blocks of a chain, so a proposal carries only the deepest known block
//! (the base) and the blocks after it. If the endpoint holds the whole chain, the proposal only
//! refreshes its LRU stamp (a touch), and touches are rate-limited. `details` are a sighting's
//! fields, and `scheme` is the version of its hash parameters. `log` is the replicated index, and
//! `logged` is an endpoint's entry there.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    net::SocketAddr,
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use convoy_prefix_index::{
    BlockHash, Endpoint, EndpointStatistics, IndexReader, Origin, Outcome, Refusal, Sequence, Stamp,
};
use convoy_raft::{
    batch::{BATCH_BYTES_MAX, BatchBuilder, ITEM_HASHES_MAX, Item, SightedBlocks, SightingItem},
    state_machine,
};
use convoy_serving::prefix::Sighting;

use crate::sightings::{RETRIES_MAX, ReplicatedIndex};

/// The queue's capacity. At 500 sightings per second it covers a minute without a leader.
const WAITING_MAX: usize = 32 * 1024;

/// No further sighting is added to a proposal of this size. The leader merges several into an entry
/// of [`BATCH_BYTES_MAX`].
const PROPOSAL_BYTES_MAX: usize = BATCH_BYTES_MAX / 4;

/// How often the rest of a sighting that overflows an entry is proposed. The longest request takes
/// three entries. The limit ends one whose chains keep evicting each other.
const CONTINUATIONS_MAX: u8 = 4;

/// The queue exceeds this length only after a time without a leader. It then switches to LIFO
/// order, since the newest prompts are the likeliest to recur.
const LIFO_THRESHOLD: usize = 512;

/// How long a sighting waits for its endpoint to join the replicated index.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The most touches of a chain per cache residence time. More would make the LRU order slightly
/// more accurate, at the cost of a log item each.
const TOUCHES_PER_RESIDENCE: u32 = 16;

/// The capacity of each of the two generations of [`Touches`].
const TOUCHES_MAX: usize = 32 * 1024;

/// The sequence numbers of one proposal.
///
/// Sightings are numbered when they are proposed, not when they are made, so that the newest can go
/// first. The state machine rejects any number that is not above its origin's highest.
pub(super) type ProposedSequences = RangeInclusive<u64>;

#[derive(Debug)]
pub(super) struct Queue {
    origin: Origin,
    sequence: u64,
    waiting: VecDeque<WaitingSighting>,
    /// Proposed sightings, by the sequence number of their last item.
    in_flight: BTreeMap<u64, WaitingSighting>,
    touches: Touches,
    depths: Vec<u32>,
}

#[derive(Debug)]
struct WaitingSighting {
    sighting: Sighting,
    /// Whether to propose the whole chain, because the last attempt's base was unknown.
    send_whole_chain: bool,
    /// The number of transient rejections so far.
    retries: u8,
    /// How often it has overflowed an entry.
    continuations: u8,
    /// Whether to retry once all its items have been applied.
    retry: bool,
    /// When its endpoint was first found missing from the replicated index.
    missed_at: Option<Instant>,
}

impl WaitingSighting {
    fn new(sighting: Sighting) -> Self {
        Self {
            sighting,
            send_whole_chain: false,
            retries: 0,
            continuations: 0,
            retry: false,
            missed_at: None,
        }
    }

    /// Arranges for the blocks that did not fit to be proposed once the others are in the index.
    fn on_overflow(&mut self) {
        if self.continuations < CONTINUATIONS_MAX {
            self.continuations += 1;
            (self.send_whole_chain, self.retry) = (false, true);
        }
    }

    fn on_rejected(&mut self, refusal: Refusal) {
        if refusal == Refusal::MissingBase && !self.send_whole_chain {
            (self.send_whole_chain, self.retry) = (true, true);
        } else if refusal == Refusal::Shrinking && self.retries < RETRIES_MAX && !self.retry {
            (self.retries, self.retry) = (self.retries + 1, true);
        }
    }
}

/// The outcomes of one origin's proposals in one Raft entry.
#[derive(Debug)]
pub(super) struct OwnOutcomes {
    pub(super) origin: Origin,
    /// The state machine no longer accepts sequence numbers up to this one.
    pub(super) up_to: Sequence,
    /// The sequence numbers that the entry applied or rejected.
    pub(super) applied: Vec<RangeInclusive<u64>>,
    pub(super) rejected: Vec<(Sequence, Refusal)>,
}

impl OwnOutcomes {
    pub(super) fn new(origin: Origin) -> Self {
        Self { origin, up_to: Sequence(0), applied: Vec::new(), rejected: Vec::new() }
    }

    pub(super) fn add(&mut self, sequence: Sequence, outcome: &Outcome) {
        self.up_to = self.up_to.max(sequence);
        if let Outcome::Refused(refusal) = outcome {
            self.rejected.push((sequence, *refusal));
        }
        match self.applied.last_mut() {
            Some(range) if range.end() + 1 == sequence.0 => *range = *range.start()..=sequence.0,
            Some(_) | None => self.applied.push(sequence.0..=sequence.0),
        }
    }
}

/// The replicated state at the time of a proposal.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogView<'a> {
    pub(super) log: &'a ReplicatedIndex,
    pub(super) time: Stamp,
    /// Whether there is a leader. Without one, no endpoint can join.
    pub(super) has_leader: bool,
}

/// What becomes of a sighting when a proposal is made.
enum Action {
    Propose(Vec<SightedBlocks>),
    /// Its endpoint has not joined the replicated index yet.
    Wait,
    Drop,
}

impl Queue {
    pub(super) fn new(origin: Origin) -> Self {
        Self {
            origin,
            sequence: 0,
            waiting: VecDeque::new(),
            in_flight: BTreeMap::new(),
            touches: Touches::default(),
            depths: Vec::new(),
        }
    }

    pub(super) fn origin(&self) -> Origin {
        self.origin
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a sighting. Returns how many old ones were dropped to fit it.
    pub(super) fn add(&mut self, sighting: Sighting) -> u64 {
        self.waiting.push_back(WaitingSighting::new(sighting));
        self.shed()
    }

    fn shed(&mut self) -> u64 {
        let excess = self.waiting.len().saturating_sub(WAITING_MAX);
        self.waiting.drain(..excess);
        u64::try_from(excess).unwrap_or(u64::MAX)
    }

    /// Builds the next proposal. It has no items if nothing can be proposed yet.
    pub(super) fn next(
        &mut self,
        view: LogView<'_>,
        now: Instant,
    ) -> (ProposedSequences, Vec<Item>) {
        let first = self.sequence + 1;
        let (mut batch, mut deferred) = (BatchBuilder::default(), Vec::new());
        let mut remaining = self.waiting.len();
        while remaining > 0 && batch.encoded_bytes() < PROPOSAL_BYTES_MAX {
            remaining -= 1;
            let is_backlog = self.waiting.len() > LIFO_THRESHOLD;
            let next = if is_backlog { self.waiting.pop_back() } else { self.waiting.pop_front() };
            let Some(mut next) = next else { break };
            match self.decide(&mut next, view, now) {
                Action::Drop => {}
                Action::Wait => deferred.push(next),
                Action::Propose(parts) => {
                    let Some(endpoint) = endpoint(&next.sighting, view.log) else { continue };
                    let age = now.saturating_duration_since(next.sighting.details().made_at);
                    let age_ms = u32::try_from(age.as_millis()).unwrap_or(u32::MAX);
                    let (origin, sequences) = (self.origin, (self.sequence + 1..).map(Sequence));
                    let items = sequences.zip(parts).map(|(sequence, blocks)| {
                        Item::Sighted(SightingItem { origin, sequence, endpoint, age_ms, blocks })
                    });
                    let items: Vec<_> = items.collect();
                    if !batch.is_empty() && !batch.has_capacity_for(&items) {
                        deferred.push(next);
                        break;
                    }
                    next.retry = false;
                    for item in items {
                        if batch.push(item, Stamp(0)).is_err() {
                            next.on_overflow();
                            break;
                        }
                        self.sequence += 1;
                    }
                    self.in_flight.insert(self.sequence, next);
                }
            }
        }
        self.waiting.extend(deferred);
        (first..=self.sequence, batch.finish(Stamp(0)).items)
    }

    /// Puts the sightings of a proposal back into the queue, since it may not have reached the log.
    pub(super) fn requeue(&mut self, sequences: &ProposedSequences) {
        let failed: Vec<u64> =
            self.in_flight.range(sequences.clone()).map(|(&last, _)| last).collect();
        for last in failed.into_iter().rev() {
            if let Some(waiting) = self.in_flight.remove(&last) {
                self.waiting.push_front(waiting);
            }
        }
        self.shed();
    }

    /// Requeues everything in flight for a new generation. This needs a new origin, because the old
    /// one's proposals may still arrive and raise its highest sequence number. Sequence numbers
    /// keep counting, so that a late failure from the old generation matches nothing in flight.
    pub(super) fn start_over(&mut self, origin: Origin) {
        self.requeue(&(0..=self.sequence));
        self.origin = origin;
    }

    /// Handles the outcomes of an applied entry, and returns the creation times of the sightings
    /// that are done. A sighting is retried once in full if its base was missing, several times
    /// after `Shrinking`, and whenever a later proposal overtook it during a leader change.
    pub(super) fn on_applied(
        &mut self,
        own: &OwnOutcomes,
    ) -> impl Iterator<Item = Instant> + use<> {
        for &(sequence, refusal) in &own.rejected {
            if let Some((_, waiting)) = self.in_flight.range_mut(sequence.0..).next() {
                waiting.on_rejected(refusal);
            }
        }
        let rest = self.in_flight.split_off(&(own.up_to.0 + 1));
        let ended = std::mem::replace(&mut self.in_flight, rest);
        let is_applied = |last: &u64| own.applied.iter().any(|range| range.contains(last));
        let (done, retry): (Vec<_>, Vec<_>) =
            ended.into_iter().partition(|(last, waiting)| is_applied(last) && !waiting.retry);
        self.waiting.extend(retry.into_iter().map(|(_, waiting)| waiting));
        done.into_iter().map(|(_, waiting)| waiting.sighting.details().made_at)
    }

    fn decide(&mut self, waiting: &mut WaitingSighting, view: LogView<'_>, now: Instant) -> Action {
        let log = view.log;
        let details = waiting.sighting.details();
        if details.chains().scheme() != log.scheme {
            return Action::Drop;
        }
        if log.source.slot(details.endpoint.slot).is_none() {
            if !view.has_leader {
                waiting.missed_at = None;
                return Action::Wait;
            }
            let missed_at = *waiting.missed_at.get_or_insert(now);
            let waits = now.saturating_duration_since(missed_at) < JOIN_TIMEOUT;
            return if waits { Action::Wait } else { Action::Drop };
        }
        let mut proposed = Vec::new();
        for chain in details.chains().iter() {
            self.add_chain(waiting, chain, view, now, &mut proposed);
        }
        if proposed.is_empty() { Action::Drop } else { Action::Propose(proposed) }
    }

    /// Appends the items that one chain needs.
    fn add_chain(
        &mut self,
        waiting: &WaitingSighting,
        chain: &[BlockHash],
        LogView { log, time, .. }: LogView<'_>,
        now: Instant,
        proposed: &mut Vec<SightedBlocks>,
    ) {
        let address = waiting.sighting.details().endpoint.key.address;
        let Some(&(_, logged)) = log.endpoints.get(&address) else { return };
        // The index would truncate the rest anyway.
        let chain = chain.get(..logged.capacity_blocks as usize).unwrap_or(chain);
        let Some(&leaf) = chain.last() else { return };
        // Finds the longest prefix that any endpoint holds, and this endpoint's own.
        self.depths.resize(log.source.reader.slots(), 0);
        let deepest = log.source.reader.depths(chain, &mut self.depths) as usize;
        let cached = self.depths.get(logged.slot.0 as usize).copied().unwrap_or(0) as usize;
        if cached == chain.len() {
            let interval = residence(&log.source.reader, logged, time) / TOUCHES_PER_RESIDENCE;
            if self.touches.is_due((address, leaf), interval, now) {
                proposed.push(SightedBlocks::Touched { block: leaf });
            }
            return;
        }
        self.touches.record((address, leaf), now);
        let from = if waiting.send_whole_chain { 0 } else { deepest };
        let mut base = from.checked_sub(1).and_then(|last| chain.get(last)).copied();
        let rest = chain.get(from..).unwrap_or_default();
        if rest.is_empty() {
            // Other endpoints hold all of it.
            proposed.push(SightedBlocks::Cached { base, hashes: Vec::new() });
        }
        for hashes in rest.chunks(ITEM_HASHES_MAX) {
            proposed.push(SightedBlocks::Cached { base, hashes: hashes.to_vec() });
            base = hashes.last().copied();
        }
    }
}

/// The cache residence time: how long an endpoint keeps an unused chain. Until its cache is full,
/// this is the time since it joined.
fn residence(
    reader: &IndexReader,
    logged: state_machine::IndexedEndpoint,
    time: Stamp,
) -> Duration {
    let endpoint = reader.endpoint(logged.slot);
    let is_full = |endpoint: &EndpointStatistics| {
        endpoint.held_blocks + endpoint.held_blocks / 8 >= u64::from(endpoint.capacity_blocks)
    };
    let oldest = endpoint.filter(is_full).and_then(|endpoint| endpoint.oldest);
    Duration::from_millis(time.0.saturating_sub(oldest.unwrap_or(logged.joined_at).0))
}

/// A sighting's endpoint as the replicated index identifies it.
fn endpoint(sighting: &Sighting, log: &ReplicatedIndex) -> Option<Endpoint> {
    let address = sighting.details().endpoint.key.address;
    let &(incarnation, _) = log.endpoints.get(&address)?;
    Some(Endpoint::new(address, incarnation))
}

/// A two-generation cache of when each (endpoint, last block) was last proposed. It covers at least
/// the last [`TOUCHES_MAX`] uses.
#[derive(Debug, Default)]
struct Touches {
    young: Uses,
    old: Uses,
}

type Uses = HashMap<(SocketAddr, BlockHash), Instant, foldhash::fast::RandomState>;

impl Touches {
    /// Whether the last use is at least `interval` ago. If so, records this one.
    fn is_due(&mut self, key: (SocketAddr, BlockHash), interval: Duration, now: Instant) -> bool {
        let last = self.young.get(&key).or_else(|| self.old.get(&key));
        let is_due = last.is_none_or(|&last| now.saturating_duration_since(last) >= interval);
        if is_due {
            self.record(key, now);
        }
        is_due
    }

    fn record(&mut self, key: (SocketAddr, BlockHash), now: Instant) {
        if self.young.len() >= TOUCHES_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, now);
    }
}

#[cfg(test)]
mod tests;
