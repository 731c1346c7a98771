//! The end of an exchange without a pick: Envoy is answered directly.

use convoy_formats::ErrorFormat;
use convoy_proto::hot::{EnvoyQuestion, EnvoyRequest};
use convoy_system::clock;

use super::{Exchange, Flow};
use crate::{
    extproc::{
        answers, incoming_request, record::PickOutcome, refusal::RequestRefusal,
        thread_context::ThreadContext,
    },
    metrics::Bound,
};

impl Exchange {
    /// Refuses a request that is not whole in time.
    pub fn refuse_late(&mut self, context: &mut ThreadContext) -> Flow {
        context.service.streams.refused_by(Bound::Deadline);
        let within = context.service.behaviour.request_deadline;
        self.refuse(RequestRefusal::Late { within }, context)
    }

    /// Refuses the first message of a stream beyond the bound, whether a request or a response begins
    /// with it. A message that needs no answer gets none.
    pub(super) fn refuse_stream(
        &mut self,
        request: &EnvoyRequest,
        context: &mut ThreadContext,
    ) -> Flow {
        context.service.streams.refused_by(Bound::Streams);
        if request.question.is_none() || request.observability_mode {
            return Flow::Finished;
        }
        let format = match &request.question {
            Some(EnvoyQuestion::RequestHeaders(headers)) => {
                ErrorFormat::of_path(incoming_request::path(&headers.headers))
            }
            _ => ErrorFormat::default(),
        };
        let streams_max = context.service.bounds.limits().streams_max;
        self.refuse_as(format, RequestRefusal::TooManyStreams { streams_max }, context)
    }

    /// Answers Envoy directly, and ends the conversation.
    pub(super) fn refuse(&mut self, refusal: RequestRefusal, context: &mut ThreadContext) -> Flow {
        self.queued = None;
        let mut format = ErrorFormat::default();
        if let Some(request) = self.request.take() {
            request.record_headers(&mut self.record);
            format = ErrorFormat::of_path(request.path());
        }
        self.refuse_as(format, refusal, context)
    }

    pub(super) fn refuse_as(
        &mut self,
        format: ErrorFormat,
        refusal: RequestRefusal,
        context: &mut ThreadContext,
    ) -> Flow {
        if let Some(conversation) = &mut self.conversation {
            conversation.finish();
        }
        self.account(context);
        context.outbox.clear();
        answers::write_refusal(&refusal, format, &mut context.outbox);
        if let RequestRefusal::Wait(_) | RequestRefusal::OverLimit(_) = &refusal {
            // Others are what a pick came to, or came before one was due.
            let pick = self.record.pick.take();
            let mut pick = pick.unwrap_or_else(|| self.record.new_pick(clock::now()));
            pick.outcome = PickOutcome::Refused(refusal.clone());
            self.record.pick = Some(pick);
        }
        self.record.refusal = Some(refusal);
        let _traced = self.enter_trace(context);
        context.reporter.on_refusal(&self.record);
        Flow::Finished
    }
}
