//! Tests of what is proposed for a sighting, and that sightings are dropped only at the limits. A
//! proposal is shown as "base [new blocks]", where the *base* is the deepest block that the index
//! already has, or 0. A *touch* only refreshes the LRU timestamp of a cached chain.

use std::sync::Arc;

use convoy_picking::endpoints::PoolEndpoint;
use convoy_prefix_index::Incarnation;
use convoy_raft::{
    batch::{Batch, EndpointChange},
    state_machine::{IndexedEndpoints, ItemOutcome, LogPosition, StateMachine},
};
use convoy_runtime::clock;
use convoy_serving::{
    fixture::{blocks, endpoint, parameters},
    prefix::{Chains, IndexSlot, IndexSource, MemoryBudget},
};

use super::*;

/// A Raft state machine with some endpoints, and a queue that proposes to it.
struct Fixture {
    machine: StateMachine,
    endpoints: Vec<Arc<PoolEndpoint>>,
    queue: Queue,
    now: Instant,
    index: u64,
    has_leader: bool,
}

impl Fixture {
    fn new(endpoints: u32) -> Self {
        Self::with_capacity(endpoints, 50)
    }

    fn with_capacity(endpoints: u32, capacity_blocks: u32) -> Self {
        let endpoints = (0..endpoints).map(|slot| endpoint("pod", slot)).collect::<Vec<_>>();
        let queue = Queue::new(Origin { replica: 1, start: 1 });
        let now = clock::now();
        let mut fixture =
            Self { machine: machine(), endpoints, queue, now, index: 0, has_leader: true };
        let joined = fixture.endpoints.iter().map(|endpoint| {
            let endpoint = Endpoint::new(endpoint.key.address, Incarnation(1));
            Item::Endpoint(EndpointChange::Joined { endpoint, replaces: None, capacity_blocks })
        });
        let joined = joined.collect();
        fixture.apply(joined);
        fixture
    }

    fn apply(&mut self, items: Vec<Item>) -> Vec<ItemOutcome> {
        self.index += 1;
        let position = LogPosition { term: 1, leader: 1, index: self.index };
        let batch = Batch { stamp: Stamp(self.index * 1000), items };
        self.machine.apply(position, &batch).unwrap().outcomes
    }

    /// The replicated index as picks and the proposer see it.
    fn log(&self) -> ReplicatedIndex {
        let endpoints: IndexedEndpoints = self
            .machine
            .endpoints()
            .map(|(endpoint, logged)| (endpoint.address(), (endpoint.incarnation(), logged)))
            .collect();
        let slot = |endpoint: &Arc<PoolEndpoint>| {
            let &(_, logged) = endpoints.get(&endpoint.key.address)?;
            Some(IndexSlot { slot: logged.slot, endpoint: Arc::clone(endpoint) })
        };
        let slots = self.endpoints.iter().map(slot).collect();
        let source = IndexSource { reader: self.machine.reader(), slots, reservation: None };
        ReplicatedIndex { source, endpoints: Arc::new(endpoints), scheme: 0 }
    }

    fn sight(&mut self, slot: usize, hashes: &[u64]) {
        self.sight_all(slot, &[hashes.to_vec()]);
    }

    fn sight_all(&mut self, slot: usize, prompts: &[Vec<u64>]) {
        let mut chains = Chains::default();
        for hashes in prompts {
            chains.push(&blocks(hashes.iter().copied()));
        }
        let budget = Arc::new(MemoryBudget::new(usize::MAX));
        let endpoint = &self.endpoints[slot];
        let sighting = Sighting::new(endpoint, &chains, self.now, &budget).unwrap();
        assert_eq!(self.queue.add(sighting), 0);
    }

    fn next(&mut self) -> (ProposedSequences, Vec<Item>) {
        let log = self.log();
        let time = self.machine.time();
        let known = LogView { log: &log, time, has_leader: self.has_leader };
        self.queue.next(known, self.now)
    }

    /// Proposes the waiting sightings and applies them to the log. Returns the proposed items in
    /// short form.
    fn propose(&mut self) -> Vec<String> {
        let (_, items) = self.next();
        let summaries = items.iter().map(summary).collect();
        self.write(items);
        summaries
    }

    /// Applies a proposal to the log, and returns its outcomes to the queue.
    fn write(&mut self, items: Vec<Item>) {
        let mut own = OwnOutcomes::new(self.queue.origin());
        for outcome in self.apply(items) {
            let ItemOutcome::Sighted { sequence, outcome, .. } = outcome else { panic!() };
            own.add(sequence, &outcome);
        }
        drop(self.queue.on_applied(&own));
    }

    fn cached(&self, slot: usize, hashes: &[u64]) -> u32 {
        let log = self.log();
        let mut depths = vec![0; log.source.reader.slots()];
        log.source.reader.depths(&blocks(hashes.iter().copied()), &mut depths);
        depths[log.source.slot(u32::try_from(slot).unwrap()).unwrap().0 as usize]
    }
}

fn machine() -> StateMachine {
    use convoy_raft::{
        batch::{Bootstrapped, INITIAL_VERSION},
        identity::{ClusterId, DiskId, Generation, ReplicaName},
        state_machine::Founder,
    };
    let params = Bootstrapped {
        cluster: ClusterId(1),
        pool: "pool".into(),
        cluster_size: std::num::NonZeroU16::MIN,
        generation: Generation { number: 1, random: 1 },
        hash: parameters(0).hash,
        memberships_max: 1_000_000,
        version: INITIAL_VERSION,
    };
    let founder = Founder {
        id: 1,
        name: ReplicaName::new("epp").unwrap(),
        disk: DiskId(1),
        position: LogPosition { term: 0, leader: 1, index: 0 },
    };
    StateMachine::bootstrapped(&params, founder).unwrap()
}

fn summary(item: &Item) -> String {
    let Item::Sighted(SightingItem { blocks: sighted, .. }) = item else { panic!("{item:?}") };
    match sighted {
        SightedBlocks::Cached { base, hashes } => {
            let hashes: Vec<u64> = hashes.iter().map(|block| block.get()).collect();
            format!("{:?} {hashes:?}", base.map_or(0, BlockHash::get))
        }
        SightedBlocks::Touched { block } => format!("touched {}", block.get()),
    }
}

#[test]
fn only_unknown_blocks_are_proposed() {
    let mut fixture = Fixture::new(2);
    fixture.sight(0, &[1, 2, 3]);
    assert_eq!(fixture.propose(), ["0 [1, 2, 3]"]);
    fixture.sight(0, &[1, 2, 3, 4]);
    assert_eq!(fixture.propose(), ["3 [4]"]);
    fixture.sight(1, &[1, 2, 9]);
    assert_eq!(fixture.propose(), ["2 [9]"]);
    fixture.sight(1, &[1, 2, 3, 4]);
    assert_eq!(fixture.propose(), ["4 []"]);
    assert_eq!([0, 1].map(|slot| fixture.cached(slot, &[1, 2, 3, 4])), [4, 4]);
}

#[test]
fn touches_are_rate_limited() {
    let mut fixture = Fixture::new(1);
    fixture.sight(0, &[1, 2]);
    fixture.propose();
    let mut touches = 0;
    // Entries are a second apart and nothing is evicted, so the residence time keeps growing.
    for _ in 0..64 {
        fixture.now += Duration::from_secs(1);
        fixture.sight(0, &[1, 2]);
        touches += fixture.propose().len();
    }
    assert!((10..=45).contains(&touches), "{touches} times");
}

#[test]
fn sightings_that_failed_to_reach_the_log_are_proposed_again() {
    let mut fixture = Fixture::new(1);
    fixture.sight(0, &[1, 2]);
    fixture.sight(0, &[7]);
    let (in_flight, items) = fixture.next();
    assert_eq!(items.len(), 2);
    assert!(fixture.queue.is_empty());
    fixture.queue.requeue(&in_flight);
    assert_eq!(fixture.propose(), ["0 [1, 2]", "0 [7]"]);
    assert!(fixture.queue.is_empty());
}

#[test]
fn sightings_that_later_ones_overtook_are_proposed_again() {
    let mut fixture = Fixture::new(1);
    fixture.sight(0, &[1, 2]);
    let (lost, first) = fixture.next();
    fixture.sight(0, &[7]);
    let (_, second) = fixture.next();
    fixture.write(second);
    assert!(!fixture.queue.is_empty());
    // The failure of the first proposal is reported late.
    fixture.queue.requeue(&lost);
    let (_, again) = fixture.next();
    assert_eq!(again.iter().map(summary).collect::<Vec<_>>(), ["0 [1, 2]"]);
    // The first proposal arrives after all and is rejected, while its retry is in flight.
    fixture.write(first);
    fixture.write(again);
    assert_eq!((fixture.cached(0, &[1, 2]), fixture.queue.is_empty()), (2, true));
}

#[test]
fn unapplied_sightings_are_proposed_to_the_next_generation() {
    let mut fixture = Fixture::new(1);
    fixture.sight(0, &[1, 2]);
    fixture.propose();
    fixture.sight(0, &[7]);
    let (in_flight, _) = fixture.next();
    let next = Origin { start: 2, ..fixture.queue.origin() };
    fixture.queue.start_over(next);
    let (again, items) = fixture.next();
    assert_eq!((items.len(), fixture.queue.origin()), (1, next));
    fixture.queue.requeue(&in_flight);
    assert!(fixture.queue.is_empty(), "{in_flight:?} failed late, and {again:?} did not");
}

#[test]
fn a_chain_whose_base_was_evicted_is_proposed_again_as_a_whole() {
    let mut fixture = Fixture::new(1);
    fixture.sight(0, &[1, 2, 3]);
    fixture.propose();
    fixture.sight(0, &[1, 2, 3, 4]);
    let (_, items) = fixture.next();
    assert_eq!(items.iter().map(summary).collect::<Vec<_>>(), ["3 [4]"]);
    // Another chain fills the endpoint before this proposal is applied.
    let others: Vec<u64> = (100..150).collect();
    let sighted = SightedBlocks::Cached { base: None, hashes: blocks(others) };
    let endpoint = Endpoint::new(fixture.endpoints[0].key.address, Incarnation(1));
    let (origin, sequence) = (Origin { replica: 2, start: 2 }, Sequence(1));
    let other = SightingItem { origin, sequence, endpoint, age_ms: 0, blocks: sighted };
    fixture.apply(vec![Item::Sighted(other)]);
    let outcomes = fixture.apply(items);
    let ItemOutcome::Sighted { sequence, outcome, .. } = &outcomes[0] else { panic!() };
    assert_eq!(*outcome, Outcome::Refused(Refusal::MissingBase));
    let mut own = OwnOutcomes::new(fixture.queue.origin());
    own.add(*sequence, outcome);
    drop(fixture.queue.on_applied(&own));
    assert_eq!(fixture.propose(), ["0 [1, 2, 3, 4]"]);
    assert!(fixture.queue.is_empty());
}

/// Proposes until nothing waits. Returns the size of each entry in bytes.
fn entry_sizes(fixture: &mut Fixture) -> Vec<usize> {
    let mut sizes = Vec::new();
    while !fixture.queue.is_empty() {
        let batch = Batch { items: fixture.next().1, ..Batch::default() };
        sizes.push(batch.encode().unwrap().len());
        fixture.write(batch.items);
        assert!(sizes.len() < 10, "the proposals do not end");
    }
    sizes
}

#[test]
fn a_request_larger_than_an_entry_is_continued_in_later_ones() {
    let mut fixture = Fixture::with_capacity(1, 100_000);
    let prompts: Vec<Vec<u64>> =
        (1..=20).map(|prompt| (1..=3000).map(|block| prompt * 10_000 + block).collect()).collect();
    fixture.sight(0, &[7]);
    fixture.sight_all(0, &prompts);
    assert_eq!(fixture.propose(), ["0 [7]"], "the other has an entry of its own");
    assert_eq!(entry_sizes(&mut fixture).len(), 2);
    assert!(prompts.iter().all(|hashes| fixture.cached(0, hashes) == 3000));
}

#[test]
fn a_request_that_fits_neither_an_entry_nor_the_cache_is_given_up() {
    let mut fixture = Fixture::with_capacity(1, 3000);
    let prompts: Vec<Vec<u64>> =
        (1..=20).map(|prompt| (1..=3000).map(|block| prompt * 10_000 + block).collect()).collect();
    fixture.sight_all(0, &prompts);
    assert_eq!(entry_sizes(&mut fixture).len(), usize::from(CONTINUATIONS_MAX) + 1);
}

#[test]
fn millions_of_tokens_are_replicated_whole_and_later_turns_as_deltas() {
    // A million tokens, and four million.
    for first_turn in [15_625, 65_000] {
        let mut fixture = Fixture::with_capacity(1, 100_000);
        for turn in 0..3 {
            let blocks: u32 = first_turn + 10 * turn;
            let chain: Vec<u64> = (1..=blocks.into()).collect();
            fixture.sight(0, &chain);
            let bytes: usize = entry_sizes(&mut fixture).iter().sum();
            assert_eq!(fixture.cached(0, &chain), blocks);
            let new_blocks = if turn == 0 { chain.len() } else { 10 };
            assert!(bytes < 8 * new_blocks + 2048, "{bytes} bytes for {new_blocks} blocks");
        }
    }
}

#[test]
fn sightings_rejected_during_eviction_are_proposed_again() {
    let mut fixture = Fixture::with_capacity(2, 30_000);
    for hashes in [1..=8000, 10_001..=18_000, 20_001..=28_000] {
        fixture.sight(0, &hashes.collect::<Vec<u64>>());
        fixture.propose();
    }
    let endpoint = Endpoint::new(fixture.endpoints[0].key.address, Incarnation(1));
    let shrinks = EndpointChange::CapacityChanged { endpoint, capacity_blocks: 10 };
    fixture.apply(vec![Item::Endpoint(shrinks)]);
    // Three chains of one request, which is retried once however many of them are rejected.
    fixture.sight_all(1, &[vec![1_000_001], vec![1_000_002], vec![1_000_003]]);
    let mut entries = 0;
    while !fixture.queue.is_empty() {
        assert!(fixture.propose().len() <= 3);
        entries += 1;
    }
    assert!((2..=6).contains(&entries), "{entries} entries");
    assert_eq!(fixture.cached(1, &[1_000_001]), 1);
}

#[test]
fn sightings_wait_for_their_endpoint_to_join_and_not_for_ever() {
    let mut fixture = Fixture::new(1);
    fixture.endpoints.push(endpoint("late", 1));
    fixture.sight(1, &[1]);
    fixture.sight(0, &[1]);
    assert_eq!(fixture.propose(), ["0 [1]"]);
    assert!(!fixture.queue.is_empty());
    fixture.now += JOIN_TIMEOUT;
    assert_eq!(fixture.propose(), Vec::<String>::new());
    assert!(fixture.queue.is_empty());
}

#[test]
fn sightings_older_than_the_log_also_wait_for_their_endpoint() {
    let mut fixture = Fixture::new(0);
    fixture.endpoints.push(endpoint("late", 0));
    fixture.sight(0, &[1]);
    fixture.now += 6 * JOIN_TIMEOUT;
    assert!(fixture.propose().is_empty());
    assert!(!fixture.queue.is_empty());
}

#[test]
fn the_time_without_a_leader_does_not_count_for_an_endpoint_that_has_to_join() {
    let mut fixture = Fixture::new(0);
    fixture.endpoints.push(endpoint("late", 0));
    fixture.has_leader = false;
    fixture.sight(0, &[1]);
    for _ in 0..3 {
        assert!(fixture.propose().is_empty());
        fixture.now += JOIN_TIMEOUT;
    }
    fixture.has_leader = true;
    assert!(fixture.propose().is_empty() && !fixture.queue.is_empty());
    fixture.now += JOIN_TIMEOUT;
    assert!(fixture.propose().is_empty() && fixture.queue.is_empty());
}

#[test]
fn a_backlog_is_proposed_newest_first() {
    let mut fixture = Fixture::new(1);
    for name in 1..=2000 {
        fixture.sight(0, &[name]);
    }
    assert_eq!(fixture.propose()[0], "0 [2000]");
    while !fixture.queue.is_empty() {
        fixture.propose();
    }
    assert!(fixture.queue.in_flight.is_empty());
}
