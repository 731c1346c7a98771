//! Refusals by flow control, with the texts and reasons of llm-d-router.

use crate::{metrics::Failure, queue::QueueRefusal};

/// Why a request was refused that had to wait, or make room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitRefusal {
    #[error("inference error: ResourceExhausted - request rejected pre-queue: queue at capacity")]
    QueueFull,
    #[error(
        "inference error: ServiceUnavailable - no endpoints available: \
         request rejected pre-queue: no endpoints available"
    )]
    QueueFullWithoutEndpoints,
    #[error(
        "inference error: ResourceExhausted - request timed out in queue: \
         request evicted from queue: request TTL expired"
    )]
    TooLong,
    #[error(
        "inference error: ServiceUnavailable - request timed out in queue and no endpoints are \
         available: request evicted from queue: request TTL expired: no endpoints available"
    )]
    NoEndpointInTime,
    #[error(
        "inference error: ServiceUnavailable - flow controller shutting down: \
         request evicted from queue: flow controller is not running"
    )]
    Stopping,
    /// It was running, and ended to make room for another one.
    #[error("request evicted by flow control")]
    Evicted,
}

impl From<QueueRefusal> for WaitRefusal {
    fn from(refusal: QueueRefusal) -> Self {
        match refusal {
            QueueRefusal::Full { pool_is_empty: false } => Self::QueueFull,
            QueueRefusal::Full { pool_is_empty: true } => Self::QueueFullWithoutEndpoints,
            QueueRefusal::Closed => Self::Stopping,
        }
    }
}

impl WaitRefusal {
    /// The HTTP status that the client sees.
    pub(super) fn status(self) -> u16 {
        match self {
            Self::QueueFull | Self::TooLong | Self::Evicted => 429,
            Self::QueueFullWithoutEndpoints | Self::NoEndpointInTime | Self::Stopping => 503,
        }
    }

    /// The failure as which it is counted.
    pub(super) fn failure(self) -> Failure {
        match self {
            Self::QueueFull | Self::TooLong | Self::Evicted => Failure::ResourceExhausted,
            Self::QueueFullWithoutEndpoints | Self::NoEndpointInTime | Self::Stopping => {
                Failure::ServiceUnavailable
            }
        }
    }

    /// The value of the response header that tells gateways why the request was dropped.
    pub(super) fn dropped_reason(self) -> &'static str {
        match self {
            Self::QueueFull => "rejected-saturated",
            Self::QueueFullWithoutEndpoints | Self::NoEndpointInTime => "rejected-no-endpoints",
            Self::TooLong => "rejected-ttl-expired",
            Self::Stopping => "rejected-shutting-down",
            Self::Evicted => "evicted",
        }
    }
}
