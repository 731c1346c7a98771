//! One ext_proc stream, which carries one HTTP request and its response.
//!
//! [`ProtocolState`] decides which replies are due. [`Exchange`] does the work around it: it parses
//! the request, applies rate limits and flow control, picks an endpoint, encodes the replies and
//! observes the response. To observe a response is to have the gateway stream it through the
//! picker, which learns its outcome, latency and usage. That may be limited to a sample of
//! responses.

use std::time::Instant;

use bytes::Bytes;
use convoy_formats::ErrorFormat;
use convoy_picking::scheduling::Subset;
use convoy_proto::hot::{
    self, DecodeError, EnvoyRequest, HeaderList, Headers, HttpEvent, MetadataContext,
    MetadataError, RequestBody,
};
use convoy_runtime::clock;
use opentelemetry::ContextGuard;

use super::{
    body_mode::{BodyMode, Modes},
    calling_gateway::CallingGateway,
    chunks::detached,
    incoming_request::{self, IncomingBody, IncomingRequest},
    names, outcome,
    pick::{self, NotAdmitted, Unpicked},
    protocol::{Input, NextAction, OutOfOrder, ProtocolState, Reply},
    record::{PickOutcome, RequestRecord},
    rejection::Rejection,
    replies::{self, ReplySources},
    request_trace::RequestTrace,
    response_observer::ResponseObserver,
    service::PoolService,
    thread_context::ThreadContext,
};
use crate::{metrics::Limit, rate_limit::RateLimitCharge, spans};

mod holding;
mod queueing;

use holding::Holding;
use queueing::QueueEntry;

/// What the transport must do after a message has been handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Open,
    /// The request has to wait: send nothing yet, and call `Exchange::enqueue`.
    Enqueue,
    /// Send the replies. The request may be evicted later, so call `Exchange::allow_eviction`.
    Evictable,
    /// Send the replies, then end the stream with OK.
    Finished,
}

/// Why a stream was closed with a status other than OK.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error("the message is not a ProcessingRequest")]
    Malformed(#[from] DecodeError),
    #[error(transparent)]
    OutOfOrder(#[from] OutOfOrder),
    #[error("the metadata that names the request's subset of endpoints cannot be read")]
    Subset(#[from] MetadataError),
    /// The state machine never asks for a pick before the request headers. If it did, the stream
    /// would hang without this error.
    #[error("a pick is due before any request headers")]
    NoRequest,
}

#[derive(Debug)]
enum NoPick {
    Rejected(Rejection),
    /// The request has to wait in the admission queue.
    Enqueue,
    /// The request has to wait for KV cache capacity.
    Hold(NotAdmitted),
    NoRequest,
}

/// The state of one stream between messages.
#[derive(Debug)]
pub struct Exchange {
    record: RequestRecord,
    protocol: ProtocolState,
    /// The request, until all of its messages have been replied to.
    request: Option<Box<IncomingRequest>>,
    observer: Option<Box<ResponseObserver>>,
    /// Set if the stream is rejected at its first message. It then does not count against the
    /// stream limit.
    admission_rejection: Option<Box<Rejection>>,
    /// Whether the last message was sent in Envoy's observability mode, which expects no reply.
    is_observability_mode: bool,
    /// The value of [`Self::memory_bytes`] last reported to the resource limiter.
    accounted_bytes: usize,
    /// Set while the request waits in the admission queue.
    queued: Option<QueueEntry>,
    /// Set while the request waits for KV cache capacity.
    holding: Option<Box<Holding>>,
    /// The request's charge against its tenant's rate limits, until the response ends.
    rate_limit_charge: Option<Box<RateLimitCharge>>,
    caller: CallingGateway,
    /// Whether the gateway has closed its side of the stream and is waiting for the reply.
    is_half_closed: bool,
    trace: Option<Box<RequestTrace>>,
}

/// Request headers are kept until the pick. Above this size they count as buffered bytes, like the
/// body. Smaller ones cost about as much as the stream itself.
const UNCOUNTED_HEADER_BYTES_MAX: usize = 4 << 10;

impl Exchange {
    /// Starts serving a stream when its first message arrives.
    pub fn open(context: &ThreadContext, now: Instant) -> Self {
        Self::new(CallingGateway::default(), context.service.admit_stream().err(), now)
    }

    /// Like [`Self::open`], for a stream whose admission is already decided. With a `rejection`,
    /// the first message is rejected regardless of its content.
    pub(crate) fn new(caller: CallingGateway, rejection: Option<Rejection>, now: Instant) -> Self {
        Self {
            record: RequestRecord::new(now),
            protocol: ProtocolState::default(),
            request: None,
            observer: None,
            admission_rejection: rejection.map(Box::new),
            is_observability_mode: false,
            accounted_bytes: 0,
            queued: None,
            holding: None,
            rate_limit_charge: None,
            caller,
            is_half_closed: false,
            trace: None,
        }
    }

    /// Handles one message and writes the replies to the context's outbox.
    pub fn on_message(
        &mut self,
        message: Bytes,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<Flow, StreamError> {
        let message_bytes = message.len();
        let request = hot::decode(message)?;
        if let Some(rejection) = self.admission_rejection.as_deref().cloned() {
            return Ok(self.reject_stream(&request, rejection, context));
        }
        self.is_observability_mode = request.observability_mode;
        let (Some(event), false) = (request.event, self.is_observability_mode) else {
            return Ok(Flow::Open);
        };
        if self.protocol.is_idle() {
            self.protocol = ProtocolState::new(Modes::from_config(request.protocol_config));
        }
        let input = match event {
            HttpEvent::RequestHeaders(headers) => {
                self.on_request_headers(headers, message_bytes, context)
            }
            HttpEvent::RequestBody(body) => {
                match self.on_request_body(body, message_bytes, context) {
                    Ok(input) => input,
                    Err(rejection) => return Ok(self.reject(rejection, context)),
                }
            }
            HttpEvent::RequestTrailers(_) => Input::RequestTrailers,
            HttpEvent::ResponseHeaders(headers) => {
                self.on_response_headers(headers, &request.metadata, context, now)
            }
            HttpEvent::ResponseBody(body) => {
                self.on_response_body(body, message_bytes, context, now)
            }
            HttpEvent::ResponseTrailers(trailers) => {
                self.on_response_trailers(&trailers, context, now)
            }
        };
        if let Some(incoming) = &mut self.request {
            incoming.read_subset(&request.metadata)?;
        }
        let flow = self.advance(input, context, now);
        // Settle before the client sees the end of the response and sends its next request.
        if self.record.response.ended_at.is_some() {
            self.settle_rate_limit(&context.service);
        }
        flow
    }

    /// Whether the pick is waiting for the rest of the request.
    pub(crate) fn awaits_pick(&self) -> bool {
        let awaits_pick = self.protocol.is_idle() || self.protocol.awaits_pick();
        awaits_pick && !self.is_queued() && !self.is_observability_mode
    }

    pub(crate) fn is_responding(&self) -> bool {
        self.protocol.is_responding()
    }

    /// Whether the stream can end with OK now: no buffered data would be lost, and the gateway
    /// forwards the rest by itself.
    pub(crate) fn can_close(&self) -> bool {
        let holds_bytes = self.observer.as_ref().is_some_and(|observer| observer.holds_bytes());
        self.caller.allows_early_close && !holds_bytes && self.protocol.can_close()
    }

    /// Whether a reply to the request is outstanding, so that ending with OK would lose its body.
    pub(crate) fn owes_request_reply(&self) -> bool {
        self.protocol.owes_request_reply()
    }

    /// Handles the gateway's half-close. Returns true if the request is still queued.
    ///
    /// Envoy half-closes when the client has disconnected. NGINX Gateway Fabric does so after every
    /// request, and never sends the response.
    pub(crate) fn on_half_close(&mut self, context: &ThreadContext) -> bool {
        if self.caller.allows_early_close {
            return false;
        }
        self.is_half_closed = true;
        if !self.is_responding() {
            self.stop_observing(context);
        }
        self.is_queued()
    }

    /// Records that the rest of the response will not be seen. This is not a failure of the
    /// endpoint, which has received the prompt.
    pub fn stop_observing(&mut self, context: &ThreadContext) {
        if let Some(observer) = &mut self.observer {
            observer.stop_observing(&context.service);
        }
    }

    /// Releases the stream's resources, however it ended.
    pub fn close(mut self, context: &ThreadContext) {
        self.stop_waiting();
        self.protocol.finish();
        self.request = None;
        self.account_memory(context);
        if self.admission_rejection.is_none() {
            context.service.stream_closed();
        }
        if let Some(observer) = &mut self.observer {
            observer.record_totals(&mut self.record);
        }
        self.record_service(context);
        self.settle_rate_limit(&context.service);
        self.on_abort(context, clock::now());
        // Dropping the observer removes the request from the in-flight counters.
        self.observer = None;
        if let Some(trace) = self.trace {
            trace.finish(&self.record, clock::now());
        }
    }

    /// Settles the outcome of a response that has not ended, unless the picker has cut it off.
    pub(super) fn on_abort(&mut self, context: &ThreadContext, now: Instant) {
        let outcome = self.observer.as_mut().and_then(|observer| observer.outcome.as_mut());
        if let (Some(outcome), None) = (outcome, &self.record.rejection) {
            outcome.on_abort(&context.service, now);
        }
    }

    /// Bytes used by buffered bodies, the endpoint subset and large headers.
    fn memory_bytes(&self) -> usize {
        let request_bytes = self.request.as_ref().map_or(0, |request| {
            request.headers_bytes + request.subset.as_ref().map_or(0, Subset::bytes)
        });
        request_bytes + self.protocol.buffered_bytes()
    }

    /// Reports the stream's memory use to the limiter. Returns false if the limit for all streams
    /// is exceeded.
    fn account_memory(&mut self, context: &ThreadContext) -> bool {
        let bytes = self.memory_bytes();
        let before = std::mem::replace(&mut self.accounted_bytes, bytes);
        context.service.track_buffered(before, bytes)
    }

    fn advance(
        &mut self,
        input: Input,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<Flow, StreamError> {
        let mut replies = std::mem::take(&mut context.replies);
        replies.clear();
        let next = self.protocol.on(input, &mut replies)?;
        if !self.account_memory(context) {
            if !self.is_responding() {
                return Ok(self.reject(context.service.reject_body(), context));
            }
            self.protocol.stop_buffering(&mut replies);
        }
        self.reply(next, replies, context, now)
    }

    /// Runs the pick if it is due, and writes the pending replies.
    fn reply(
        &mut self,
        mut next: NextAction,
        mut replies: Vec<Reply>,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<Flow, StreamError> {
        let is_pick = next == NextAction::Pick;
        if is_pick {
            if let Some(flow) = self.respond_with_models(context) {
                return Ok(flow);
            }
            next = match self.pick(&mut replies, context, now) {
                Ok(next) => {
                    self.end_hold(context, now);
                    next
                }
                Err(NoPick::Enqueue) => {
                    context.replies = replies;
                    return Ok(Flow::Enqueue);
                }
                Err(NoPick::Hold(not_admitted)) => {
                    context.replies = replies;
                    return Ok(self.keep_holding(not_admitted, now));
                }
                Err(NoPick::Rejected(rejection)) => return Ok(self.reject(rejection, context)),
                Err(NoPick::NoRequest) => return Err(StreamError::NoRequest),
            };
        }
        let (request, observer) = (self.request.as_deref(), self.observer.as_deref());
        let charge = self.rate_limit_charge.as_deref();
        let sources = ReplySources { record: &self.record, request, observer, charge };
        for reply in replies.drain(..) {
            replies::write(reply, sources, context);
        }
        context.replies = replies;
        if let Some(observer) = &mut self.observer {
            observer.drop_headers();
        }
        if !self.owes_request_reply() {
            self.request = None;
        } else if let Some(request) = &mut self.request {
            request.detach_headers();
        }
        self.account_memory(context);
        Ok(match next {
            NextAction::Close => Flow::Finished,
            NextAction::Wait | NextAction::Pick if is_pick && self.may_evict(context) => {
                Flow::Evictable
            }
            NextAction::Wait | NextAction::Pick => Flow::Open,
        })
    }

    /// Picks an endpoint for a fully received request, and appends the replies that become due.
    fn pick(
        &mut self,
        replies: &mut Vec<Reply>,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<NextAction, NoPick> {
        let _traced = self.enter_trace(context);
        let waited = self.waited(now);
        let request = self.request.as_mut().ok_or(NoPick::NoRequest)?;
        let (protocol, record) = (&mut self.protocol, &mut self.record);
        // A request that comes from the queue has already been parsed, charged and admitted.
        if record.queued.is_none() && record.held.is_none() {
            request.finish_parsing(protocol.buffered(), record).map_err(NoPick::Rejected)?;
            record.escape_bytes = request.scanned().map_or(0, |it| it.prompts.escape_bytes());
            if let Some(reason) = request.scanned().and_then(|scanned| scanned.unparsed) {
                context.reporter.on_unparsed(reason, request.path(), record);
            }
            let policies = context.service.policies.load();
            let config = &context.service.config;
            if let Some(unknown) =
                request.apply_policies(&policies, config, &mut context.random, record)
            {
                context.reporter.on_unknown_objective(unknown, record);
            }
            self.rate_limit_charge = charge_rate_limit(request, record, &context.service, now)
                .map_err(NoPick::Rejected)?;
            if !queueing::can_skip_queue(request, record, context, now) {
                queueing::prepare_to_wait(request, protocol, context);
                return Err(NoPick::Enqueue);
            }
        }
        let picked = match pick::pick(request, protocol.buffered(), waited, record, context, now) {
            Ok(picked) => picked,
            Err(Unpicked::Rejected(rejection)) => return Err(NoPick::Rejected(rejection)),
            Err(Unpicked::Held(not_admitted)) => {
                if record.held.is_none() {
                    queueing::prepare_to_wait(request, protocol, context);
                }
                return Err(NoPick::Hold(not_admitted));
            }
        };
        if let Some(trace) = &mut self.trace {
            trace.on_pick(request, record, context);
        }
        if let Some(body) = request.rewritten(protocol.buffered(), record, &context.service.config)
        {
            protocol.replace_body(body);
            record.request_bytes = protocol.buffered_bytes() as u64;
        }
        let recorder = context.reporter.on_sent(record, &picked.prefill_estimate);
        let sample_weight = if self.is_half_closed {
            None
        } else if self.caller.allows_early_close {
            // Only an observed response can close a circuit breaker, so probes are always observed.
            // A probe outside the sample gets weight 0, which keeps the sample unbiased.
            let sends_body = protocol.modes().response != BodyMode::None;
            let is_probe = record.has_body && sends_body && outcome::is_watched(&picked, now);
            context.sample_observation().or(is_probe.then_some(0))
        } else {
            Some(1)
        };
        outcome::sent(&picked, record.has_body, sample_weight.is_some(), &context.service, now);
        if let Some(weight) = sample_weight {
            record.response.weight = weight;
            let observer =
                ResponseObserver::for_request(request, &picked, record, recorder, context);
            self.observer = Some(Box::new(observer));
        } else {
            picked.sent_unobserved(now);
        }
        record.truncate_names();
        request.picked = Some(picked);
        Ok(protocol.picked(sample_weight.is_some(), replies))
    }

    fn on_request_headers(
        &mut self,
        headers: Headers,
        message_bytes: usize,

        context: &mut ThreadContext,
    ) -> Input {
        let end_of_stream = headers.end_of_stream;
        if self.request.is_none() && self.observer.is_none() {
            let body = match (end_of_stream, self.protocol.modes().request) {
                (true, _) => IncomingBody::None,
                (false, BodyMode::None | BodyMode::Streamed) => IncomingBody::Withheld,
                (false, BodyMode::Buffered | BodyMode::FullDuplexStreamed) => {
                    IncomingBody::from_headers(&headers.headers, &context.service.config.parsers)
                }
            };
            let mut request =
                IncomingRequest::new(headers.headers, body, &mut self.record, &mut context.random);
            if message_bytes > UNCOUNTED_HEADER_BYTES_MAX {
                request.headers_bytes = message_bytes;
            }
            let is_upgrade = matches!(request.body, IncomingBody::Upgrade);
            self.request = Some(Box::new(request));
            self.begin_trace(context);
            if is_upgrade {
                return Input::RequestUpgrade;
            }
        }
        Input::RequestHeaders { end_of_stream }
    }

    fn on_request_body(
        &mut self,
        body: RequestBody,
        message_bytes: usize,

        context: &ThreadContext,
    ) -> Result<Input, Rejection> {
        let RequestBody { body: chunk, end_of_stream } = body;
        let chunk = detached(chunk, message_bytes);
        let bytes_max = context.service.process.resources.limits().body_bytes_max;
        let too_large = || {
            context.service.streams.limit_exceeded(Limit::BodyBytes);
            Err(Rejection::BodyTooLarge { bytes_max })
        };
        if self.is_queued() {
            // Only a body that is not parsed can still grow while its request is queued.
            if self.protocol.buffered_bytes() as u64 > bytes_max {
                return too_large();
            }
        } else if let Some(request) = &mut self.request {
            self.record.request_bytes += chunk.len() as u64;
            if self.record.request_bytes > bytes_max {
                return too_large();
            }
            if let IncomingBody::Parsing(scanner) = &mut request.body {
                scanner.feed(&chunk);
                if self.protocol.modes().request == BodyMode::Buffered && !end_of_stream {
                    scanner.mark_truncated();
                }
            }
        }
        Ok(Input::RequestBody { chunk, end_of_stream })
    }

    fn on_response_headers(
        &mut self,
        headers: Headers,
        metadata: &MetadataContext,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Input {
        self.request = None;
        // If the gateway responds to a queued request itself, the request leaves the queue.
        self.stop_waiting();
        if self.observer.is_none() {
            // No endpoint was picked here, so the recorded request is not this response's.
            self.record = RequestRecord::new(self.record.started_at);
        }
        let record = &mut self.record;
        let observer = self.observer.get_or_insert_with(|| {
            Box::new(ResponseObserver::without_request(context.reporter.recorder(record)))
        });
        observer.on_headers(headers.headers, metadata, record, context);
        let ResponseObserver { headers: response_headers, outcome, .. } = &mut **observer;
        if let Some(outcome) = outcome {
            outcome.on_headers(response_headers, record, &context.service, now);
        }
        if headers.end_of_stream {
            observer.on_end(record, &context.service, now);
        } else if self.protocol.modes().response == BodyMode::None
            && let Some(outcome) = observer.outcome.take()
        {
            // This gateway sends only the response headers.
            outcome.stop_observing(&context.service);
        }
        let streaming = must_stream(&observer.headers, record.response.streaming);
        Input::ResponseHeaders { end_of_stream: headers.end_of_stream, streaming }
    }

    fn on_response_body(
        &mut self,
        body: RequestBody,
        message_bytes: usize,
        context: &ThreadContext,
        now: Instant,
    ) -> Input {
        let RequestBody { body: chunk, end_of_stream } = body;
        let mut chunk = detached(chunk, message_bytes);
        // An out-of-order chunk ends the stream and is not counted.
        if self.is_responding()
            && let Some(observer) = &mut self.observer
        {
            // If each chunk needs its own reply, no bytes can be held back for the next one.
            let is_full_duplex = self.protocol.modes().response == BodyMode::FullDuplexStreamed;
            let original = (!is_full_duplex).then(|| chunk.clone());
            let is_last = end_of_stream || !is_full_duplex;
            chunk = observer.on_chunk(chunk, is_last, &mut self.record, &context.service, now);
            observer.renamed =
                original.is_some_and(|original| original != chunk).then(|| chunk.clone());
            if end_of_stream {
                observer.on_end(&mut self.record, &context.service, now);
            }
        }
        Input::ResponseBody { chunk, end_of_stream }
    }

    fn on_response_trailers(
        &mut self,
        trailers: &HeaderList,
        context: &ThreadContext,
        now: Instant,
    ) -> Input {
        if self.is_responding()
            && let Some(observer) = &mut self.observer
        {
            self.protocol.append_response_tail(observer.take_held());
            observer.on_trailers(trailers, &mut self.record, &context.service, now);
        }
        Input::ResponseTrailers
    }

    /// Responds to `GET /v1/models` and ends the exchange. Returns `None` for other requests.
    fn respond_with_models(&mut self, context: &mut ThreadContext) -> Option<Flow> {
        let models = context.service.models.as_ref()?;
        if !self.request.as_deref().is_some_and(is_list_models) {
            return None;
        }
        let Some(list) = models.load() else {
            return Some(self.reject(Rejection::NoModels, context));
        };
        self.finish(context);
        replies::write_json(&list, &mut context.outbox);
        Some(Flow::Finished)
    }

    /// Rejects a request that did not arrive completely before its deadline.
    pub(crate) fn reject_late(&mut self, context: &mut ThreadContext) -> Flow {
        context.service.streams.limit_exceeded(Limit::Deadline);
        let within = context.service.options.request_deadline;
        self.reject(Rejection::Late { within }, context)
    }

    /// Rejects the first message of a stream that was not admitted, whether it starts a request or
    /// a response. A message that expects no reply gets none.
    fn reject_stream(
        &mut self,
        request: &EnvoyRequest,
        rejection: Rejection,
        context: &mut ThreadContext,
    ) -> Flow {
        if request.event.is_none() || request.observability_mode {
            return Flow::Finished;
        }
        let format = match &request.event {
            Some(HttpEvent::RequestHeaders(headers)) => {
                ErrorFormat::from_path(incoming_request::path(&headers.headers))
            }
            _ => ErrorFormat::default(),
        };
        self.reject_as(format, rejection, context)
    }

    /// Sends an immediate response and ends the exchange.
    fn reject(&mut self, rejection: Rejection, context: &mut ThreadContext) -> Flow {
        self.stop_waiting();
        let mut format = ErrorFormat::default();
        if let Some(request) = self.request.take() {
            request.record_headers(&mut self.record);
            format = ErrorFormat::from_path(request.path());
        }
        self.reject_as(format, rejection, context)
    }

    fn reject_as(
        &mut self,
        format: ErrorFormat,
        rejection: Rejection,
        context: &mut ThreadContext,
    ) -> Flow {
        self.finish(context);
        let waited = self.record.held.and(self.record.waited());
        replies::write_rejection(&rejection, waited, format, &mut context.outbox);
        if rejection.precedes_pick() {
            let pick = self.record.pick.take();
            let mut pick = pick.unwrap_or_else(|| self.record.new_pick(clock::now()));
            pick.outcome = PickOutcome::Rejected(rejection.clone());
            self.record.pick = Some(pick);
        }
        self.record.rejection = Some(rejection);
        let _traced = self.enter_trace(context);
        context.reporter.on_rejection(&self.record);
        Flow::Finished
    }

    /// Replaces the estimated rate-limit charge by the request's actual usage.
    fn settle_rate_limit(&mut self, service: &PoolService) {
        if let (Some(charge), Some(limiter)) =
            (self.rate_limit_charge.take(), &service.rate_limiter)
        {
            let used = used_tokens(&self.record, charge.prompt_tokens);
            limiter.settle(*charge, used, clock::now());
        }
    }

    /// Discards the request and its pending replies before an immediate response.
    fn finish(&mut self, context: &mut ThreadContext) {
        self.protocol.finish();
        self.request = None;
        self.account_memory(context);
        context.outbox.clear();
    }

    /// Attaches log lines and plugin spans to this request until the guard is dropped.
    fn enter_trace(&self, context: &ThreadContext) -> Option<ContextGuard> {
        context.service.process.traces.as_ref()?;
        Some(self.trace.as_ref().map_or_else(spans::enter_unsampled, |trace| trace.enter()))
    }

    /// Starts the request's span, if tracing is enabled and the request is sampled.
    fn begin_trace(&mut self, context: &mut ThreadContext) {
        let (Some(traces), Some(request)) = (&context.service.process.traces, &self.request) else {
            return;
        };
        self.trace = RequestTrace::begin(
            traces,
            self.caller.span,
            &request.headers,
            &mut self.record,
            &mut context.random,
        );
    }
}

/// Whether the response must be forwarded chunk by chunk. A response with a `Content-Length` is
/// already complete. For any other, the client may want each chunk immediately, whatever the
/// content type.
fn must_stream(headers: &HeaderList, is_stream: bool) -> bool {
    is_stream || headers.get(names::CONTENT_LENGTH).is_none()
}

fn is_list_models(request: &IncomingRequest) -> bool {
    let path = request.path().split('?').next().unwrap_or_default();
    request.headers.text(":method") == Some("GET")
        && path.strip_suffix('/').unwrap_or(path) == "/v1/models"
}

/// Charges the request against its tenant's rate limits. Returns `None` if no limit applies.
fn charge_rate_limit(
    request: &IncomingRequest,
    record: &RequestRecord,
    service: &PoolService,
    now: Instant,
) -> Result<Option<Box<RateLimitCharge>>, Rejection> {
    let (Some(rate_limiter), true) = (&service.rate_limiter, record.has_body) else {
        return Ok(None);
    };
    let tokens = request.scanned().map_or(0, |scanned| scanned.prompts.tokens());
    let charge = rate_limiter.admit(record.fairness_id(), tokens, now);
    Ok(charge.map_err(Rejection::RateLimited)?.map(Box::new))
}

/// The tokens to charge: the prompt and the output so far, unless the request failed without any.
fn used_tokens(record: &RequestRecord, estimated_prompt: u32) -> u64 {
    let response = &record.response;
    let is_in_vain = response.failure.is_some() && response.output_tokens == 0;
    if record.pick.is_none() || record.rejection.is_some() || is_in_vain {
        return 0;
    }
    // Some servers report zero as a placeholder.
    let prompt = response.usage.prompt_tokens.filter(|&tokens| tokens > 0);
    prompt.unwrap_or(estimated_prompt.into()).saturating_add(response.output_tokens)
}
