//! Extends a prompt's chain with the generated response. The engine caches the tokens that it
//! decodes, and the next prompt of the conversation repeats them.

use std::{fmt, sync::Arc, time::Instant};

use convoy_picking::endpoints::PoolEndpoint;
use convoy_prefix_index::{BlockHash, ChainBuilder, ChainEnd};

use super::{Prefixes, PromptScratch, Sighting, chains::Chains};

/// Text is hashed in batches of this size rather than token by token.
const UNHASHED_BYTES_MAX: usize = 1024;

/// If the prompt is more than this many times longer than the response, the response would not
/// change a pick and is not worth a second sighting.
const PROMPT_TO_RESPONSE_RATIO_MAX: usize = 32;

/// The blocks of a response so far.
pub struct ResponseChain {
    /// The prompt's sighting, whose last chain is extended; `None` if the prompt has no full block.
    prompt: Option<Sighting>,
    scheme: u32,
    unhashed: Vec<u8>,
    blocks: Vec<BlockHash>,
    /// The hash state to continue from; `None` once hashing has stopped.
    end: Option<ChainEnd>,
}

impl ResponseChain {
    /// Continues the prompt in `scratch`, which was `sighted` at the decode endpoint. Returns
    /// `None` unless the request has exactly one, fully hashed prompt.
    pub fn after(scratch: &mut PromptScratch, sighted: Option<&Sighting>) -> Option<Self> {
        let end = scratch.end.take()?;
        let prompt = if scratch.matched().is_some() { Some(sighted?.clone()) } else { None };
        let scheme = scratch.chains.scheme();
        let (unhashed, blocks) = (Vec::new(), Vec::new());
        Some(Self { prompt, scheme, unhashed, blocks, end: Some(end) })
    }

    /// Appends generated text.
    pub fn feed(&mut self, text: &[u8], prefixes: &Prefixes) {
        self.unhashed.extend_from_slice(text);
        if self.unhashed.len() >= UNHASHED_BYTES_MAX {
            self.hash(prefixes);
        }
    }

    /// Records that `endpoint` has cached the prompt and the completed response.
    pub fn finish(mut self, endpoint: &Arc<PoolEndpoint>, prefixes: &Prefixes, now: Instant) {
        self.hash(prefixes);
        let prompt =
            self.prompt.as_ref().and_then(|prompt| prompt.details().chains().iter().last());
        let prompt = prompt.unwrap_or_default();
        self.blocks.truncate(prefixes.chain_blocks_max().saturating_sub(prompt.len()));
        let Some(&last) = self.blocks.last() else { return };
        if self.blocks.len() * PROMPT_TO_RESPONSE_RATIO_MAX < prompt.len() {
            return;
        }
        let mut chains = Chains::default();
        chains.begin(self.scheme);
        chains.push(&[prompt, &self.blocks].concat());
        prefixes.last_uses.used(last, endpoint.slot, now);
        // If many responses end together, wake the overlay so that it drains the latest sightings.
        let mailbox =
            if prefixes.latest.is_half_full() { &prefixes.mailbox } else { &prefixes.responses };
        if let Some(sighting) = prefixes.sight(endpoint, now, &chains, mailbox) {
            prefixes.confirm(&sighting);
        }
    }

    fn hash(&mut self, prefixes: &Prefixes) {
        let published = prefixes.published.load();
        // The hash scheme (the key and block size) changes when the replica joins its cluster.
        let (Some(end), true) = (self.end.take(), published.scheme.number == self.scheme) else {
            return self.unhashed.clear();
        };
        let blocks = std::mem::take(&mut self.blocks);
        let mut builder = ChainBuilder::continuing(&published.scheme.params, end, blocks);
        builder.update(&self.unhashed);
        self.unhashed.clear();
        // A non-streamed response arrives in one large chunk; do not keep that capacity.
        self.unhashed.shrink_to(2 * UNHASHED_BYTES_MAX);
        let (blocks, end) = builder.pause();
        (self.blocks, self.end) = (blocks, Some(end));
    }
}

impl fmt::Debug for ResponseChain {
    /// Omits the response text.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ResponseChain")
            .field("blocks", &self.blocks.len())
            .finish_non_exhaustive()
    }
}
