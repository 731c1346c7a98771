//! Statistics of the responses to this replica's requests. Operators read them; picks do not.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::counters::micros;

/// The number of buckets in the TTFT histogram. The last one is for a minute and more.
pub const TTFT_BUCKETS: usize = 10;

const FIRST_BUCKET_US: u64 = 125_000;

/// One monotonic counter for each [`ResponseStat`].
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct ResponseStats([AtomicU64; ResponseStat::TooManyRequests as usize + 1]);

/// The counters of [`ResponseStats`]. Replicas exchange them by position, so the order is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseStat {
    /// Requests for which the endpoint was picked. The others count only observed responses.
    Sent,
    /// Responses that started without an error.
    Started,
    /// The sum of their times from the pick to the first byte.
    TtftUs,
    /// The prompt tokens of responses that report how many were cached.
    PromptTokens,
    CachedTokens,
    OutputTokens,
    /// The time that the output tokens took.
    OutputUs,
    /// Responses for which the gateway does not say which endpoint served them.
    Unconfirmed,
    /// Responses with a 5xx status, or with an error in their stream.
    Failed,
    /// Responses with a 4xx status.
    Rejected,
    /// The rejected responses with status 404.
    NotFound,
    /// Requests that ended without any response.
    Abandoned,
    /// Requests that the gateway sent to another endpoint instead.
    Bypassed,
    /// Requests that this endpoint got instead of the picked one.
    Substituted,
    /// The first of [`TTFT_BUCKETS`] buckets: 125 to 250 ms, 250 to 500 ms, and so on.
    TtftHistogram,
    /// The failed responses, and the rejected ones, by which an engine says that it is full.
    Unavailable = 14 + TTFT_BUCKETS.cast_signed(),
    TooManyRequests,
}

impl ResponseStats {
    pub fn add(&self, stat: ResponseStat, amount: u64) {
        self.add_at(stat as usize, amount);
    }

    /// Counts a response whose first byte came `ttft` after its pick.
    pub fn record_ttft(&self, ttft: Duration) {
        self.add(ResponseStat::Started, 1);
        self.add(ResponseStat::TtftUs, micros(ttft));
        if let Some(bucket) = (micros(ttft) / FIRST_BUCKET_US).checked_ilog2() {
            let bucket = (bucket as usize).min(TTFT_BUCKETS - 1);
            self.add_at(ResponseStat::TtftHistogram as usize + bucket, 1);
        }
    }

    /// Counts output `tokens` that arrived within `time`.
    pub fn record_output(&self, tokens: u64, time: Duration) {
        self.add(ResponseStat::OutputTokens, tokens);
        self.add(ResponseStat::OutputUs, micros(time));
    }

    /// All counters, in the order of [`ResponseStat`].
    pub fn values(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|counter| counter.load(Relaxed))
    }

    fn add_at(&self, index: usize, amount: u64) {
        if let Some(counter) = self.0.get(index) {
            counter.fetch_add(amount, Relaxed);
        }
    }
}
