//! The circuit breaker of one scope at one endpoint, and its comparison with other endpoints.
//!
//! The comparison is Fisher's exact test. Since the first failure, n requests have failed here and
//! none has succeeded, while f have failed and s have succeeded elsewhere. If the requests were at
//! fault, this endpoint would have drawn only failures with the probability
//!
//! ```text
//! p = C(n + f, n) / C(n + f + s, n)
//! ```

use std::{
    fmt,
    time::{Duration, Instant},
};

use super::{Attempt, Scope, Signature};
use crate::circuit_breaker::{FAILURES_MAX, jittered};

/// The failures that open a breaker. A single one may be any client's mistake.
const FAILURES_TO_OPEN: u8 = 2;

/// The consecutive incomplete responses that start a comparison. Clients often cancel a few.
const INCOMPLETE_TO_DIVERT: u8 = 4;

/// The backoff of a request that has failed, which covers the retries of common clients.
const RETRY_BACKOFF_S: u8 = 5;

/// A full engine has capacity again as soon as a response ends.
const FULL_BACKOFF_S: u8 = 2;

/// How long a prefix stays with its endpoint after it has also failed at one without its cache.
const EXCUSED_FOR: Duration = Duration::from_secs(10);

/// A breaker is forgotten this long after its last failure.
const EXPIRY: Duration = Duration::from_mins(1);

/// The significance level, e⁻¹⁰ as in outlier detection. A wrong proof moves conversations.
const P_MAX: f64 = 4.5e-5;

/// The level for 404. It is less strict, because a 404 rarely depends on the prompt.
const MISSING_MODEL_P_MAX: f64 = 0.01;

/// How a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A 5xx, or an error in the stream.
    Error,
    /// A 4xx other than 404 and 429.
    Rejected,
    /// 404, which is how engines say that they lack a model.
    NotFound,
    /// 429 or 503.
    Full,
    /// The client gave up when output was overdue.
    Silent,
    /// The client gave up without any output, before it was due.
    Abandoned,
    /// A response began with 200, but broke off early. The client may have cancelled it.
    Incomplete,
}

impl Cause {
    /// Replicas exchange causes by position, so the order is fixed.
    pub const ALL: [Self; 7] = [
        Self::Error,
        Self::Rejected,
        Self::NotFound,
        Self::Full,
        Self::Silent,
        Self::Abandoned,
        Self::Incomplete,
    ];

    /// The value of the metric label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Rejected => "rejected",
            Self::NotFound => "not_found",
            Self::Full => "full",
            Self::Silent => "silent",
            Self::Abandoned => "abandoned",
            Self::Incomplete => "incomplete",
        }
    }

    /// Whether something is wrong with an endpoint that alone fails in this way.
    pub fn is_fault(self) -> bool {
        !matches!(self, Self::Full | Self::Abandoned)
    }

    /// Whether the failure counts in `scope`. Impatience says nothing about other conversations,
    /// and an incomplete response matters only where it can be compared.
    pub(super) fn reaches(self, scope: Scope) -> bool {
        match self {
            Self::Abandoned => scope <= Scope::Conversation,
            Self::Incomplete => scope.is_wide(),
            Self::Error | Self::Rejected | Self::NotFound | Self::Full | Self::Silent => true,
        }
    }
}

/// Why requests avoid an endpoint. It displays as a predicate of the endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Avoidance {
    pub scope: Scope,
    /// The cause of the last failure.
    pub cause: Cause,
    /// Whether other endpoints are known to serve what fails here.
    pub is_proven: bool,
}

impl Avoidance {
    /// If a request has a reason to avoid every endpoint, it goes to one with the weakest.
    pub fn strength(&self) -> u8 {
        if self.is_proven && self.cause.is_fault() {
            3
        } else if self.scope.is_wide() {
            1
        } else {
            2
        }
    }
}

impl fmt::Display for Avoidance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let did = match self.cause {
            Cause::Error => "has failed",
            Cause::Rejected => "has rejected",
            Cause::NotFound => "has returned 404 for",
            Cause::Full => "was too full for",
            Cause::Incomplete => "has broken off its responses to",
            Cause::Silent | Cause::Abandoned => "has sent no output in time for",
        };
        let proof = if self.is_proven { ", which other endpoints serve" } else { "" };
        write!(f, "{did} {}{proof}", self.scope.requests())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ScopedBreaker {
    pub(super) scope: Scope,
    pub(super) key: u64,
    pub(super) cause: Cause,
    /// The failures on all replicas since the last success, up to [`FAILURES_MAX`].
    pub(super) failures: u8,
    pub(super) is_proven: bool,
    /// The [source](Scope::source) of the last failure.
    source: Option<u64>,
    failed_at: Instant,
    /// When the next probe is allowed.
    retry_at: Instant,
    excused_until: Instant,
    /// When the last failure that counts in a comparison was seen.
    compared_at: Option<Instant>,
    /// For prompts without and with a cached prefix. They are routed differently, so one says
    /// little about the other.
    comparisons: [Comparison; 2],
}

/// This replica's outcomes since the first failure: n, f and s in the formula.
#[derive(Clone, Copy, Debug, Default)]
struct Comparison {
    failed_here: u8,
    failed_elsewhere: u32,
    served_elsewhere: u32,
}

impl Comparison {
    fn p_value(&self) -> f64 {
        let failed = f64::from(self.failed_here) + f64::from(self.failed_elsewhere);
        let all = failed + f64::from(self.served_elsewhere);
        (0..self.failed_here).map(f64::from).map(|drawn| (failed - drawn) / (all - drawn)).product()
    }
}

impl ScopedBreaker {
    pub(super) fn new(scope: Scope, key: u64, cause: Cause, now: Instant) -> Self {
        Self {
            scope,
            key,
            cause,
            failures: 0,
            is_proven: false,
            source: None,
            failed_at: now,
            retry_at: now,
            excused_until: now,
            compared_at: None,
            comparisons: Default::default(),
        }
    }

    /// Counts a failure. `sent_at` is `None` if a peer has observed it.
    pub(super) fn fail(
        &mut self,
        signature: &Signature,
        cause: Cause,
        sent_at: Option<Instant>,
        now: Instant,
        jitter: u8,
    ) {
        // Cancellations are no evidence for failures of another kind, and do not replace it.
        if self.cause == Cause::Incomplete && cause != self.cause && !self.is_proven {
            *self = Self::new(self.scope, self.key, cause, now);
        }
        if self.is_repeated_by(signature) || (cause == Cause::Incomplete && cause != self.cause) {
            return;
        }
        // A retry goes elsewhere at once, unless its client has merely lost patience.
        let is_decisive = self.scope == Scope::Prompt && cause != Cause::Abandoned;
        let failures_min = if is_decisive { FAILURES_TO_OPEN } else { 1 };
        self.failures = (self.failures + 1).clamp(failures_min, FAILURES_MAX);
        (self.cause, self.source, self.failed_at) = (cause, self.scope.source(signature), now);
        self.back_off(now, jitter);
        // Requests that were in flight together are not independent, and count as one. A 404 says
        // nothing about other models.
        let is_independent = sent_at.is_some() && sent_at >= self.compared_at;
        if is_independent && (cause != Cause::NotFound || self.lacks_model()) {
            self.compared_at = Some(now);
            let comparison = self.comparison(signature);
            comparison.failed_here = comparison.failed_here.saturating_add(1);
        }
    }

    pub(super) fn back_off(&mut self, now: Instant, jitter: u8) {
        let seconds = if self.cause == Cause::Full {
            FULL_BACKOFF_S
        } else if self.lacks_model() {
            FAILURES_MAX
        } else if self.scope == Scope::Prompt {
            self.failures.max(RETRY_BACKOFF_S)
        } else {
            self.failures
        };
        self.retry_at = now + jittered(Duration::from_secs(seconds.into()), jitter);
    }

    /// Whether outcomes at other endpoints matter.
    pub(super) fn is_comparing(&self) -> bool {
        self.scope != Scope::Prompt && !self.is_proven
    }

    /// Counts the outcome of `attempt` at another endpoint.
    pub(super) fn compare(&mut self, attempt: &Attempt, is_served: bool, now: Instant) {
        let signature = &attempt.signature;
        if is_served {
            let served = &mut self.comparison(signature).served_elsewhere;
            *served = served.saturating_add(1);
            self.excused_until = now;
            // The prompt is not at fault, so its next failure here counts although it repeats.
            if self.scope == Scope::Class && self.is_repeated_by(signature) {
                self.source = None;
            }
        } else {
            let failed = &mut self.comparison(signature).failed_elsewhere;
            *failed = failed.saturating_add(1);
            // Moving a prefix costs its cache, and has not helped.
            if !self.scope.is_wide() && !attempt.has_affinity {
                self.excused_until = now + EXCUSED_FOR;
            }
        }
    }

    pub(super) fn is_significant(&self) -> bool {
        let p_max = if self.lacks_model() { MISSING_MODEL_P_MAX } else { P_MAX };
        let is_significant = |it: &Comparison| it.failed_here > 0 && it.p_value() <= p_max;
        self.scope.is_wide() && self.is_open() && self.comparisons.iter().any(is_significant)
    }

    pub(super) fn lacks_model(&self) -> bool {
        self.cause == Cause::NotFound && matches!(self.scope, Scope::Class | Scope::Model)
    }

    /// Whether a request in the scope avoids the endpoint.
    pub(super) fn diverts(&self, has_affinity: bool, now: Instant) -> bool {
        let is_protected = has_affinity && self.scope.is_wide() && !self.is_proven;
        self.is_open()
            && !self.is_dormant()
            && !is_protected
            && (self.excused_until..self.retry_at).contains(&now)
    }

    pub(super) fn is_probed_by(&self, signature: &Signature, now: Instant) -> bool {
        self.is_open()
            && !self.is_dormant()
            && now >= self.retry_at
            && !self.is_repeated_by(signature)
    }

    /// Whether a success closes the breaker. An endpoint that is full, or alone rejects a part of
    /// its requests, still serves those that it accepted earlier. If they ended its backoff, it
    /// would look idle and attract more than its share.
    pub(super) fn is_refuted_by(&self, signature: &Signature, sent_at: Instant) -> bool {
        let fails_alone = self.scope.is_wide() && self.is_open() && !self.fails_elsewhere();
        let needs_probe =
            (fails_alone && self.cause != Cause::Incomplete) || self.cause == Cause::Full;
        self.scope.key(signature) == Some(self.key) && (sent_at >= self.failed_at || !needs_probe)
    }

    /// Whether the breaker only counts incomplete responses, which cancellations may explain.
    pub(super) fn is_dormant(&self) -> bool {
        let stands_out = self.failures >= INCOMPLETE_TO_DIVERT && !self.fails_elsewhere();
        self.cause == Cause::Incomplete && !self.is_proven && !stands_out
    }

    /// Whether other endpoints fail the scope's requests, too, and none has served one.
    pub(super) fn fails_everywhere(&self) -> bool {
        self.cause != Cause::Incomplete
            && self.fails_elsewhere()
            && self.comparisons.iter().all(|comparison| comparison.served_elsewhere == 0)
    }

    fn fails_elsewhere(&self) -> bool {
        self.comparisons.iter().any(|comparison| comparison.failed_elsewhere > 0)
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        now >= self.failed_at + EXPIRY
    }

    /// Whether the status shows it. A proven one stays there while it is half-open.
    pub(super) fn is_reported(&self, now: Instant) -> bool {
        let is_lasting = self.is_proven && self.cause.is_fault() && !self.is_expired(now);
        is_lasting || (self.scope.is_wide() && self.diverts(false, now))
    }

    /// Orders breakers for eviction, so that a flood of failing prompts evicts no wider breaker
    /// that is open.
    pub(super) fn importance(&self) -> (bool, bool, Instant) {
        (self.is_proven, self.scope != Scope::Prompt && self.is_open(), self.failed_at)
    }

    pub(super) fn avoidance(&self) -> Avoidance {
        Avoidance { scope: self.scope, cause: self.cause, is_proven: self.is_proven }
    }

    fn is_open(&self) -> bool {
        self.failures >= FAILURES_TO_OPEN
    }

    fn is_repeated_by(&self, signature: &Signature) -> bool {
        self.source.is_some() && self.source == self.scope.source(signature)
    }

    fn comparison(&mut self, signature: &Signature) -> &mut Comparison {
        let [new, returning] = &mut self.comparisons;
        if signature.prefix.is_some() { returning } else { new }
    }
}
