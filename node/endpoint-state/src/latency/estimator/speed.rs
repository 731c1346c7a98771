//! Compares the prefill and decode speed of each engine with that of the pool's median engine.
//!
//! An engine differs from the median one only if four fifths of its recent samples lie beyond four
//! fifths of the other's, and their medians differ by a third. Noise, odd requests and a pause of
//! the picker make the samples overlap, and equal engines then stay equal.
//!
//! A busy engine decodes more slowly, and other terms of the cost charge for that. So its TPOT must
//! differ both as measured and with the effect of its load removed. The first comparison assumes
//! that load has no effect and the second overstates it, so no load makes equal engines differ.

use std::{ops::RangeInclusive, time::Instant};

use super::{
    ttft_fit::{Timing, TtftFit},
    window::{Quantiles, SlidingWindow},
};
use crate::{
    counters::{float, seconds},
    latency::{DecodeSample, RelativeSpeed},
};

/// Factors in this range count as 1, so that noise does not draw requests to one engine.
const DEAD_BAND: RangeInclusive<f64> = 0.75..=1.33;

/// The limit of a factor and of its inverse.
const FACTOR_MAX: f64 = 20.0;

/// Added to measured and predicted prefill times. A prompt first waits for the engine's current
/// step, which is no sign of a slow prefill.
const STEP_S: f64 = 0.02;

/// A sample shows an engine's own decode speed only if prefills took at most this share of it.
const STALLED_SHARE_MAX: f64 = 2.0 / 3.0;

/// A decode step reads the weights and the KV cache, which is seldom more than this much larger.
const CACHE_TO_WEIGHTS_MAX: f64 = 4.0;

/// A GPU needs at least this many running requests to take twice as long for a step.
const DOUBLING_REQUESTS_MIN: f64 = 32.0;

/// The recent samples of one engine.
#[derive(Debug, Default)]
pub(super) struct SpeedSamples {
    /// The predicted times are not stored, because they change with the fit.
    prefills: SlidingWindow<Timing>,
    tpot_s: SlidingWindow<f64>,
    unloaded_tpot_s: SlidingWindow<f64>,
}

impl SpeedSamples {
    pub(super) fn observe_prefill(&mut self, timing: Timing, now: Instant) {
        self.prefills.push(timing, now);
    }

    /// Adds a sample from an engine with these `requests`, which use `kv_usage` of its cache.
    pub(super) fn observe_decode(
        &mut self,
        sample: DecodeSample,
        requests: u32,
        kv_usage: f64,
        now: Instant,
    ) {
        let (time_s, stalled_s) = (seconds(sample.time_us), seconds(sample.stalled_us));
        self.tpot_s.push(time_s / float(sample.tokens), now);
        if stalled_s <= STALLED_SHARE_MAX * time_s {
            let load_factor = 1.0
                + CACHE_TO_WEIGHTS_MAX * kv_usage.min(1.0)
                + f64::from(requests) / DOUBLING_REQUESTS_MIN;
            let tpot_s = (time_s - stalled_s) / float(sample.tokens);
            self.unloaded_tpot_s.push(tpot_s / load_factor, now);
        }
    }

    pub(super) fn tpot_s(&self) -> Option<f64> {
        self.tpot_s.median()
    }
}

/// The speed of each of `engines`, and the TPOT of the median one. An engine whose TPOT is not known
/// counts as the fastest, so that it gets the requests that measure it.
pub(super) fn compare(
    engines: &[&SpeedSamples],
    fit: &TtftFit,
) -> (Vec<RelativeSpeed>, Option<f64>) {
    let ratio = |it: &Timing| (it.time_s + STEP_S) / (fit.predicted_s(it) + STEP_S);
    let prefill = Comparison::of(engines.iter().map(|it| it.prefills.quantiles_of(ratio)));
    let measured = Comparison::of(engines.iter().map(|it| it.tpot_s.quantiles()));
    let unloaded = Comparison::of(engines.iter().map(|it| it.unloaded_tpot_s.quantiles()));
    let decode_factor = |engine| {
        let (a, b) = (measured.factor(engine)?, unloaded.factor(engine).unwrap_or(1.0));
        // This is the factor nearer to 1, or 1 if they disagree.
        Some(1.0_f64.clamp(a.min(b), a.max(b)))
    };
    let fastest = (0..engines.len()).filter_map(decode_factor).fold(f64::INFINITY, f64::min);
    let tpot_s = measured.reference.map(|reference| reference.median);
    let speed = |engine| RelativeSpeed {
        slowdown_factor: prefill.factor(engine).unwrap_or(1.0),
        extra_tpot_s: decode_factor(engine)
            .zip(tpot_s)
            .map_or(0.0, |(factor, tpot_s)| tpot_s * (factor - fastest)),
    };
    ((0..engines.len()).map(speed).collect(), tpot_s)
}

/// One measure of all engines.
struct Comparison {
    engines: Vec<Option<Quantiles>>,
    /// The median engine; of two, the faster one.
    reference: Option<Quantiles>,
}

impl Comparison {
    fn of(engines: impl Iterator<Item = Option<Quantiles>>) -> Self {
        let engines: Vec<_> = engines.collect();
        let mut known: Vec<_> = engines.iter().flatten().copied().collect();
        known.sort_unstable_by(|a, b| a.median.total_cmp(&b.median));
        Self { reference: known.get(known.len().saturating_sub(1) / 2).copied(), engines }
    }

    /// How many times longer an engine takes than the reference; `None` if it has too few samples.
    fn factor(&self, engine: usize) -> Option<f64> {
        let (own, reference) = ((*self.engines.get(engine)?)?, self.reference?);
        let factor = own.median / reference.median;
        let overlaps = own.low <= reference.high && own.high >= reference.low;
        if overlaps || DEAD_BAND.contains(&factor) {
            return Some(1.0);
        }
        Some(factor.clamp(1.0 / FACTOR_MAX, FACTOR_MAX))
    }
}
