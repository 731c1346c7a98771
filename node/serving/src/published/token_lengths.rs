//! Estimates token counts without a tokenizer, from the `usage` in responses.
//!
//! English has about four bytes per token, while four bytes of Chinese can be one to three tokens,
//! depending on the vocabulary. Each model therefore has two rates:
//!
//! ```text
//! tokens ≈ a·ascii_bytes + o·other_bytes
//! ```
//!
//! A response's tokens are divided between the two kinds of bytes as the current rates predict,
//! and each part updates its own moving average (see `average.rs`). Traffic in one language thus
//! leaves the rate of another alone. A model's prior is the rate over all models, whose own prior
//! is four bytes per token. A third average, the *mix*, covers all traffic and converts cache sizes
//! to bytes. Replicas gossip their averages.
//!
//! Once an estimate has settled, one response moves it by less than a tenth. After any history, a
//! replica that sees four responses a second is within a fifth of the truth in a minute.

mod average;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError},
    time::Instant,
};

use arc_swap::ArcSwap;
use convoy_formats::PieceSource;
use convoy_picking::settings::TOKEN_BYTES;
use convoy_proto::replica::TokenLengthStats;

use self::average::{ByteRate, PeerAverage, RATES, TokenAverage};

/// Models with their own rates. The rest share rates, which works because a pool's adapters share a
/// vocabulary.
const MODELS_MAX: usize = 128;

/// Models with longer names share rates too.
const NAME_BYTES_MAX: usize = 256;

/// Shorter prompts are dominated by the chat template's tokens.
const OBSERVED_BYTES_MIN: u64 = 1024;

/// The prior, in tokens per byte.
const PRIOR_RATE: f64 = 0.25;

/// A response counts as having at most this many times the predicted tokens. No lower limit is
/// needed, since an error in that direction is at most the prediction itself.
const SURPRISE_MAX: f64 = 2.0;

/// Rates are republished when one has changed by this fraction.
const RATE_STEP: f64 = 0.01;

/// The threshold for the mean bytes per token is higher: it converts cache sizes, so each change
/// updates the index.
const BYTES_PER_TOKEN_STEP: f64 = 0.04;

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
    /// The mean over all traffic.
    bytes_per_token: f64,
    is_settled: bool,
}

#[derive(Debug, Default)]
struct Observations {
    models: BTreeMap<Box<str>, ModelObservations>,
    mix: TokenAverage,
    traffic: ByteRate,
    /// By origin.
    peers: BTreeMap<u64, PeerObservations>,
}

#[derive(Debug, Default)]
struct ModelObservations {
    /// For ASCII and for other bytes.
    averages: [TokenAverage; 2],
    traffic: ByteRate,
}

#[derive(Debug, Default)]
struct PeerObservations {
    models: BTreeMap<Box<str>, [PeerAverage; 2]>,
    mix: PeerAverage,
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

    /// Whether [`Self::bytes_per_token`] rests on enough responses, rather than on the prior.
    pub fn is_settled(&self) -> bool {
        self.0.published.load().is_settled
    }

    /// Records that a prompt of this `length` had `tokens` tokens with `model`.
    pub fn observe(&self, model: &str, length: TextLength, tokens: u64, now: Instant) {
        let (bytes, tokens) = (float(length.bytes()), float(tokens));
        if length.bytes() < OBSERVED_BYTES_MIN || !RATES.contains(&(tokens / bytes)) {
            return;
        }
        // Never block: if another thread has the lock, skip this observation.
        let mut observations = match self.0.observations.try_lock() {
            Ok(observations) => observations,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return,
        };
        let published = self.0.published.load();
        let rate = (tokens / bytes).min(SURPRISE_MAX / published.bytes_per_token);
        observations.observe_mix(bytes, rate, now);
        if length.placeholder_bytes == 0 {
            let name = if observations.can_track(model) { model } else { "" };
            let rates = published.models.get(name).copied().unwrap_or(published.all);
            observations.observe_model(name, rates, length, tokens, now);
        }
        self.publish(&observations);
    }

    /// This replica's own averages, to gossip to the others.
    pub fn to_gossip(&self) -> Vec<TokenLengthStats> {
        let observations = self.lock();
        let models = observations.models.iter().map(|(model, observed)| {
            let [ascii, other] = observed.averages;
            let sums = vec![ascii.bytes, 0.0, other.bytes, ascii.tokens, other.tokens];
            TokenLengthStats { model: model.to_string(), sums }
        });
        let TokenAverage { bytes, tokens } = observations.mix;
        let mix = TokenLengthStats { model: String::new(), sums: vec![bytes, tokens] };
        models.chain((bytes > 0.0).then_some(mix)).collect()
    }

    /// Replaces the averages of the replica with this `origin`.
    pub fn receive(&self, origin: u64, received: Vec<TokenLengthStats>) {
        let mut observations = self.lock();
        observations.peers.entry(origin).or_default().replace(received);
        self.publish(&observations);
    }

    /// Drops the averages of replicas whose origin fails `is_known`.
    pub fn retain_replicas(&self, is_known: impl Fn(u64) -> bool) {
        let mut observations = self.lock();
        let before = observations.peers.len();
        observations.peers.retain(|&origin, _| is_known(origin));
        if observations.peers.len() < before {
            self.publish(&observations);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, observations: &Observations) {
        let before = self.0.published.load();
        let mut now = observations.rates();
        let has_moved = differs(before.bytes_per_token, now.bytes_per_token, BYTES_PER_TOKEN_STEP);
        if !has_moved && now.is_settled == before.is_settled {
            now.bytes_per_token = before.bytes_per_token;
        }
        if now.differs(&before) {
            self.0.published.store(Arc::new(now));
        }
    }
}

impl Observations {
    fn can_track(&self, model: &str) -> bool {
        self.models.contains_key(model)
            || self.models.len() < MODELS_MAX && model.len() <= NAME_BYTES_MAX
    }

    fn observe_mix(&mut self, bytes: f64, rate: f64, now: Instant) {
        let gain = self.traffic.gain(bytes, now);
        self.mix.observe(rate, gain);
        self.peers.values_mut().for_each(|peer| peer.mix.decay(gain));
    }

    /// Scales the model's current `rates` by the error of their prediction. Each average gains in
    /// proportion to its part of that prediction.
    fn observe_model(
        &mut self,
        name: &str,
        rates: TokenRates,
        length: TextLength,
        tokens: f64,
        now: Instant,
    ) {
        let model = self.models.entry(name.into()).or_default();
        let ascii = rates.ascii * float(length.ascii_bytes);
        let other = rates.other * float(length.other_bytes);
        let surprise = (tokens / (ascii + other)).min(SURPRISE_MAX);
        let gain = model.traffic.gain(float(length.bytes()), now);
        let gains = [ascii, other].map(|part| gain * part / ascii.max(other));
        let samples = [rates.ascii, rates.other].into_iter().zip(gains);
        for (average, (rate, gain)) in model.averages.iter_mut().zip(samples) {
            average.observe(rate * surprise, gain);
        }
        for averages in self.peers.values_mut().filter_map(|peer| peer.models.get_mut(name)) {
            averages.iter_mut().zip(gains).for_each(|(average, gain)| average.decay(gain));
        }
    }

    fn rates(&self) -> PublishedRates {
        let own = self.models.iter().map(|(model, observed)| (model, observed.averages));
        let peers = self.peers.values().flat_map(|peer| &peer.models);
        let peers = peers.map(|(model, averages)| (model, averages.map(PeerAverage::current)));
        let mut models: BTreeMap<&str, [TokenAverage; 2]> = BTreeMap::new();
        let mut all = [TokenAverage::default(); 2];
        for (model, [ascii, other]) in own.chain(peers) {
            for [ascii_sum, other_sum] in [&mut all, models.entry(model).or_default()] {
                (*ascii_sum, *other_sum) = (ascii_sum.plus(ascii), other_sum.plus(other));
            }
        }
        let rates = |[ascii, other]: [TokenAverage; 2], prior: TokenRates| TokenRates {
            ascii: ascii.rate(prior.ascii),
            other: other.rate(prior.other),
        };
        let all = rates(all, TokenRates { ascii: PRIOR_RATE, other: PRIOR_RATE });
        let models = models.into_iter().map(|(model, sums)| (model.into(), rates(sums, all)));
        let mix = self.peers.values().fold(self.mix, |mix, peer| mix.plus(peer.mix.current()));
        PublishedRates {
            models: models.collect(),
            all,
            bytes_per_token: 1.0 / mix.rate(PRIOR_RATE),
            is_settled: mix.is_settled(),
        }
    }
}

impl PeerObservations {
    /// Reads the averages of a message, and ignores those that no set of prompts could produce.
    fn replace(&mut self, received: Vec<TokenLengthStats>) {
        let before = std::mem::take(&mut self.models);
        let (mut mix, mut all) = (None, TokenAverage::default());
        for TokenLengthStats { model, sums } in received.into_iter().take(MODELS_MAX + 2) {
            match *sums.as_slice() {
                [bytes, tokens] => mix = TokenAverage::checked(bytes, tokens),
                [ascii, both, other, ascii_tokens, other_tokens]
                    if model.len() <= NAME_BYTES_MAX =>
                {
                    let ascii = TokenAverage::checked(ascii + both, ascii_tokens);
                    let other = TokenAverage::checked(other + both, other_tokens);
                    let Some((ascii, other)) = ascii.zip(other) else { continue };
                    all = all.plus(ascii).plus(other);
                    let [old_ascii, old_other] =
                        before.get(model.as_str()).copied().unwrap_or_default();
                    self.models
                        .insert(model.into(), [old_ascii.updated(ascii), old_other.updated(other)]);
                }
                _ => {}
            }
        }
        // Version 0.1 sends no mix, and its sums are proportional to the traffic.
        self.mix = self.mix.updated(mix.unwrap_or(all));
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
        self.is_settled != before.is_settled
            || differs(before.bytes_per_token, self.bytes_per_token, RATE_STEP)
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

#[cfg(test)]
mod tests;
