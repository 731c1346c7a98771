//! Tells the next turn of a conversation from a new one that begins like many others.
//!
//! An endpoint holds the beginning of both. But after the turns before, a conversation goes on in one way, while a common
//! beginning, such as a system prompt, is followed by something else each time.

use std::sync::atomic::{AtomicU64, Ordering};

/// How many beginnings are remembered. One that is forgotten counts as a conversation once more.
const BEGINNINGS_MAX: usize = 4096;

/// The lower half of a word.
const LOWER: u64 = 0xffff_ffff;

/// Follows a beginning with which prompts go on in different ways.
const COMMON: u64 = 0;

/// Follows a beginning after which a prompt has less than a block left.
const END: u64 = 1;

/// What followed the beginnings of prompts, as far as this replica has seen.
///
/// Each word has half of the hash of a beginning's last block, and below it half of that of the block that followed.
#[derive(Debug)]
pub(super) struct Partings(Box<[AtomicU64]>);

impl Default for Partings {
    fn default() -> Self {
        Self((0..BEGINNINGS_MAX).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Partings {
    /// Whether prompts are known to go on in different ways after the block with the hash `last`. Remembers that this one
    /// goes on with `next`.
    pub(super) fn is_common(&self, last: u64, next: Option<u64>) -> bool {
        let next = next.map_or(END, |next| next >> 32 | 2);
        let Some(word) = self.0.get((last & LOWER) as usize % BEGINNINGS_MAX) else { return false };
        let (beginning, known) = (last & !LOWER, word.load(Ordering::Relaxed));
        // Two prompts that end here hardly end alike.
        let is_common = known & !LOWER == beginning && (known & LOWER != next || next == END);
        let follows = if is_common { COMMON } else { next };
        word.store(beginning | follows, Ordering::Relaxed);
        is_common
    }
}

#[cfg(test)]
mod tests {
    use convoy_picking::rendezvous::mix;

    use super::*;

    #[test]
    fn a_beginning_is_common_once_it_went_on_in_two_ways() {
        let partings = Partings::default();
        let goes_on = |with| partings.is_common(mix(1), Some(mix(with)));
        assert_eq!([2, 2, 3, 2, 4].map(goes_on), [false, false, true, true, true]);
    }

    #[test]
    fn a_beginning_after_which_prompts_end_is_common() {
        let partings = Partings::default();
        assert!(!partings.is_common(mix(1), None));
        assert!(partings.is_common(mix(1), None));
    }
}
