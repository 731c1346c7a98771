//! The size of a prefill, and the pool-wide coefficients that convert it to seconds.

use crate::counters::{counter_set, float, non_negative};

/// The fitted latency model of a pool.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PoolLatency {
    /// The fixed prefill time of a prompt, in seconds.
    pub per_prompt_s: f64,
    /// The prefill time of one uncached token.
    pub per_token_s: f64,
    /// The prefill time of one unit of [attention cost](PrefillWork::attention).
    pub per_attention_s: f64,
    /// The lowest slowdown factor of any engine.
    pub slowdown_factor_min: f64,
    /// The median length of a response.
    pub output_tokens: f64,
    /// The TPOT of the median engine.
    pub tpot_s: f64,
    /// The requests that an engine can be expected to run at once. Its limit may be higher.
    pub proven_batch: f64,
    /// The factor by which prefill stretches decode: 1 / (1 − prefill utilization).
    pub decode_slowdown: f64,
    /// The mean number of requests per second and endpoint.
    pub arrival_rate: f64,
}

impl PoolLatency {
    /// The model before any response is observed: a few billion parameters on one GPU.
    pub const PRIOR: Self = Self {
        per_prompt_s: 0.010,
        per_token_s: 0.000_040,
        per_attention_s: 0.0,
        slowdown_factor_min: 1.0,
        output_tokens: 250.0,
        tpot_s: 0.02,
        proven_batch: 8.0,
        decode_slowdown: 1.0,
        arrival_rate: 0.0,
    };

    /// The expected wait for a batch slot behind `requests`, at an engine whose limit is not known.
    ///
    /// If every scale of the limit is equally likely, it is at least `n` with the probability
    /// `proven_batch / n`. A request that finds the batch full waits for about one response.
    pub fn unproven_batch_wait_s(&self, requests: u32) -> f64 {
        let risk = 1.0 - self.proven_batch / (f64::from(requests) + 1.0);
        risk.max(0.0) * self.output_tokens * self.tpot_s
    }

    /// The seconds that a typical engine of the pool takes for `work`.
    pub fn prefill_s(&self, work: PrefillWork) -> f64 {
        self.per_prompt_s * float(work.prompts)
            + self.per_token_s * float(work.tokens)
            + self.per_attention_s * float(work.attention)
    }
}

impl Default for PoolLatency {
    fn default() -> Self {
        Self::PRIOR
    }
}

counter_set! {
    /// The work of prefilling one or more prompts.
    pub struct PrefillWork, AtomicPrefillWork {
        prompts,
        /// The uncached tokens.
        tokens,
        /// The attention cost, in thousands of pairs of an uncached token and a token before it.
        /// A token takes longer the later it comes in its prompt.
        attention,
    }
}

impl PrefillWork {
    /// The work for one prompt of `tokens`, of which the last `uncached` are not in the cache.
    pub fn new(uncached: u32, tokens: u32) -> Self {
        let (uncached, tokens) = (u64::from(uncached.min(tokens)), u64::from(tokens));
        Self { prompts: 1, tokens: uncached, attention: uncached * (tokens - uncached / 2) / 1000 }
    }

    pub(super) fn wrapping_add(self, other: Self) -> Self {
        self.zip_with(other, u64::wrapping_add)
    }

    pub(super) fn wrapping_sub(self, other: Self) -> Self {
        self.zip_with(other, u64::wrapping_sub)
    }

    pub(super) fn non_negative(self) -> Self {
        self.zip_with(self, |count, _| non_negative(count))
    }
}
