//! One sequence in the engine: a prompt, and the response that is generated for it.

use std::sync::Arc;
use std::time::Duration;

use super::cache::{BlockId, KvCache};
use super::counters::{EngineCounters, Finish, HistogramFamily};
use super::tokens::{TokenBlockHash, TokenChain, output_token};

/// The number of a sequence in one engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SequenceId(pub(super) u64);

/// A request to the engine: one response to one prompt.
#[derive(Clone, Debug)]
pub struct SequenceRequest {
    /// The block hashes of the prompt.
    pub chain: TokenChain,
    pub prompt_tokens: usize,
    /// The length of the response, at least 1.
    pub output_tokens: usize,
    /// The finish reason to report after the last token.
    pub finish: Finish,
    pub adapter: Option<Arc<str>>,
    /// The requested number of choices and their length limit; for metrics only.
    pub choices_requested: usize,
    pub max_tokens_requested: Option<usize>,
}

/// The progress of a sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SequenceProgress {
    /// Tokens of the prompt that the cache held when the sequence was first scheduled.
    pub cached_tokens: usize,
    /// Tokens of the response so far.
    pub output_tokens: usize,
    /// Set with the last token.
    pub finish: Option<Finish>,
}

/// The times of a sequence's events.
#[derive(Debug)]
struct SequenceTimes {
    arrived: Duration,
    started: Option<Duration>,
    first_token: Option<Duration>,
    last_token: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct EngineSequence {
    pub(super) id: SequenceId,
    pub(super) adapter: Option<Arc<str>>,
    /// The sequence's KV cache blocks in order. The first `filled` of them are available to prefix
    /// lookups.
    pub(super) blocks_held: Vec<BlockId>,
    filled: usize,
    /// The number of tokens whose keys and values are in the KV cache.
    pub(super) computed: usize,
    /// The number of tokens that the current step computes.
    scheduled: usize,
    chain: TokenChain,
    fingerprint: u64,
    prompt_tokens: usize,
    output_tokens: usize,
    output_tokens_max: usize,
    finish: Finish,
    cached_tokens: Option<usize>,
    choices_requested: usize,
    max_tokens_requested: Option<usize>,
    times: SequenceTimes,
}

impl EngineSequence {
    pub(super) fn new(id: SequenceId, request: SequenceRequest, arrived: Duration) -> Self {
        Self {
            id,
            adapter: request.adapter,
            blocks_held: Vec::new(),
            filled: 0,
            computed: 0,
            scheduled: 0,
            fingerprint: request.chain.fingerprint(),
            chain: request.chain,
            prompt_tokens: request.prompt_tokens,
            output_tokens: 0,
            output_tokens_max: request.output_tokens.max(1),
            finish: request.finish,
            cached_tokens: None,
            choices_requested: request.choices_requested,
            max_tokens_requested: request.max_tokens_requested,
            times: SequenceTimes { arrived, started: None, first_token: None, last_token: None },
        }
    }

    /// The current length: prompt plus output.
    pub(super) fn tokens(&self) -> usize {
        self.prompt_tokens + self.output_tokens
    }

    pub(super) fn uncomputed(&self) -> usize {
        self.tokens() - self.computed
    }

    /// Whether its next step computes only the last generated token.
    pub(super) fn decodes(&self) -> bool {
        self.output_tokens != 0 && self.uncomputed() == 1
    }

    pub(super) fn hashes(&self) -> &[TokenBlockHash] {
        self.chain.hashes()
    }

    /// The number of tokens that it has yet to generate.
    pub(super) fn remaining(&self) -> usize {
        self.output_tokens_max - self.output_tokens
    }

    /// Releases its blocks, and copies the full ones to the CPU tier if there is one.
    pub(super) fn release(&mut self, cache: &mut KvCache, cpu_cache: Option<&mut KvCache>) {
        cache.release(&std::mem::take(&mut self.blocks_held));
        if let Some(cpu_cache) = cpu_cache {
            cpu_cache.store(self.hashes().get(..self.filled).unwrap_or_default());
        }
    }

    /// Starts the prefill after `cached_tokens`, whose first `gpu_blocks` blocks were already on the
    /// GPU. Returns true the first time, and false when resuming after a preemption.
    pub(super) fn start(&mut self, cached_tokens: usize, gpu_blocks: usize, now: Duration) -> bool {
        self.computed = cached_tokens;
        self.filled = gpu_blocks;
        let is_first = self.cached_tokens.is_none();
        self.cached_tokens.get_or_insert(self.computed);
        self.times.started.get_or_insert(now);
        is_first
    }

    /// Schedules `tokens` for the next step. The blocks that they fill are cache hits from then on,
    /// even for other sequences of the same step.
    pub(super) fn schedule(&mut self, tokens: usize, block_tokens: usize, cache: &mut KvCache) {
        self.scheduled = tokens;
        let full = (self.computed + tokens) / block_tokens;
        let ids = self.blocks_held.get(self.filled..full).unwrap_or_default();
        let hashes = self.chain.hashes().get(self.filled..).unwrap_or_default();
        for (&id, &hash) in ids.iter().zip(hashes) {
            cache.fill(id, hash);
        }
        self.filled = self.filled.max(full);
    }

    /// Ends a step. Returns true if it generated a token.
    pub(super) fn complete_step(&mut self, now: Duration, counters: &mut EngineCounters) -> bool {
        if self.scheduled == 0 {
            return false;
        }
        self.computed += self.scheduled;
        self.scheduled = 0;
        if self.computed < self.tokens() {
            return false;
        }
        self.chain.push(output_token(self.fingerprint, self.output_tokens as u64));
        self.output_tokens += 1;
        counters.generation_tokens += 1;
        match self.times.last_token {
            None => {
                counters.prompt_tokens += self.prompt_tokens as u64;
                counters
                    .observe(HistogramFamily::TimeToFirstToken, seconds(self.times.arrived, now));
                self.times.first_token = Some(now);
            }
            Some(last) => counters.observe(HistogramFamily::InterTokenLatency, seconds(last, now)),
        }
        self.times.last_token = Some(now);
        true
    }

    pub(super) fn progress(&self) -> SequenceProgress {
        SequenceProgress {
            cached_tokens: self.cached_tokens.unwrap_or(0),
            output_tokens: self.output_tokens,
            finish: self.finish(),
        }
    }

    /// The finish reason, or `None` while the sequence runs.
    pub(super) fn finish(&self) -> Option<Finish> {
        (self.output_tokens >= self.output_tokens_max).then_some(self.finish)
    }

    /// Records the metrics of a finished sequence.
    #[expect(clippy::cast_precision_loss, reason = "counts of tokens stay far below 2^52")]
    pub(super) fn observe_end(&self, now: Duration, counters: &mut EngineCounters) {
        let started = self.times.started.unwrap_or(now);
        let first = self.times.first_token.unwrap_or(now);
        let mut observe = |family, value| counters.observe(family, value);
        observe(HistogramFamily::PromptTokens, self.prompt_tokens as f64);
        observe(HistogramFamily::GenerationTokens, self.output_tokens as f64);
        observe(HistogramFamily::GenerationTokensRequested, self.output_tokens_max as f64);
        observe(HistogramFamily::ChoicesRequested, self.choices_requested as f64);
        if let Some(max_tokens) = self.max_tokens_requested {
            observe(HistogramFamily::MaxTokensRequested, max_tokens as f64);
        }
        observe(HistogramFamily::Latency, seconds(self.times.arrived, now));
        observe(HistogramFamily::QueueTime, seconds(self.times.arrived, started));
        observe(HistogramFamily::InferenceTime, seconds(started, now));
        observe(HistogramFamily::PrefillTime, seconds(started, first));
        observe(HistogramFamily::DecodeTime, seconds(first, now));
        if self.output_tokens > 1 {
            let later_tokens = (self.output_tokens - 1) as f64;
            observe(HistogramFamily::TimePerOutputToken, seconds(first, now) / later_tokens);
        }
    }
}

fn seconds(from: Duration, to: Duration) -> f64 {
    to.saturating_sub(from).as_secs_f64()
}
