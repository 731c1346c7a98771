//! `token-load-scorer`: prefers endpoints with fewer tokens to prefill.
//!
//! ```text
//! score = 1 - min(1, (pending prefill tokens + uncached prompt tokens) / queueThresholdTokens)
//! ```

use convoy_picking::scheduling::NOISE;

use crate::{prelude::*, ttft::pending_prefill_tokens};

/// Smaller differences are noise: peers can send this many tokens within the gossip delay.
const NOISE_TOKENS: f64 = 2048.0;

/// The default threshold: 128 prompts of 32,768 tokens.
const TOKENS_MAX: i64 = 4_194_304;

pub(crate) fn build(parameters: &mut Mapping<'_>) -> Result<Plugin, DocumentError> {
    let configured = parameters.integer("queueThresholdTokens")?.filter(|&tokens| tokens > 0);
    parameters.text("inFlightLoadProducerName")?;
    #[expect(clippy::cast_precision_loss, reason = "a threshold needs no more than 52 bits")]
    let tokens_max = configured.unwrap_or(TOKENS_MAX) as f64;
    let scorer = PluginRole::scorer(TokenLoadScorer { tokens_max });
    Ok([scorer, PluginRole::PrefixReader(None), PluginRole::InFlightReader].into())
}

#[derive(Debug)]
struct TokenLoadScorer {
    tokens_max: f64,
}

impl Scorer for TokenLoadScorer {
    fn score(&self, context: &PickContext<'_>, candidates: &[Candidate], scores: &mut [f64]) {
        for (score, &candidate) in scores.iter_mut().zip(candidates) {
            // As in llm-d-router, text beyond the limit of matching counts alike for all
            // candidates, so it favours none.
            let cached = context.prompt.map_or(0, |prompt| prompt.matched_tokens(candidate));
            let uncached = f64::from(context.prompt_tokens.saturating_sub(cached));
            let tokens = pending_prefill_tokens(context, candidate) + uncached;
            *score = 1.0 - tokens.min(self.tokens_max) / self.tokens_max;
        }
    }

    fn noise(&self) -> f64 {
        (NOISE_TOKENS / self.tokens_max).min(NOISE)
    }
}
