//! Fits the latency coefficients with a robust extended Kalman filter.
//!
//! ```text
//! state        ln θ, a random walk          x  prompts, uncached tokens, attention cost, output tokens
//! observation  ln t = ln(θ·x) + noise       t  measured time
//! Jacobian     θᵢ·xᵢ / θ·x, the share of each term in the predicted time
//! ```
//!
//! In logarithms, coefficients stay positive and errors are relative. A sample corrects the terms
//! that make up its time, and the least certain of them most. So the first long prompts set the
//! attention cost, and short ones hardly touch it.
//!
//! A sample's influence is limited twice: its error is clipped, as in Huber's M-estimator, and the
//! step is shortened until the predictions for recent samples change little. That makes a filter
//! slow to leave a state that is far off. So a fresh one is regularly fitted to the recent samples,
//! and takes over if it explains them much better.

use std::{array, collections::VecDeque, f64::consts::LN_2};

use crate::{
    counters::{float, seconds},
    latency::{PoolLatency, TimedWork},
};

const FEATURES: usize = 4;

type Features = [f64; FEATURES];

/// The first state. An attention cost of zero has no logarithm; this one equals the linear term at
/// 400,000 tokens.
const PRIOR: Features = [
    PoolLatency::PRIOR.per_prompt_s,
    PoolLatency::PRIOR.per_token_s,
    PoolLatency::PRIOR.per_token_s / 200.0,
    PoolLatency::PRIOR.tpot_s,
];

/// No coefficient leaves its prior by more than this factor.
const PRIOR_ERROR_MAX: f64 = 1e5;

/// The variance of each state at the start, which is also its limit: a factor of e.
const PRIOR_VARIANCE: f64 = 1.0;

/// The variance of a measured time: 30 %.
const NOISE_VARIANCE: f64 = 0.3 * 0.3;

/// The variance that each state gains per sample. The filter then averages some tens of samples.
const DRIFT_VARIANCE: f64 = NOISE_VARIANCE / 450.0;

/// A time counts as at most twice and at least half its prediction.
const ERROR_MAX: f64 = LN_2;

/// The relative change that one sample may cause in the predictions for recent samples.
const STEP_MAX: f64 = 0.05;

/// This many recent samples may change more, so that a new kind of prompt is learned at once.
const NOVEL_SAMPLES_MAX: usize = 3;

const RECENT_SAMPLES: usize = 32;

/// The samples between two fresh fits.
const REFIT_INTERVAL: u64 = 16;

/// Some work, and the time that it took.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    work: Features,
    pub(super) time_s: f64,
}

impl From<TimedWork> for Timing {
    fn from(timed: TimedWork) -> Self {
        let TimedWork { time_us, prompts, tokens, attention, output_tokens } = timed;
        let work = [prompts, tokens, attention, output_tokens].map(float);
        Self { work, time_s: seconds(time_us.max(1)) }
    }
}

#[derive(Debug)]
pub(super) struct TtftFit {
    filter: KalmanFilter,
    recent: VecDeque<Timing>,
    samples: u64,
}

impl Default for TtftFit {
    fn default() -> Self {
        Self { filter: KalmanFilter::new(PRIOR), recent: VecDeque::new(), samples: 0 }
    }
}

impl TtftFit {
    pub(super) fn observe(&mut self, timing: Timing) {
        self.samples += 1;
        // The first samples have little but the prior to contradict.
        let step_max = STEP_MAX.max(2.0 / float(self.samples));
        let before = self.filter.coefficients;
        self.filter.observe(timing, |after| {
            let change = |it: &&Timing| (dot(after, it.work) / dot(before, it.work) - 1.0).abs();
            self.recent.iter().filter(|it| change(it) > step_max).count() <= NOVEL_SAMPLES_MAX
        });
        if self.recent.len() == RECENT_SAMPLES {
            self.recent.pop_front();
        }
        self.recent.push_back(timing);
        if self.samples.is_multiple_of(REFIT_INTERVAL) {
            self.refit();
        }
    }

    /// The seconds per prompt, uncached token, unit of attention cost and output token.
    pub(super) fn coefficients(&self) -> Features {
        self.filter.coefficients
    }

    pub(super) fn predicted_s(&self, timing: &Timing) -> f64 {
        dot(self.filter.coefficients, timing.work)
    }

    /// The share of decode in the predicted time.
    pub(super) fn decode_share(&self, timing: &Timing) -> f64 {
        let [.., decode] = self.filter.shares(timing.work);
        decode
    }

    /// Whether the fit has seen enough of such work to predict it better than one sample would.
    pub(super) fn is_settled_for(&self, timing: &Timing) -> bool {
        let shares = self.filter.shares(timing.work);
        dot(self.filter.covariance.map(|row| dot(row, shares)), shares) < NOISE_VARIANCE / 3.0
    }

    /// Starts afresh from the recent samples, if that halves their error.
    fn refit(&mut self) {
        let mut ratios: Vec<f64> =
            self.recent.iter().map(|it| it.time_s / dot(PRIOR, it.work)).collect();
        ratios.sort_unstable_by(f64::total_cmp);
        let Some(median) = ratios.get(ratios.len() / 2) else { return };
        let scale = median.clamp(1.0 / PRIOR_ERROR_MAX, PRIOR_ERROR_MAX);
        let mut fresh = KalmanFilter::new(PRIOR.map(|prior| prior * scale));
        // The second pass corrects the linearization of the first.
        for &timing in self.recent.iter().chain(&self.recent) {
            fresh.observe(timing, |_| true);
        }
        let loss = |filter: &KalmanFilter| -> f64 {
            self.recent.iter().map(|it| filter.error(it).abs().min(ERROR_MAX).powi(2)).sum()
        };
        if loss(&fresh) < loss(&self.filter) / 2.0 {
            self.filter = fresh;
        }
    }
}

#[derive(Debug)]
struct KalmanFilter {
    coefficients: Features,
    /// The covariance of their logarithms.
    covariance: [Features; FEATURES],
}

impl KalmanFilter {
    fn new(coefficients: Features) -> Self {
        let row = |row| array::from_fn(|column| if row == column { PRIOR_VARIANCE } else { 0.0 });
        Self { coefficients, covariance: array::from_fn(row) }
    }

    /// Corrects the coefficients, by the longest step whose result `is_acceptable`.
    #[expect(clippy::indexing_slicing, reason = "all indexes are below FEATURES")]
    fn observe(&mut self, timing: Timing, is_acceptable: impl Fn(Features) -> bool) {
        for (at, row) in self.covariance.iter_mut().enumerate() {
            row[at] = (row[at] + DRIFT_VARIANCE).min(PRIOR_VARIANCE);
        }
        let (shares, error) = (self.shares(timing.work), self.error(&timing));
        let direction = self.covariance.map(|row| dot(row, shares));
        let mut gain =
            (ERROR_MAX / error.abs()).min(1.0) / (dot(direction, shares) + NOISE_VARIANCE);
        let stepped = |gain: f64| -> Features {
            array::from_fn(|at| {
                let coefficient = self.coefficients[at] * (gain * direction[at] * error).exp();
                coefficient.clamp(PRIOR[at] / PRIOR_ERROR_MAX, PRIOR[at] * PRIOR_ERROR_MAX)
            })
        };
        while gain > f64::EPSILON && !is_acceptable(stepped(gain)) {
            gain /= 2.0;
        }
        self.coefficients = stepped(gain);
        // A sample that was followed only in part removes only that part of the uncertainty.
        for (row, along) in self.covariance.iter_mut().zip(direction) {
            for (cell, across) in row.iter_mut().zip(direction) {
                *cell -= gain * along * across;
            }
        }
    }

    /// The logarithm of the measured time over the predicted one.
    fn error(&self, timing: &Timing) -> f64 {
        (timing.time_s / dot(self.coefficients, timing.work)).ln()
    }

    #[expect(clippy::indexing_slicing, reason = "all indexes are below FEATURES")]
    fn shares(&self, work: Features) -> Features {
        let predicted_s = dot(self.coefficients, work);
        array::from_fn(|at| self.coefficients[at] * work[at] / predicted_s)
    }
}

fn dot(a: Features, b: Features) -> f64 {
    a.iter().zip(b).map(|(a, b)| a * b).sum()
}
