//! The answer to a client that asks which models there are, if a plugin has the picker give it.

use super::{Exchange, Flow};
use crate::extproc::{
    answers, incoming_request::IncomingRequest, refusal::RequestRefusal,
    thread_context::ThreadContext,
};

impl Exchange {
    /// Answers such a request, and ends the conversation; `None` for all others.
    pub(super) fn answer_models(&mut self, context: &mut ThreadContext) -> Option<Flow> {
        let models = context.service.models.as_ref()?;
        self.request.as_deref().filter(|request| asks_for_models(request))?;
        let Some(list) = models.load() else {
            return Some(self.refuse(RequestRefusal::NoModels, context));
        };
        if let Some(conversation) = &mut self.conversation {
            conversation.finish();
        }
        self.request = None;
        self.account(context);
        context.outbox.clear();
        answers::write_json(&list, &mut context.outbox);
        Some(Flow::Finished)
    }
}

/// Whether the request is a `GET` of `/v1/models`.
fn asks_for_models(request: &IncomingRequest) -> bool {
    let path = request.path().split('?').next().unwrap_or_default();
    request.headers.text(":method") == Some("GET")
        && path.strip_suffix('/').unwrap_or(path) == "/v1/models"
}
