//! What became of the requests that this replica sent to an endpoint. Operators read it; picks do not.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use super::reading::micros;

/// One sum for each [`AnswerSum`], of one incarnation of an endpoint. They only grow.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct EndpointAnswers([AtomicU64; AnswerSum::Late as usize + LATE_STEPS]);

/// What is added up. Replicas exchange the sums by position, so the order stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerSum {
    /// Requests that it was picked for. All other sums are of observed responses.
    Sent,
    /// Answers that began well.
    Answered,
    /// From their picks to their first bytes.
    FirstTokenUs,
    /// Of answers that tell how much was cached.
    PromptTokens,
    CachedTokens,
    /// Tokens of answers, and the time that they took.
    OutputTokens,
    OutputUs,
    /// Answers of which the gateway does not say who served them.
    Unconfirmed,
    /// Answers with 5xx, or with an error in their stream.
    Failed,
    /// Answers with 4xx.
    Rejected,
    /// Those of them with 404.
    NotFound,
    /// Requests that ended without any answer.
    Abandoned,
    /// Requests that the gateway sent elsewhere.
    Bypassed,
    /// Requests that it got in place of another endpoint.
    Substituted,
    /// The first of [`LATE_STEPS`] counts of first bytes that took 125 to 250 ms, 250 to 500 ms, and so on.
    Late,
}

/// The last one is of a minute and more.
pub const LATE_STEPS: usize = 10;

const FIRST_STEP_US: u64 = 125_000;

impl EndpointAnswers {
    pub fn add(&self, sum: AnswerSum, more: u64) {
        self.add_at(sum as usize, more);
    }

    /// Counts an answer whose first byte came `after` its pick.
    pub fn began(&self, after: Duration) {
        self.add(AnswerSum::Answered, 1);
        self.add(AnswerSum::FirstTokenUs, micros(after));
        if let Some(step) = (micros(after) / FIRST_STEP_US).checked_ilog2() {
            self.add_at(AnswerSum::Late as usize + (step as usize).min(LATE_STEPS - 1), 1);
        }
    }

    /// Counts `tokens` of an answer that came within `took`.
    pub fn wrote(&self, tokens: u64, took: Duration) {
        self.add(AnswerSum::OutputTokens, tokens);
        self.add(AnswerSum::OutputUs, micros(took));
    }

    pub fn sums(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|sum| sum.load(Relaxed))
    }

    fn add_at(&self, position: usize, more: u64) {
        if let Some(sum) = self.0.get(position) {
            sum.fetch_add(more, Relaxed);
        }
    }
}
