//! Compares the predicted cache hit of a prompt with the actual one in the response's `usage`, and
//! feeds the prompt's token count to the token estimator. That is `TokenLengths`, which learns each
//! model's tokens per byte.

use convoy_picking::endpoints::{CacheHits, PoolEndpoint};
use convoy_runtime::clock;

use super::{
    incoming_request::IncomingRequest, picked_endpoint::PickedEndpoint, record::RequestRecord,
};
use crate::{prefix::PromptLength, published::TokenLengths};

/// A longer hit weighs as much as one of this length. Whether a prompt is still cached is one
/// observation, however long it is, and the learned cache size must rest on several.
const HIT_TOKENS_MAX: u64 = 20_000;

/// What the pick predicted about a prompt.
#[derive(Debug)]
pub(super) struct CachePrediction {
    length: PromptLength,
    /// Predicted cached fraction of the prompt; `None` if there was no lookup.
    share: Option<f64>,
    /// Whether the predicted hit is in the older half of the endpoint's LRU cache.
    is_old: bool,
    /// The endpoint's KV cache block size, in tokens.
    block_tokens: u32,
}

impl CachePrediction {
    /// Returns `None` if the usage will not be comparable: for several prompts, engines report
    /// either one or all, the token count of images is only an estimate, and the messages of a
    /// stored response are not in the request.
    pub(super) fn new(
        request: &IncomingRequest,
        picked: &PickedEndpoint,
        record: &RequestRecord,
    ) -> Option<Self> {
        let scanned = request.scanned()?;
        let prompts = &scanned.prompts;
        if prompts.count() != 1 || prompts.has_media() || !scanned.previous_response.is_empty() {
            return None;
        }
        let pick = record.pick.as_ref()?;
        Some(Self {
            length: pick.prompt,
            share: pick.matched_blocks.map(|blocks| pick.prompt.share(blocks)),
            is_old: pick.is_old,
            block_tokens: picked.block_tokens,
        })
    }

    /// Updates the token estimator and the cache statistics of `endpoint` from a complete response.
    pub(super) fn record_usage(
        &self,
        endpoint: &PoolEndpoint,
        record: &RequestRecord,
        token_lengths: &TokenLengths,
    ) {
        let usage = &record.response.usage;
        let (Some(prompt), Some(1..)) = (usage.prompt_tokens, usage.completion_tokens) else {
            return;
        };
        if self.length.unhashed_bytes == 0 {
            token_lengths.observe(record.target_model(), self.length.text, prompt, clock::now());
        }
        let state = &endpoint.state;
        // vLLM omits `cached_tokens` when it is 0.
        let actual = usage.cached_tokens.or(state.cache.reports_cached_tokens().then_some(0));
        if !record.response.is_rerouted
            && let Some((share, actual)) = self.share.zip(actual)
        {
            let cached = cached_tokens(share, self.block_tokens, prompt, actual);
            // No token is shorter than a byte, whatever the usage says.
            let mut cached = limited(cached, HIT_TOKENS_MAX.min(self.length.bytes()));
            if self.is_old {
                (cached.old_predicted, cached.old_actual) = (cached.predicted, cached.actual);
            }
            state.cache.record_hits(cached);
        }
    }
}

/// The predicted and actual cached tokens of a prompt of `prompt` tokens.
///
/// The prediction is a fraction of the text, and token density varies within a text, so three
/// quarters of the prediction count as a full hit. One block is subtracted because engines do not
/// cache partial blocks.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "a fraction of a token count"
)]
fn cached_tokens(share: f64, block_tokens: u32, prompt: u64, actual: u64) -> CacheHits {
    let predicted = ((prompt as f64 * share) as u64).saturating_sub(block_tokens.into());
    let is_full_hit = actual >= predicted / 4 * 3;
    let actual = if is_full_hit { predicted } else { actual };
    CacheHits { predicted, actual, ..CacheHits::default() }
}

/// Scales `hits` down to at most `tokens_max` predicted tokens.
fn limited(hits: CacheHits, tokens_max: u64) -> CacheHits {
    if hits.predicted <= tokens_max {
        return hits;
    }
    let actual = u128::from(hits.actual) * u128::from(tokens_max) / u128::from(hits.predicted);
    CacheHits { predicted: tokens_max, actual: actual.try_into().unwrap_or(tokens_max), ..hits }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_giant_prompt_or_an_absurd_usage_keeps_its_hit_rate_but_not_its_weight() {
        for (prompt, actual, expected) in
            [(1 << 20, 1 << 19, 10_000), (u64::MAX, 0, 0), (u64::MAX, u64::MAX, 20_000)]
        {
            let hits = limited(cached_tokens(1.0, 0, prompt, actual), HIT_TOKENS_MAX);
            assert_eq!((hits.predicted, hits.actual), (20_000, expected));
        }
    }

    #[test]
    fn a_hit_is_full_despite_uneven_token_density() {
        let actual = |share, prompt, actual| {
            let cached = cached_tokens(share, 16, prompt, actual);
            (cached.predicted, cached.actual)
        };
        // The second half of this prompt has more tokens per byte.
        assert_eq!(actual(0.5, 2016, 800), (992, 992));
        assert_eq!(actual(0.5, 2016, 1200), (992, 992));
        assert_eq!(actual(0.5, 2016, 100), (992, 100));
        assert_eq!(actual(0.0, 2016, 100), (0, 0));
    }
}
