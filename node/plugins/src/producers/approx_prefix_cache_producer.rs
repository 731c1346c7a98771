//! `approx-prefix-cache-producer`: configures the prefix index, namely its block size, the longest
//! prefix to match, and its capacity per endpoint.

use convoy_picking::settings::{BLOCK_TOKENS_MIN, PrefixParameters, PrefixProducer, TOKEN_BYTES};

use crate::prelude::*;

/// The limit of the block size in either unit: the tokens in 1 MiB, the index's largest block.
const BLOCK_SIZE_MAX: u32 = (1 << 20) / TOKEN_BYTES;

pub(crate) fn build(parameters: &mut Mapping<'_>) -> Result<Plugin, DocumentError> {
    let default = PrefixParameters::default();
    let mut notices = Vec::new();
    let auto_tune = parameters.flag("autoTune")?.unwrap_or(true);
    let block_tokens = block_size(parameters, "blockSizeTokens", "tokens")?;
    let older = block_size(parameters, "blockSize", "tokens")?.filter(|&older| older != 0);
    if older.is_some() {
        notices.push("blockSize is an older name of blockSizeTokens".to_owned());
    }
    // With `autoTune`, 0 means the engine's block size, which is below the index's minimum anyway.
    if !auto_tune && block_tokens == Some(0) {
        return Err(parameters.reject("blockSizeTokens", "1 or more, since autoTune is off"));
    }
    let chain_tokens_max = parameters.count_of("tokens", "maxPrefixTokensToMatch", 0)?;
    let mut chain_blocks_max = parameters.count_of("blocks", "maxPrefixBlocksToMatch", 0)?;
    // llm-d-router ignores this key on its own, so configurations carry values that never applied.
    if chain_tokens_max != Some(0) && chain_blocks_max.take().is_some() {
        let notice = "maxPrefixBlocksToMatch applies only if maxPrefixTokensToMatch is 0";
        notices.push(notice.to_owned());
    }
    let configured = PrefixParameters {
        capacity_from_engine: auto_tune,
        block_tokens: block_tokens
            .filter(|&tokens| tokens != default.block_tokens)
            .or(older)
            .or(block_tokens)
            .unwrap_or(default.block_tokens),
        chain_tokens_max: chain_tokens_max.unwrap_or(default.chain_tokens_max),
        chain_blocks_max: chain_blocks_max.unwrap_or(default.chain_blocks_max),
        endpoint_blocks_max: endpoint_blocks_max(parameters)?
            .unwrap_or(default.endpoint_blocks_max),
    };
    notices.extend(minimum_notice(block_tokens.or(older)));
    Ok(PluginRole::PrefixProducer(PrefixProducer { settings: configured.resolve(), notices })
        .into())
}

/// Reads the index parameters that older releases had under `prefix-cache-scorer`, with blocks
/// counted in bytes; `None` if none is set.
pub(crate) fn from_scorer_parameters(
    parameters: &mut Mapping<'_>,
) -> Result<Option<PrefixProducer>, DocumentError> {
    let default = PrefixParameters::default();
    let auto_tune = parameters.flag("autoTune")?;
    let oldest = block_size(parameters, "hashBlockSize", "bytes")?;
    let block_bytes = block_size(parameters, "blockSize", "bytes")?.or(oldest);
    let chain_blocks_max = parameters.count_of("blocks", "maxPrefixBlocksToMatch", 1)?;
    let endpoint_blocks_max = endpoint_blocks_max(parameters)?;
    // The producer's key, which counts tokens, is accepted here too.
    let block_tokens = block_size(parameters, "blockSizeTokens", "tokens")?
        .or(block_bytes.map(|bytes| bytes.div_ceil(TOKEN_BYTES)));
    let unset = auto_tune.is_none()
        && block_tokens.is_none()
        && chain_blocks_max.is_none()
        && endpoint_blocks_max.is_none();
    if unset {
        return Ok(None);
    }
    let configured = PrefixParameters {
        capacity_from_engine: auto_tune.unwrap_or(default.capacity_from_engine),
        block_tokens: block_tokens.unwrap_or(default.block_tokens),
        chain_tokens_max: 0,
        chain_blocks_max: chain_blocks_max.unwrap_or(default.chain_blocks_max),
        endpoint_blocks_max: endpoint_blocks_max.unwrap_or(default.endpoint_blocks_max),
    };
    let notices = minimum_notice(block_tokens).into_iter().collect();
    Ok(Some(PrefixProducer { settings: configured.resolve(), notices }))
}

/// A notice if the configured block size is below the minimum.
fn minimum_notice(configured_tokens: Option<u32>) -> Option<String> {
    let short = configured_tokens.filter(|&tokens| tokens > 0 && tokens < BLOCK_TOKENS_MIN)?;
    Some(format!("blocks of {short} tokens are raised to the minimum, {BLOCK_TOKENS_MIN}"))
}

fn endpoint_blocks_max(parameters: &mut Mapping<'_>) -> Result<Option<u32>, DocumentError> {
    parameters.count_of("blocks", "lruCapacityPerServer", 1)
}

fn block_size(
    parameters: &mut Mapping<'_>,
    key: &'static str,
    unit: &'static str,
) -> Result<Option<u32>, DocumentError> {
    match parameters.count_of(unit, key, 0)? {
        Some(size) if size > BLOCK_SIZE_MAX => {
            Err(parameters.reject(key, format!("a block size up to {BLOCK_SIZE_MAX}")))
        }
        size => Ok(size),
    }
}
