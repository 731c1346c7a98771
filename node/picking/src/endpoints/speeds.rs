//! How much work a prompt is, and how fast the pool's engines do it.

/// What is known of the pool's engines.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PoolSpeeds {
    /// Seconds for each prompt, each of its tokens that an engine does not hold, and each thousand
    /// [pairs](PromptWork::kilopairs).
    pub prompt_s: f64,
    pub token_s: f64,
    pub kilopair_s: f64,
    /// How many times longer tokens of answers take than in an idle pool.
    pub slowdown: f64,
    /// Requests that one endpoint gets in a second, on average.
    pub arrivals: f64,
}

impl PoolSpeeds {
    /// Assumed until answers show better: a model of some billion parameters on one GPU.
    pub const ASSUMED: Self =
        Self { prompt_s: 0.010, token_s: 0.000_040, kilopair_s: 0.0, slowdown: 1.0, arrivals: 0.0 };

    /// How long an engine takes to read `work`.
    #[expect(clippy::cast_precision_loss, reason = "sums of tokens are below 2^52")]
    pub fn reading_seconds(&self, work: PromptWork) -> f64 {
        let PromptWork { prompts, tokens, kilopairs } = work;
        self.prompt_s * prompts as f64
            + self.token_s * tokens as f64
            + self.kilopair_s * kilopairs as f64
    }
}

impl Default for PoolSpeeds {
    fn default() -> Self {
        Self::ASSUMED
    }
}

/// The work of reading some prompts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PromptWork {
    pub prompts: u64,
    /// Their tokens that the engine does not hold.
    pub tokens: u64,
    /// Thousands of pairs of such a token and one before it in its prompt. Attention computes each pair, so a token takes
    /// longer the later it comes.
    pub kilopairs: u64,
}

impl PromptWork {
    /// That of a prompt of `tokens`, of which the engine lacks `uncached`.
    pub fn of(uncached: u32, tokens: u32) -> Self {
        let (uncached, tokens) = (u64::from(uncached.min(tokens)), u64::from(tokens));
        let kilopairs = uncached * (tokens - uncached / 2) / 1000;
        Self { prompts: 1, tokens: uncached, kilopairs }
    }

    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        self.with(more, u64::wrapping_add)
    }

    /// The difference to an earlier sum.
    #[must_use]
    pub fn minus(self, less: Self) -> Self {
        self.with(less, u64::wrapping_sub)
    }

    fn with(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            prompts: operation(self.prompts, other.prompts),
            tokens: operation(self.tokens, other.tokens),
            kilopairs: operation(self.kilopairs, other.kilopairs),
        }
    }

    /// Without what became negative, as between two updates of one sum.
    pub(super) fn positive(self) -> Self {
        let positive = |sum: u64| if sum.cast_signed() < 0 { 0 } else { sum };
        Self {
            prompts: positive(self.prompts),
            tokens: positive(self.tokens),
            kilopairs: positive(self.kilopairs),
        }
    }
}
