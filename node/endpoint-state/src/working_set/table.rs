//! An endpoint's leases, sorted by their fingerprints like the suffixes of a suffix array.
//!
//! Each entry has the length of its longest common prefix (LCP) with the one before it. The LCP of
//! any two entries is the minimum over those between them, so one pass counts the tokens of a set
//! of prompts with shared prefixes counted once, and a prompt's best matches are its neighbours.
//! The cost does not depend on the length of the prompts. A table is immutable, and is copied when
//! it gains a lease.

use std::sync::Arc;

use super::{
    Fingerprint, LEASE_MAX,
    lease::{GHOST_MS, Lease},
    millis,
};

/// The limit of leases that were used within the longest lease time. It bounds the time that a
/// flood of requests can spend here.
pub(super) const LEASES_MAX: usize = 512;

/// The limit of older leases.
const GHOSTS_MAX: usize = 128;

/// How many of a prompt's neighbours are searched for an earlier turn. Several are needed only for
/// a conversation that has forked.
const SEARCHED_MAX: usize = 8;

/// A peer's lease whose response ended less than this long ago is as new as a running one.
const GOSSIP_DELAY_MS: i64 = 1000;

#[derive(Clone, Debug, Default)]
pub(super) struct LeaseTable {
    entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    lease: Arc<Lease>,
    /// The marks in common with the previous entry.
    common_marks: usize,
}

/// A lease whose prompt begins like another prompt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Neighbour<'a> {
    pub(super) lease: &'a Lease,
    common_marks: usize,
}

impl Neighbour<'_> {
    pub(super) fn shared_tokens(self, prompt: &Fingerprint) -> u32 {
        prompt.shared_tokens(&self.lease.prompt, self.common_marks)
    }

    /// Whether the other prompt repeats all of this lease's.
    pub(super) fn is_extended(self) -> bool {
        self.common_marks == self.lease.prompt.marks.len()
    }
}

impl LeaseTable {
    pub(super) fn leases(&self) -> impl Iterator<Item = &Arc<Lease>> {
        self.entries.iter().map(|entry| &entry.lease)
    }

    /// The tokens of the leases that `counts` selects, with shared prefixes counted once.
    pub(super) fn tokens(&self, counts: impl Fn(&Lease) -> bool) -> u64 {
        let (mut tokens, mut previous, mut common_marks) = (0, None::<&Fingerprint>, 0);
        for entry in &self.entries {
            common_marks = entry.common_marks.min(common_marks);
            if counts(&entry.lease) {
                let prompt = &*entry.lease.prompt;
                let shared = previous.map_or(0, |it| prompt.shared_tokens(it, common_marks));
                tokens += u64::from(prompt.tokens() - shared);
                (previous, common_marks) = (Some(prompt), usize::MAX);
            }
        }
        tokens
    }

    /// The leases that share a prefix with `prompt`, the longest prefix first.
    pub(super) fn neighbours<'a>(
        &'a self,
        prompt: &'a Fingerprint,
    ) -> impl Iterator<Item = Neighbour<'a>> {
        let (before, after) = self.entries.split_at(self.position(prompt));
        let neighbour = |entry: &'a Entry| Neighbour {
            lease: &entry.lease,
            common_marks: entry.lease.prompt.common_marks(prompt),
        };
        let mut before = before.iter().rev().map(neighbour).peekable();
        let mut after = after.iter().map(neighbour).peekable();
        let merged = std::iter::from_fn(move || {
            let marks = |next: Option<&Neighbour<'_>>| next.map(|it| it.common_marks);
            if marks(before.peek()) >= marks(after.peek()) { before.next() } else { after.next() }
        });
        merged.take_while(|it| it.common_marks > 0)
    }

    /// The lease of the conversation's earlier turn, and the tokens that `prompt` shares with that
    /// lease alone.
    ///
    /// Usually a turn extends the earlier prompt. Agents also rewrite the end of their context, so
    /// three quarters are enough, unless another conversation has as much in common. Leases that
    /// were last used before `expired_ms` are not taken for other conversations, since they may be
    /// left over from such a rewrite.
    pub(super) fn continued_by<'a>(
        &'a self,
        prompt: &'a Fingerprint,
        expired_ms: i64,
    ) -> Option<(Neighbour<'a>, u32)> {
        let mut neighbours = self.neighbours(prompt).take(SEARCHED_MAX);
        let (mut best, mut others_tokens) = (neighbours.next()?, 0);
        for mut other in neighbours {
            let rank =
                |it: Neighbour<'_>| (it.common_marks, it.is_extended(), it.lease.used_until_ms());
            if rank(other) > rank(best) {
                std::mem::swap(&mut best, &mut other);
            }
            if !other.is_extended() && other.lease.used_until_ms() >= expired_ms {
                others_tokens = others_tokens.max(other.shared_tokens(prompt));
            }
        }
        let repeated = best.shared_tokens(prompt);
        let own_tokens = repeated.saturating_sub(others_tokens);
        let is_rewritten = own_tokens > 0 && repeated >= best.lease.prompt.tokens() / 4 * 3;
        (best.is_extended() || is_rewritten).then_some((best, own_tokens))
    }

    /// A copy with `lease`, and without the earlier turns that it extends and the oldest ghosts.
    /// `None` if the table is full of leases that matter at least as much.
    pub(super) fn with(&self, lease: &Arc<Lease>, now_ms: i64) -> Option<Self> {
        let ghost_ms = now_ms - millis(LEASE_MAX);
        let used = || self.leases().map(|lease| lease.used_until_ms());
        let is_full = used().filter(|&until_ms| until_ms >= ghost_ms).count() >= LEASES_MAX;
        let position = self.position(&lease.prompt);
        let is_replaced = |old: &Lease| {
            let is_idle = old.used_until_ms() <= now_ms.min(lease.used_until_ms());
            lease.used_until_ms() >= old.used_until_ms().min(now_ms - GOSSIP_DELAY_MS)
                && lease.prompt.extends(&old.prompt)
                || is_idle && lease.prompt.marks.starts_with(&old.prompt.marks)
        };
        let previous = position.checked_sub(1).and_then(|index| self.entries.get(index));
        let mut evicted = None;
        if is_full && !previous.is_some_and(|previous| is_replaced(&previous.lease)) {
            let importance = |it: &Lease| (it.is_return, it.prompt.tokens());
            let idle = self.leases().filter(|it| (ghost_ms..=now_ms).contains(&it.used_until_ms()));
            let victim = idle.min_by_key(|it| importance(it));
            evicted = Some(victim.filter(|victim| importance(victim) < importance(lease))?.id);
        }
        let mut ghosts: Vec<i64> = used().filter(|&until_ms| until_ms < ghost_ms).collect();
        let mut forgotten_ms = now_ms - GHOST_MS;
        if let Some(excess) = ghosts.len().checked_sub(GHOSTS_MAX) {
            forgotten_ms = forgotten_ms.max(*ghosts.select_nth_unstable(excess).1);
        }
        let is_kept = |old: &Lease| {
            old.used_until_ms() > forgotten_ms && !is_replaced(old) && Some(old.id) != evicted
        };
        let (before, after) = self.entries.split_at(position);
        let mut table = Self { entries: Vec::with_capacity(self.entries.len() + 1) };
        table.append(before, is_kept);
        table.push(lease, None);
        table.append(after, is_kept);
        Some(table)
    }

    /// Renews the leases of this replica's running requests. Returns whether any was due.
    pub(super) fn renew_running(&self, now_ms: i64) -> bool {
        self.leases().filter(|lease| lease.renew_if_running(now_ms)).count() > 0
    }

    /// Whether the table has leases, but none that is worth remembering.
    pub(super) fn is_forgotten(&self, now_ms: i64) -> bool {
        !self.entries.is_empty() && self.leases().all(|it| it.used_until_ms() <= now_ms - GHOST_MS)
    }

    /// Where `prompt` belongs: after its prefixes and its equals.
    fn position(&self, prompt: &Fingerprint) -> usize {
        self.entries.partition_point(|entry| entry.lease.prompt.marks <= prompt.marks)
    }

    /// Appends those of the consecutive `entries` of another table that are kept.
    fn append(&mut self, entries: &[Entry], is_kept: impl Fn(&Lease) -> bool) {
        let mut common_marks = None::<usize>;
        for entry in entries {
            common_marks = common_marks.map(|marks| marks.min(entry.common_marks));
            if is_kept(&entry.lease) {
                self.push(&entry.lease, common_marks);
                common_marks = Some(usize::MAX);
            }
        }
    }

    /// Appends `lease`, which has `common_marks` with the last entry, if that is known.
    fn push(&mut self, lease: &Arc<Lease>, common_marks: Option<usize>) {
        let compared = || Some(self.entries.last()?.lease.prompt.common_marks(&lease.prompt));
        let common_marks = common_marks.or_else(compared).unwrap_or(0);
        self.entries.push(Entry { lease: Arc::clone(lease), common_marks });
    }
}
