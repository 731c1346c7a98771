//! Per-thread scratch space for prefix lookups, which also holds the result of the last one. The
//! view is the snapshot of the pool's endpoints that a pick reads. A slot is an endpoint's number,
//! in this process or in one index.

use convoy_picking::scheduling::PromptMatch;
use convoy_prefix_index::{BlockHash, ChainEnd};

use super::{chains::Chains, latest::RecentMatch};
use crate::published::TextLength;

/// The chains and matches of one request's prompts.
#[derive(Debug, Default)]
pub struct PromptScratch {
    pub(super) chains: Chains,
    pub(super) chain: Vec<BlockHash>,
    /// The hash state at the end of the prompt, if there is exactly one and it was hashed
    /// completely.
    pub(super) end: Option<ChainEnd>,
    pub(super) length: PromptLength,
    pub(super) recent: Vec<RecentMatch>,
    /// Each endpoint's `PoolEndpoint::slot`, by position in the view.
    pub(super) slots: Vec<u32>,
    /// Matched blocks of one chain, by slot in one index.
    pub(super) depths: Vec<u32>,
    /// Matched blocks of one chain, by position in the view.
    pub(super) longest: Vec<u32>,
    /// Matched blocks of all chains, by position in the view.
    pub(super) matched: Vec<u32>,
    /// The session index of each leading chain. Session chains have one block and are not part of
    /// the prompt.
    pub(super) session_chains: Vec<usize>,
    /// Matches of the session chains: one row per session, by position in the view.
    pub(super) sessions: Vec<u32>,
}

/// The total length of a request's prompts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PromptLength {
    /// The text that was hashed.
    pub text: TextLength,
    /// Estimated bytes beyond the length limit of the index.
    pub unhashed_bytes: u64,
    /// Estimated tokens for this model.
    pub tokens: u32,
    /// The block size of the index.
    pub block_bytes: u32,
}

/// What a chain of a request represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainSubject {
    Prompt,
    /// The session with this index in the query.
    Session(usize),
}

impl PromptScratch {
    pub fn clear(&mut self) {
        self.chains.clear();
        self.end = None;
        self.length = PromptLength::default();
        self.matched.clear();
        self.session_chains.clear();
        self.sessions.clear();
    }

    /// One row per session of the query, by position in the view: 1 if the endpoint has served the
    /// session.
    pub fn sessions(&self) -> &[u32] {
        &self.sessions
    }

    pub(super) fn subject(&self, chain: usize) -> ChainSubject {
        self.session_chains
            .get(chain)
            .map_or(ChainSubject::Prompt, |&session| ChainSubject::Session(session))
    }

    pub fn chains(&self) -> &Chains {
        &self.chains
    }

    /// The result of the last lookup; `None` if there was no prompt with a full block.
    pub fn matched(&self) -> Option<PromptMatch<'_>> {
        let hashes = self.chains.hashes().get(self.session_chains.len()..).unwrap_or_default();
        let blocks = u32::try_from(hashes.len()).unwrap_or(u32::MAX);
        (blocks > 0).then(|| PromptMatch {
            blocks,
            block_tokens: self.length.tokens_in(1),
            tokens: self.length.tokens_in(blocks),
            is_truncated: self.length.unhashed_bytes > 0,
            matched: &self.matched,
            hashes,
        })
    }

    /// The length of the last request's prompts; all zero if it had none.
    pub fn length(&self) -> PromptLength {
        self.length
    }
}

impl PromptLength {
    pub fn bytes(&self) -> u64 {
        self.text.bytes().saturating_add(self.unhashed_bytes)
    }

    /// The fraction of the prompts that `blocks` blocks cover.
    #[expect(clippy::cast_precision_loss, reason = "a share needs no more than 52 bits")]
    pub fn share(&self, blocks: u32) -> f64 {
        let bytes = f64::from(blocks) * f64::from(self.block_bytes);
        (bytes / self.bytes().max(1) as f64).min(1.0)
    }

    /// The tokens in `blocks` blocks of average density; at least one.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a fraction of a token count"
    )]
    fn tokens_in(&self, blocks: u32) -> u32 {
        (f64::from(self.tokens) * self.share(blocks)).round().max(1.0) as u32
    }
}
