//! When to ask the API server again after it refused or did not answer.

use std::time::Duration;

use crate::objects::Kind;

/// Before the first repetition.
const FIRST: Duration = Duration::from_secs(1);

/// Between repetitions while the server is away, for what picks need. It may return at any moment.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Between repetitions of what is denied or not defined: somebody has to change that. A right that is granted soon after
/// the start has effect as soon again.
const REFUSED_MAX: Duration = Duration::from_mins(5);

/// The longest time that a server may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_mins(10);

/// Each delay is up to this share longer or shorter, so that replicas do not ask together.
const JITTER: f64 = 0.2;

/// Delays that double with each failure.
#[derive(Debug)]
pub(crate) struct ApiBackoff {
    kind: Kind,
    next: Duration,
    random: fastrand::Rng,
}

impl ApiBackoff {
    pub(crate) fn new(kind: Kind, random: fastrand::Rng) -> Self {
        Self { kind, next: FIRST, random }
    }

    /// The time to wait after a failure, which lasts until somebody changes something if it is a refusal. It is no shorter
    /// than `retry_after`, for which the server asked.
    pub(crate) fn delay(&mut self, is_refusal: bool, retry_after: Duration) -> Duration {
        let may_end_soon = self.kind.is_required() && !is_refusal;
        // These are versions of one resource, which is asked for no more often than others.
        let is_one_of_two = matches!(self.kind, Kind::ObjectiveV1 | Kind::ObjectiveV1Alpha2);
        let refused_max = if is_one_of_two { 2 * REFUSED_MAX } else { REFUSED_MAX };
        let delay = self.next.min(if may_end_soon { OUTAGE_MAX } else { refused_max });
        self.next = delay.saturating_mul(2);
        let jitter = JITTER * self.random.f64();
        let delay = delay.mul_f64(1.0 - JITTER + 2.0 * jitter);
        delay.max(retry_after.min(RETRY_AFTER_MAX).mul_f64(1.0 + jitter))
    }

    /// Begins anew, since the server does what it is asked for.
    pub(crate) fn reset(&mut self) {
        self.next = FIRST;
    }
}
