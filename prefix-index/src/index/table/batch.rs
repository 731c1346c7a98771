//! Batched operations for the writer. A core looks only some hundred instructions ahead for the
//! next load, so loops that wait for memory do nothing else. Rare cases are handled separately
//! afterwards.

use std::hint::black_box;

use super::{
    ArenaView, Arenas, BlockPosition, HashHome, LineMatch, OVERFLOWED, TableLine, TableWriter,
    writer::{MERGE_EVERY, SPLIT_ABOVE},
};
use crate::{
    BlockHash,
    index::view::{SEGMENT_LINES, Segment},
};

/// The number of blocks that are looked up, added or removed together.
pub(in crate::index) const READY: usize = 32;

/// The same for small batches, since initialising a large one takes time.
pub(in crate::index) const READY_SHORT: usize = 4;

impl ArenaView {
    /// The positions of the blocks with these names, for the first `NAMES`.
    ///
    /// In three steps, the loads for all names run in parallel: of lines, of the next lines where
    /// the first does not decide, and of the blocks that may match.
    pub(in crate::index) fn find_batch<const NAMES: usize>(
        &self,
        names: &[BlockHash],
    ) -> [Option<BlockPosition>; NAMES] {
        const { assert!(NAMES <= 64, "a bit for each") };
        let spots = self.spots::<NAMES>(names.iter().copied());
        let mut candidates = [LineMatch::default(); NAMES];
        let (mut some, mut open) = (0u64, 0u64);
        for (at, (spot, candidate)) in spots.iter().zip(&mut candidates).enumerate() {
            let Some(line) = spot.line() else { continue };
            *candidate = line.look(spot.home);
            some |= u64::from(candidate.is_some()) << at;
            open |= u64::from(!candidate.decides || spot.is_overflowed()) << at;
        }
        warm(bits(open).filter_map(|at| spots.get(at)?.next_line()));
        let blocks = |at: usize| {
            let two = candidates.get(at).map_or([BlockPosition(0); 2], |candidate| candidate.two);
            two.map(|position| self.name_at(position))
        };
        black_box(bits(some).flat_map(blocks).fold(0, |loaded, name| loaded | name));
        let mut found = [None; NAMES];
        for at in bits(some) {
            if let (Some(candidate), Some(name)) = (candidates.get(at), names.get(at))
                && let Some(found) = found.get_mut(at)
            {
                *found = candidate.choose(blocks(at), *name);
            }
        }
        for at in bits(open) {
            if let (Some(name), Some(found @ None)) = (names.get(at), found.get_mut(at)) {
                *found = self.find(*name);
            }
        }
        found
    }

    /// The places of the first `NAMES` of these names. Their lines are in the cache when this
    /// returns.
    #[inline]
    fn spots<const NAMES: usize>(
        &self,
        names: impl Iterator<Item = BlockHash>,
    ) -> [Spot<'_>; NAMES] {
        let mut spots = [Spot::default(); NAMES];
        for (name, spot) in names.zip(&mut spots) {
            let home = HashHome::of(name);
            let entry = self.entry_of(home);
            *spot = Spot { home, entry, segment: self.segments.get(entry & !OVERFLOWED) };
        }
        warm(spots.iter().filter_map(Spot::line));
        spots
    }
}

/// The numbers of the bits that are set.
fn bits(mut set: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let first = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(first)
    })
}

/// Prefetches the lines of these names, for the first [`READY`].
pub(in crate::index) fn warm_names(view: &ArenaView, names: &[BlockHash]) {
    view.spots::<READY>(names.iter().copied());
}

impl TableWriter {
    /// Adds blocks that are not in the table: the first [`READY`] of these.
    pub(in crate::index) fn insert_batch(
        &mut self,
        arenas: &mut Arenas,
        blocks: &[(BlockHash, BlockPosition)],
    ) {
        if blocks.len() <= READY_SHORT {
            self.each::<READY_SHORT>(arenas, blocks, Self::insert_here, Self::insert);
        } else {
            self.each::<READY>(arenas, blocks, Self::insert_here, Self::insert);
        }
    }

    /// Removes blocks that are in the table: the first [`READY`] of these.
    pub(in crate::index) fn remove_batch(
        &mut self,
        arenas: &mut Arenas,
        blocks: &[(BlockHash, BlockPosition)],
    ) {
        if blocks.len() <= READY_SHORT {
            self.each::<READY_SHORT>(arenas, blocks, Self::remove_here, Self::remove);
        } else {
            self.each::<READY>(arenas, blocks, Self::remove_here, Self::remove);
        }
    }

    /// Changes only the lines of the blocks where that is enough; calls `otherwise` for the rest.
    #[inline]
    fn each<const NAMES: usize>(
        &mut self,
        arenas: &mut Arenas,
        blocks: &[(BlockHash, BlockPosition)],
        change: impl Fn(&mut Self, &Spot<'_>, BlockPosition) -> bool,
        otherwise: impl Fn(&mut Self, &mut Arenas, HashHome, BlockPosition),
    ) {
        let spots = arenas.view.spots::<NAMES>(blocks.iter().map(|&(name, _)| name));
        let mut open = 0u64;
        for (at, (spot, &(_, position))) in spots.iter().zip(blocks).enumerate() {
            open |= u64::from(!change(self, spot, position)) << at;
        }
        for &(name, position) in bits(open).filter_map(|at| blocks.get(at)) {
            otherwise(self, arenas, HashHome::of(name), position);
        }
    }

    /// Adds a block to its own line, if nothing else has to change.
    #[inline]
    fn insert_here(&mut self, spot: &Spot<'_>, position: BlockPosition) -> bool {
        let entries = self.entries.get_mut(spot.segment() as usize);
        let Some((entries, line)) = entries.zip(spot.line()) else { return false };
        let fits = *entries < SPLIT_ABOVE && line.put(spot.home, position, 0);
        *entries += u16::from(fits);
        fits
    }

    /// Removes a block from its own line, if nothing else has to change.
    #[inline]
    fn remove_here(&mut self, spot: &Spot<'_>, position: BlockPosition) -> bool {
        let entries = self.entries.get_mut(spot.segment() as usize);
        let Some((entries, line)) = entries.zip(spot.line()) else { return false };
        let may_merge = *entries % MERGE_EVERY == 1;
        if may_merge || line.is_passed() {
            return false;
        }
        let Ok((at, _)) = line.find(spot.home, |found| found == position) else { return false };
        line.take_out(at);
        *entries -= 1;
        true
    }
}

/// The place of a name in the table.
#[derive(Clone, Copy, Debug, Default)]
struct Spot<'view> {
    home: HashHome,
    /// Its directory entry.
    entry: u32,
    segment: Option<&'view Segment>,
}

impl<'view> Spot<'view> {
    /// True if the name may be in a further segment.
    #[inline]
    fn is_overflowed(&self) -> bool {
        self.entry & OVERFLOWED != 0
    }

    fn segment(&self) -> u32 {
        self.entry & !OVERFLOWED
    }

    #[inline]
    fn line(&self) -> Option<&'view TableLine> {
        self.segment?.lines.get(self.home.line())
    }

    #[inline]
    fn next_line(&self) -> Option<&'view TableLine> {
        self.segment?.lines.get((self.home.line() + 1) % SEGMENT_LINES)
    }
}

/// Loads these lines in parallel.
#[inline]
fn warm<'view>(lines: impl Iterator<Item = &'view TableLine>) {
    black_box(lines.fold(0, |loaded, line| loaded | line.warm()));
}
