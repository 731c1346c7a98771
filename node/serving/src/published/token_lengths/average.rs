//! An exponentially weighted moving average of tokens per byte, with a limit on each sample's gain.
//!
//! ```text
//! gain = min(1/25, the prompt's bytes / the bytes of ten seconds of traffic)
//! ```
//!
//! In busy traffic, prompts therefore weigh by their length, as they do in a cache. In sparse
//! traffic, the average covers about the last 25 responses, however old they are.

use std::{ops::RangeInclusive, time::Instant};

/// Plausible range of tokens per byte. Values outside it come from engines that do not count the
/// whole prompt, or count more than the request has.
pub(super) const RATES: RangeInclusive<f64> = 1.0 / 16.0..=1.0;

/// The responses after which an average has settled. No response has a larger gain than one of these.
const SETTLED_SAMPLES: u32 = 25;

/// The weights of a settled average and of the prior. They are in bytes, as gossip has them.
const SETTLED_BYTES: f64 = 204_800.0;
const PRIOR_BYTES: f64 = 4096.0;

/// The time constant of an average in busy traffic.
const MEMORY_S: f64 = 10.0;

/// The time constant of the byte rate, and the most bytes that it remembers. Both are small, so
/// that a flood that has ended does not keep the gains low.
const RECENT_S: f64 = 2.5;
const RECENT_BYTES_MAX: f64 = 2_097_152.0;

/// A weighted mean, whose weight grows up to that of a settled one.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct TokenAverage {
    pub(super) bytes: f64,
    pub(super) tokens: f64,
}

/// A peer's average. It decays with this replica's responses until the peer has new ones, so that
/// a peer without traffic does not keep an old value alive.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerAverage {
    sent: TokenAverage,
    weight: f64,
}

/// The recent traffic, which determines each sample's gain.
#[derive(Debug, Default)]
pub(super) struct ByteRate {
    recent_bytes: f64,
    updated_at: Option<Instant>,
    samples: u32,
}

impl TokenAverage {
    /// Validates a gossiped average.
    pub(super) fn checked(bytes: f64, tokens: f64) -> Option<Self> {
        let possible = bytes * RATES.start() / 2.0..=bytes * RATES.end() * 2.0;
        let is_valid = (0.0..1e12).contains(&bytes) && possible.contains(&tokens);
        is_valid.then_some(Self { bytes, tokens })
    }

    /// Adds a sample of `rate` tokens per byte.
    pub(super) fn observe(&mut self, rate: f64, gain: f64) {
        let bytes = gain * SETTLED_BYTES;
        let tokens = bytes * rate.clamp(*RATES.start(), *RATES.end());
        *self = self.at_most(SETTLED_BYTES - bytes).plus(Self { bytes, tokens });
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, tokens: self.tokens + other.tokens }
    }

    /// The tokens per byte, given their `prior`.
    pub(super) fn rate(self, prior: f64) -> f64 {
        (self.tokens + PRIOR_BYTES * prior) / (self.bytes + PRIOR_BYTES)
    }

    pub(super) fn is_settled(self) -> bool {
        self.bytes + PRIOR_BYTES >= SETTLED_BYTES
    }

    fn at_most(self, bytes: f64) -> Self {
        if self.bytes > bytes { self.scaled(bytes / self.bytes) } else { self }
    }

    fn scaled(self, weight: f64) -> Self {
        Self { bytes: self.bytes * weight, tokens: self.tokens * weight }
    }
}

impl PeerAverage {
    pub(super) fn current(self) -> TokenAverage {
        self.sent.at_most(SETTLED_BYTES).scaled(self.weight)
    }

    pub(super) fn decay(&mut self, gain: f64) {
        self.weight *= 1.0 - gain;
    }

    pub(super) fn updated(self, sent: TokenAverage) -> Self {
        if sent == self.sent { self } else { Self { sent, weight: 1.0 } }
    }
}

impl ByteRate {
    /// Counts a prompt of `bytes`, and returns the share of a settled average that it replaces.
    pub(super) fn gain(&mut self, bytes: f64, now: Instant) -> f64 {
        let elapsed = now.saturating_duration_since(self.updated_at.replace(now).unwrap_or(now));
        let earlier_bytes = self.recent_bytes * (-elapsed.as_secs_f64() / RECENT_S).exp();
        self.recent_bytes = (earlier_bytes + bytes).min(RECENT_BYTES_MAX);
        self.samples = self.samples.saturating_add(1);
        let gain_max = 1.0 / f64::from(SETTLED_SAMPLES);
        if self.samples <= SETTLED_SAMPLES {
            return gain_max;
        }
        (bytes / self.recent_bytes * RECENT_S / MEMORY_S).min(gain_max)
    }
}
