//! The rule by which an endpoint that fails loses its requests, and gets them back by trying.
//!
//! Each failure in a row adds a second in which the endpoint gets none, ten at most; then one request tries it. A success
//! lets the next one try at once, and after the second the endpoint is like any other. An endpoint whose metrics page is
//! gone is tried once a minute, and as soon as the page is back.

use std::time::Duration;

/// What the last requests to an endpoint came to. Times are counted from one moment, whichever it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    trouble: EndpointTrouble,
    /// Nobody else tries the endpoint before.
    retry_at: Duration,
}

/// What is wrong with an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndpointTrouble {
    #[default]
    None,
    /// So many requests have failed in a row; [`FAILURES_MAX`] stands for more.
    Failing(u8),
    /// Its metrics page was there, and refuses connections.
    Gone,
}

/// What is learned of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointEvent {
    Failed,
    WentWell,
    /// A request was sent there, whose answer is not known yet.
    Tried,
    PageGone,
    PageRead,
}

/// Further failures in a row do not count.
pub const FAILURES_MAX: u8 = 10;

const PAUSE_PER_FAILURE: Duration = Duration::from_secs(1);

const PAUSE_WHEN_GONE: Duration = Duration::from_mins(1);

/// Replicas that waited for the same time try again within this one. What one does is known to the others within
/// hundredths of a second.
const APART_MAX: Duration = Duration::from_secs(1);

/// A request that went well may be known this long after the endpoint ended.
const SUCCESS_DELAY_MAX: Duration = Duration::from_secs(1);

impl Standing {
    /// The standing after `event` at `now`. `lot` is drawn by each replica, so that they do not all try at once.
    #[must_use]
    pub fn after(self, event: EndpointEvent, now: Duration, lot: u8) -> Self {
        let pauses = |trouble: EndpointTrouble| {
            let apart = (trouble.pause() / 4).min(APART_MAX) * u32::from(lot) / u32::from(u8::MAX);
            Self { trouble, retry_at: now + trouble.pause() + apart }
        };
        match (event, self.trouble) {
            (EndpointEvent::PageGone, _) => pauses(EndpointTrouble::Gone),
            (EndpointEvent::Failed, EndpointTrouble::None) => pauses(EndpointTrouble::Failing(1)),
            (EndpointEvent::Failed, EndpointTrouble::Failing(failures)) => {
                pauses(EndpointTrouble::Failing(failures.saturating_add(1).min(FAILURES_MAX)))
            }
            (EndpointEvent::Tried, EndpointTrouble::Failing(_) | EndpointTrouble::Gone) => {
                pauses(self.trouble)
            }
            (EndpointEvent::WentWell, EndpointTrouble::Gone)
                if now + PAUSE_WHEN_GONE < self.retry_at + SUCCESS_DELAY_MAX =>
            {
                self
            }
            (EndpointEvent::WentWell, EndpointTrouble::Failing(2..) | EndpointTrouble::Gone)
            | (EndpointEvent::PageRead, EndpointTrouble::Gone) => {
                Self { trouble: EndpointTrouble::Failing(1), retry_at: now }
            }
            (EndpointEvent::WentWell, EndpointTrouble::None | EndpointTrouble::Failing(_)) => {
                Self::default()
            }
            (EndpointEvent::Failed, EndpointTrouble::Gone)
            | (EndpointEvent::Tried, EndpointTrouble::None)
            | (EndpointEvent::PageRead, EndpointTrouble::None | EndpointTrouble::Failing(_)) => {
                self
            }
        }
    }

    /// Whether a request may be sent there.
    pub fn admits(self, now: Duration) -> bool {
        self.trouble == EndpointTrouble::None || self.retry_at <= now
    }

    pub fn trouble(self) -> EndpointTrouble {
        self.trouble
    }

    /// In one number, which is 0 if nothing is wrong.
    pub(super) fn bits(self) -> u64 {
        let trouble = match self.trouble {
            EndpointTrouble::None => return 0,
            EndpointTrouble::Failing(failures) => failures,
            EndpointTrouble::Gone => GONE,
        };
        let retry_at = u64::try_from(self.retry_at.as_millis()).unwrap_or(u64::MAX);
        retry_at << u8::BITS | u64::from(trouble)
    }

    pub(super) fn from_bits(bits: u64) -> Self {
        let trouble = match bits.to_le_bytes() {
            [0, ..] => return Self::default(),
            [GONE, ..] => EndpointTrouble::Gone,
            [failures, ..] => EndpointTrouble::Failing(failures),
        };
        Self { trouble, retry_at: Duration::from_millis(bits >> u8::BITS) }
    }
}

const GONE: u8 = u8::MAX;

impl EndpointTrouble {
    fn pause(self) -> Duration {
        match self {
            Self::None => Duration::ZERO,
            Self::Failing(failures) => PAUSE_PER_FAILURE * failures.into(),
            Self::Gone => PAUSE_WHEN_GONE,
        }
    }
}

#[cfg(test)]
mod tests;
