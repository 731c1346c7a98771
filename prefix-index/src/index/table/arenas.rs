//! The writer's access to the arenas, and to the entries of the table.

use std::sync::Arc;

use super::{
    super::view::{ArenaView, SEGMENT_LINES, Segment, SharedIndex, TableLine},
    BlockPosition, HashHome, OVERFLOWED,
    line::FAR,
};
use crate::{
    BlockHash,
    sync::{AtomicU32, Ordering, fence},
};

impl Segment {
    /// Adds a block to the first line with room.
    pub(super) fn put(&self, home: HashHome, position: BlockPosition) {
        if !self.lines.get(home.line()).is_some_and(|line| line.put(home, position, 0)) {
            self.put_beyond(home, position);
        }
    }

    fn put_beyond(&self, home: HashHome, position: BlockPosition) {
        for (passed, line) in self.lines_from(home.line()).enumerate() {
            if line.put(home, position, passed) {
                return;
            }
            line.pass(true);
        }
        debug_assert!(false, "a segment is split before it is full");
    }

    /// Removes a block. Returns its line; `None` if it is not in this segment.
    pub(super) fn take_out(&self, home: HashHome, position: BlockPosition) -> Option<usize> {
        let first = self.lines.get(home.line())?;
        if let Ok((at, _)) = first.find(home, |found| found == position) {
            first.take_out(at);
            return Some(home.line());
        }
        let (passed, line, at) = self.find_slot(home, position)?;
        line.take_out(at);
        self.lines_from(home.line()).take(passed).for_each(|line| line.pass(false));
        Some((home.line() + passed) % SEGMENT_LINES)
    }

    /// Moves an entry back that passed a line, which has room now. Returns the line that it was in.
    ///
    /// One that passed three or more lines stays, since their number is not stored.
    pub(super) fn pull_back(&self, to: usize) -> Option<usize> {
        for (between, from) in (1..FAR).zip(self.lines_from(to + 1)).take(SEGMENT_LINES - 1) {
            let mut entries = from.entries().filter_map(|(at, entry)| {
                let passed = entry.passed()?.checked_sub(between)?;
                Some((at, entry, passed))
            });
            if let Some((slot, entry, passed)) = entries.next() {
                self.lines.get(to % SEGMENT_LINES)?.enter(entry, passed);
                from.take_out(slot);
                self.lines_from(to).take(between).for_each(|line| line.pass(false));
                return Some((to + between) % SEGMENT_LINES);
            }
            if !from.is_passed() {
                return None;
            }
        }
        None
    }

    /// The number of lines that the entry passed, its line, and its slot there.
    fn find_slot(
        &self,
        home: HashHome,
        position: BlockPosition,
    ) -> Option<(usize, &TableLine, usize)> {
        for (passed, line) in self.lines_from(home.line()).enumerate() {
            match line.find(home, |found| found == position) {
                Ok((at, _)) => return Some((passed, line, at)),
                Err(true) => {}
                Err(false) => return None,
            }
        }
        None
    }

    pub(super) fn is_passed(&self, line: usize) -> bool {
        self.lines.get(line).is_some_and(TableLine::is_passed)
    }

    /// All lines, from this one on.
    fn lines_from(&self, first: usize) -> impl Iterator<Item = &TableLine> {
        let (before, after) = self.lines.split_at(first % SEGMENT_LINES);
        after.iter().chain(before)
    }
}

/// The writer's view, and the one that readers load.
#[derive(Debug)]
pub(in crate::index) struct Arenas {
    pub(in crate::index) view: Arc<ArenaView>,
    pub(in crate::index) shared: Arc<SharedIndex>,
}

impl Arenas {
    pub(in crate::index) fn change_view(&mut self, change: impl FnOnce(&mut ArenaView)) {
        let mut view = ArenaView::clone(&self.view);
        change(&mut view);
        self.view = Arc::new(view);
        self.shared.view.store(Arc::clone(&self.view));
    }

    pub(super) fn segment(&self, segment: u32) -> &Segment {
        self.view.segments.get(segment).expect("segments are taken before they are used")
    }

    pub(super) fn overflow(&self, segment: u32) -> &AtomicU32 {
        self.view.overflows.get(segment).expect("overflows are as many as segments")
    }

    /// Updates the table after a block moved to another cell.
    pub(in crate::index) fn relocate(
        &self,
        hash: BlockHash,
        from: BlockPosition,
        to: BlockPosition,
    ) {
        let home = HashHome::of(hash);
        let mut segment = self.segment_of(home);
        loop {
            if let Some((_, line, at)) = self.segment(segment).find_slot(home, from) {
                line.relocate(at, to);
                return;
            }
            segment = self.overflow(segment).load(Ordering::Relaxed);
            if segment == 0 {
                debug_assert!(false, "the block was in the table");
                return;
            }
        }
    }

    pub(super) fn segment_of(&self, home: HashHome) -> u32 {
        let directory = &self.view.directory;
        let entry = directory.get(home.directory_index(directory.len()));
        entry.map_or(0, |entry| entry.load(Ordering::Relaxed) & !OVERFLOWED)
    }

    pub(super) fn set_directory(&mut self, directory: Arc<[AtomicU32]>) {
        // A reader may still use the old directory, which is no longer updated.
        self.begin_move();
        self.change_view(|view| view.directory = directory);
        self.end_move();
    }

    /// The place in the table of the block at `position`.
    pub(super) fn home(&self, position: BlockPosition) -> HashHome {
        let hash = BlockHash::new(self.view.name_at(position));
        HashHome::of(hash.expect("a slot names a block until it is emptied"))
    }

    pub(in crate::index) fn begin_move(&self) {
        let moves = self.shared.moves.load(Ordering::Relaxed);
        self.shared.moves.store(moves + 1, Ordering::Relaxed);
        fence(Ordering::Release);
    }

    pub(in crate::index) fn end_move(&self) {
        let moves = self.shared.moves.load(Ordering::Relaxed);
        self.shared.moves.store(moves + 1, Ordering::Release);
    }
}
