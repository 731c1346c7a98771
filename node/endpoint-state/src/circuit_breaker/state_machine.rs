//! The circuit breaker's state machine, which the parent module draws.

use std::time::Duration;

/// The state of a circuit breaker. One that is not closed is half-open once its backoff has passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerState {
    #[default]
    Closed,
    /// Ejected after this many consecutive failures, counted up to [`FAILURES_MAX`].
    Open(u8),
    /// Ejected because its metrics port, which used to work, refuses connections.
    Unreachable,
}

/// An input of the circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerEvent {
    Failure,
    Success,
    /// The endpoint was found to hang.
    Stalled,
    /// A request was sent. It is a probe unless the breaker is closed.
    RequestSent,
    /// The metrics port, which used to work, refused a connection.
    ScrapeRefused,
    ScrapeSucceeded,
}

/// The number of consecutive failures at which the backoff stops growing.
pub const FAILURES_MAX: u8 = 10;

const BACKOFF_PER_FAILURE: Duration = Duration::from_secs(1);

const UNREACHABLE_BACKOFF: Duration = Duration::from_mins(1);

/// The limit of the jitter, which is otherwise up to a quarter of the backoff. It only has to
/// exceed the tens of milliseconds in which gossip reports one replica's probe to the others.
const JITTER_MAX: Duration = Duration::from_secs(1);

/// A success may be reported this long after the engine has exited.
const SUCCESS_DELAY_MAX: Duration = Duration::from_secs(1);

/// The low byte of a packed circuit in the state [`BreakerState::Unreachable`].
const UNREACHABLE: u8 = u8::MAX;

/// A state with its backoff. Times are counted from an arbitrary epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Circuit {
    pub(super) state: BreakerState,
    /// When the next probe is allowed.
    retry_at: Duration,
}

impl Circuit {
    /// The circuit after `event`. The random `jitter` keeps replicas from probing all at once.
    #[must_use]
    pub(super) fn after(self, event: BreakerEvent, now: Duration, jitter: u8) -> Self {
        use BreakerEvent::{
            Failure, RequestSent, ScrapeRefused, ScrapeSucceeded, Stalled, Success,
        };
        use BreakerState::{Closed, Open, Unreachable};

        let back_off =
            |state: BreakerState| Self { state, retry_at: now + jittered(state.backoff(), jitter) };
        match (event, self.state) {
            (ScrapeRefused, _) => back_off(Unreachable),
            (Stalled, Closed | Open(_)) => back_off(Open(FAILURES_MAX)),
            (Failure, Closed) => back_off(Open(1)),
            (Failure, Open(failures)) => {
                back_off(Open(failures.saturating_add(1).min(FAILURES_MAX)))
            }
            (RequestSent, Open(_) | Unreachable) => back_off(self.state),
            // The response may have ended before the engine did.
            (Success, Unreachable)
                if now + UNREACHABLE_BACKOFF < self.retry_at + SUCCESS_DELAY_MAX =>
            {
                self
            }
            (Success, Open(2..) | Unreachable) | (ScrapeSucceeded, Unreachable) => {
                Self { state: Open(1), retry_at: now }
            }
            (Success, Closed | Open(_)) => Self::default(),
            (Failure | Stalled, Unreachable)
            | (RequestSent, Closed)
            | (ScrapeSucceeded, Closed | Open(_)) => self,
        }
    }

    pub(super) fn allows(self, now: Duration) -> bool {
        self.state == BreakerState::Closed || now >= self.retry_at
    }

    /// Packs the circuit into one number, which is 0 if it is closed.
    pub(super) fn bits(self) -> u64 {
        let state = match self.state {
            BreakerState::Closed => return 0,
            BreakerState::Open(failures) => failures,
            BreakerState::Unreachable => UNREACHABLE,
        };
        let retry_at_ms = u64::try_from(self.retry_at.as_millis()).unwrap_or(u64::MAX);
        retry_at_ms << u8::BITS | u64::from(state)
    }

    pub(super) fn from_bits(bits: u64) -> Self {
        let state = match bits.to_le_bytes() {
            [0, ..] => return Self::default(),
            [UNREACHABLE, ..] => BreakerState::Unreachable,
            [failures, ..] => BreakerState::Open(failures),
        };
        Self { state, retry_at: Duration::from_millis(bits >> u8::BITS) }
    }
}

/// Lengthens `backoff` by a part that the random `jitter` chooses.
pub(crate) fn jittered(backoff: Duration, jitter: u8) -> Duration {
    backoff + (backoff / 4).min(JITTER_MAX) * u32::from(jitter) / u32::from(u8::MAX)
}

impl BreakerState {
    fn backoff(self) -> Duration {
        match self {
            Self::Closed => Duration::ZERO,
            Self::Open(failures) => BACKOFF_PER_FAILURE * failures.into(),
            Self::Unreachable => UNREACHABLE_BACKOFF,
        }
    }
}
