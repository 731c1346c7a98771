//! Counts a response's output tokens, event by event, from the best evidence that each event has:
//!
//! 1. a count for its own sequence, if all earlier output had one too (`continuous_usage_stats`);
//! 2. token ids;
//! 3. its text (see `estimate`);
//! 4. its mere arrival, if its format is unknown.
//!
//! A reported total replaces the sum so far, but is not itself output.

use smallvec::SmallVec;

use super::{ResponseTotals, Usage, estimate::Estimator, event::Event};
use crate::Api;

/// Further sequences count only towards the total.
const SEQUENCES_MAX: usize = 1024;

/// The most tokens that a sequence plausibly has beyond one per byte shown, as hidden reasoning.
const HIDDEN_TOKENS_MAX: u64 = 1 << 18;

/// No model has a longer context.
const PROMPT_TOKENS_MAX: u64 = 1 << 24;

/// The bytes per token of text under unknown keys.
const UNKNOWN_TOKEN_BYTES: u64 = 4;

pub(super) struct TokenCounter {
    /// `None` if the API generates no text.
    estimator: Option<Estimator>,
    usage: Usage,
    /// The last reported total, plus the tokens counted since.
    total: u64,
    /// The tokens counted in events: of each sequence, of the longest one, and of all.
    sequences: SmallVec<[u64; 1]>,
    longest: u64,
    counted: u64,
    token_ids: u64,
    text_bytes: u64,
    /// Whether any output came without a count.
    has_unreported: bool,
}

impl TokenCounter {
    pub(super) fn new(api: Api, non_ascii_tokens_per_kib: u32) -> Self {
        let has_no_text = matches!(
            api,
            Api::Embeddings
                | Api::Conversations
                | Api::Images
                | Api::Pooling
                | Api::Scoring
                | Api::Tokenization
                | Api::MessageTokens
        );
        Self {
            estimator: (!has_no_text).then(|| Estimator::new(non_ascii_tokens_per_kib)),
            usage: Usage::default(),
            total: 0,
            sequences: SmallVec::new(),
            longest: 0,
            counted: 0,
            token_ids: 0,
            text_bytes: 0,
            has_unreported: false,
        }
    }

    pub(super) fn is_reported_continuously(&self) -> bool {
        self.counted > 0 && !self.has_unreported
    }

    /// Returns the event's tokens, and those by which the longest sequence grew.
    #[inline]
    pub(super) fn count(&mut self, event: &Event) -> (u64, u64) {
        self.token_ids += event.token_ids;
        self.text_bytes += event.text.bytes() + event.unknown_text_bytes;
        let index = usize::try_from(event.sequence()).unwrap_or(usize::MAX);
        if (self.sequences.len()..SEQUENCES_MAX).contains(&index) {
            self.sequences.resize(index + 1, 0);
        }
        let reported = event.usage.and_then(|usage| self.report(usage, event.choices));
        let tokens = match (reported, self.sequences.get(index)) {
            (Some(reported), Some(&before))
                if event.is_of_one_sequence() && !self.has_unreported =>
            {
                let is_new = event.has_new_text() && !event.may_be_cumulative;
                let tokens =
                    reported.saturating_sub(before).max(event.token_ids).max(is_new.into());
                self.total += tokens;
                tokens
            }
            (Some(reported), _) if index < SEQUENCES_MAX => {
                self.total = reported.max(self.token_ids);
                self.estimate(event)
            }
            _ => {
                let tokens = self.estimate(event);
                self.has_unreported |= tokens > 0;
                self.total += tokens;
                tokens
            }
        };
        self.counted += tokens;
        let longest_before = self.longest;
        if let Some(sequence) = self.sequences.get_mut(index) {
            *sequence += if event.choices > 1 { tokens.div_ceil(event.choices) } else { tokens };
            self.longest = self.longest.max(*sequence);
        }
        (tokens, self.longest - longest_before)
    }

    pub(super) fn totals(&self) -> ResponseTotals {
        let mut usage = self.usage;
        if usage.completion_tokens.is_some_and(|reported| reported != self.total) {
            usage.merge(Usage { completion_tokens: Some(self.total), ..Usage::default() });
        }
        if let Some((cached, prompt)) = usage.cached_tokens.zip(usage.prompt_tokens) {
            usage.cached_tokens = Some(cached.min(prompt));
        }
        let share = self.total.saturating_mul(self.longest).checked_div(self.counted);
        ResponseTotals { usage, tokens: self.total, sequence_tokens: share.unwrap_or(self.total) }
    }

    /// Keeps the plausible counts of `usage`. Returns its output tokens, unless they are the zero
    /// that some servers write as a placeholder.
    fn report(&mut self, usage: Usage, choices: u64) -> Option<u64> {
        let sequences = choices.max(self.sequences.len() as u64).max(1);
        let output_max = sequences * HIDDEN_TOKENS_MAX + self.text_bytes + self.token_ids;
        let up_to = |count: Option<u64>, max: u64| count.filter(|&count| count <= max);
        let usage = Usage {
            prompt_tokens: up_to(usage.prompt_tokens, PROMPT_TOKENS_MAX),
            completion_tokens: up_to(usage.completion_tokens, output_max),
            total_tokens: up_to(usage.total_tokens, PROMPT_TOKENS_MAX + output_max),
            cached_tokens: up_to(usage.cached_tokens, PROMPT_TOKENS_MAX),
        };
        self.usage.merge(usage);
        usage.completion_tokens.filter(|&tokens| tokens > 0)
    }

    #[inline]
    fn estimate(&mut self, event: &Event) -> u64 {
        let Some(estimator) = &mut self.estimator else { return 0 };
        if event.token_ids > 0 {
            event.token_ids
        } else if event.has_new_text() {
            estimator.tokens(&event.text, event.may_be_cumulative)
        } else if event.is_recognized {
            0
        } else {
            (event.unknown_text_bytes / UNKNOWN_TOKEN_BYTES).max(event.usage.is_none().into())
        }
    }
}
