//! The reasons for rejecting a request, with their HTTP statuses and headers.

use std::{sync::Arc, time::Duration};

use convoy_formats::BodyError;
use convoy_runtime::clock;

use crate::{metrics::Failure, queue::EnqueueError, rate_limit::RateLimitExceeded};

/// Why a request was rejected. The message is the body that the client receives. Codes and messages
/// match llm-d-router's where it has the same case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("inference error: BadRequest - {0}")]
    BadBody(BodyError),
    #[error("inference error: BadRequest - no parser registered matching path suffix for: {path}")]
    NoParser { path: String },
    #[error(
        "inference error: ServiceUnavailable - \
         failed to find endpoint candidates for serving the request"
    )]
    NoCandidates,
    #[error("inference error: ServiceUnavailable - no endpoints available for the given request")]
    FilteredOut,
    #[error("inference error: ResourceExhausted - system saturated, sheddable request dropped")]
    Shed,
    #[error("inference error: ResourceExhausted - {0}")]
    RateLimited(Box<RateLimitExceeded>),
    /// Admission by working set could not hold the request any longer.
    #[error(
        "inference error: ResourceExhausted - the model servers' KV caches are full of other \
         conversations; retry the same request to keep its position in the queue"
    )]
    Overloaded,
    /// The request requires a cache hit, and the best endpoint has none.
    #[error("inference error: PreconditionFailed - no decode worker has the requested KV cache")]
    NotCached,
    #[error(
        "inference error: PayloadTooLarge - the request body is larger than {bytes_max} bytes \
         (--body-bytes-max)"
    )]
    BodyTooLarge { bytes_max: u64 },
    #[error(
        "inference error: ServiceUnavailable - bodies in flight exceed {bytes_max} bytes \
         (--bodies-bytes-max); retry later"
    )]
    BodiesTooLarge { bytes_max: u64 },
    #[error(
        "inference error: ServiceUnavailable - more than {streams_max} requests in flight \
         (--streams-max); retry later"
    )]
    TooManyStreams { streams_max: u32 },
    #[error(
        "inference error: DeadlineExceeded - the request was not complete within {within:?} \
         (--request-deadline)"
    )]
    Late { within: Duration },
    #[error("inference error: ServiceUnavailable - no model server has listed its models yet")]
    NoModels,
    #[error(
        "inference error: ServiceUnavailable - this pool has used its part of --{flag}; retry later"
    )]
    PoolShareExhausted { flag: &'static str },
    /// The gateway called a Service that belongs to no pool.
    #[error("inference error: ServiceUnavailable - {0}")]
    NoPool(Arc<str>),
    #[error(transparent)]
    Queue(#[from] QueueRejection),
}

impl Rejection {
    pub fn status(&self) -> u16 {
        match self.failure() {
            Failure::BadRequest => 400,
            Failure::PreconditionFailed => 412,
            Failure::PayloadTooLarge => 413,
            Failure::ResourceExhausted => 429,
            Failure::Internal | Failure::ModelServerError => 500,
            Failure::ServiceUnavailable => 503,
            Failure::DeadlineExceeded => 504,
        }
    }

    /// The `error_code` label under which the rejection is counted.
    pub(super) fn failure(&self) -> Failure {
        match self {
            Self::BadBody(_) | Self::NoParser { .. } => Failure::BadRequest,
            Self::NotCached => Failure::PreconditionFailed,
            Self::BodyTooLarge { .. } => Failure::PayloadTooLarge,
            Self::Shed | Self::RateLimited(_) | Self::Overloaded => Failure::ResourceExhausted,
            Self::NoCandidates
            | Self::FilteredOut
            | Self::BodiesTooLarge { .. }
            | Self::TooManyStreams { .. }
            | Self::PoolShareExhausted { .. }
            | Self::NoPool(_)
            | Self::NoModels => Failure::ServiceUnavailable,
            Self::Late { .. } => Failure::DeadlineExceeded,
            Self::Queue(rejection) => rejection.failure(),
        }
    }

    /// Whether a queue or a rate limit rejected the request, so that no pick has recorded it.
    pub(super) fn precedes_pick(&self) -> bool {
        matches!(self, Self::Queue(_) | Self::RateLimited(_) | Self::Overloaded)
    }

    /// The `retry-after` header where a retry may help, and the rate limit headers.
    pub(super) fn headers(&self) -> Vec<(String, String)> {
        if let Self::RateLimited(exceeded) = self {
            return exceeded.headers(clock::wall());
        }
        let retry_after = || ("retry-after".to_owned(), "1".to_owned());
        matches!(self.status(), 429 | 503).then(retry_after).into_iter().collect()
    }

    /// The value of [`super::names::DROPPED_REASON`].
    pub(super) fn dropped_reason(&self) -> Option<&'static str> {
        match self {
            Self::NoCandidates | Self::FilteredOut => Some("rejected-no-endpoints"),
            Self::RateLimited(_) => Some("rejected-tenant-limit"),
            Self::Overloaded => Some("rejected-working-set"),
            Self::Queue(rejection) => Some(rejection.dropped_reason()),
            Self::BadBody(_)
            | Self::NoParser { .. }
            | Self::Shed
            | Self::NotCached
            | Self::BodyTooLarge { .. }
            | Self::BodiesTooLarge { .. }
            | Self::TooManyStreams { .. }
            | Self::Late { .. }
            | Self::PoolShareExhausted { .. }
            | Self::NoPool(_)
            | Self::NoModels => None,
        }
    }
}

/// Why flow control rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueueRejection {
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
    /// The request was in flight, and was aborted to free capacity for another.
    #[error("request evicted by flow control")]
    Evicted,
}

impl From<EnqueueError> for QueueRejection {
    fn from(rejection: EnqueueError) -> Self {
        match rejection {
            EnqueueError::Full { pool_is_empty: false } => Self::QueueFull,
            EnqueueError::Full { pool_is_empty: true } => Self::QueueFullWithoutEndpoints,
            EnqueueError::Closed => Self::Stopping,
        }
    }
}

impl QueueRejection {
    fn failure(self) -> Failure {
        match self {
            Self::QueueFull | Self::TooLong | Self::Evicted => Failure::ResourceExhausted,
            Self::QueueFullWithoutEndpoints | Self::NoEndpointInTime | Self::Stopping => {
                Failure::ServiceUnavailable
            }
        }
    }

    fn dropped_reason(self) -> &'static str {
        match self {
            Self::QueueFull => "rejected-saturated",
            Self::QueueFullWithoutEndpoints | Self::NoEndpointInTime => "rejected-no-endpoints",
            Self::TooLong => "rejected-ttl-expired",
            Self::Stopping => "rejected-shutting-down",
            Self::Evicted => "evicted",
        }
    }
}
