//! Observes a response as it passes through, and counts its request as in flight until it ends. If
//! only a sample of responses is observed, `weight` is the number of requests that this one
//! represents. A session token is a header value that names an endpoint, for session affinity.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use convoy_formats::{Api, ResponseFormat, ResponseScanner, ResponseTotals, response_id};
use convoy_picking::{
    config::ValidConfig,
    endpoints::{LeaseTracker, PoolEndpoint, RequestTracker, TOKENS_MIN},
};
use convoy_proto::hot::{HeaderList, MetadataContext};

use convoy_runtime::clock;

use super::{
    cache_prediction::CachePrediction,
    incoming_request::{IncomingRequest, as_text},
    model_rename::ModelRename,
    names,
    outcome::OutcomeTracker,
    picked_endpoint::{PickedEndpoint, SessionToken},
    record::RequestRecord,
    reporting,
    service::PoolService,
    sessions,
    thread_context::ThreadContext,
};
use crate::{
    metrics::{Failure, Recorder},
    prefix::Prefixes,
    published::TextLength,
    queue::EvictableRequest,
};

/// Content types that are streamed event by event and must not be buffered.
const STREAMED_TYPES: [&str; 4] = ["text/event-stream", "application/grpc", "ndjson", "jsonl"];

#[derive(Debug)]
pub(super) struct ResponseObserver {
    /// The response headers, until they have been replied to.
    pub(super) headers: HeaderList,
    recorder: Arc<Recorder>,
    in_flight: Option<InFlightRequest>,
    /// Set if the request is registered for eviction.
    pub(super) evictable: Option<EvictableRequest>,
    /// The request at its prefill endpoint, until the first token arrives.
    prefill: Option<InFlightRequest>,
    /// Times the prefill and decode for the latency model.
    latency_tracker: Option<RequestTracker>,
    /// Keeps the prompt in its endpoint's working set.
    lease: Option<LeaseTracker>,
    /// `None` if the request was not seen here or has no body.
    pub(super) outcome: Option<OutcomeTracker>,
    /// `None` if the response's usage cannot be compared with the prediction.
    prediction: Option<CachePrediction>,
    /// Session tokens for the prefill and encode endpoints.
    session_tokens: Vec<SessionToken>,
    /// The index and the profiles in which to bind the response's id to its endpoint, if later
    /// requests can continue this response.
    continued_by: Option<(Prefixes, Vec<String>)>,
    rename: Option<ModelRename>,
    /// The last chunk, if the model was renamed in it and each chunk needs its own reply.
    pub(super) renamed: Option<Bytes>,
    wants_stream: bool,
    pub(super) api: Api,
    /// Set from the headers of a successful response until it stops.
    scanner: Option<ResponseScanner>,
    output: OutputProgress,
}

/// The tokens of the longest sequence that have arrived.
#[derive(Debug, Default)]
struct OutputProgress {
    in_first_chunk: u64,
    has_later_chunks: bool,
    last_at: Option<Instant>,
}

/// Guard that counts a request as in flight at an endpoint.
#[derive(Debug)]
struct InFlightRequest {
    endpoint: Arc<PoolEndpoint>,
    /// `None` for a prefill endpoint.
    recorder: Option<Arc<Recorder>>,
    weight: u32,
    tokens: u32,
    has_first_token: bool,
}

impl InFlightRequest {
    fn new(
        endpoint: &Arc<PoolEndpoint>,
        recorder: Option<&Arc<Recorder>>,
        weight: u32,
        tokens: u32,
    ) -> Self {
        endpoint.state.load.request_started(weight, tokens);
        if let Some(recorder) = recorder {
            recorder.started(weight);
        }
        let (endpoint, recorder) = (Arc::clone(endpoint), recorder.cloned());
        Self { endpoint, recorder, weight, tokens, has_first_token: false }
    }

    fn on_first_token(&mut self) {
        if !std::mem::replace(&mut self.has_first_token, true) {
            self.endpoint.state.load.response_started(self.weight, self.tokens);
        }
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.on_first_token();
        self.endpoint.state.load.request_finished(self.weight, self.tokens);
        if let Some(recorder) = &self.recorder {
            recorder.stopped(self.weight);
        }
    }
}

impl ResponseObserver {
    /// Observes the response to a request that was picked here.
    pub(super) fn for_request(
        request: &IncomingRequest,
        picked: &PickedEndpoint,
        record: &RequestRecord,
        recorder: Arc<Recorder>,
        context: &mut ThreadContext,
    ) -> Self {
        let weight = record.response.weight;
        let prefill = picked.prefill.as_ref();
        let prefill =
            prefill.map(|prefiller| InFlightRequest::new(prefiller, None, weight, picked.tokens));
        let tokens = if prefill.is_some() { TOKENS_MIN } else { picked.tokens };
        let in_flight = InFlightRequest::new(&picked.endpoint, Some(&recorder), weight, tokens);
        let sent_at = record.pick.as_ref().map_or(record.started_at, |pick| pick.started_at);
        let api = request.scanned().map_or(Api::default(), |scanned| scanned.api);
        let shows_first_token = request.wants_stream();
        let tracker = RequestTracker::start(
            &picked.prefill.as_ref().unwrap_or(&picked.endpoint).state,
            &picked.endpoint.state,
            picked.prefill_estimate,
            shows_first_token,
            weight,
            sent_at,
            clock::now,
        );
        let outcome = || {
            OutcomeTracker::new(picked, api, request.wants_stream(), &mut context.prompt, sent_at)
        };

        Self {
            in_flight: Some(in_flight),
            latency_tracker: Some(tracker),
            lease: picked.start_lease(sent_at),
            prefill,
            outcome: record.has_body.then(outcome),
            prediction: CachePrediction::new(request, picked, record),
            session_tokens: picked.session_tokens.clone(),
            rename: ModelRename::new(record.target_model(), &record.model),
            wants_stream: request.wants_stream(),
            api,
            ..Self::without_request(recorder)
        }
    }

    /// Observes a response whose request was not seen here.
    pub(super) fn without_request(recorder: Arc<Recorder>) -> Self {
        Self {
            headers: HeaderList::default(),
            recorder,
            in_flight: None,
            evictable: None,
            prefill: None,
            latency_tracker: None,
            lease: None,
            outcome: None,
            prediction: None,
            session_tokens: Vec::new(),
            continued_by: None,
            rename: None,
            renamed: None,
            wants_stream: false,
            api: Api::default(),
            scanner: None,
            output: OutputProgress::default(),
        }
    }

    pub(super) fn on_headers(
        &mut self,
        headers: HeaderList,
        metadata: &MetadataContext,
        record: &mut RequestRecord,
        context: &mut ThreadContext,
    ) {
        // Envoy sends `:status`. llm-d-router reads `status`, which only its tests send.
        let status = headers.get(":status").or_else(|| headers.get("status"));
        let failed = status.is_some_and(|status| !matches!(status, [b'2', ..] | b"101"))
            || grpc_error(&headers).is_some();
        record.response.failure = failed.then_some(Failure::ModelServerError);
        if failed {
            // An error says nothing about prefill time.
            self.latency_tracker = None;
        }
        let is_streamed =
            |kind: &str| STREAMED_TYPES.iter().any(|streamed| kind.contains(streamed));
        record.response.streaming =
            self.wants_stream || headers.text("content-type").is_some_and(is_streamed);
        if !failed {
            let is_upgraded = matches!(status, Some(b"101"));
            self.start_scan(&headers, is_upgraded, record, &context.service);
        }
        self.follow_reroute(metadata, record, context);
        if (failed || record.response.is_rerouted)
            && let Some(lease) = self.lease.take()
        {
            lease.discard();
        }
        if self.api == Api::Responses {
            let profiles = sessions::previous_response_profiles(&context.service.config.sessions);
            if let Some(prefixes) = &context.service.prefixes
                && !profiles.is_empty()
            {
                self.continued_by = Some((prefixes.clone(), profiles));
            }
        }
        self.headers = headers;
        if let Some(evictable) = &mut self.evictable {
            evictable.response_started();
        }
        context.reporter.on_response_headers(record, &self.recorder);
    }

    fn start_scan(
        &mut self,
        headers: &HeaderList,
        is_upgraded: bool,
        record: &RequestRecord,
        service: &PoolService,
    ) {
        let kib = TextLength { other_bytes: 1024, ..TextLength::default() };
        self.scanner = Some(ResponseScanner::new(ResponseFormat {
            api: self.api,
            is_streamed: record.response.streaming,
            is_upgraded,
            content_type: headers.text("content-type").unwrap_or_default(),
            content_encoding: headers.text("content-encoding").unwrap_or_default(),
            non_ascii_tokens_per_kib: service.view.token_lengths().tokens(
                record.target_model(),
                kib,
                0,
            ),
            keeps_text: self.outcome.is_some() && service.prefixes.is_some(),
        }));
    }

    /// Moves the in-flight request to the endpoint that served it, if that is not the picked one.
    fn follow_reroute(
        &mut self,
        metadata: &MetadataContext,
        record: &mut RequestRecord,
        context: &ThreadContext,
    ) {
        let routing = if metadata.is_empty() { None } else { metadata.read().ok() };
        let lb = routing.and_then(|routing| routing.lb);
        record.response.served_by = lb.as_ref().map(|lb| {
            let served = lb.fields.get(names::SERVED).and_then(as_text);
            served.unwrap_or_default().to_owned()
        });
        let (Some(in_flight), Some(served)) = (&mut self.in_flight, &record.response.served_by)
        else {
            return;
        };
        if served.is_empty() || *served == in_flight.endpoint.address_text {
            return;
        }
        record.response.is_rerouted = true;
        let view = context.service.view.load();
        let member = view.members.iter().find(|member| member.endpoint.address_text == *served);
        if let Some(endpoint) = member.map(|member| &member.endpoint) {
            if let Some(tracker) = &mut self.latency_tracker {
                tracker.move_to(&endpoint.state);
            }
            let (weight, tokens) = (in_flight.weight, in_flight.tokens);
            *in_flight = InFlightRequest::new(endpoint, Some(&self.recorder), weight, tokens);
        }
    }

    /// Records a body chunk, and returns it with the model name that the client requested.
    pub(super) fn on_chunk(
        &mut self,
        chunk: Bytes,
        is_last: bool,
        record: &mut RequestRecord,
        service: &PoolService,
        now: Instant,
    ) -> Bytes {
        if !chunk.is_empty() {
            record.response.bytes += chunk.len() as u64;
            self.scan(&chunk, record, service, now);
        }
        match &mut self.rename {
            None => chunk,
            Some(rename) => rename.apply(chunk, is_last),
        }
    }

    /// Whether bytes are held back until the next chunk.
    pub(super) fn holds_bytes(&self) -> bool {
        self.rename.as_ref().is_some_and(ModelRename::holds_bytes)
    }

    /// Takes the bytes held back, when trailers end the body.
    pub(super) fn take_held(&mut self) -> Bytes {
        self.rename.as_mut().map(ModelRename::take_held).unwrap_or_default()
    }

    fn scan(
        &mut self,
        chunk: &[u8],
        record: &mut RequestRecord,
        service: &PoolService,
        now: Instant,
    ) {
        let Some(scanner) = &mut self.scanner else { return };
        let found = scanner.feed(chunk);
        // A body that is not streamed is sent when the work is done, even if it has no tokens.
        let is_result = || found.error.is_none() && !chunk.trim_ascii_start().is_empty();
        let has_output = found.tokens > 0 || !record.response.streaming && is_result();
        if let Some(outcome) = &mut self.outcome {
            outcome.on_chunk(&found, scanner.text(), has_output, service, now);
        }
        if record.response.first_token_at.is_none() {
            self.bind_response_id(chunk, now);
            if has_output {
                self.on_first_token(record, now);
            }
        }
        if found.sequence_tokens > 0 {
            self.on_tokens(found.sequence_tokens, record, now);
        }
        if found.error.is_some() {
            self.on_error(record);
        }
        // Clients close the connection here, so the end of the body may never be seen.
        if found.is_end {
            self.on_end(record, service, now);
        }
    }

    fn bind_response_id(&mut self, chunk: &[u8], now: Instant) {
        if let (Some((prefixes, profiles)), Some(in_flight)) = (&self.continued_by, &self.in_flight)
            && let Some(id) = response_id(chunk)
        {
            prefixes.bind(id, profiles, &in_flight.endpoint, now);
            self.continued_by = None;
        }
    }

    fn on_first_token(&mut self, record: &mut RequestRecord, now: Instant) {
        record.response.first_token_at = Some(now);
        self.prefill = None;
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.on_first_token();
        }
    }

    /// Times `tokens` further tokens of the longest sequence.
    fn on_tokens(&mut self, tokens: u64, record: &RequestRecord, now: Instant) {
        if let Some(tracker) = &mut self.latency_tracker {
            tracker.on_tokens(tokens, now);
        }
        let Some(last_at) = self.output.last_at.replace(now) else {
            self.output.in_first_chunk = tokens;
            return;
        };
        self.output.has_later_chunks = true;
        if record.response.streaming {
            let gap = now.saturating_duration_since(last_at);
            self.recorder.observe_itl(gap, tokens, record.response.weight);
        }
    }

    pub(super) fn on_trailers(
        &mut self,
        trailers: &HeaderList,
        record: &mut RequestRecord,
        service: &PoolService,
        now: Instant,
    ) {
        if let Some(status) = grpc_error(trailers) {
            if let Some(outcome) = &mut self.outcome {
                outcome.on_grpc_error(status, service, now);
            }
            self.on_error(record);
        }
        self.on_end(record, service, now);
    }

    /// Records an error that follows a successful status.
    fn on_error(&mut self, record: &mut RequestRecord) {
        if record.response.failure.replace(Failure::ModelServerError).is_none() {
            self.recorder.failed(Failure::ModelServerError, record.response.weight);
        }
        self.latency_tracker = None;
        if self.output.last_at.is_none()
            && let Some(lease) = self.lease.take()
        {
            lease.discard();
        }
    }

    /// Stops scanning and records the tokens so far, whether or not the response is complete.
    pub(super) fn record_totals(&mut self, record: &mut RequestRecord) {
        let Some(scanner) = self.scanner.take() else { return };
        let (response, output) = (&mut record.response, &self.output);
        // An opening event may have reported usage for a request that then came to nothing.
        if response.failure.is_some() && output.last_at.is_none() {
            return;
        }
        let ResponseTotals { usage, tokens, sequence_tokens } = scanner.finish();
        response.usage = usage;
        // The response to a request without a body is not generated.
        if record.has_body || record.pick.is_none() {
            (response.output_tokens, response.sequence_tokens) = (tokens, sequence_tokens);
        }
        // If all text came at once, what exceeds its estimate was not decoded later.
        if output.has_later_chunks || output.in_first_chunk == 1 {
            response.decoded_tokens = sequence_tokens.saturating_sub(output.in_first_chunk);
        }
    }

    /// The response headers that describe the serving endpoints: session tokens and labels.
    pub(super) fn endpoint_headers(&self, config: &ValidConfig) -> Vec<(String, String)> {
        let Some(InFlightRequest { endpoint, .. }) = &self.in_flight else { return Vec::new() };
        let tokens = sessions::decode_token_headers(&config.sessions)
            .map(|header| (header.to_owned(), sessions::token(endpoint)));
        let label = |(header, label): &(String, String)| {
            Some((header.clone(), endpoint.labels.get(label)?.clone()))
        };
        let labels = config.label_headers.iter().filter_map(label);
        tokens.chain(self.session_tokens.iter().cloned()).chain(labels).collect()
    }

    /// Records the response as complete. Only the first call has an effect.
    pub(super) fn on_end(
        &mut self,
        record: &mut RequestRecord,
        service: &PoolService,
        now: Instant,
    ) {
        if record.response.ended_at.is_some() {
            return;
        }
        self.record_totals(record);
        if let Some(outcome) = &mut self.outcome {
            outcome.on_end(record, service, now);
        }
        record.response.ended_at = Some(now);
        if let Some(mut tracker) = self.latency_tracker.take() {
            let tokens = record.response.sequence_tokens;
            let is_known = tokens > 0 || record.response.usage.completion_tokens.is_some();
            tracker.on_end(is_known.then_some(tokens), now);
        }
        if let Some(InFlightRequest { endpoint, .. }) = &self.in_flight {
            if record.response.usage.cached_tokens.is_some_and(|cached| cached > 0) {
                endpoint.state.cache.set_reports_cached_tokens();
            }
            if let Some(prediction) = &self.prediction {
                prediction.record_usage(endpoint, record, service.view.token_lengths());
            }
            // vLLM omits `cached_tokens` when it is 0.
            let usage = record.response.usage;
            let cached =
                usage.cached_tokens.or(endpoint.state.cache.reports_cached_tokens().then_some(0));
            if let (Some(lease), Some((prompt, cached))) =
                (&mut self.lease, usage.prompt_tokens.zip(cached))
            {
                lease.on_usage(prompt, cached);
            }
        }
        reporting::on_response_end(record, &self.recorder);
        (self.in_flight, self.prefill) = (None, None);
        self.lease = None;
        self.evictable = None;
    }

    /// Frees the headers and the read buffer that they pin, since a response may take minutes.
    pub(super) fn drop_headers(&mut self) {
        self.headers = HeaderList::default();
    }

    /// Whether the model name is replaced in the body.
    pub(super) fn renames(&self) -> bool {
        self.rename.is_some()
    }

    /// Counts the request as unobserved from here on, since the gateway will not send its response.
    pub(super) fn stop_observing(&mut self, service: &PoolService) {
        if let Some(outcome) = self.outcome.take() {
            outcome.stop_observing(service);
        }
        if let Some(tracker) = &mut self.latency_tracker {
            tracker.stop_observing();
        }
        if let Some(lease) = self.lease.take() {
            lease.stop_observing();
        }
        for in_flight in [self.in_flight.take(), self.prefill.take()].into_iter().flatten() {
            in_flight.endpoint.state.load.unobserved_request_sent(in_flight.tokens);
        }
    }
}

fn grpc_error(headers: &HeaderList) -> Option<&[u8]> {
    headers.get("grpc-status").filter(|status| *status != b"0")
}

#[cfg(test)]
mod tests;
