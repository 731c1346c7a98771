//! The cumulative counters from which the latency model is estimated. Reading does not reset them,
//! so every pool that has an endpoint learns from it.

use std::sync::atomic::Ordering::Relaxed;

use super::PrefillWork;
use crate::counters::counter_set;

/// What has been observed at an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    pub traffic: Traffic,
    /// The prefills of all replicas whose first tokens were seen.
    pub streamed: TimedWork,
    /// This replica's non-streaming responses.
    pub unstreamed: TimedWork,
    /// The samples of all replicas.
    pub decode: DecodeSample,
}

counter_set! {
    pub struct Traffic, AtomicTraffic {
        /// The requests of all replicas.
        requests,
        /// This replica's complete responses, and their tokens.
        responses,
        output_tokens,
    }
}

counter_set! {
    /// The measured time of some work: the input of the fit.
    pub struct TimedWork, AtomicTimedWork {
        time_us,
        /// This and the next two fields are those of a [`PrefillWork`].
        prompts,
        tokens,
        attention,
        /// The output tokens of non-streaming responses, whose decode time is included.
        output_tokens,
    }
}

counter_set! {
    /// A measurement of the decode speed. A response yields one at most, however long it is.
    pub struct DecodeSample, AtomicDecodeSample {
        time_us,
        /// The part of that time in which the engine was prefilling.
        stalled_us,
        tokens,
    }
}

impl Observations {
    pub(super) fn since(self, earlier: Self) -> Self {
        Self {
            traffic: self.traffic.since(earlier.traffic),
            streamed: self.streamed.since(earlier.streamed),
            unstreamed: self.unstreamed.since(earlier.unstreamed),
            decode: self.decode.since(earlier.decode),
        }
    }
}

impl Traffic {
    pub(super) fn of_requests(requests: u64) -> Self {
        Self { requests, ..Self::default() }
    }
}

impl TimedWork {
    pub(super) fn new(time_us: u64, prefill: PrefillWork, output_tokens: u64) -> Self {
        let PrefillWork { prompts, tokens, attention } = prefill;
        Self { time_us, prompts, tokens, attention, output_tokens }
    }
}

#[derive(Debug, Default)]
pub(super) struct AtomicObservations {
    pub(super) traffic: AtomicTraffic,
    pub(super) streamed: AtomicTimedWork,
    pub(super) unstreamed: AtomicTimedWork,
    pub(super) decode: AtomicDecodeSample,
}

impl AtomicObservations {
    pub(super) fn load(&self) -> Observations {
        Observations {
            traffic: self.traffic.load(Relaxed),
            streamed: self.streamed.load(Relaxed),
            unstreamed: self.unstreamed.load(Relaxed),
            decode: self.decode.load(Relaxed),
        }
    }
}
