//! The state that the applier publishes after every entry, and the reuse of index slots that no reader names.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::{Arc, Weak},
};

use arc_swap::{ArcSwap, Guard};
use convoy_prefix_index::{EndpointSlot, Incarnation, IndexReader, Origin, Parameters, Stamp};
use tokio::sync::watch;

use super::{
    Applied, ClusterFacts, IndexedEndpoint, ItemOutcome, LogPosition, Machine, Stopped,
    audit::Checkpoint,
};

/// A machine as readers see it. Replaced as a whole, so that its parts are consistent.
///
/// The index itself changes behind [`PublishedMachine::reader`]: readers may see part of a later entry.
#[derive(Clone, Debug)]
pub struct PublishedMachine {
    pub reader: IndexReader,
    /// The last entry applied. The log's engine may be further: see [`PublishedMachine::stopped`].
    pub applied: Option<LogPosition>,
    /// Logical time.
    pub time: Stamp,
    pub facts: Arc<ClusterFacts>,
    /// How prompts are hashed, and how much the index may hold. Unused until the cluster is formed: see
    /// [`ClusterFacts::cluster`].
    pub parameters: Arc<Parameters>,
    /// Keep this while using a slot from it: a slot is given to another endpoint when no `places` that names it is
    /// left.
    pub places: Arc<IndexedEndpoints>,
    /// The origins that are not retired.
    pub origins: Arc<BTreeSet<Origin>>,
    /// Digests at the latest fixed positions, the newest last.
    pub checkpoints: Arc<[Checkpoint]>,
    /// Set once an entry could not be applied. Nothing is applied after it, until a snapshot replaces the machine.
    pub stopped: Option<Arc<Stopped>>,
}

/// The endpoints of the pool, and their slots in the index.
pub type IndexedEndpoints = BTreeMap<SocketAddr, (Incarnation, IndexedEndpoint)>;

impl PublishedMachine {
    pub(super) fn of(machine: &Machine) -> Self {
        Self {
            reader: machine.reader(),
            applied: machine.applied(),
            time: machine.time(),
            facts: Arc::new(machine.facts().clone()),
            parameters: Arc::new(machine.index().parameters().clone()),
            places: Arc::new(places(machine)),
            origins: Arc::new(machine.origins().map(|(origin, _)| origin).collect()),
            checkpoints: Arc::new([]),
            stopped: None,
        }
    }

    /// The state after another entry. Unchanged parts are shared.
    pub(super) fn after(&self, machine: &Machine, applied: &Applied) -> Self {
        let mut next = self.clone();
        (next.applied, next.time) = (machine.applied(), machine.time());
        if *self.facts != *machine.facts() {
            next.facts = Arc::new(machine.facts().clone());
        }
        if *self.parameters != *machine.index().parameters() {
            next.parameters = Arc::new(machine.index().parameters().clone());
        }
        if applied.outcomes.iter().any(may_move_endpoints) {
            next.places = Arc::new(places(machine));
        }
        if !self.origins.iter().copied().eq(machine.origins().map(|(origin, _)| origin)) {
            next.origins = Arc::new(machine.origins().map(|(origin, _)| origin).collect());
        }
        next
    }
}

/// Reads the published state.
#[derive(Clone, Debug)]
pub struct MachineReader {
    published: Arc<ArcSwap<PublishedMachine>>,
    applied: watch::Receiver<Option<LogPosition>>,
}

impl MachineReader {
    /// The current state, for the duration of a pick. Never waits.
    pub fn load(&self) -> Guard<Arc<PublishedMachine>> {
        self.published.load()
    }

    /// The current state, to be kept.
    pub fn load_full(&self) -> Arc<PublishedMachine> {
        self.published.load_full()
    }

    /// Waits until the entry at `index` is applied. False if the applier ends before.
    pub async fn reached(&self, index: u64) -> bool {
        let mut applied = self.applied.clone();
        let there = |applied: &Option<LogPosition>| applied.is_some_and(|at| index <= at.index);
        applied.wait_for(there).await.is_ok()
    }
}

/// The writer's side of a [`MachineReader`].
#[derive(Debug)]
pub(super) struct Publisher {
    published: Arc<ArcSwap<PublishedMachine>>,
    applied: watch::Sender<Option<LogPosition>>,
    retired: RetiredIndexSlots,
}

impl Publisher {
    pub(super) fn new(first: PublishedMachine) -> (Self, MachineReader) {
        let (applied, changes) = watch::channel(first.applied);
        let published = Arc::new(ArcSwap::from_pointee(first));
        let reading = MachineReader { published: Arc::clone(&published), applied: changes };
        (Self { published, applied, retired: RetiredIndexSlots::default() }, reading)
    }

    pub(super) fn current(&self) -> Guard<Arc<PublishedMachine>> {
        self.published.load()
    }

    /// Publishes the next state of the same machine.
    pub(super) fn publish(&mut self, next: PublishedMachine) {
        let (applied, places) = (next.applied, Arc::clone(&next.places));
        let before = self.published.swap(Arc::new(next));
        if !Arc::ptr_eq(&before.places, &places) {
            self.retired.replaced(&before.places, &places);
        }
        self.applied.send_replace(applied);
    }

    /// Publishes another machine, which has slots of its own.
    pub(super) fn replace(&mut self, first: PublishedMachine) {
        self.retired = RetiredIndexSlots::default();
        let applied = first.applied;
        self.published.store(Arc::new(first));
        self.applied.send_replace(applied);
    }

    /// Releases slots that no reader names any more.
    pub(super) fn release(&mut self, machine: &mut Machine) {
        for slot in self.retired.free() {
            machine.release(slot);
        }
    }
}

/// Slots of endpoints that left, until no reader names them.
#[derive(Debug, Default)]
struct RetiredIndexSlots {
    named: VecDeque<(Weak<IndexedEndpoints>, BTreeSet<EndpointSlot>)>,
}

impl RetiredIndexSlots {
    fn replaced(&mut self, before: &Arc<IndexedEndpoints>, after: &IndexedEndpoints) {
        let slots = |places: &IndexedEndpoints| -> BTreeSet<EndpointSlot> {
            places.values().map(|(_, place)| place.slot).collect()
        };
        let left = slots(before).difference(&slots(after)).copied().collect();
        self.named.push_back((Arc::downgrade(before), left));
    }

    /// The slots that no reader names any more, each once. In order, since an older publication may name a slot that
    /// was given up after it was replaced.
    fn free(&mut self) -> BTreeSet<EndpointSlot> {
        let mut free = BTreeSet::new();
        while self.named.front().is_some_and(|(places, _)| places.strong_count() == 0) {
            free.extend(self.named.pop_front().map(|(_, left)| left).unwrap_or_default());
        }
        free
    }
}

fn places(machine: &Machine) -> IndexedEndpoints {
    let endpoints = machine.endpoints();
    endpoints
        .map(|(endpoint, place)| (endpoint.address(), (endpoint.incarnation(), place)))
        .collect()
}

/// Whether the item may have changed the endpoints' slots.
fn may_move_endpoints(outcome: &ItemOutcome) -> bool {
    match outcome {
        ItemOutcome::Sighted { .. } => false,
        ItemOutcome::Endpoint { .. } | ItemOutcome::Cluster(_) => true,
    }
}
