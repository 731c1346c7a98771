//! A complete response in vLLM's format, as the messages in which it passes through a replica.

use std::iter;

use convoy_engine::{
    engine::{SequenceProgress, SequenceRequest},
    openai::{StreamUsage, TextApi},
    responses::{Events, ResponseHead},
};
use convoy_fake_envoy::messages::{END, MORE, response_body, response_headers};
use convoy_proto::ext_proc::ProcessingRequest;
use serde_json::json;

use super::server_fault::{Failure, ServerFault};
use crate::simulation::gateway::MODEL;

const EVENT_STREAM: &str = "text/event-stream";
const JSON: &str = "application/json";

pub(super) struct Response {
    head: ResponseHead,
    /// `None` unless the response is streamed.
    events: Option<Events>,
    /// Indexed by choice.
    progress: Vec<SequenceProgress>,
    /// How the request fails on any server.
    failure: Option<Failure>,
    is_bunched: bool,
    pub(super) has_keep_alives: bool,
}

/// What a server does with a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Handling {
    Generates,
    Hangs,
    /// An error event counts as status 500.
    Fails(u16),
}

impl Response {
    /// `usage` is `None` for a response that is not streamed.
    pub(super) fn new(
        sequence: &SequenceRequest,
        usage: Option<StreamUsage>,
        failure: Option<Failure>,
    ) -> Self {
        let choices = sequence.choices_requested;
        let head = ResponseHead {
            api: TextApi::Completions,
            id: "cmpl-0".to_owned(),
            created: 0,
            model: MODEL.to_owned(),
            fingerprints: vec![sequence.chain.fingerprint(); choices],
            choices_per_prompt: choices,
            prompt_tokens: vec![sequence.prompt_tokens],
        };
        Self {
            events: usage.map(|usage| Events::new(head.clone(), usage)),
            head,
            progress: vec![SequenceProgress::default(); choices],
            failure,
            is_bunched: false,
            has_keep_alives: false,
        }
    }

    /// Returns what a server with `fault` does with the request, and what it sends at once.
    pub(super) fn begin(
        &mut self,
        fault: Option<ServerFault>,
    ) -> (Handling, Vec<ProcessingRequest>) {
        let handling = match (fault, self.failure) {
            (Some(ServerFault::Hangs | ServerFault::Sleeps), _) => {
                return (Handling::Hangs, Vec::new());
            }
            (Some(ServerFault::Fails(failure)), _) | (_, Some(failure)) => {
                return self.fail(failure);
            }
            (Some(ServerFault::HangsAfterKeepAlives), None) => Handling::Hangs,
            (_, None) => Handling::Generates,
        };
        if self.events.is_none() {
            return (handling, Vec::new());
        }
        self.is_bunched = fault == Some(ServerFault::BunchesChunks) && fastrand::u8(..4) == 0;
        self.has_keep_alives =
            matches!(fault, Some(ServerFault::HangsAfterKeepAlives | ServerFault::SendsKeepAlives));
        let mut messages = vec![headers(200, EVENT_STREAM)];
        messages.extend(self.has_keep_alives.then(keep_alive));
        (handling, messages)
    }

    /// Returns the messages that are due now that one choice has further tokens.
    pub(super) fn on_progress(
        &mut self,
        choice: usize,
        progress: SequenceProgress,
    ) -> Vec<ProcessingRequest> {
        self.progress[choice] = progress;
        let is_complete = self.is_complete();
        if !is_complete && (self.is_bunched || self.events.is_none()) {
            return Vec::new();
        }
        let Some(events) = &mut self.events else {
            let body = self.head.full_body(&self.progress);
            return vec![headers(200, JSON), response_body(body, END)];
        };
        let chunk_tokens_max = if self.is_bunched { 1 } else { usize::MAX };
        let chunks = iter::from_fn(|| {
            let mut chunk = String::new();
            events.write(&self.progress, chunk_tokens_max, &mut chunk);
            (!chunk.is_empty()).then(|| response_body(chunk, MORE))
        });
        let mut messages: Vec<_> = chunks.collect();
        if is_complete {
            let mut end = String::new();
            events.write_end(&self.progress, &mut end);
            messages.push(response_body(end, END));
        }
        messages
    }

    pub(super) fn is_complete(&self) -> bool {
        self.progress.iter().all(|choice| choice.finish.is_some())
    }

    fn fail(&self, failure: Failure) -> (Handling, Vec<ProcessingRequest>) {
        let status = if let Failure::Status(status) = failure { status } else { 500 };
        let message = if status == 404 { "The model does not exist." } else { "It failed." };
        let error = json!({ "error": { "message": message, "code": status } });
        let messages = if failure == Failure::ErrorEvent && self.events.is_some() {
            let body = format!("data: {error}\n\ndata: [DONE]\n\n");
            vec![headers(200, EVENT_STREAM), response_body(body, END)]
        } else {
            vec![headers(status, JSON), response_body(error.to_string(), END)]
        };
        (Handling::Fails(status), messages)
    }
}

pub(super) fn keep_alive() -> ProcessingRequest {
    response_body(": keep-alive\n\n", MORE)
}

fn headers(status: u16, content_type: &str) -> ProcessingRequest {
    response_headers(&[(":status", &status.to_string()), ("content-type", content_type)], MORE)
}
