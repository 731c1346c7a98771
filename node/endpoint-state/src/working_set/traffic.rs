//! The decayed sums that describe a pool's traffic: its reuse, its pauses and its contexts.
//!
//! Samples have bounded influence, as in a Huber estimator. Ordinary ones count in full. An outlier
//! counts as a smaller sample, so that one request moves none of the three by more than a tenth
//! once the sums cover [`SETTLED_RETURNS`] turns.
//!
//! An agent's turns come up to minutes apart, so the sums cannot follow a change within a minute.
//! An error falls by a factor of e every [`TRAFFIC_DECAY_S`], and after 45 minutes of steady
//! traffic the estimates are within a fifth, whatever came before at the same request rate.

use convoy_proto::replica::WorkingSetEstimates;

use super::reuse::ReuseCounts;
use crate::counters::float;

/// The time constant of the sums.
const TRAFFIC_DECAY_S: f64 = 300.0;

/// A prompt counts as at most this many times the mean of the returning ones.
const OUTLIER_RATIO: f64 = 8.0;

/// The turns that are needed to know those means.
const TYPICAL_RETURNS: f64 = 16.0;

/// The turns among which one of [`OUTLIER_RATIO`] times the mean adds less than a tenth.
const SETTLED_RETURNS: f64 = 90.0;

/// Where few prompts return, they say little about the others. One update may then add this share
/// of all tokens, which is a tenth of the least reuse that matters.
const UNREUSED_SHARE_MAX: f64 = 0.03;

/// The most that one pause changes the mean pause, as a ratio.
const PAUSE_STEP_MAX: f64 = 1.09;

/// A shorter mean pause counts as this one, so that it can grow from zero. It yields the shortest
/// lease either way.
const PAUSE_MIN_S: f64 = 0.5;

/// Adds the counts of the last `elapsed_s` to the sums in `estimates`.
pub(super) fn observe(estimates: &mut WorkingSetEstimates, new: ReuseCounts, elapsed_s: f64) {
    let pause_before_s = mean_pause_s(estimates);
    let is_settled = estimates.returns >= SETTLED_RETURNS;
    let (prompt_tokens_max, own_tokens_max) = tokens_max(estimates, new);
    let weight = (-elapsed_s / TRAFFIC_DECAY_S).exp();
    for (sum, more) in [
        (&mut estimates.leased_tokens, float(new.leased_tokens).min(prompt_tokens_max)),
        (&mut estimates.repeated_tokens, float(new.repeated_tokens).min(prompt_tokens_max)),
        (&mut estimates.returns, float(new.returns)),
        (&mut estimates.pause_s, float(new.pause_ms) / 1e3),
        (&mut estimates.pause_s_squared, float(new.pause_ms_squared) / 1e6),
        (&mut estimates.own_tokens, float(new.own_tokens).min(own_tokens_max)),
    ] {
        *sum = *sum * weight + more;
    }
    if is_settled && new.returns > 0 {
        let step = PAUSE_STEP_MAX.powf(float(new.returns));
        let pause_s = mean_pause_s(estimates)
            .max(pause_before_s / step)
            .min(pause_before_s.max(PAUSE_MIN_S) * step);
        estimates.pause_s_squared = pause_s * estimates.pause_s;
    }
}

/// The share of prompt tokens that a later turn repeats.
pub(super) fn reuse(estimates: &WorkingSetEstimates) -> f64 {
    (estimates.repeated_tokens / estimates.leased_tokens.max(1.0)).min(1.0)
}

/// The mean pause, weighted by length so that no fast client can dominate it.
pub(super) fn mean_pause_s(estimates: &WorkingSetEstimates) -> f64 {
    estimates.pause_s_squared / estimates.pause_s.max(f64::MIN_POSITIVE)
}

/// The mean tokens of a returning conversation, without any shared system prompt.
pub(super) fn context_tokens(estimates: &WorkingSetEstimates) -> f64 {
    estimates.own_tokens / estimates.returns.max(f64::MIN_POSITIVE)
}

/// The most that the prompts in `new` count as, and the most that their contexts do.
fn tokens_max(estimates: &WorkingSetEstimates, new: ReuseCounts) -> (f64, f64) {
    if estimates.returns < TYPICAL_RETURNS {
        return (f64::INFINITY, f64::INFINITY);
    }
    let turns = float(new.returns.max(new.hits.saturating_add(new.misses)).max(1));
    let share = OUTLIER_RATIO * turns / estimates.returns;
    let mut prompt_tokens = share * estimates.repeated_tokens;
    if !estimates.is_reused {
        prompt_tokens = prompt_tokens.max(UNREUSED_SHARE_MAX * estimates.leased_tokens);
    }
    // Repeats of one prompt have no tokens of their own, and a limit of zero would never rise.
    (prompt_tokens, share * estimates.own_tokens.max(estimates.repeated_tokens / 64.0))
}
