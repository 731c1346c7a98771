//! Estimates token counts without a tokenizer, by online ridge regression on the `usage` in
//! responses.
//!
//! English has about four bytes per token, while four bytes of Chinese can be one to three tokens,
//! depending on the vocabulary. Each model therefore has two rates:
//!
//! ```text
//! tokens ≈ a·ascii_bytes + o·other_bytes
//!
//! minimise  Σ (tokens − a·ascii_bytes − o·other_bytes)² / bytes  +  P·((a − a₀)² + (o − o₀)²)
//! ```
//!
//! P is [`PRIOR_BYTES`]. A model's prior (a₀, o₀) is the fit over all models, whose own prior is
//! four bytes per token. Replicas gossip the sums of the normal equations.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError},
};

use arc_swap::ArcSwap;
use convoy_formats::PieceSource;
use convoy_picking::settings::TOKEN_BYTES;
use convoy_proto::replica::TokenLengthStats;

/// Models with their own rates. The rest share rates, which works because a pool's adapters share a
/// vocabulary.
const MODELS_MAX: usize = 128;

/// Models with longer names share rates too.
const NAME_BYTES_MAX: usize = 256;

/// Shorter prompts are dominated by the chat template's tokens.
const OBSERVED_BYTES_MIN: u64 = 1024;

/// Plausible range of tokens per byte. Values outside it come from engines that do not count the
/// whole prompt.
const RATE_MIN: f64 = 1.0 / 16.0;
const RATE_MAX: f64 = 1.0;

/// The prior is four bytes per token, weighted like this many observed bytes.
const PRIOR_BYTES: f64 = 4096.0;
const PRIOR_RATE: f64 = 0.25;

/// The sums are halved whenever they cover this many bytes, so that the fit follows changes in the
/// traffic.
const DECAY_BYTES: f64 = 8_388_608.0;

/// A longer prompt weighs only as much as one of this length. A few huge prompts would otherwise
/// displace all others from the fit, and yield sums that peers reject.
const WEIGHT_BYTES_MAX: f64 = DECAY_BYTES / 16.0;

/// Rates are republished when one has changed by this fraction.
const RATE_STEP: f64 = 0.01;

/// The threshold for the mean bytes per token is higher: it converts cache sizes, so each change
/// updates the index.
const BYTES_PER_TOKEN_STEP: f64 = 0.05;

/// A prompt's length, split by the kinds of bytes that tokenize differently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TextLength {
    pub ascii_bytes: u64,
    pub other_bytes: u64,
    /// Placeholder bytes for non-text input, at four bytes per token.
    pub placeholder_bytes: u64,
}

/// Tokens per byte.
#[derive(Clone, Copy, Debug, PartialEq)]
struct TokenRates {
    ascii: f64,
    other: f64,
}

/// The sums of the normal equations for [`TokenRates`]. Each prompt is weighted by the inverse of
/// its length.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct TextSums {
    ascii_ascii: f64,
    ascii_other: f64,
    other_other: f64,
    ascii_tokens: f64,
    other_tokens: f64,
}

/// The token estimator for all models. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TokenLengths(Arc<SharedLengths>);

#[derive(Debug, Default)]
struct SharedLengths {
    published: ArcSwap<PublishedRates>,
    observations: Mutex<Observations>,
}

/// The snapshot that picks read.
#[derive(Clone, Debug, PartialEq)]
struct PublishedRates {
    models: BTreeMap<Box<str>, TokenRates>,
    all: TokenRates,
    /// The mean over all models.
    bytes_per_token: f64,
}

#[derive(Debug, Default)]
struct Observations {
    own: BTreeMap<Box<str>, TextSums>,
    /// The other replicas' sums, by origin.
    others: BTreeMap<u64, Vec<(Box<str>, TextSums)>>,
}

impl TextLength {
    /// Adds a piece of a prompt's text, in the form in which it is hashed.
    pub fn add(&mut self, source: PieceSource, piece: &[u8]) {
        let bytes = piece.len() as u64;
        if !source.is_text {
            self.placeholder_bytes += bytes;
            return;
        }
        // Summing in `u8` lets the compiler vectorise the loop. A chunk is short enough not to
        // overflow, and a multiple of the vector width, so that it leaves no scalar remainder.
        let high_bits = |bytes: &[u8]| bytes.iter().fold(0_u8, |sum, byte| sum + (byte >> 7));
        let other = piece.chunks(192).map(|bytes| u64::from(high_bits(bytes))).sum::<u64>();
        self.other_bytes += other;
        self.ascii_bytes += bytes - other;
    }

    pub fn bytes(&self) -> u64 {
        self.ascii_bytes + self.other_bytes + self.placeholder_bytes
    }
}

#[expect(clippy::cast_precision_loss, reason = "bodies are far shorter than 2^52 bytes")]
fn float(bytes: u64) -> f64 {
    bytes as f64
}

impl TokenLengths {
    /// Estimates the tokens of a prompt for `model`. The prompt starts with text of this `length`,
    /// followed by `more` bytes of similar text.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and lengths are not negative"
    )]
    pub fn tokens(&self, model: &str, length: TextLength, more: u64) -> u32 {
        let published = self.0.published.load();
        let rates = published.models.get(model).copied().unwrap_or(published.all);
        let text =
            rates.ascii * float(length.ascii_bytes) + rates.other * float(length.other_bytes);
        let tokens = text + float(length.placeholder_bytes) / f64::from(TOKEN_BYTES);
        (tokens * (1.0 + float(more) / float(length.bytes().max(1)))).ceil() as u32
    }

    /// The mean bytes per token of the pool's traffic.
    pub fn bytes_per_token(&self) -> f64 {
        self.0.published.load().bytes_per_token
    }

    /// Records that a prompt of this `length` had `tokens` tokens with `model`.
    pub fn observe(&self, model: &str, length: TextLength, tokens: u64) {
        let bytes = length.ascii_bytes + length.other_bytes;
        let rate = float(tokens) / float(bytes.max(1));
        let is_plausible = (RATE_MIN..=RATE_MAX).contains(&rate);
        if bytes < OBSERVED_BYTES_MIN || length.placeholder_bytes > 0 || !is_plausible {
            return;
        }
        // Never block: if another thread has the lock, skip this observation.
        let mut observations = match self.0.observations.try_lock() {
            Ok(observations) => observations,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return,
        };
        let name = if observations.can_track(model) { model } else { "" };
        if !observations.own.contains_key(name) {
            observations.own.insert(name.into(), TextSums::default());
        }
        if let Some(sums) = observations.own.get_mut(name) {
            sums.observe(float(length.ascii_bytes), float(length.other_bytes), float(tokens));
        }
        self.publish(&observations);
    }

    /// This replica's own sums, to gossip to the others.
    pub fn to_gossip(&self) -> Vec<TokenLengthStats> {
        let observations = self.lock();
        let sums = observations.own.iter().map(|(model, sums)| (model, sums.to_array().to_vec()));
        sums.map(|(model, sums)| TokenLengthStats { model: model.to_string(), sums }).collect()
    }

    /// Replaces the sums of the replica with this `origin`.
    pub fn receive(&self, origin: u64, text: Vec<TokenLengthStats>) {
        let received = |TokenLengthStats { model, sums }: TokenLengthStats| {
            let sums = TextSums::from_array(sums.try_into().ok()?)?;
            (model.len() <= NAME_BYTES_MAX).then(|| (model.into_boxed_str(), sums))
        };
        let received = text.into_iter().take(MODELS_MAX + 1).filter_map(received).collect();
        let mut observations = self.lock();
        observations.others.insert(origin, received);
        self.publish(&observations);
    }

    /// Drops the sums of replicas whose origin fails `is_known`.
    pub fn retain_replicas(&self, is_known: impl Fn(u64) -> bool) {
        let mut observations = self.lock();
        let before = observations.others.len();
        observations.others.retain(|&origin, _| is_known(origin));
        if observations.others.len() < before {
            self.publish(&observations);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, observations: &Observations) {
        let before = self.0.published.load();
        let mut now = observations.rates();
        if !differs(before.bytes_per_token, now.bytes_per_token, BYTES_PER_TOKEN_STEP) {
            now.bytes_per_token = before.bytes_per_token;
        }
        if now.differs(&before) {
            self.0.published.store(Arc::new(now));
        }
    }
}

impl Observations {
    fn can_track(&self, model: &str) -> bool {
        self.own.contains_key(model) || self.own.len() < MODELS_MAX && model.len() <= NAME_BYTES_MAX
    }

    fn rates(&self) -> PublishedRates {
        let others = self.others.values().flatten().map(|(model, sums)| (model, sums));
        let mut models: BTreeMap<&str, TextSums> = BTreeMap::new();
        let mut all = TextSums::default();
        for (model, sums) in self.own.iter().chain(others) {
            all.add(sums);
            models.entry(model).or_default().add(sums);
        }
        let overall = all.rates(TokenRates { ascii: PRIOR_RATE, other: PRIOR_RATE });
        let models = models.into_iter().map(|(model, sums)| (model.into(), sums.rates(overall)));
        PublishedRates {
            models: models.collect(),
            all: overall,
            bytes_per_token: all.bytes_per_token(),
        }
    }
}

impl PublishedRates {
    fn differs(&self, before: &Self) -> bool {
        let rates = |one: &TokenRates, other: &TokenRates| {
            differs(one.ascii, other.ascii, RATE_STEP) || differs(one.other, other.other, RATE_STEP)
        };
        let model_differs = |model: &str, now: &TokenRates| {
            before.models.get(model).is_none_or(|before| rates(before, now))
        };
        differs(before.bytes_per_token, self.bytes_per_token, RATE_STEP)
            || rates(&before.all, &self.all)
            || self.models.iter().any(|(model, now)| model_differs(model, now))
    }
}

impl Default for PublishedRates {
    fn default() -> Self {
        Observations::default().rates()
    }
}

fn differs(before: f64, now: f64, step: f64) -> bool {
    (now - before).abs() > before * step
}

impl TextSums {
    fn observe(&mut self, ascii: f64, other: f64, tokens: f64) {
        let bytes = ascii + other;
        let weight = (WEIGHT_BYTES_MAX / bytes).min(1.0) / bytes;
        self.add(&Self {
            ascii_ascii: weight * ascii * ascii,
            ascii_other: weight * ascii * other,
            other_other: weight * other * other,
            ascii_tokens: weight * ascii * tokens,
            other_tokens: weight * other * tokens,
        });
        if self.bytes() > DECAY_BYTES {
            *self = Self::from_sums(self.to_array().map(|sum| sum / 2.0));
        }
    }

    fn add(&mut self, more: &Self) {
        self.ascii_ascii += more.ascii_ascii;
        self.ascii_other += more.ascii_other;
        self.other_other += more.other_other;
        self.ascii_tokens += more.ascii_tokens;
        self.other_tokens += more.other_tokens;
    }

    /// The total length of the observed prompts.
    fn bytes(&self) -> f64 {
        self.ascii_ascii + 2.0 * self.ascii_other + self.other_other
    }

    fn bytes_per_token(&self) -> f64 {
        let tokens = self.ascii_tokens + self.other_tokens;
        (self.bytes() + PRIOR_BYTES) / (tokens + PRIOR_BYTES * PRIOR_RATE)
    }

    /// Solves the 2×2 normal equations by Cramer's rule, with `prior` weighted like [`PRIOR_BYTES`]
    /// of each kind.
    fn rates(&self, prior: TokenRates) -> TokenRates {
        let (ascii, other) = (self.ascii_ascii + PRIOR_BYTES, self.other_other + PRIOR_BYTES);
        let ascii_tokens = self.ascii_tokens + PRIOR_BYTES * prior.ascii;
        let other_tokens = self.other_tokens + PRIOR_BYTES * prior.other;
        let determinant = ascii * other - self.ascii_other * self.ascii_other;
        let rate = |rate: f64| rate.clamp(RATE_MIN, RATE_MAX);
        TokenRates {
            ascii: rate((ascii_tokens * other - other_tokens * self.ascii_other) / determinant),
            other: rate((other_tokens * ascii - ascii_tokens * self.ascii_other) / determinant),
        }
    }

    fn to_array(self) -> [f64; 5] {
        let Self { ascii_ascii, ascii_other, other_other, ascii_tokens, other_tokens } = self;
        [ascii_ascii, ascii_other, other_other, ascii_tokens, other_tokens]
    }

    fn from_sums(
        [ascii_ascii, ascii_other, other_other, ascii_tokens, other_tokens]: [f64; 5],
    ) -> Self {
        Self { ascii_ascii, ascii_other, other_other, ascii_tokens, other_tokens }
    }

    /// Validates gossiped sums. Returns `None` if no set of prompts could have produced them.
    fn from_array(sums: [f64; 5]) -> Option<Self> {
        let parsed = Self::from_sums(sums);
        let is_valid = sums.iter().all(|sum| (0.0..=2.0 * DECAY_BYTES).contains(sum))
            && parsed.ascii_other.powi(2) <= parsed.ascii_ascii * parsed.other_other * 1.001;
        is_valid.then_some(parsed)
    }
}

#[cfg(test)]
mod tests;
