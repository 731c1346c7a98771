//! The memory in which one request's prompts are looked up, reused by each serving thread.

use convoy_picking::scheduling::PromptMatch;
use convoy_prefix_index::{BlockHash, ChainEnd};

use super::{chains::Chains, latest::Recent};
use crate::published::TextLength;

/// What was found of one request's prompts.
#[derive(Debug, Default)]
pub struct PromptScratch {
    pub(super) chains: Chains,
    pub(super) chain: Vec<BlockHash>,
    /// Where the prompt ends, if there is one only and all of it was hashed.
    pub(super) end: Option<ChainEnd>,
    pub(super) length: PromptLength,
    pub(super) recent: Vec<Recent>,
    /// The endpoints' own slots, by position in the view.
    pub(super) slots: Vec<u32>,
    /// Matched blocks of one chain, by one index's slots.
    pub(super) depths: Vec<u32>,
    /// Matched blocks of one chain, by position in the view.
    pub(super) deepest: Vec<u32>,
    /// Matched blocks of all chains, by position in the view.
    pub(super) matched: Vec<u32>,
    /// Which session each of the first chains names. They have a block each, and are no part of the prompt.
    pub(super) named: Vec<usize>,
    /// Matched blocks of those chains: a row for each session of the query, by position in the view.
    pub(super) sessions: Vec<u32>,
}

/// How long all prompts of a request are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PromptLength {
    /// The text that was read.
    pub text: TextLength,
    /// About how much follows: the index takes so much of a prompt, and no more.
    pub unread_bytes: u64,
    /// The tokens of all, as the model is known to make them.
    pub tokens: u32,
    /// Bytes in a block of the index.
    pub block_bytes: u32,
}

/// What one chain of a request stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainSubject {
    Prompt,
    /// The session at this position of the query's.
    Session(usize),
}

impl PromptScratch {
    /// Forgets the last prompt.
    pub fn clear(&mut self) {
        self.chains.clear();
        self.end = None;
        self.length = PromptLength::default();
        self.matched.clear();
        self.named.clear();
        self.sessions.clear();
    }

    /// A row for each session of the query: by position in the view, 1 for an endpoint that has served it.
    pub fn sessions(&self) -> &[u32] {
        &self.sessions
    }

    pub(super) fn subject(&self, chain: usize) -> ChainSubject {
        self.named
            .get(chain)
            .map_or(ChainSubject::Prompt, |&session| ChainSubject::Session(session))
    }

    /// The chains of the prompt that was looked up.
    pub fn chains(&self) -> &Chains {
        &self.chains
    }

    /// The matches of the last prompt; `None` if there was none, or it has no whole block.
    pub fn matched(&self) -> Option<PromptMatch<'_>> {
        let names = self.chains.names().get(self.named.len()..).unwrap_or_default();
        (!names.is_empty()).then_some(PromptMatch {
            blocks: u32::try_from(names.len()).unwrap_or(u32::MAX),
            block_tokens: self.length.block_tokens(),
            matched: &self.matched,
            names,
        })
    }

    /// How long the last prompts were; zeros if there were none.
    pub fn length(&self) -> PromptLength {
        self.length
    }
}

impl PromptLength {
    pub fn bytes(&self) -> u64 {
        self.text.bytes().saturating_add(self.unread_bytes)
    }

    /// The share of all that so many blocks are.
    #[expect(clippy::cast_precision_loss, reason = "a share needs no more than 52 bits")]
    pub fn share(&self, blocks: u32) -> f64 {
        let bytes = f64::from(blocks) * f64::from(self.block_bytes);
        (bytes / self.bytes().max(1) as f64).min(1.0)
    }

    /// The tokens in a block, on average.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        clippy::cast_sign_loss,
        reason = "a block has fewer tokens than bytes"
    )]
    fn block_tokens(&self) -> u32 {
        let bytes = self.bytes().max(1) as f64;
        (f64::from(self.tokens) / bytes * f64::from(self.block_bytes)).round().max(1.0) as u32
    }
}
