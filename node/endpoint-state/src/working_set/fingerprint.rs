//! A prompt's fingerprint: a sample of its block hashes, small enough to gossip with every request.
//!
//! The sampled blocks (*marks*) are the first 32, and then 16 for each doubling of the length. A
//! block's hash covers all text before it, so two fingerprints show their prompts' common prefix to
//! within a sixteenth. A prompt of 100,000 tokens has 120 marks, and one of a million has 174.

/// Marks per doubling of the prompt's length.
const MARKS_PER_OCTAVE: usize = 16;

/// The marks of the longest chain that the prefix index takes, 65,536 blocks.
pub(super) const MARKS_MAX: usize = 13 * MARKS_PER_OCTAVE;

/// Identifies a prompt and its prefixes. It has at least one mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub(super) marks: Box<[u32]>,
    pub(super) block_tokens: u32,
    tokens: u32,
}

impl Fingerprint {
    /// `hash` returns the hash of the block at an index, if the prompt has one there. The result is
    /// `None` for a prompt without a full block.
    #[expect(clippy::cast_possible_truncation, reason = "half of a hash tells a few hundred apart")]
    pub fn new(
        hash: impl Fn(usize) -> Option<u64>,
        block_tokens: u32,
        tokens: u32,
    ) -> Option<Self> {
        let mut marks = [0; MARKS_MAX];
        let hashes = (1..).map_while(|mark| hash(blocks_up_to(mark) - 1));
        let count = marks.iter_mut().zip(hashes).map(|(mark, hash)| *mark = hash as u32).count();
        Self::from_marks(marks.get(..count)?, block_tokens, tokens)
    }

    pub(super) fn from_marks(marks: &[u32], block_tokens: u32, tokens: u32) -> Option<Self> {
        let is_valid = (1..=MARKS_MAX).contains(&marks.len());
        is_valid.then(|| Self { marks: marks.into(), block_tokens, tokens })
    }

    /// The length of the prompt.
    pub fn tokens(&self) -> u32 {
        self.tokens
    }

    /// Whether this prompt repeats `earlier` and is longer. As the next turn of a conversation, it
    /// shows that the earlier response has ended, even if no replica saw that.
    pub(super) fn extends(&self, earlier: &Self) -> bool {
        self.tokens > earlier.tokens && self.marks.starts_with(&earlier.marks)
    }

    pub(super) fn common_marks(&self, other: &Self) -> usize {
        self.marks.iter().zip(&other.marks).take_while(|(own, other)| own == other).count()
    }

    /// The length of the common prefix with `other`, given their [common marks](Self::common_marks).
    /// A prompt whose marks are all common is taken to be a prefix of the other.
    pub(super) fn shared_tokens(&self, other: &Self, common_marks: usize) -> u32 {
        let shorter = self.tokens.min(other.tokens);
        if common_marks >= self.marks.len().min(other.marks.len()) {
            return shorter;
        }
        let blocks = u32::try_from(blocks_up_to(common_marks)).unwrap_or(u32::MAX);
        blocks.saturating_mul(self.block_tokens).min(shorter)
    }
}

/// The blocks that the first `marks` marks cover.
fn blocks_up_to(marks: usize) -> usize {
    match marks / MARKS_PER_OCTAVE {
        0 => marks,
        octave => (MARKS_PER_OCTAVE + marks % MARKS_PER_OCTAVE) << (octave - 1),
    }
}
