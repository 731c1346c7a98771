//! What the index of an older generation holds and a newer one may lack, as batches that the newer one can take.
//!
//! The older log says only since when the two differ. Its entries would not do: some are gone into a snapshot, and a
//! sighting names only the blocks after a base, which the newer index may have forgotten.

use std::io;

use convoy_prefix_index::{HeldChain, Origin, Sequence, Stamp};
use openraft::storage::RaftLogStorage;

use super::older_log::OlderLog;
use crate::{
    batch::{
        Batch, BatchBuilder, EndpointChange, HELD_HASHES_MAX, Item, ItemRefused, SightedBlocks,
        SightingItem,
    },
    machine::{Applier, LogPosition, Machine, Threads},
    types::Types,
};

/// Blocks that are taken over, those that were used last. They are 16 MiB of entries, which a replica waits for before it
/// joins, and the caches of some hundred engines.
const BLOCKS_MAX: usize = 2 << 20;

/// The state of a generation that is given up.
pub(super) struct OlderIndex<L> {
    pub(super) applier: Applier,
    pub(super) log: L,
    /// The last entry of its log that the newer generation has taken over.
    pub(super) common: Option<u64>,
}

impl<L: RaftLogStorage<Types>> OlderIndex<L> {
    /// The batches to propose, as sightings of `origin`. Copies the index, unless nothing is missing.
    pub(super) async fn missing(self, origin: Origin, threads: Threads) -> io::Result<Vec<Batch>> {
        let Self { applier, log, common } = self;
        let applied = applier.reading().load().applied.map_or(0, |applied| applied.index);
        let log = OlderLog::read(log, common.map_or(applied, |common| common.min(applied))).await;
        let fork = common.filter(|&common| applied <= common || log.reaches_back_to(common));
        let since = fork.map_or(Some(Stamp::default()), |fork| first_sighting(log.after(fork)));
        let Some(since) = since else { return Ok(Vec::new()) };
        let mut machine = applier.copy().await?;
        let restarts = log.after(fork.unwrap_or(0)).flat_map(|batch| &batch.items);
        let restarts = restarts.filter(|item| matches!(item, Item::Endpoint(_)));
        let restarts: Vec<_> = restarts.cloned().collect();
        let listing = move || {
            catch_up(&mut machine, &log)?;
            let items = endpoints(&machine).chain(restarts);
            Ok(in_batches(items.chain(sightings(&machine, since, origin))))
        };
        threads.run_io(listing).await
    }
}

/// When the earliest sighting in `batches` was made.
fn first_sighting<'b>(batches: impl Iterator<Item = &'b Batch>) -> Option<Stamp> {
    let times = batches.flat_map(|batch| {
        batch.items.iter().filter_map(|item| match item {
            Item::Sighted(sighted) => Some(batch.stamp.0.saturating_sub(sighted.age_ms.into())),
            Item::Endpoint(_) | Item::Cluster(_) => None,
        })
    });
    times.min().map(Stamp)
}

/// Applies the entries that the machine lacks, committed or not. Its positions mean nothing afterwards.
fn catch_up(machine: &mut Machine, log: &OlderLog) -> io::Result<()> {
    let Some(applied) = machine.applied() else { return Ok(()) };
    for (index, batch) in (applied.index + 1..).zip(log.after(applied.index)) {
        machine.apply(LogPosition { index, ..applied }, batch).map_err(io::Error::other)?;
    }
    Ok(())
}

/// The leader of a log that has just begun may not have proposed its pool, and sightings of other endpoints are refused.
fn endpoints(machine: &Machine) -> impl Iterator<Item = Item> {
    machine.endpoints().map(|(endpoint, place)| {
        let capacity_blocks = place.capacity_blocks;
        Item::Endpoint(EndpointChange::Joined { endpoint, replaces: None, capacity_blocks })
    })
}

/// The chains that were used at `since` or later, the latest first.
fn sightings(machine: &Machine, since: Stamp, origin: Origin) -> Vec<Item> {
    let (snapshot, mut items, mut blocks) = (machine.index().snapshot(), Vec::new(), 0);
    for HeldChain { endpoint, stamp, mut base, hashes } in snapshot.chains() {
        blocks += hashes.len();
        if stamp < since || BLOCKS_MAX < blocks {
            break;
        }
        let age_ms = u32::try_from(machine.time().0.saturating_sub(stamp.0)).unwrap_or(u32::MAX);
        for piece in hashes.chunks(HELD_HASHES_MAX) {
            let sequence = Sequence(items.len() as u64 + 1);
            let seen = SightedBlocks::Held { base, hashes: piece.to_vec() };
            items.push(Item::Sighted(SightingItem { origin, sequence, endpoint, age_ms, seen }));
            base = piece.last().copied();
        }
    }
    items
}

/// As few batches as hold `items`, in their order.
fn in_batches(items: impl Iterator<Item = Item>) -> Vec<Batch> {
    let (mut batches, mut builder, unstamped) =
        (Vec::new(), BatchBuilder::default(), Stamp::default());
    for mut item in items {
        // None is too large, since chains are cut.
        while let Err(ItemRefused::Full(refused)) = builder.push(item, unstamped) {
            batches.push(builder.finish(unstamped));
            item = *refused;
        }
    }
    batches.push(builder.finish(unstamped));
    batches
}
