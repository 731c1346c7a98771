//! Finds blocks by their hash: an open-addressed hash table that grows and shrinks one segment at a
//! time.
//!
//! A slot has a block's position and six bits of its hash; the hash itself is in the cell. Slots
//! are grouped in lines of one cache line, lines in segments of 896 slots, and a directory maps the
//! first bits of a hash to its segment (extendible hashing: Fagin et al., 1979). A full segment is
//! split, two sparse ones are merged; no step moves more than 896 entries.
//!
//! Hashes are distributed over the directory unevenly on purpose, with a density that halves from
//! one end to the other. So segments become full one after another instead of all at once, and the
//! table is about 65 % full at any size (spiral storage: Martin, 1979).

mod line;

mod arenas;

mod batch;

mod writer;

mod fill;

pub(super) use arenas::Arenas;
pub(super) use batch::{READY, READY_SHORT, warm_names};
use line::LineMatch;
pub(super) use writer::TableWriter;

use super::view::{ArenaView, CellId, SEGMENT_LINES, TableLine};
use crate::{BlockHash, sync::Ordering};

/// A block's position: its cell and, in the last two bits, its place in the cell, 1 to 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BlockPosition(u32);

const POSITION_BITS: u32 = 28;

impl BlockPosition {
    pub(super) fn new(cell: CellId, at: usize) -> Self {
        debug_assert!(cell < 1 << (POSITION_BITS - 2), "cell {cell} has a place in a slot");
        #[expect(clippy::cast_possible_truncation, reason = "at most 3")]
        Self(cell << 2 | (at as u32 + 1))
    }

    pub(super) fn cell(self) -> CellId {
        self.0 >> 2
    }

    /// The index of the block in its cell.
    pub(super) fn at(self) -> usize {
        (self.0 as usize & 3).saturating_sub(1)
    }
}

/// The mixed bits of a hash, which determine its place in the table.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HashHome(u64);

#[expect(clippy::cast_possible_truncation, reason = "takes bits apart")]
impl HashHome {
    #[inline]
    pub(super) fn of(hash: BlockHash) -> Self {
        Self(mix(hash.get()))
    }

    /// The first bits are the index in the directory, which determines the segment.
    #[inline]
    fn prefix(self) -> u32 {
        skew((self.0 >> 32) as u32)
    }

    #[inline]
    fn line(self) -> usize {
        self.0 as usize % SEGMENT_LINES
    }

    /// Four bits for the line's head, not all zero.
    #[inline]
    fn hint(self) -> u64 {
        (self.0 >> 8 & 15).max(1)
    }

    /// Two bits for the slot.
    #[inline]
    fn tag(self) -> u32 {
        (self.0 >> 12) as u32 & 3
    }

    #[inline]
    fn directory_index(self, directory: usize) -> usize {
        ((u64::from(self.prefix()) * directory as u64) >> 32) as usize
    }
}

/// A bijection that spreads hashes which are not random, as tests use them.
///
/// Source: the finalizer of `SplitMix64`, Steele et al., 2014.
#[inline]
fn mix(hash: u64) -> u64 {
    let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

/// Maps 32 bits monotonically to 32 bits: approximately `2^x - 1` for `x` from 0 to 1.
#[inline]
fn skew(uniform: u32) -> u32 {
    let x = u64::from(uniform);
    ((x * (0xa800_0000 + ((x * 0x5800_0000) >> 32))) >> 32) as u32
}

/// The bit of a directory entry for a segment that has overflowed; the rest is its number.
const OVERFLOWED: u32 = 1 << 31;

impl ArenaView {
    /// The position of the block with this name.
    #[inline]
    pub(super) fn find(&self, hash: BlockHash) -> Option<BlockPosition> {
        let home = HashHome::of(hash);
        let entry = self.directory.get(home.directory_index(self.directory.len()))?;
        let entry = entry.load(Ordering::Acquire);
        let segment = entry & !OVERFLOWED;
        let found = self.find_in(segment, hash, home);
        if found.is_none() && entry & OVERFLOWED != 0 {
            return self.find_in_overflow(segment, hash, home);
        }
        found
    }

    /// The positions of the blocks with these names.
    ///
    /// Does each step for all names, without branches that depend on a load, so that the loads of a
    /// step run in parallel.
    #[inline]
    pub(super) fn find_many<const PROBES: usize>(
        &self,
        names: [Option<BlockHash>; PROBES],
    ) -> [Option<BlockPosition>; PROBES] {
        // Loops instead of `map`, because the compiler unrolls these.
        let mut candidates = [LineMatch::default(); PROBES];
        let mut entries = 0;
        for (name, candidate) in names.iter().zip(&mut candidates) {
            let Some(name) = name else { continue };
            let home = HashHome::of(*name);
            let entry = self.entry_of(home);
            entries |= entry;
            if let Some(line) = self.line_of(entry, home) {
                *candidate = line.look(home);
            }
        }
        // If so, a name may be in the next segment, though its line decides.
        let overflowed = entries & OVERFLOWED != 0;
        let mut blocks = [[0; 2]; PROBES];
        for (candidate, blocks) in candidates.iter().zip(&mut blocks) {
            *blocks = candidate.two.map(|position| self.name_at(position));
        }
        let mut found = [None; PROBES];
        for (((name, candidate), blocks), found) in
            names.iter().zip(&candidates).zip(&blocks).zip(&mut found)
        {
            let Some(name) = name else { continue };
            *found = candidate.choose(*blocks, *name);
            if found.is_none() && (overflowed || !candidate.decides) {
                *found = self.find(*name);
            }
        }
        found
    }

    /// The directory entry of a name; zero, which is no segment, if there is none.
    #[inline]
    fn entry_of(&self, home: HashHome) -> u32 {
        let entry = self.directory.get(home.directory_index(self.directory.len()));
        entry.map_or(0, |entry| entry.load(Ordering::Acquire))
    }

    #[inline]
    fn line_of(&self, entry: u32, home: HashHome) -> Option<&TableLine> {
        self.segments.get(entry & !OVERFLOWED)?.lines.get(home.line())
    }

    /// What is stored at `position`; zero for nothing.
    #[inline]
    fn name_at(&self, position: BlockPosition) -> u64 {
        let block = self.cells.get(position.cell()).and_then(|cell| cell.blocks.get(position.at()));
        block.map_or(0, |block| block.load(Ordering::Acquire))
    }

    #[inline]
    fn find_in(&self, segment: u32, hash: BlockHash, home: HashHome) -> Option<BlockPosition> {
        let segment = self.segments.get(segment)?;
        for step in 0..SEGMENT_LINES {
            let line = segment.lines.get((home.line() + step) % SEGMENT_LINES)?;
            match line.find(home, |position| self.holds(position, hash)) {
                Ok((_, position)) => return Some(position),
                Err(true) => {}
                Err(false) => return None,
            }
        }
        None
    }

    #[cold]
    fn find_in_overflow(
        &self,
        first: u32,
        hash: BlockHash,
        home: HashHome,
    ) -> Option<BlockPosition> {
        let mut segment = first;
        // No chain of segments is longer than the table; a reader of a chain that changes gives up.
        for _ in 0..self.segments.chunks() * 64 {
            segment = self.overflows.get(segment)?.load(Ordering::Acquire);
            if segment == 0 {
                return None;
            }
            if let Some(found) = self.find_in(segment, hash, home) {
                return Some(found);
            }
        }
        None
    }

    /// True while the block at `position` has this name.
    #[inline]
    pub(super) fn holds(&self, position: BlockPosition, hash: BlockHash) -> bool {
        self.name_at(position) == hash.get()
    }
}
