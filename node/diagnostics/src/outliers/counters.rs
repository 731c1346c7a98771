//! Request counters of an endpoint or of gateways, and the statistics derived from them. `Started`
//! counts responses that began without an error, `Failed` 5xx, `Rejected` 4xx, and `Bypassed`
//! requests that the gateway sent elsewhere despite the pick.

use convoy_picking::endpoints::{EndpointState, ResponseStat, TTFT_BUCKETS};
use convoy_proto::admin::TrafficStats;
use convoy_serving::metrics::GatewayError;
use serde::{Deserialize, Serialize};

use super::significance::ratio;

/// Counters indexed by [`ResponseStat`] for an endpoint, or by [`GatewayError`] for gateways.
/// Missing counters are 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counters(pub(crate) Vec<u64>);

/// Model servers and peers can report any number. Counters are capped here so that small multiples
/// cannot overflow.
const COUNTER_MAX: u64 = 1 << 52;

impl Counters {
    /// This replica's cumulative counters for an endpoint.
    pub(super) fn for_endpoint(state: &EndpointState) -> Self {
        let (mut sums, streams) =
            (Self(state.responses.values().collect()), state.latency.local_report());
        sums.add_at(ResponseStat::OutputTokens as usize, streams.decode.tokens);
        sums.add_at(ResponseStat::OutputUs as usize, streams.decode.time_us);
        sums
    }

    pub(super) fn get(&self, sum: ResponseStat) -> u64 {
        self.at(sum as usize)
    }

    pub(super) fn gateway_errors(&self, error: GatewayError) -> u64 {
        self.at(error as usize)
    }

    pub(super) fn errors(&self) -> u64 {
        self.get(ResponseStat::Failed) + self.get(ResponseStat::Rejected)
    }

    /// The 5xx and the 4xx responses, without those by which an engine says that it is full.
    pub(super) fn faults(&self) -> (u64, u64) {
        (
            self.get(ResponseStat::Failed).saturating_sub(self.get(ResponseStat::Unavailable)),
            self.get(ResponseStat::Rejected)
                .saturating_sub(self.get(ResponseStat::TooManyRequests)),
        )
    }

    /// The errors by which an engine says that it is full.
    pub(super) fn full(&self) -> u64 {
        self.get(ResponseStat::Unavailable) + self.get(ResponseStat::TooManyRequests)
    }

    /// Observed responses, successful or not.
    pub(super) fn responses(&self) -> u64 {
        self.get(ResponseStat::Started) + self.errors()
    }

    /// Responses whose TTFT was at least 125 ms × 2^`step`.
    pub(super) fn later_than(&self, step: usize) -> u64 {
        (step..TTFT_BUCKETS).map(|step| self.at(ResponseStat::TtftHistogram as usize + step)).sum()
    }

    pub(super) fn mean_first_token_us(&self) -> Option<f64> {
        self.per_response(self.get(ResponseStat::TtftUs))
    }

    /// `None` if the engine does not report cached tokens.
    pub(super) fn mean_uncached_tokens(&self) -> Option<f64> {
        self.per_response(
            self.get(ResponseStat::PromptTokens)
                .saturating_sub(self.get(ResponseStat::CachedTokens)),
        )
    }

    fn per_response(&self, sum: u64) -> Option<f64> {
        (sum > 0).then(|| ratio(sum, self.get(ResponseStat::Started)))
    }

    pub(super) fn add(&mut self, increment: &Self) {
        for (position, increment) in
            increment.0.iter().enumerate().filter(|(_, increment)| **increment > 0)
        {
            self.add_at(position, *increment);
        }
    }

    pub(super) fn minus(&self, earlier: &Self) -> Self {
        Self((0..self.0.len()).map(|at| self.at(at).saturating_sub(earlier.at(at))).collect())
    }

    pub(super) fn stats(&self) -> TrafficStats {
        let per =
            |part, total| (self.get(total) > 0).then(|| ratio(self.get(part), self.get(total)));
        TrafficStats {
            requests: self.get(ResponseStat::Sent),
            errors: self.errors(),
            bypassed: self.get(ResponseStat::Bypassed),
            ttft_ms: (self.get(ResponseStat::TtftUs) / 1000)
                .checked_div(self.get(ResponseStat::Started)),
            tokens_per_s: per(ResponseStat::OutputTokens, ResponseStat::OutputUs)
                .map(|per_us| per_us * 1e6),
            cached: per(ResponseStat::CachedTokens, ResponseStat::PromptTokens),
        }
    }

    fn at(&self, position: usize) -> u64 {
        self.0.get(position).map_or(0, |sum| COUNTER_MAX.min(*sum))
    }

    fn add_at(&mut self, position: usize, increment: u64) {
        self.0.resize(self.0.len().max(position + 1), 0);
        if let Some(sum) = self.0.get_mut(position) {
            *sum = sum.saturating_add(increment);
        }
    }
}
