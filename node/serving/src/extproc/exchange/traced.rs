//! The span of an exchange.

use opentelemetry::ContextGuard;

use super::Exchange;
use crate::{
    extproc::{
        calling_gateway::CallingGateway, request_trace::RequestTrace, thread_context::ThreadContext,
    },
    spans,
};

impl Exchange {
    /// The same, for the gateway that opened the stream.
    #[must_use]
    pub fn called_by(self, caller: CallingGateway) -> Self {
        Self { caller, ..self }
    }

    /// Has log lines and the spans of plugins belong to this request as long as the guard is there.
    pub(super) fn enter_trace(&self, context: &ThreadContext) -> Option<ContextGuard> {
        context.service.traces.as_ref()?;
        Some(self.trace.as_ref().map_or_else(spans::enter_unsampled, |trace| trace.enter()))
    }

    /// Begins the span of the request whose headers have come, if requests are traced and this one is sampled.
    pub(super) fn begin_trace(&mut self, context: &mut ThreadContext) {
        let (Some(traces), Some(request)) = (&context.service.traces, &self.request) else {
            return;
        };
        let (caller, headers) = (self.caller.span, &request.headers);
        let (record, random) = (&mut self.record, &mut context.random);
        self.trace = RequestTrace::begin(traces, caller, headers, record, random);
    }
}
