//! Tracks the outcome of a forwarded request. It drives the endpoint's circuit breaker and response
//! counters, and confirms or withdraws the sightings of the prompt. A confirmed sighting is
//! proposed to the Raft log, and a withdrawn one is undone (see `prefix::confirmation`). A response
//! is observed if the gateway streams it through the picker.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_formats::{Api, ResponseError, ResponseTextParser, response_error};
use convoy_picking::endpoints::{BreakerEvent, PoolEndpoint, ResponseStat};
use convoy_proto::hot::HeaderList;
use convoy_runtime::clock;
use smallvec::SmallVec;

use super::{picked_endpoint::PickedEndpoint, record::RequestRecord, service::PoolService};
use crate::prefix::{PromptScratch, ResponseChain, Sighting};

/// A response that has streamed for this long counts as a success, as its end may be minutes away.
const SUCCESS_AFTER: Duration = Duration::from_secs(1);

/// Shorter responses are dominated by prefill, and are not used to measure TPOT.
const TIMED_TOKENS_MIN: u64 = 16;

/// Tracks one response. Dropping it before the end means that the response was aborted.
#[derive(Debug)]
pub(super) struct OutcomeTracker {
    /// The picked endpoint, or the one that actually served the request once that is known.
    endpoint: Arc<PoolEndpoint>,
    /// The prefill endpoint, if the request is disaggregated.
    prefill: Option<Arc<PoolEndpoint>>,
    /// Sightings not yet confirmed or withdrawn. The last one belongs to `endpoint`.
    sightings: SmallVec<[Sighting; 1]>,
    /// `None` if no later prompt can reuse the response from the cache.
    response_chain: Option<ResponseChain>,
    phase: Phase,
    sent_at: Instant,
    /// Whether the body can be searched for error objects.
    is_json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Pending,
    Started(Instant),
    /// The response has streamed for [`SUCCESS_AFTER`].
    Succeeding,
    /// The response has ended or will never start.
    Ended,
}

impl OutcomeTracker {
    /// `prompt` must still contain the lookup of this request.
    pub(super) fn new(
        picked: &PickedEndpoint,
        api: Api,
        is_streamed: bool,
        prompt: &mut PromptScratch,
        sent_at: Instant,
    ) -> Self {
        let text = ResponseTextParser::new(api, is_streamed);
        Self {
            response_chain: text
                .and_then(|text| ResponseChain::after(prompt, picked.sightings.last(), text)),
            endpoint: Arc::clone(&picked.endpoint),
            prefill: picked.prefill.clone(),
            sightings: picked.sightings.clone(),
            phase: Phase::Pending,
            sent_at,
            is_json: api != Api::VllmGrpc,
        }
    }

    pub(super) fn on_headers(
        &mut self,
        headers: &HeaderList,
        record: &RequestRecord,
        service: &PoolService,
        now: Instant,
    ) {
        if record.response.is_rerouted {
            self.follow_reroute(record, service, now);
        } else if record.response.served_by.as_deref().is_none_or(str::is_empty) {
            self.count(ResponseStat::Unconfirmed);
        }
        let status = headers.get(":status").or_else(|| headers.get("status")).unwrap_or_default();
        let error = match (status, headers.get("grpc-status")) {
            ([b'2', ..] | b"101" | b"", None | Some(b"0")) => return,
            // HTTP 5xx, and the gRPC codes for server errors.
            ([b'5', ..], _) | (_, Some(b"2" | b"4" | b"13" | b"14" | b"15")) => {
                ResponseError::Server
            }
            _ => ResponseError::Request,
        };
        if status == b"404" && self.phase != Phase::Ended {
            self.count(ResponseStat::NotFound);
        }
        self.fail(error, service, now);
    }

    /// Handles a request that the gateway rerouted because the picked endpoint was unreachable.
    fn follow_reroute(&mut self, record: &RequestRecord, service: &PoolService, now: Instant) {
        record_event(&self.endpoint, BreakerEvent::Failure, now);
        self.count(ResponseStat::Bypassed);
        let sighting = self.sightings.pop();
        let (served, view) = (record.response.served_by.as_deref(), service.view.load());
        let served =
            view.members.iter().find(|member| Some(&*member.endpoint.address_text) == served);
        let sighting = sighting.zip(service.prefixes.as_ref());
        if let Some(served) = served {
            self.endpoint = Arc::clone(&served.endpoint);
            self.count(ResponseStat::Substituted);
            let moved =
                sighting.map(|(sighting, prefixes)| prefixes.moved(&sighting, &self.endpoint));
            self.sightings.extend(moved);
        } else {
            if let Some((sighting, prefixes)) = sighting {
                prefixes.withdraw(&sighting);
            }
            self.phase = Phase::Ended;
        }
    }

    /// `has_tokens` says whether the chunk carries output, unlike a comment or an opening event.
    pub(super) fn on_chunk(
        &mut self,
        chunk: &[u8],
        has_tokens: bool,
        service: &PoolService,
        now: Instant,
    ) {
        if self.phase == Phase::Ended || chunk.is_empty() {
            return;
        }
        if self.is_json
            && let Some(error) = response_error(chunk)
        {
            return self.fail(error, service, now);
        }
        if let (Some(chain), Some(prefixes)) = (&mut self.response_chain, &service.prefixes) {
            chain.feed(chunk, prefixes);
        }
        if !has_tokens {
            return;
        }
        match self.phase {
            Phase::Pending => {
                self.phase = Phase::Started(now);
                let ttft = now.saturating_duration_since(self.sent_at);
                self.endpoint.state.responses.record_ttft(ttft);
                confirm(&std::mem::take(&mut self.sightings), service);
            }
            Phase::Started(at) if now.saturating_duration_since(at) >= SUCCESS_AFTER => {
                self.phase = Phase::Succeeding;
                self.record_event(BreakerEvent::Success, now);
            }
            Phase::Started(_) | Phase::Succeeding | Phase::Ended => {}
        }
    }

    pub(super) fn on_end(&mut self, record: &RequestRecord, service: &PoolService, now: Instant) {
        if self.phase != Phase::Ended {
            self.count_tokens(record, now);
        }
        match std::mem::replace(&mut self.phase, Phase::Ended) {
            Phase::Pending | Phase::Started(_) => {
                confirm(&std::mem::take(&mut self.sightings), service);
                self.record_event(BreakerEvent::Success, now);
            }
            Phase::Succeeding => {}
            Phase::Ended => return,
        }
        if let (Some(chain), Some(prefixes)) = (self.response_chain.take(), &service.prefixes) {
            chain.finish(&self.endpoint, prefixes, now);
        }
    }

    fn count_tokens(&self, record: &RequestRecord, now: Instant) {
        let (state, usage) = (&self.endpoint.state, &record.response.usage);
        // vLLM omits `cached_tokens` when it is 0.
        let cached = usage.cached_tokens.or(state.cache.reports_cached_tokens().then_some(0));
        if let Some((prompt, cached)) = usage.prompt_tokens.zip(cached) {
            state.responses.add(ResponseStat::PromptTokens, prompt);
            state.responses.add(ResponseStat::CachedTokens, cached.min(prompt));
        }
        // The TPOT of streamed responses is measured while they run, for the latency model.
        if let (false, Some(tokens @ TIMED_TOKENS_MIN..)) =
            (record.response.streaming, usage.completion_tokens)
        {
            state.responses.record_output(tokens, now.saturating_duration_since(self.sent_at));
        }
    }

    fn count(&self, stat: ResponseStat) {
        self.endpoint.state.responses.add(stat, 1);
    }

    /// Stops tracking because the gateway will not send the response. This is not a failure.
    pub(super) fn stop_observing(mut self, service: &PoolService) {
        confirm(&self.sightings, service);
        if matches!(self.phase, Phase::Pending | Phase::Started(_)) {
            for endpoint in std::iter::once(&self.endpoint).chain(&self.prefill) {
                assume_success(endpoint, clock::now());
            }
        }
        self.phase = Phase::Ended;
    }

    fn fail(&mut self, error: ResponseError, service: &PoolService, now: Instant) {
        if let Some(prefixes) = &service.prefixes {
            for sighting in self.sightings.drain(..) {
                prefixes.withdraw(&sighting);
            }
        }
        if std::mem::replace(&mut self.phase, Phase::Ended) == Phase::Ended {
            return;
        }
        if error == ResponseError::Server {
            self.record_event(BreakerEvent::Failure, now);
            self.count(ResponseStat::Failed);
        } else {
            self.count(ResponseStat::Rejected);
        }
    }

    /// Reports to both endpoints, since either may be the cause. The healthy one recovers through
    /// its other requests.
    fn record_event(&self, event: BreakerEvent, now: Instant) {
        record_event(&self.endpoint, event, now);
        if let Some(prefill) = &self.prefill {
            record_event(prefill, event, now);
        }
    }
}

/// A client disconnect looks the same as a server crash. An aborted response therefore counts as a
/// failure only if the endpoint is already failing.
impl Drop for OutcomeTracker {
    fn drop(&mut self) {
        if self.phase == Phase::Pending {
            self.count(ResponseStat::Abandoned);
        }
        let is_aborted = self.phase != Phase::Ended;
        if is_aborted && is_failing(&self.endpoint) {
            record_event(&self.endpoint, BreakerEvent::Failure, clock::now());
        }
    }
}

/// Records that a request is forwarded to `picked`, and whether its response will be `observed`.
pub(super) fn sent(
    picked: &PickedEndpoint,
    has_body: bool,
    observed: bool,
    service: &PoolService,
    now: Instant,
) {
    for endpoint in picked.stages() {
        endpoint.state.responses.add(ResponseStat::Sent, 1);
        // A request without a body does not exercise the engine, so it cannot be a probe.
        if has_body {
            record_event(endpoint, BreakerEvent::RequestSent, now);
            if !observed {
                assume_success(endpoint, now);
            }
        }
    }
    if !observed {
        confirm(&picked.sightings, service);
    }
}

pub(super) fn is_failing(endpoint: &PoolEndpoint) -> bool {
    !endpoint.state.breaker.is_closed()
}

/// Counts an unobservable probe as a success, since the breaker could otherwise never close.
fn assume_success(endpoint: &PoolEndpoint, now: Instant) {
    if is_failing(endpoint) {
        record_event(endpoint, BreakerEvent::Success, now);
    }
}

fn confirm(sightings: &[Sighting], service: &PoolService) {
    if let Some(prefixes) = &service.prefixes {
        for sighting in sightings {
            prefixes.confirm(sighting);
        }
    }
}

fn record_event(endpoint: &PoolEndpoint, event: BreakerEvent, now: Instant) {
    endpoint.state.breaker.record(event, now, fastrand::u8(..));
}
