//! The ways in which a simulated model server can misbehave.

use std::{fmt, time::Duration};

/// How long a scrape takes with [`ServerFault::SlowMetrics`].
pub(super) const SLOW_SCRAPE: Duration = Duration::from_secs(3);

/// How many times longer a token takes with [`ServerFault::SlowDecode`].
pub(super) const DECODE_SLOWDOWN: u32 = 5;

/// How long the first step takes with [`ServerFault::WarmsUp`].
pub(super) const WARM_UP: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerFault {
    Fails(Failure),
    Hangs,
    HangsAfterKeepAlives,
    /// vLLM's sleep mode: requests hang, the metrics say why, and the KV cache is empty afterwards.
    Sleeps,
    SlowDecode,
    WarmsUp,
    SlowMetrics,
    /// One response in four is held back until it is complete, as by a proxy that buffers.
    BunchesChunks,
    SendsKeepAlives,
}

/// How a request fails, at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Status(u16),
    /// Status 200, and a stream whose only event is an error, as SGLang sends it.
    ErrorEvent,
}

impl fmt::Display for ServerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fails(failure) => write!(f, "responds with {failure}"),
            Self::Hangs => f.write_str("hangs before the response headers"),
            Self::HangsAfterKeepAlives => f.write_str("sends keep-alives, but no token"),
            Self::Sleeps => f.write_str("sleeps"),
            Self::SlowDecode => write!(f, "decodes {DECODE_SLOWDOWN} times slower"),
            Self::WarmsUp => write!(f, "joins, and takes {WARM_UP:?} for its first step"),
            Self::SlowMetrics => write!(f, "takes {SLOW_SCRAPE:?} to serve its metrics"),
            Self::BunchesChunks => f.write_str("sends all chunks of some responses together"),
            Self::SendsKeepAlives => f.write_str("sends keep-alives before the first token"),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "status {status}"),
            Self::ErrorEvent => f.write_str("an error event"),
        }
    }
}
