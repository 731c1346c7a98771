//! Settings of the prefix index.

use std::time::Duration;

use crate::endpoints::Load;

/// The minimum block size. Shorter blocks cost memory and time, and do not improve routing.
pub const BLOCK_TOKENS_MIN: u32 = 64;

/// Four bytes of text count as one token, since the picker does not tokenize.
pub const TOKEN_BYTES: u32 = 4;

/// The minimum time between two changes of an endpoint's capacity. An engine's cache never changes
/// its size, and metrics that keep reporting another size must not keep emptying the index.
pub const CAPACITY_CHANGE_INTERVAL: Duration = Duration::from_secs(10);

/// The bytes of text in one block of the index, and in one token.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TextSizes {
    pub block_bytes: u32,
    pub bytes_per_token: f64,
}

impl TextSizes {
    /// Blocks of `block_bytes`, with the default of [`TOKEN_BYTES`] per token.
    pub fn with_block_bytes(block_bytes: u32) -> Self {
        Self { block_bytes, bytes_per_token: TOKEN_BYTES.into() }
    }

    fn block_tokens(self) -> u32 {
        self.block_bytes / TOKEN_BYTES
    }
}

/// Settings of the prefix index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrefixSettings {
    /// Engine tokens in one block.
    pub block_tokens: u32,
    /// How many leading blocks of a chain are looked up; `None` for all.
    pub chain_blocks_max: Option<u32>,
    /// The assumed cache capacity of an endpoint in blocks, unless its engine reports one.
    pub endpoint_blocks_max: u32,
    /// Uses the cache capacity that the engine reports, if it does.
    pub capacity_from_engine: bool,
    /// The blocks that an endpoint caches in other tiers, such as host memory.
    pub offloaded_blocks: u32,
}

impl PrefixSettings {
    /// The bytes of prompt text in one block.
    pub fn block_bytes(&self) -> u32 {
        self.block_tokens * TOKEN_BYTES
    }

    /// The capacity that an engine reports, in blocks of these `sizes`; `None` if it reports none
    /// or the settings ignore it. Less than one block means that the engine does not know it yet.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and no cache has 2^52 tokens"
    )]
    pub fn reported_blocks(&self, load: &Load, sizes: TextSizes) -> Option<u32> {
        if !self.capacity_from_engine {
            return None;
        }
        let tokens = u64::from(load.cache_blocks?) * u64::from(load.cache_block_tokens?);
        let tokens_per_block = f64::from(sizes.block_bytes.max(1)) / sizes.bytes_per_token;
        let blocks = (tokens as f64 / tokens_per_block) as u32;
        (blocks > 0).then(|| blocks.saturating_add(self.offloaded(sizes.block_tokens())))
    }

    /// The capacity of an engine that reports none, in blocks of these `sizes`.
    pub fn assumed_blocks(&self, sizes: TextSizes) -> u32 {
        let block_tokens = sizes.block_tokens();
        let blocks = self.convert_blocks(block_tokens, self.endpoint_blocks_max);
        blocks.saturating_add(self.offloaded(block_tokens)).max(1)
    }

    fn offloaded(&self, block_tokens: u32) -> u32 {
        self.convert_blocks(block_tokens, self.offloaded_blocks)
    }

    /// Converts `blocks` of the configured size to blocks of `block_tokens`.
    fn convert_blocks(&self, block_tokens: u32, blocks: u32) -> u32 {
        let tokens = u64::from(blocks) * u64::from(self.block_tokens);
        u32::try_from(tokens / u64::from(block_tokens.max(1))).unwrap_or(u32::MAX)
    }
}

impl Default for PrefixSettings {
    fn default() -> Self {
        PrefixParameters::default().resolve()
    }
}

/// The settings of a prefix index, and notices for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixProducer {
    pub settings: PrefixSettings,
    pub notices: Vec<String>,
}

/// The parameters as written by the operator. The defaults are those of llm-d-router, except that
/// prompts are matched whole.
#[derive(Clone, Debug)]
pub struct PrefixParameters {
    pub capacity_from_engine: bool,
    pub block_tokens: u32,
    /// 0 means that `chain_blocks_max` applies.
    pub chain_tokens_max: u32,
    /// Applies if `chain_tokens_max` is 0; 0 means no limit.
    pub chain_blocks_max: u32,
    pub endpoint_blocks_max: u32,
}

impl Default for PrefixParameters {
    fn default() -> Self {
        Self {
            capacity_from_engine: true,
            block_tokens: 16,
            chain_tokens_max: 0,
            chain_blocks_max: 0,
            // A 70 GB cache of 128 KB per token holds 500,000 tokens, or 31,250 blocks of 16. In
            // blocks of the minimum size, that is room for a prompt of two million tokens.
            endpoint_blocks_max: 31_250,
        }
    }
}

impl PrefixParameters {
    /// Applies the minimum block size, and converts the limit of a chain to blocks.
    pub fn resolve(&self) -> PrefixSettings {
        let block_tokens = self.block_tokens.max(BLOCK_TOKENS_MIN);
        let chain_blocks_max = match (self.chain_tokens_max, self.chain_blocks_max) {
            (0, 0) => None,
            (0, blocks) => Some(blocks),
            (tokens, _) => Some((tokens / block_tokens).max(1)),
        };
        PrefixSettings {
            block_tokens,
            chain_blocks_max,
            endpoint_blocks_max: self.endpoint_blocks_max,
            capacity_from_engine: self.capacity_from_engine,
            offloaded_blocks: 0,
        }
    }
}
