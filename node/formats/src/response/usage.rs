//! Parses the token counts in the `usage` object of a model server's response.

/// The tokens that a request used. A count that was not reported is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub prompt_tokens: Option<u64>,
    pub completion_tokens: Option<u64>,
    pub total_tokens: Option<u64>,
    /// Prompt tokens that the engine had in its cache.
    pub cached_tokens: Option<u64>,
}

impl Usage {
    /// Merges the usage of a later event. Zero does not overwrite an earlier count. An event may
    /// report only one of the prompt and completion counts, so its total is used only if it has
    /// both, and is computed otherwise.
    pub(super) fn merge(&mut self, reported: Self) {
        let non_zero = |count: Option<u64>| count.filter(|&count| count > 0);
        let (prompt, completion) =
            (non_zero(reported.prompt_tokens), non_zero(reported.completion_tokens));
        self.prompt_tokens = prompt.or(self.prompt_tokens).or(reported.prompt_tokens);
        self.completion_tokens =
            completion.or(self.completion_tokens).or(reported.completion_tokens);
        self.cached_tokens = reported.cached_tokens.or(self.cached_tokens);
        self.total_tokens = match (prompt, completion, non_zero(reported.total_tokens)) {
            (Some(_), Some(_), Some(total)) => Some(total),
            _ => match (self.prompt_tokens, self.completion_tokens) {
                (None, None) => reported.total_tokens.or(self.total_tokens),
                (prompt, completion) => {
                    Some(prompt.unwrap_or_default().saturating_add(completion.unwrap_or_default()))
                }
            },
        };
    }

    /// Adds the usage of another prompt of the same request.
    pub(super) fn add(&mut self, other: Self) {
        let sum =
            |own: Option<u64>, other| own.into_iter().chain(other).reduce(u64::saturating_add);
        self.prompt_tokens = sum(self.prompt_tokens, other.prompt_tokens);
        self.completion_tokens = sum(self.completion_tokens, other.completion_tokens);
        self.total_tokens = sum(self.total_tokens, other.total_tokens);
        self.cached_tokens = sum(self.cached_tokens, other.cached_tokens);
    }
}

/// The token counts in a usage object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UsageField {
    Prompt,
    /// An alias of [`UsageField::Prompt`], used only if that is absent.
    Input,
    Completion,
    /// An alias of [`UsageField::Completion`], used only if that is absent.
    Output,
    Total,
    Cached,
    /// Anthropic's cache reads and writes, which [`UsageField::Input`] does not include.
    CacheRead,
    CacheWrite,
}

impl UsageField {
    pub(super) fn from_key(key: &[u8]) -> Option<Self> {
        Some(match key {
            b"prompt_tokens" => Self::Prompt,
            b"input_tokens" => Self::Input,
            b"completion_tokens" => Self::Completion,
            b"output_tokens" => Self::Output,
            b"total_tokens" => Self::Total,
            b"cached_tokens" => Self::Cached,
            b"cache_read_input_tokens" => Self::CacheRead,
            b"cache_creation_input_tokens" => Self::CacheWrite,
            _ => return None,
        })
    }
}

/// The counts parsed so far from one usage object.
#[derive(Debug, Default)]
pub(super) struct PartialUsage {
    /// The counts, indexed by [`UsageField`].
    counts: [Option<u64>; UsageField::CacheWrite as usize + 1],
}

impl PartialUsage {
    pub(super) fn set(&mut self, field: UsageField, literal: &[u8]) {
        if let (Some(field), Some(count)) = (self.counts.get_mut(field as usize), count(literal)) {
            *field = Some(count);
        }
    }

    fn get(&self, field: UsageField) -> Option<u64> {
        *self.counts.get(field as usize)?
    }

    pub(super) fn usage(&self) -> Usage {
        use UsageField::{CacheRead, CacheWrite, Cached, Completion, Input, Output, Prompt, Total};
        let cache_tokens = [CacheRead, CacheWrite].into_iter().filter_map(|field| self.get(field));
        let input = self.get(Input).map(|input| cache_tokens.fold(input, u64::saturating_add));
        Usage {
            prompt_tokens: self.get(Prompt).or(input),
            completion_tokens: self.get(Completion).or(self.get(Output)),
            total_tokens: self.get(Total),
            cached_tokens: self.get(Cached).or(self.get(CacheRead)),
        }
    }
}

/// Parses a count in any JSON number notation. A fraction is dropped.
pub(super) fn count(literal: &[u8]) -> Option<u64> {
    // Up to 18 digits cannot overflow.
    if (1..=18).contains(&literal.len()) && literal.iter().all(u8::is_ascii_digit) {
        return Some(literal.iter().fold(0, |count, digit| count * 10 + u64::from(digit - b'0')));
    }
    let number: f64 = str::from_utf8(literal).ok()?.parse().ok()?;
    if !(0.0..1e18).contains(&number) {
        return None;
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "within the bounds of a u64, and the fraction is to be dropped"
    )]
    Some(number as u64)
}
