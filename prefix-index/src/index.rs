//! The index: one writer applies commands, any number of readers query depths.

mod apply;

mod hold;

mod evict;

mod victims;

mod foresee;

mod digest;

mod snapshot;

mod snapshot_room;

mod lookup;

mod heap;

mod store;

mod table;

mod pool;

mod view;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::Arc,
};

use self::{
    heap::{Heap, Leaves},
    store::{HolderLink, PackStep, Store},
    victims::Victims,
    view::RunId,
};
use crate::{
    BlockHash, Command, Endpoint, EndpointSlot, Origin, Outcome, Parameters, Sequence, Stamp,
    sync::Ordering,
};

pub use digest::Digest;
pub use lookup::IndexReader;
pub use snapshot::{HeldChain, Restore, RestoreError, Snapshot, SnapshotChunks};
pub use snapshot_room::SnapshotRoom;

/// The size of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Endpoints in the pool.
    pub endpoints: u64,
    /// (block, endpoint) pairs held.
    pub memberships: u64,
    /// Distinct blocks stored, including those of endpoints that left until they are reclaimed.
    pub blocks: u64,
    /// Runs: sequences of blocks without a branch.
    pub runs: u64,
    /// Total memory: blocks, free space, tables and heaps. Updated every 64 commands.
    pub bytes: u64,
    /// Memberships evicted since this index was made.
    pub evicted: u64,
}

/// What one endpoint holds, and how old its next eviction is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndpointStatistics {
    pub held_blocks: u64,
    pub capacity_blocks: u32,
    /// When the chain that is evicted next was last used; `None` if nothing is held. Compared with
    /// logical time, it shows how long the endpoint keeps unused chains.
    pub oldest: Option<Stamp>,
}

/// The index of prefixes and their holders. The single writer.
///
/// It is a function of the commands applied: indexes that applied the same commands return the same
/// answers and have equal [`Digest`]s.
#[derive(Debug)]
pub struct Index {
    parameters: Parameters,
    store: Store,
    slots: Vec<SlotState>,
    /// Outdated for stale slots.
    victims: Victims,
    /// Slots whose next leaf to evict has changed since the last [`Index::foresee`]; not all, if
    /// there are many.
    next_leaves: Vec<u32>,
    stale: Vec<u32>,
    /// The slot of each endpoint in the pool, in the order of eviction.
    live: BTreeMap<SocketAddr, u32>,
    /// Endpoints that hold more than their capacity.
    over: BTreeSet<SocketAddr>,
    origins: BTreeMap<Origin, Sequence>,
    memberships: u64,
    evicted: u64,
    /// Commands applied; only used to update statistics regularly.
    applied: u64,
    /// Slots of endpoints that left with holdings to reclaim, ordered by the number of blocks.
    gone: BTreeSet<(u64, u32)>,
    /// Slots without holdings that may still be in use elsewhere, the longest unused first.
    idle: VecDeque<u32>,
    /// Free slots: without holdings, and released.
    free: BTreeSet<u32>,
    scratch: hold::CommandScratch,
}

/// The writer's state of a slot.
#[derive(Debug)]
struct SlotState {
    endpoint: Endpoint,
    capacity_blocks: u32,
    memberships: u64,
    /// True while it is in `stale`.
    stale: bool,
    /// True if its endpoint has left and the slot was released.
    released: bool,
    /// The sum of the digests of its marks.
    marks: u64,
    /// Its leaves with their stamps.
    heap: Heap,
    /// Stamps of inner blocks at which a used chain ended.
    pending: BTreeMap<BlockHash, Stamp>,
}

impl SlotState {
    fn new(endpoint: Endpoint, capacity_blocks: u32) -> Self {
        let (heap, pending) = (Heap::default(), BTreeMap::new());
        let (memberships, marks, stale, released) = (0, 0, false, false);
        Self { endpoint, capacity_blocks, memberships, stale, released, marks, heap, pending }
    }

    fn over_capacity(&self) -> bool {
        u64::from(self.capacity_blocks) < self.memberships
    }
}

impl Index {
    /// An index without endpoints. Memory is allocated as it grows.
    pub fn new(parameters: Parameters) -> Self {
        Self {
            parameters,
            store: Store::new(),
            slots: Vec::new(),
            victims: Victims::default(),
            next_leaves: Vec::new(),
            stale: Vec::new(),
            live: BTreeMap::new(),
            over: BTreeSet::new(),
            origins: BTreeMap::new(),
            memberships: 0,
            evicted: 0,
            applied: 0,
            gone: BTreeSet::new(),
            idle: VecDeque::new(),
            free: BTreeSet::new(),
            scratch: hold::CommandScratch::default(),
        }
    }

    /// Applies one command, or refuses it. Total.
    ///
    /// The work is bounded by the blocks in the command and on its chain, those evicted for them,
    /// and constants: [`crate::CATCH_UP_BLOCKS_MAX`] after a limit was lowered.
    pub fn apply(&mut self, command: &Command) -> Outcome {
        self.applied = self.applied.wrapping_add(1);
        let result = self.carry_out(command);
        self.catch_up();
        self.reclaim_some(result);
        self.settle();
        result.unwrap_or_else(Outcome::Refused)
    }

    /// Runs after each change: frees memory and publishes to readers.
    fn settle(&mut self) {
        self.pack();
        self.refresh_slots();
        self.publish_counts();
    }

    /// A handle for queries from any thread.
    pub fn reader(&self) -> IndexReader {
        IndexReader::new(Arc::clone(self.store.shared()))
    }

    /// The current parameters, as last set by [`Command::ParametersChanged`].
    pub fn parameters(&self) -> &Parameters {
        &self.parameters
    }

    /// The slot of `endpoint`; `None` unless this incarnation has joined.
    pub fn slot(&self, endpoint: &Endpoint) -> Option<EndpointSlot> {
        self.live_slot(endpoint).ok().map(EndpointSlot)
    }

    /// The endpoints of the pool, with their slots and capacities in blocks.
    pub fn endpoints(&self) -> impl Iterator<Item = (Endpoint, EndpointSlot, u32)> {
        self.live.values().filter_map(|&slot| {
            let state = self.slots.get(slot as usize)?;
            Some((state.endpoint, EndpointSlot(slot), state.capacity_blocks))
        })
    }

    /// The origins that are not retired, with the highest sequence applied of each, in order.
    pub fn origins(&self) -> impl Iterator<Item = (Origin, Sequence)> {
        self.origins.iter().map(|(&origin, &sequence)| (origin, sequence))
    }

    /// Allows reuse of a slot. Does nothing unless its endpoint has left.
    ///
    /// Call it when the last view that lists the endpoint is dropped: until then a reader could
    /// attribute another endpoint's depth to it. A slot that is never released is reused only when
    /// all 65,536 are used up.
    pub fn release(&mut self, slot: EndpointSlot) {
        let EndpointSlot(slot) = slot;
        if let Some(at) = self.idle.iter().position(|&idle| idle == slot) {
            self.idle.remove(at);
            self.free.insert(slot);
        } else if self.store.shared().is_gone(slot)
            && let Some(state) = self.slots.get_mut(slot as usize)
        {
            // Its endpoint's holdings are still being reclaimed.
            state.released = true;
        }
    }

    fn slot_state(&self, slot: u32) -> &SlotState {
        self.slots.get(slot as usize).expect("slots come from take_slot")
    }

    /// A slot's state, and the access to the store that its heap needs.
    fn slot_and_leaves(&mut self, slot: u32) -> (&mut SlotState, SlotLeaves<'_>) {
        let Self { slots, store, stale, .. } = self;
        let state = slots.get_mut(slot as usize).expect("slots come from take_slot");
        if !state.stale {
            state.stale = true;
            stale.push(slot);
        }
        (state, SlotLeaves { store, slot, known: None })
    }

    fn publish_counts(&self) {
        let counts = &self.store.shared().counts;
        // Not every time, since this visits the heap of every endpoint.
        if self.applied.is_multiple_of(64) {
            counts.bytes.store(self.bytes() as u64, Ordering::Relaxed);
        }
        let all = [
            (&counts.endpoints, self.live.len() as u64),
            (&counts.memberships, self.memberships),
            (&counts.blocks, self.store.blocks()),
            (&counts.runs, self.store.runs()),
            (&counts.evicted, self.evicted),
        ];
        for (count, value) in all {
            count.store(value, Ordering::Relaxed);
        }
    }

    /// Memory, everything counted.
    pub fn bytes(&self) -> usize {
        let slots = self.slots.iter().map(|state| {
            state.heap.bytes() + tree_bytes::<(BlockHash, Stamp)>(state.pending.len())
        });
        let books = [
            self.slots.capacity() * size_of::<SlotState>(),
            self.victims.bytes(),
            (self.stale.capacity() + self.next_leaves.capacity()) * size_of::<u32>(),
            self.idle.capacity() * size_of::<u32>(),
            tree_bytes::<(SocketAddr, u32)>(self.live.len()),
            tree_bytes::<SocketAddr>(self.over.len()),
            tree_bytes::<(Origin, Sequence)>(self.origins.len()),
            tree_bytes::<(u64, u32)>(self.gone.len()),
            tree_bytes::<u32>(self.free.len()),
            self.scratch.bytes(),
        ];
        self.store.bytes() + books.iter().sum::<usize>() + slots.sum::<usize>()
    }

    /// Frees memory of an index that shrank, in a bounded number of steps for each command.
    fn pack(&mut self) {
        let mut work = 0;
        while work < PACK_WORK_MAX {
            work += match self.store.pack_step() {
                PackStep::Nothing => return,
                PackStep::Did(work) => work,
                PackStep::MoveRun(run) => {
                    let to = self.store.copy_run(run);
                    self.rename_leaves(run, to);
                    self.store.leave_run(run, to)
                }
            };
        }
    }
}

/// Memory of a map or set of the standard library: its nodes are at worst half full.
fn tree_bytes<T>(items: usize) -> usize {
    2 * items * size_of::<T>()
}

/// Gives a heap access to the leaves of one slot.
struct SlotLeaves<'index> {
    store: &'index Store,
    slot: u32,
    /// The leaf of a run that was looked up already, to save a search.
    known: Option<(RunId, BlockHash)>,
}

impl Leaves for SlotLeaves<'_> {
    fn name(&self, run: RunId) -> BlockHash {
        if let Some((_, name)) = self.known.filter(|(known, _)| *known == run) {
            return name;
        }
        self.store.leaf(run, self.slot)
    }

    fn moved(&mut self, run: RunId, at: u32) {
        let index = self.store.find_holder(run, self.slot).expect("a leaf has a holder");
        self.store.set_place(run, index, HolderLink::Leaf(at));
    }
}

/// The packing work of one command: visiting an item counts one, moving it counts more. Tests use
/// smaller steps, so that more commands run between them.
const PACK_WORK_MAX: usize = if cfg!(any(loom, feature = "tiny-chunks")) { 1 } else { 512 };
