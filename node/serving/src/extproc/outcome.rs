//! Tracks the outcome of a forwarded request. It drives the endpoint's circuit breakers and response
//! counters, and confirms or withdraws the sightings of the prompt. A confirmed sighting is
//! proposed to the Raft log, and a withdrawn one is undone (see `prefix::confirmation`). A response
//! is observed if the gateway streams it through the picker.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_formats::{Api, ResponseError, ScannedChunk};
use convoy_picking::endpoints::{
    Attempt, BreakerEvent, Cause, PoolEndpoint, ResponseStat, Signature,
};
use convoy_proto::hot::HeaderList;
use convoy_runtime::clock;
use smallvec::SmallVec;

use super::{picked_endpoint::PickedEndpoint, record::RequestRecord, service::PoolService};
use crate::prefix::{PromptScratch, ResponseChain, Sighting};

/// A response that has streamed for this long counts as a success, as its end may be minutes away.
const SUCCESS_AFTER: Duration = Duration::from_secs(1);

/// Output is overdue after this much silence. Before the first token, the prefill is added.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// A prefill may take this many times as long as estimated.
const PREFILL_MARGIN: f64 = 3.0;

/// A client that gives up sooner than this has told nothing about the endpoint.
const WAIT_MIN: Duration = Duration::from_millis(200);

/// Shorter responses are dominated by prefill, and are not used to measure TPOT.
const TIMED_TOKENS_MIN: u64 = 16;

/// Tracks one response. It ends with the response, with an error, or with an abort.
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
    attempt: Attempt,
    api: Api,
    is_streamed: bool,
    /// The longest plausible time to the first token.
    prefill_max: Duration,
    has_headers: bool,
    last_token_at: Option<Instant>,
    /// Whether the response has reached its end marker, or has ended without any output.
    has_ended: bool,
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
        let estimate = &picked.prefill_estimate;
        let prefill_max = PREFILL_MARGIN * (estimate.wait_s + estimate.prefill_s);
        let prefill_max = Duration::try_from_secs_f64(prefill_max).unwrap_or_default();
        picked.endpoint.state.stall.expect(prefill_max, is_streamed);
        Self {
            response_chain: ResponseChain::after(prompt, picked.sightings.last()),
            endpoint: Arc::clone(&picked.endpoint),
            prefill: picked.prefill.clone(),
            sightings: picked.sightings.clone(),
            phase: Phase::Pending,
            attempt: attempt(picked, sent_at),
            api,
            is_streamed,
            prefill_max,
            has_headers: false,
            last_token_at: None,
            has_ended: false,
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
        let code = std::str::from_utf8(status).ok().and_then(|status| status.parse().ok());
        let is_page = headers.text("content-type").is_some_and(|it| it.starts_with("text/html"));
        self.has_headers = true;
        let code = match (code, headers.get("grpc-status")) {
            // A proxy's or a loading server's page, which no client of these APIs can use.
            (Some(200), None) if is_page && self.generates_text() => 502,
            (None | Some(101 | 200..300), None | Some(b"0")) => return,
            (None | Some(200..300), Some(grpc_status)) => http_status(grpc_status),
            (code, _) => code.unwrap_or_default(),
        };
        self.fail(code, service, now);
    }

    /// Handles a request that the gateway rerouted because the picked endpoint was unreachable.
    fn follow_reroute(&mut self, record: &RequestRecord, service: &PoolService, now: Instant) {
        // No request can cause this, so it needs no comparison.
        self.endpoint.state.breaker.record(BreakerEvent::Failure, now, fastrand::u8(..));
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
    /// `text` is its generated text, or `None` if no later prompt will repeat the response.
    pub(super) fn on_chunk(
        &mut self,
        chunk: &ScannedChunk,
        text: Option<&[u8]>,
        has_tokens: bool,
        service: &PoolService,
        now: Instant,
    ) {
        if self.phase == Phase::Ended {
            return;
        }
        self.has_ended |= chunk.is_end;
        if let Some(error) = chunk.error {
            let usual = if error == ResponseError::Server { 500 } else { 400 };
            return self.fail(chunk.error_status.unwrap_or(usual), service, now);
        }
        match (&mut self.response_chain, text, &service.prefixes) {
            (Some(chain), Some(text), Some(prefixes)) => chain.feed(text, prefixes),
            _ => self.response_chain = None,
        }
        if !has_tokens {
            return;
        }
        self.last_token_at = Some(now);
        self.stages().for_each(|endpoint| endpoint.state.stall.on_output());
        match self.phase {
            Phase::Pending => {
                self.phase = Phase::Started(now);
                let ttft = now.saturating_duration_since(self.attempt.sent_at);
                self.endpoint.state.responses.record_ttft(ttft);
                confirm(&std::mem::take(&mut self.sightings), service);
            }
            Phase::Started(at) if now.saturating_duration_since(at) >= SUCCESS_AFTER => {
                self.phase = Phase::Succeeding;
                self.report(None, service, now);
            }
            Phase::Started(_) | Phase::Succeeding | Phase::Ended => {}
        }
    }

    /// Handles the error status with which a gRPC response ends.
    pub(super) fn on_grpc_error(
        &mut self,
        grpc_status: &[u8],
        service: &PoolService,
        now: Instant,
    ) {
        self.fail(http_status(grpc_status), service, now);
    }

    pub(super) fn on_end(&mut self, record: &RequestRecord, service: &PoolService, now: Instant) {
        if self.phase != Phase::Ended {
            self.count_tokens(record, now);
            self.stages().for_each(|endpoint| endpoint.state.stall.on_output());
        }
        let has_usage = record.response.usage.completion_tokens.is_some();
        let is_cut_short = self.is_streamed && !self.has_ended && !has_usage;
        match std::mem::replace(&mut self.phase, Phase::Ended) {
            Phase::Pending if self.generates_text() => {
                self.has_ended = true;
                confirm(&std::mem::take(&mut self.sightings), service);
                self.report(Some(Cause::Incomplete), service, now);
            }
            Phase::Started(_) if self.generates_text() && is_cut_short => {
                self.report(Some(Cause::Incomplete), service, now);
            }
            Phase::Pending | Phase::Started(_) => {
                confirm(&std::mem::take(&mut self.sightings), service);
                self.report(None, service, now);
            }
            Phase::Succeeding => {}
            Phase::Ended => return,
        }
        if let (Some(chain), Some(prefixes)) = (self.response_chain.take(), &service.prefixes) {
            chain.finish(&self.endpoint, prefixes, now);
        }
    }

    /// Whether every complete response of the API has output and, if it is streamed, an end marker.
    fn generates_text(&self) -> bool {
        matches!(self.api, Api::Completions | Api::Chat | Api::Responses | Api::Messages)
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
        if let (false, tokens @ TIMED_TOKENS_MIN..) =
            (record.response.streaming, record.response.sequence_tokens)
        {
            state
                .responses
                .record_output(tokens, now.saturating_duration_since(self.attempt.sent_at));
        }
    }

    fn count(&self, stat: ResponseStat) {
        self.endpoint.state.responses.add(stat, 1);
    }

    /// Stops tracking because the gateway will not send the response. This is not a failure.
    pub(super) fn stop_observing(mut self, service: &PoolService) {
        confirm(&self.sightings, service);
        if matches!(self.phase, Phase::Pending | Phase::Started(_)) {
            for endpoint in self.stages() {
                assume_success(endpoint, &self.attempt, clock::now());
            }
        }
        self.phase = Phase::Ended;
    }

    /// Handles a stream that has closed before the end of its response. The client may have
    /// cancelled it or given up, or the server may have crashed: only the timing tells.
    pub(super) fn on_abort(&mut self, service: &PoolService, now: Instant) {
        let phase = std::mem::replace(&mut self.phase, Phase::Ended);
        let silence =
            now.saturating_duration_since(self.last_token_at.unwrap_or(self.attempt.sent_at));
        match phase {
            Phase::Pending => {
                self.count(ResponseStat::Abandoned);
                if self.is_first_token_overdue(silence, service) {
                    self.withdraw(service);
                    self.report(Some(Cause::Silent), service, now);
                    return;
                }
                if silence >= WAIT_MIN {
                    self.report(Some(Cause::Abandoned), service, now);
                }
                if self.has_headers {
                    self.report(Some(Cause::Incomplete), service, now);
                }
            }
            Phase::Started(_) | Phase::Succeeding if silence >= OVERDUE_AFTER => {
                self.report(Some(Cause::Silent), service, now);
            }
            Phase::Started(_) => self.report(Some(Cause::Incomplete), service, now),
            Phase::Succeeding | Phase::Ended => {}
        }
    }

    fn is_first_token_overdue(&self, silence: Duration, service: &PoolService) -> bool {
        // A response that is not streamed may take any time while its engine shows signs of life.
        let stalled = self.endpoint.state.stall.silent_for();
        let silence = if self.is_streamed { silence } else { silence.min(stalled) };
        // If the gateway sends no responses to the picker, every request looks silent.
        silence.saturating_sub(self.prefill_max) >= OVERDUE_AFTER
            && service.view.load().members.iter().any(|it| it.endpoint.state.stall.has_responded())
    }

    /// Handles an error with the HTTP status `code`, in the headers or within the body.
    fn fail(&mut self, code: u16, service: &PoolService, now: Instant) {
        self.withdraw(service);
        if std::mem::replace(&mut self.phase, Phase::Ended) == Phase::Ended {
            return;
        }
        self.count(if code >= 500 { ResponseStat::Failed } else { ResponseStat::Rejected });
        let (cause, detail) = match code {
            // In this API a request can cause a 404, by naming a response that has expired.
            404 if self.api == Api::Responses => (Cause::Rejected, Some(ResponseStat::NotFound)),
            404 => (Cause::NotFound, Some(ResponseStat::NotFound)),
            429 => (Cause::Full, Some(ResponseStat::TooManyRequests)),
            503 => (Cause::Full, Some(ResponseStat::Unavailable)),
            // The gateway has given up waiting.
            504 => (Cause::Silent, None),
            500.. => (Cause::Error, None),
            _ => (Cause::Rejected, None),
        };
        if let Some(detail) = detail {
            self.count(detail);
        }
        if cause != Cause::Silent {
            self.endpoint.state.stall.on_output();
        }
        self.report(Some(cause), service, now);
    }

    fn withdraw(&mut self, service: &PoolService) {
        if let Some(prefixes) = &service.prefixes {
            for sighting in self.sightings.drain(..) {
                prefixes.withdraw(&sighting);
            }
        }
    }

    /// Reports a success or a `failure` to both stages, since either may be the cause, and to the
    /// other endpoints for comparison.
    fn report(&self, failure: Option<Cause>, service: &PoolService, now: Instant) {
        let (attempt, jitter) = (&self.attempt, fastrand::u8(..));
        for endpoint in self.stages() {
            match failure {
                None => endpoint.state.record_success(attempt, now, jitter),
                Some(Cause::Incomplete) if self.last_token_at.is_some() || self.has_ended => {
                    endpoint.state.record_partial(attempt, now, jitter);
                }
                Some(_) if is_useless_probe(endpoint, &attempt.signature, service, now) => {}
                Some(cause) => endpoint.state.record_failure(attempt, cause, now, jitter),
            }
        }
        for member in &service.view.load().members {
            let other = &member.endpoint.state;
            if other.scoped.is_in_use() && !self.stages().any(|stage| stage.state.is_same(other)) {
                other.record_elsewhere(attempt, failure, now, jitter);
            }
        }
    }

    fn stages(&self) -> impl Iterator<Item = &PoolEndpoint> {
        std::iter::once(&*self.endpoint).chain(self.prefill.as_deref())
    }
}

/// The HTTP status that corresponds to a gRPC error code.
fn http_status(grpc_status: &[u8]) -> u16 {
    match grpc_status {
        b"2" | b"13" | b"15" => 500,
        b"4" => 504,
        b"5" => 404,
        b"8" => 429,
        b"14" => 503,
        _ => 400,
    }
}

fn attempt(picked: &PickedEndpoint, sent_at: Instant) -> Attempt {
    Attempt { signature: picked.signature, sent_at, has_affinity: picked.has_affinity }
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
        if has_body && !is_useless_probe(endpoint, &picked.signature, service, now) {
            endpoint.state.record_sent(&picked.signature, now, fastrand::u8(..));
            if !observed {
                assume_success(endpoint, &attempt(picked, now), now);
            }
        }
    }
    if !observed {
        confirm(&picked.sightings, service);
    }
}

/// Whether `endpoint` is ejected, and the request would fail anywhere. Such requests must not use
/// up its probes, or one client could keep a server that has recovered out of the pool.
fn is_useless_probe(
    endpoint: &PoolEndpoint,
    signature: &Signature,
    service: &PoolService,
    now: Instant,
) -> bool {
    let is_witness = |other: &PoolEndpoint| {
        !is_failing(other) && other.state.scoped.fails_everywhere(signature, now)
    };
    is_failing(endpoint) && service.view.load().members.iter().any(|it| is_witness(&it.endpoint))
}

pub(super) fn is_failing(endpoint: &PoolEndpoint) -> bool {
    !endpoint.state.breaker.is_closed()
}

/// Whether the outcome of the request may open or close a breaker, so that it must be observed.
pub(super) fn is_watched(picked: &PickedEndpoint, now: Instant) -> bool {
    picked.stages().any(|it| is_failing(it) || it.state.scoped.watches(&picked.signature, now))
}

/// Counts an unobservable probe as a success, since a breaker could otherwise never close.
fn assume_success(endpoint: &PoolEndpoint, attempt: &Attempt, now: Instant) {
    if is_failing(endpoint) || endpoint.state.scoped.watches(&attempt.signature, now) {
        endpoint.state.record_success(attempt, now, fastrand::u8(..));
    }
}

fn confirm(sightings: &[Sighting], service: &PoolService) {
    if let Some(prefixes) = &service.prefixes {
        for sighting in sightings {
            prefixes.confirm(sighting);
        }
    }
}

#[cfg(test)]
mod tests;
