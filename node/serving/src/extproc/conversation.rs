//! The conversation with Envoy about one HTTP request, as a pure state machine.
//!
//! Messages go in ([`Input`]) and answers come out ([`EnvoyAnswer`]). When the request is whole, the
//! caller picks ([`NextAction::Pick`]) and calls [`Conversation::picked`]. A message that the state does
//! not allow is an [`OutOfOrder`] error, which ends this stream alone.
//!
//! The order of answers is the protocol's: headers, body, trailers, first for the request, then
//! for the response. In `FULL_DUPLEX_STREAMED` mode the headers are answered once the whole request was
//! read, because only then is the prompt known; Envoy sends the body meanwhile.

use bytes::Bytes;

use super::{
    body_mode::{BodyMode, Modes},
    chunks::{BodyChunks, BufferedBody, rechunk},
};

mod early;

mod request;

mod response;

use early::EarlyBody;

/// One message from Envoy, reduced to what the order of answers depends on.
#[derive(Clone, Debug)]
pub(super) enum Input {
    RequestHeaders {
        end_of_stream: bool,
    },
    /// Headers of a request that switches to another protocol: what follows has no end to wait for.
    RequestUpgrade,
    RequestBody {
        chunk: Bytes,
        end_of_stream: bool,
    },
    RequestTrailers,
    ResponseHeaders {
        end_of_stream: bool,
        /// Whether the body may come bit by bit, so that no part of it may wait for the next.
        streaming: bool,
    },
    ResponseBody {
        chunk: Bytes,
        end_of_stream: bool,
    },
    ResponseTrailers,
}

/// Which half of the exchange an answer belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExchangeHalf {
    Request,
    Response,
}

/// One message to Envoy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EnvoyAnswer {
    /// Answers the request's headers and carries the pick.
    PickInHeaders,
    /// Answers headers and changes nothing that the pick decides.
    Headers(ExchangeHalf),
    /// Answers the whole buffered request body. Carries the pick in its header mutation, and the body if
    /// it was rewritten.
    PickInBody {
        rewritten: Option<BodyChunks>,
        /// Whether that is all of it. Of a body longer than its buffer, Envoy sends the beginning.
        is_whole: bool,
    },
    /// Answers request trailers that follow headers without a body. The headers were answered already, so
    /// the pick is in the metadata alone.
    PickInTrailers,
    /// Lets a buffered or streamed body message pass as it is, but for the model's name in a response.
    BodyAsIs(ExchangeHalf),
    /// A piece of a full-duplex body, at most [`super::chunks::BODY_ANSWER_BYTES_MAX`] long.
    Body {
        half: ExchangeHalf,
        pieces: BodyChunks,
        end_of_stream: bool,
    },
    Trailers(ExchangeHalf),
}

/// What the caller must do after the answers are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextAction {
    /// Wait for Envoy's next message.
    Wait,
    /// Pick, then call [`Conversation::picked`], or answer Envoy directly and call
    /// [`Conversation::finish`].
    Pick,
    /// End the stream with OK: nothing more is owed.
    Leave,
}

/// How far the request has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestProgress {
    /// No message of it has come.
    Opening,
    /// Full duplex: its body is held until it is whole.
    Gathering,
    /// Buffered: its headers were answered, its body comes whole.
    AwaitingBody,
    /// The caller picks; `owed` follows the pick.
    Picking { owed: Owed },
    /// The pick was sent with the headers; body chunks pass one by one.
    Passing,
    /// Buffered: the body is through, trailers follow.
    AwaitingTrailers,
    /// It is through; Envoy may repeat its end of stream.
    Sent,
    /// It is through, and ended in trailers.
    SentWithTrailers,
    /// A response began before the pick, so the request goes to no endpoint.
    Dropped,
}

/// How far the response has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseProgress {
    /// No message of it has come.
    Awaited,
    /// Its headers were answered; its body passes as it comes.
    Streaming,
    /// Its headers were answered; its body is held until it is whole.
    Holding,
    /// It is through, or not observed.
    Over,
}

/// What is owed once the pick is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owed {
    /// The header answer, of a request without a body.
    Headers,
    /// The header answer, then the held body.
    HeadersAndBody,
    /// The header answer, the held body without an end of stream, and the trailers' answer.
    HeadersBodyAndTrailers,
    /// The header answer; body chunks will follow and pass one by one.
    HeadersBeforeBody,
    /// The header answer; Envoy keeps the body to itself.
    HeadersOnly,
    /// The answer to the buffered body.
    BufferedBody { end_of_stream: bool },
    /// The answer to the trailers, of a buffered request without a body.
    TrailersAlone,
}

/// Bytes of a response that are held. A longer one passes as it comes from there on.
///
/// Holding returns short responses to Envoy in one piece, as llm-d-router does. Beyond a megabyte that
/// would cost memory and delay, and no test compares it.
pub(super) const RESPONSE_HELD_BYTES_MAX: usize = 1 << 20;

/// Why a stream was closed: a message came that the protocol does not allow at that point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} {when}")]
pub struct OutOfOrder {
    what: &'static str,
    when: &'static str,
}

/// One stream's state.
#[derive(Debug)]
pub(super) struct Conversation {
    modes: Modes,
    request: RequestProgress,
    response: ResponseProgress,
    observe: bool,
    held: BufferedBody,
    early: EarlyBody,
    rewritten: bool,
}

impl Conversation {
    pub(super) fn new(modes: Modes) -> Self {
        Self {
            modes,
            request: RequestProgress::Opening,
            response: ResponseProgress::Awaited,
            observe: true,
            held: BufferedBody::default(),
            early: EarlyBody::default(),
            rewritten: false,
        }
    }

    pub(super) fn modes(&self) -> Modes {
        self.modes
    }

    /// Bytes of body kept here until they are answered.
    pub(super) fn held_bytes(&self) -> usize {
        self.held.bytes()
    }

    /// The held request body, in order. Complete when [`NextAction::Pick`] was returned.
    pub(super) fn held(&mut self) -> &[Bytes] {
        self.held.runs()
    }

    /// Copies the held body out of the buffers that it was read into, because the request has to wait.
    pub(super) fn detach_held(&mut self) {
        for run in self.held.take() {
            self.held.keep(run);
        }
    }

    /// Replaces the held body by `body`, for a request that was rewritten.
    pub(super) fn replace_held(&mut self, body: impl IntoIterator<Item = Bytes>) {
        self.held = body.into_iter().collect();
        self.rewritten = true;
    }

    /// True when the response's headers were answered and its end was not seen.
    pub(super) fn is_responding(&self) -> bool {
        match self.response {
            ResponseProgress::Streaming | ResponseProgress::Holding => true,
            ResponseProgress::Awaited | ResponseProgress::Over => false,
        }
    }

    /// True when ending the stream with OK now would lose nothing that was sent here.
    pub(super) fn may_leave(&self) -> bool {
        let request_is_through = match self.request {
            RequestProgress::Sent
            | RequestProgress::SentWithTrailers
            | RequestProgress::Dropped => true,
            RequestProgress::Opening
            | RequestProgress::Gathering
            | RequestProgress::AwaitingBody
            | RequestProgress::Picking { .. }
            | RequestProgress::Passing
            | RequestProgress::AwaitingTrailers => false,
        };
        request_is_through && self.response != ResponseProgress::Holding
    }

    /// True while the request is not whole enough to pick for it.
    pub(super) fn awaits_pick(&self) -> bool {
        match self.request {
            RequestProgress::Gathering
            | RequestProgress::AwaitingBody
            | RequestProgress::Picking { .. } => true,
            RequestProgress::Opening
            | RequestProgress::Passing
            | RequestProgress::AwaitingTrailers
            | RequestProgress::Sent
            | RequestProgress::SentWithTrailers
            | RequestProgress::Dropped => false,
        }
    }

    /// True when the request is still owed an answer.
    pub(super) fn owes_request(&self) -> bool {
        self.awaits_pick()
            || matches!(self.request, RequestProgress::Passing | RequestProgress::AwaitingTrailers)
    }

    /// Takes one message and appends its answers to `answers`.
    pub(super) fn on(
        &mut self,
        input: Input,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        match input {
            Input::RequestHeaders { end_of_stream } => {
                self.on_request_headers(end_of_stream, answers)
            }
            Input::RequestUpgrade => self.on_request_upgrade(answers),
            Input::RequestBody { chunk, end_of_stream } => {
                self.on_request_body(chunk, end_of_stream, answers)
            }
            Input::RequestTrailers => self.on_request_trailers(answers),
            Input::ResponseHeaders { end_of_stream, streaming } => {
                self.on_response_headers(end_of_stream, streaming, answers)
            }
            Input::ResponseBody { chunk, end_of_stream } => {
                self.on_response_body(chunk, end_of_stream, answers)
            }
            Input::ResponseTrailers => self.on_response_trailers(answers),
        }
    }

    /// Ends the conversation: the caller answered Envoy directly.
    pub(super) fn finish(&mut self) {
        self.release();
        self.request = RequestProgress::Dropped;
        self.response = ResponseProgress::Over;
    }

    /// Ends the stream once both halves are through.
    fn leave_if_over(&self) -> NextAction {
        match (self.owes_request(), self.response) {
            (false, ResponseProgress::Over) => NextAction::Leave,
            (true, _)
            | (
                false,
                ResponseProgress::Awaited | ResponseProgress::Streaming | ResponseProgress::Holding,
            ) => NextAction::Wait,
        }
    }

    fn release(&mut self) {
        self.held = BufferedBody::default();
    }

    /// Answers with all that is held. An end of stream without bytes is an empty last piece; bytes
    /// without an end of stream have no empty piece.
    fn return_held(
        &mut self,
        half: ExchangeHalf,
        end_of_stream: bool,
        answers: &mut Vec<EnvoyAnswer>,
    ) {
        return_body(half, self.held.take(), end_of_stream, answers);
    }

    fn out_of_order(&self, what: &'static str) -> OutOfOrder {
        let when = match (self.response, self.request) {
            (ResponseProgress::Streaming | ResponseProgress::Holding, _) => {
                "came after response headers"
            }
            (ResponseProgress::Awaited | ResponseProgress::Over, request) => match request {
                RequestProgress::Opening => "came before any headers",
                RequestProgress::Gathering => "came while the request body was expected",
                RequestProgress::AwaitingBody => {
                    "came while the buffered request body was expected"
                }
                RequestProgress::Picking { .. } => "came while an endpoint was being picked",
                RequestProgress::Passing => "came while request body chunks were expected",
                RequestProgress::AwaitingTrailers => "came while request trailers were expected",
                RequestProgress::Sent | RequestProgress::SentWithTrailers
                    if self.response == ResponseProgress::Awaited =>
                {
                    "came after the request ended and before response headers"
                }
                RequestProgress::Sent
                | RequestProgress::SentWithTrailers
                | RequestProgress::Dropped => "came after the end of the exchange",
            },
        };
        OutOfOrder { what, when }
    }
}

/// Answers with `body`, in pieces. What [`Conversation::return_held`] says of ends applies.
fn return_body(
    half: ExchangeHalf,
    body: impl IntoIterator<Item = Bytes>,
    end_of_stream: bool,
    answers: &mut Vec<EnvoyAnswer>,
) {
    rechunk(body, |pieces, last| {
        let end_of_stream = end_of_stream && last;
        if !pieces.is_empty() || end_of_stream || half == ExchangeHalf::Response {
            answers.push(EnvoyAnswer::Body { half, pieces, end_of_stream });
        }
    });
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod properties;
