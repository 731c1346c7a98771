//! A sliding window with order statistics: a robust estimator of speeds, lengths and batch slots.
//!
//! One sample of any value moves a quantile by one rank at most, and a sample that has left the
//! window has no influence at all.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// Samples expire after this long, so that a change shows within seconds.
const SPAN: Duration = Duration::from_secs(5);

/// The fewest samples of which one cannot decide the median.
const SAMPLES_MIN: usize = 3;

/// The samples of the last few seconds. Under sparse traffic it keeps the last `KEPT`, however old
/// they are, and it never holds more than three times as many.
#[derive(Debug)]
pub(super) struct SlidingWindow<T, const KEPT: usize = 6> {
    samples: VecDeque<(Instant, T)>,
}

/// The median of a window, and its 20th and 80th percentile.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Quantiles {
    pub(super) low: f64,
    pub(super) median: f64,
    pub(super) high: f64,
}

impl<T, const KEPT: usize> Default for SlidingWindow<T, KEPT> {
    fn default() -> Self {
        Self { samples: VecDeque::new() }
    }
}

impl<T, const KEPT: usize> SlidingWindow<T, KEPT> {
    pub(super) fn push(&mut self, sample: T, now: Instant) {
        self.samples.push_back((now, sample));
        let has_expired = |(at, _): &(Instant, T)| now.saturating_duration_since(*at) > SPAN;
        while self.samples.len() > 3 * KEPT
            || self.samples.len() > KEPT && self.samples.front().is_some_and(has_expired)
        {
            self.samples.pop_front();
        }
    }

    /// The quantiles of `value` over the samples; `None` if there are too few.
    pub(super) fn quantiles_of(&self, value: impl Fn(&T) -> f64) -> Option<Quantiles> {
        if self.samples.len() < SAMPLES_MIN {
            return None;
        }
        let mut values: Vec<f64> = self.samples.iter().map(|(_, sample)| value(sample)).collect();
        values.sort_unstable_by(f64::total_cmp);
        let (last, tail) = (values.len() - 1, values.len() / 5);
        let at = |rank: usize| values.get(rank).copied();
        Some(Quantiles { low: at(tail)?, median: at(last / 2)?, high: at(last - tail)? })
    }
}

impl<const KEPT: usize> SlidingWindow<f64, KEPT> {
    pub(super) fn quantiles(&self) -> Option<Quantiles> {
        self.quantiles_of(|&sample| sample)
    }

    pub(super) fn median(&self) -> Option<f64> {
        Some(self.quantiles()?.median)
    }
}
