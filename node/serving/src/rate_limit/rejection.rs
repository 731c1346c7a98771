//! Rate limit rejections, and the response headers that OpenAI's and Anthropic's clients read.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jiff::Timestamp;

use super::token_bucket::{BucketBalance, ExceededLimit};

/// A request would exceed one of its tenant's rate limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimitExceeded {
    pub(super) tenant: Arc<str>,
    pub(super) unit: Unit,
    pub(super) exceeded: ExceededLimit,
    pub quota: RemainingQuota,
}

/// What remains of a tenant's per-minute limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemainingQuota {
    pub(super) requests: Option<BucketBalance>,
    pub(super) tokens: Option<BucketBalance>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Requests,
    Tokens,
}

/// The configuration keys of the limits.
pub(super) const LIMIT_KEYS: [&str; 4] =
    ["requestsPerMinute", "tokensPerMinute", "concurrentRequests", "concurrentTokens"];

impl RateLimitExceeded {
    /// The rejection's headers. A limit *resets* when its whole allowance is available again.
    pub(crate) fn headers(&self, now: SystemTime) -> Vec<(String, String)> {
        let mut headers: Vec<_> = self.quota.headers().collect();
        for (unit, BucketBalance { limit, left, debt }) in self.quota.balances() {
            headers.extend([
                (format!("x-ratelimit-reset-{unit}"), go_duration(debt)),
                (format!("anthropic-ratelimit-{unit}-limit"), limit.to_string()),
                (format!("anthropic-ratelimit-{unit}-remaining"), left.to_string()),
                (format!("anthropic-ratelimit-{unit}-reset"), rfc3339(now + debt)),
            ]);
        }
        headers.extend([
            ("retry-after".to_owned(), self.retry_after_s().to_string()),
            ("retry-after-ms".to_owned(), millis_up(self.retry_after()).to_string()),
        ]);
        headers
    }

    pub(super) fn retry_after_s(&self) -> u64 {
        seconds_up(self.retry_after())
    }

    /// The time until the request would be admitted; a second for a concurrency limit, as a guess.
    fn retry_after(&self) -> Duration {
        match self.exceeded {
            ExceededLimit::PerMinute { retry_after, .. } => retry_after,
            ExceededLimit::Concurrent { .. } => Duration::from_secs(1),
        }
    }

    /// The index of the exceeded limit in [`LIMIT_KEYS`].
    pub(super) fn limit_position(&self) -> usize {
        match (self.exceeded, self.unit) {
            (ExceededLimit::PerMinute { .. }, Unit::Requests) => 0,
            (ExceededLimit::PerMinute { .. }, Unit::Tokens) => 1,
            (ExceededLimit::Concurrent { .. }, Unit::Requests) => 2,
            (ExceededLimit::Concurrent { .. }, Unit::Tokens) => 3,
        }
    }
}

impl fmt::Display for RateLimitExceeded {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = match self.unit {
            Unit::Requests => "requests",
            Unit::Tokens => "tokens",
        };
        write!(out, "tenant {} would exceed its limit on {unit}, ", self.tenant)?;
        match self.exceeded {
            ExceededLimit::PerMinute { limit, .. } => {
                write!(out, "{limit} a minute; retry after {} s", self.retry_after_s())
            }
            ExceededLimit::Concurrent { limit } => {
                write!(out, "{limit} at once; retry when a request has ended")
            }
        }
    }
}

impl RemainingQuota {
    /// The response headers, with the names that OpenAI's API uses.
    pub fn headers(self) -> impl Iterator<Item = (String, String)> {
        self.balances().flat_map(|(unit, BucketBalance { limit, left, .. })| {
            [
                (format!("x-ratelimit-limit-{unit}"), limit.to_string()),
                (format!("x-ratelimit-remaining-{unit}"), left.to_string()),
            ]
        })
    }

    fn balances(self) -> impl Iterator<Item = (&'static str, BucketBalance)> {
        let balances = [("requests", self.requests), ("tokens", self.tokens)];
        balances.into_iter().filter_map(|(unit, balance)| Some((unit, balance?)))
    }
}

/// Formats a duration as OpenAI does, such as `20ms`, `1s` or `6m0s`. Like all times in these
/// headers it is rounded up, so that a client that waits for it is not early.
fn go_duration(duration: Duration) -> String {
    match (millis_up(duration), seconds_up(duration)) {
        (millis @ 1..1000, _) => format!("{millis}ms"),
        (_, seconds @ ..60) => format!("{seconds}s"),
        (_, seconds) => format!("{}m{}s", seconds / 60, seconds % 60),
    }
}

fn rfc3339(time: SystemTime) -> String {
    let seconds = seconds_up(time.duration_since(UNIX_EPOCH).unwrap_or_default());
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX).to_string()
}

fn seconds_up(duration: Duration) -> u64 {
    duration.as_secs() + u64::from(duration.subsec_nanos() != 0)
}

fn millis_up(duration: Duration) -> u128 {
    duration.as_nanos().div_ceil(1_000_000)
}
