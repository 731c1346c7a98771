//! A client's streaming request, and the messages in which its response passes through a replica.

use bytes::Bytes;
use convoy_engine::{
    counters::Finish,
    engine::{SequenceProgress, SequenceRequest},
    tokens::{TokenChain, Tokens},
};
use convoy_fake_envoy::messages::{END, MORE, response_body, response_headers};
use convoy_proto::ext_proc::ProcessingRequest;

use super::response::Response;
use crate::simulation::gateway::MODEL;

/// The number of one attempt to send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestId(pub(super) usize);

const FIRST_TOKEN: &str = "data: {\"choices\":[{\"text\":\"a\"}]}\n\n";

/// One request, in the two forms that a replica and an engine need.
pub(super) struct Request {
    pub(super) body: Bytes,
    pub(super) sequence: SequenceRequest,
    /// The agent whose output tokens the response counts as.
    pub(super) agent: Option<usize>,
    /// If `None`, its replica sees only the [`response_messages`], and it meets no server's fault.
    pub(super) response: Option<Response>,
}

impl Request {
    /// A request for `prompt`, which must need no escaping in JSON.
    pub(super) fn of_text(prompt: &str, output_tokens: usize, block_tokens: usize) -> Self {
        let tokens = Tokens::of_text(prompt);
        let chain = TokenChain::new(&tokens, block_tokens, 0);
        Self {
            body: body(prompt.len(), |body| body.extend_from_slice(prompt.as_bytes())),
            sequence: sequence(chain, tokens.len(), output_tokens),
            agent: None,
            response: None,
        }
    }
}

/// The body of a completion request. `write_prompt` appends `prompt_bytes` of text that needs no
/// escaping.
pub(super) fn body(prompt_bytes: usize, write_prompt: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let (start, end) = (format!(r#"{{"model":"{MODEL}","prompt":""#), r#"","stream":true}"#);
    let mut body = Vec::with_capacity(start.len() + prompt_bytes + end.len());
    body.extend_from_slice(start.as_bytes());
    write_prompt(&mut body);
    body.extend_from_slice(end.as_bytes());
    body.into()
}

pub(super) fn sequence(
    chain: TokenChain,
    prompt_tokens: usize,
    output_tokens: usize,
) -> SequenceRequest {
    SequenceRequest {
        chain,
        prompt_tokens,
        output_tokens,
        finish: Finish::Stop,
        adapter: None,
        choices_requested: 1,
        max_tokens_requested: None,
    }
}

/// The messages for a response's first token and for its end. The tokens in between are skipped.
pub(super) fn response_messages(
    prompt_tokens: usize,
    progress: SequenceProgress,
    reports_cached_tokens: bool,
) -> Vec<ProcessingRequest> {
    let SequenceProgress { cached_tokens, output_tokens, finish } = progress;
    let mut messages = Vec::new();
    if output_tokens == 1 {
        let headers = [(":status", "200"), ("content-type", "text/event-stream")];
        messages.extend([response_headers(&headers, MORE), response_body(FIRST_TOKEN, MORE)]);
    }
    if finish.is_some() {
        let details = if reports_cached_tokens {
            format!(",\"prompt_tokens_details\":{{\"cached_tokens\":{cached_tokens}}}")
        } else {
            String::new()
        };
        let usage = format!(
            "data: {{\"choices\":[],\"usage\":{{\"prompt_tokens\":{prompt_tokens},\
             \"completion_tokens\":{output_tokens}{details}}}}}\n\ndata: [DONE]\n\n"
        );
        messages.push(response_body(usage, END));
    }
    messages
}
