//! One ext_proc stream: Envoy's messages in, encoded answers out.
//!
//! The [`Conversation`] decides what is owed. This file has the request read and recorded, an endpoint
//! picked, the answers written and the response watched.

use std::time::Instant;

use bytes::Bytes;
use convoy_picking::scheduling::Subset;
use convoy_proto::hot::{self, DecodeError, EnvoyQuestion, MetadataError};
use convoy_system::clock;

use super::{
    answers::{self, AnswerSources},
    body_mode::{BodyMode, Modes},
    calling_gateway::CallingGateway,
    conversation::{Conversation, EnvoyAnswer, Input, NextAction, OutOfOrder},
    incoming_request::IncomingRequest,
    outcome, pick,
    record::RequestRecord,
    refusal::RequestRefusal,
    request_trace::RequestTrace,
    response_watch::ResponseWatch,
    thread_context::ThreadContext,
};
use crate::{metrics::Bound, tenants::TenantCharge};

mod limits;

mod models;

mod refuse;

mod request;

mod response;

mod traced;

mod waiting;

use waiting::OpenWait;

/// Whether more is expected on the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Open,
    /// Nothing is sent before the pool has room: call [`Exchange::wait`].
    Waits,
    /// Send the answers. The request runs, and may end for another one: call [`Exchange::allow_eviction`].
    Evictable,
    /// Send the answers, then end the stream with OK.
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
    /// The conversation asks for no pick before request headers; if it did, nothing would answer.
    #[error("a pick is due, and no request headers have come")]
    NoRequest,
}

/// Why no endpoint was picked.
#[derive(Debug)]
enum NoPick {
    Refused(RequestRefusal),
    /// The pool has no room.
    Waits,
    NoRequest,
}

/// A stream's state between messages.
#[derive(Debug)]
pub struct Exchange {
    record: RequestRecord,
    conversation: Option<Conversation>,
    /// The request, until it is answered.
    request: Option<Box<IncomingRequest>>,
    watch: Option<Box<ResponseWatch>>,
    /// Whether the stream is within the bound on streams. If not it is refused at once.
    admitted: bool,
    /// Whether the last message was a copy, to which the gateway expects no answer.
    is_copy: bool,
    /// The last [`Self::holds`] that the bounds account for.
    held_bytes: usize,
    /// The request's place in the queue while it waits there.
    queued: Option<OpenWait>,
    /// What the request counts in its tenant's limits, until its response has ended.
    tenant_charge: Option<Box<TenantCharge>>,
    caller: CallingGateway,
    /// Whether the gateway has said all that it will, and awaits the answer.
    is_half_closed: bool,
    trace: Option<Box<RequestTrace>>,
}

impl Exchange {
    /// Begins to serve a stream when its first message comes.
    pub fn open(context: &ThreadContext, now: Instant) -> Self {
        Self {
            record: RequestRecord::new(now),
            conversation: None,
            request: None,
            watch: None,
            admitted: context.service.bounds.admit_stream(),
            is_copy: false,
            held_bytes: 0,
            queued: None,
            tenant_charge: None,
            caller: CallingGateway::default(),
            is_half_closed: false,
            trace: None,
        }
    }

    /// Takes one message; the answers are in the context's outbox.
    pub fn on_message(
        &mut self,
        message: Bytes,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<Flow, StreamError> {
        let message_bytes = message.len();
        let request = hot::decode(message)?;
        if !self.admitted {
            return Ok(self.refuse_stream(&request, context));
        }
        self.is_copy = request.observability_mode;
        let Some(question) = request.question.filter(|_| !self.is_copy) else {
            return Ok(Flow::Open);
        };
        let conversation = self
            .conversation
            .get_or_insert_with(|| Conversation::new(Modes::of(request.protocol_config)));
        let input = match question {
            EnvoyQuestion::RequestHeaders(headers) => {
                let mode = conversation.modes().request;
                self.on_request_headers(headers, message_bytes, mode, context)
            }
            EnvoyQuestion::RequestBody(body) => {
                let mode = conversation.modes().request;
                match self.on_request_body(body, message_bytes, mode, context) {
                    Ok(input) => input,
                    Err(refusal) => return Ok(self.refuse(refusal, context)),
                }
            }
            EnvoyQuestion::RequestTrailers(_) => Input::RequestTrailers,
            EnvoyQuestion::ResponseHeaders(headers) => {
                self.on_response_headers(headers, &request.metadata, context, now)
            }
            EnvoyQuestion::ResponseBody(body) => {
                self.on_response_body(body, message_bytes, context, now)
            }
            EnvoyQuestion::ResponseTrailers(_) => self.on_response_trailers(context, now),
        };
        if let Some(incoming) = &mut self.request {
            incoming.read_subset(&request.metadata)?;
        }
        let flow = self.advance(input, context, now);
        // Before the client has the end of the response, and sends its next request.
        if self.record.response.ended_at.is_some() {
            self.settle_with_tenant(&context.service);
        }
        flow
    }

    /// True while no endpoint can be picked, because the request is not whole.
    pub fn awaits_pick(&self) -> bool {
        let awaits_pick = self.conversation.as_ref().is_none_or(Conversation::awaits_pick);
        awaits_pick && !self.waits() && !self.is_copy
    }

    /// True while a response passes.
    pub fn is_responding(&self) -> bool {
        self.conversation.as_ref().is_some_and(Conversation::is_responding)
    }

    /// True when ending the stream with OK now would lose nothing that was sent here, and the gateway lets the rest pass.
    pub fn may_leave(&self) -> bool {
        let holds_bytes = self.watch.as_ref().is_some_and(|watch| watch.holds_bytes());
        self.caller.lets_streams_end
            && !holds_bytes
            && self.conversation.as_ref().is_some_and(Conversation::may_leave)
    }

    /// True when a request's answer is owed: ending with OK would lose its body.
    pub fn owes_request(&self) -> bool {
        self.conversation.as_ref().is_some_and(Conversation::owes_request)
    }

    /// The gateway will send no more; true if it awaits the end of a wait.
    ///
    /// Envoy does so when the client has gone. NGINX Gateway Fabric does so after each request, and never tells of the
    /// response.
    pub fn on_half_close(&mut self, context: &ThreadContext) -> bool {
        if self.caller.lets_streams_end {
            return false;
        }
        self.is_half_closed = true;
        if !self.is_responding() {
            self.lose_sight(context);
        }
        self.waits()
    }

    /// The response, or its rest, will not pass here. That is no fault of the endpoint's, which has the prompt.
    pub fn lose_sight(&mut self, context: &ThreadContext) {
        if let Some(watch) = &mut self.watch {
            watch.lose_sight(&context.service);
        }
    }

    /// Returns to the bounds what the stream held, however it ended.
    pub fn close(mut self, context: &ThreadContext) {
        self.queued = None;
        self.conversation = None;
        self.request = None;
        self.account(context);
        if self.admitted {
            context.service.bounds.stream_closed();
        }
        self.charge(context);
        self.settle_with_tenant(&context.service);
        // Dropping the watch counts the request as no longer running.
        self.watch = None;
        if let Some(trace) = self.trace {
            trace.finish(&self.record, clock::now());
        }
    }

    /// Bytes of bodies, of subsets, and of long headers that are kept here.
    fn holds(&self) -> usize {
        let of_request = self.request.as_ref().map_or(0, |request| {
            request.headers_bytes + request.subset.as_ref().map_or(0, Subset::bytes)
        });
        of_request + self.conversation.as_ref().map_or(0, Conversation::held_bytes)
    }

    /// Accounts for what is held; false if all streams together hold too much.
    fn account(&mut self, context: &ThreadContext) -> bool {
        let held_bytes = self.holds();
        let before = std::mem::replace(&mut self.held_bytes, held_bytes);
        context.service.held(before, held_bytes)
    }

    fn advance(
        &mut self,
        input: Input,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<Flow, StreamError> {
        let Some(conversation) = &mut self.conversation else {
            return Ok(Flow::Open);
        };
        let mut answers = std::mem::take(&mut context.answers);
        answers.clear();
        let next = conversation.on(input, &mut answers)?;
        if !self.account(context) {
            if !self.is_responding() {
                context.service.streams.refused_by(Bound::BodiesBytes);
                let bytes_max = context.service.bounds.limits().bodies_bytes_max;
                return Ok(self.refuse(RequestRefusal::BodiesTooLarge { bytes_max }, context));
            }
            if let Some(conversation) = &mut self.conversation {
                conversation.stop_holding(&mut answers);
            }
        }
        self.answer(next, answers, context, now)
    }

    /// Picks if that is next, and sends what is owed.
    fn answer(
        &mut self,
        mut next: NextAction,
        mut answers: Vec<EnvoyAnswer>,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<Flow, StreamError> {
        let is_pick = next == NextAction::Pick;
        if is_pick {
            if let Some(flow) = self.answer_models(context) {
                return Ok(flow);
            }
            next = match self.pick(&mut answers, context, now) {
                Ok(next) => next,
                Err(NoPick::Waits) => {
                    context.answers = answers;
                    return Ok(Flow::Waits);
                }
                Err(NoPick::Refused(refusal)) => return Ok(self.refuse(refusal, context)),
                Err(NoPick::NoRequest) => return Err(StreamError::NoRequest),
            };
        }
        let (request, watch) = (self.request.as_deref(), self.watch.as_deref());
        let charge = self.tenant_charge.as_deref();
        let sources = AnswerSources { record: &self.record, request, watch, charge };
        for answer in answers.drain(..) {
            answers::write(answer, sources, context);
        }
        context.answers = answers;
        if let Some(watch) = &mut self.watch {
            watch.drop_headers();
        }
        if !self.conversation.as_ref().is_some_and(Conversation::owes_request) {
            self.request = None;
        } else if let Some(request) = &mut self.request {
            request.detach_headers();
        }
        self.account(context);
        Ok(match next {
            NextAction::Leave => Flow::Finished,
            NextAction::Wait | NextAction::Pick if is_pick && self.may_evict(context) => {
                Flow::Evictable
            }
            NextAction::Wait | NextAction::Pick => Flow::Open,
        })
    }

    /// Picks for the request, which is as whole as it will be, and has the conversation owe the
    /// answers.
    fn pick(
        &mut self,
        answers: &mut Vec<EnvoyAnswer>,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<NextAction, NoPick> {
        let _traced = self.enter_trace(context);
        let (Some(conversation), Some(request)) = (&mut self.conversation, &mut self.request)
        else {
            return Err(NoPick::NoRequest);
        };
        let record = &mut self.record;
        // A request that has waited was read before, and has its turn.
        if record.queued.is_none() {
            request.finish_reading(conversation.held(), record).map_err(NoPick::Refused)?;
            if let Some(unread) = request.scanned().and_then(|scanned| scanned.unread) {
                context.reporter.on_unread(unread, request.path(), record);
            }
            let policies = context.service.policies.load();
            let config = &context.service.config;
            if let Some(unknown) =
                request.apply_policies(&policies, config, &mut context.random, record)
            {
                context.reporter.on_unknown_objective(unknown, record);
            }
            self.tenant_charge =
                limits::admit(request, record, &context.service, now).map_err(NoPick::Refused)?;
            if !waiting::may_go(request, record, context, now) {
                request.detach_headers();
                waiting::settle_subset(request, context);
                conversation.detach_held();
                return Err(NoPick::Waits);
            }
        }
        let picked = pick::pick(request, conversation.held(), record, context, now);
        let picked = picked.map_err(NoPick::Refused)?;
        if let Some(trace) = &mut self.trace {
            trace.on_pick(request, record, context);
        }
        if let Some(body) = request.rewritten(conversation.held(), record) {
            conversation.replace_held(body);
            record.request_bytes = conversation.held_bytes() as u64;
        }
        let recorder = context.reporter.on_sent(record);
        let observed = if self.is_half_closed {
            None
        } else if self.caller.lets_streams_end {
            // Only an answer ends an endpoint's trouble. One that is watched for that alone stands for no request, so
            // that the sample stays a fair one.
            let shows_body = conversation.modes().response != BodyMode::None;
            let is_trial =
                record.has_body && shows_body && picked.stages().any(outcome::is_troubled);
            context.sample_observation().or(is_trial.then_some(0))
        } else {
            Some(1)
        };
        outcome::sent(&picked, record.has_body, observed.is_some(), &context.service, now);
        if let Some(stands_for) = observed {
            record.response.stands_for = stands_for;
            let watch = ResponseWatch::of_request(request, &picked, record, recorder, context);
            self.watch = Some(Box::new(watch));
        } else {
            picked.sent_unobserved(now);
        }
        record.cut_names();
        request.picked = Some(picked);
        Ok(conversation.picked(observed.is_some(), answers))
    }
}
