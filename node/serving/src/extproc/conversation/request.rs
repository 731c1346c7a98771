//! The request's half of a conversation.

use bytes::Bytes;

use super::{
    BodyMode, Conversation, EnvoyAnswer, ExchangeHalf, NextAction, OutOfOrder, Owed,
    RequestProgress, ResponseProgress, early::EarlyEnd, return_body,
};

impl Conversation {
    pub(super) fn on_request_headers(
        &mut self,
        end_of_stream: bool,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        if self.request != RequestProgress::Opening {
            return Err(self.out_of_order("request headers"));
        }
        let owed = match (end_of_stream, self.modes.request) {
            (true, _) => Owed::Headers,
            (false, BodyMode::None) => Owed::HeadersOnly,
            (false, BodyMode::Streamed) => Owed::HeadersBeforeBody,
            (false, BodyMode::Buffered) => {
                answers.push(EnvoyAnswer::Headers(ExchangeHalf::Request));
                self.request = RequestProgress::AwaitingBody;
                return Ok(NextAction::Wait);
            }
            (false, BodyMode::FullDuplexStreamed) => {
                self.request = RequestProgress::Gathering;
                return Ok(NextAction::Wait);
            }
        };
        self.request = RequestProgress::Picking { owed };
        Ok(NextAction::Pick)
    }

    /// In full duplex the pick goes out at once, and the body passes as it comes.
    pub(super) fn on_request_upgrade(
        &mut self,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        let is_first = self.request == RequestProgress::Opening;
        if !is_first || self.modes.request != BodyMode::FullDuplexStreamed {
            return self.on_request_headers(false, answers);
        }
        self.request = RequestProgress::Picking { owed: Owed::HeadersBeforeBody };
        Ok(NextAction::Pick)
    }

    pub(super) fn on_request_body(
        &mut self,
        chunk: Bytes,
        end_of_stream: bool,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        let is_full_duplex = self.modes.request == BodyMode::FullDuplexStreamed;
        match self.request {
            RequestProgress::Gathering => {
                if !end_of_stream {
                    self.held.keep(chunk);
                    return Ok(NextAction::Wait);
                }
                self.held.push(chunk);
                self.request = RequestProgress::Picking { owed: Owed::HeadersAndBody };
                Ok(NextAction::Pick)
            }
            RequestProgress::AwaitingBody => {
                self.held.push(chunk);
                self.request =
                    RequestProgress::Picking { owed: Owed::BufferedBody { end_of_stream } };
                Ok(NextAction::Pick)
            }
            RequestProgress::Passing => {
                if is_full_duplex {
                    return_body(ExchangeHalf::Request, [chunk], end_of_stream, answers);
                } else {
                    answers.push(EnvoyAnswer::BodyAsIs(ExchangeHalf::Request));
                }
                if end_of_stream {
                    return Ok(self.request_is_through(RequestProgress::Sent));
                }
                Ok(NextAction::Wait)
            }
            // Envoy may repeat the end of a request, and with it the last chunk of a long one (1.35 to
            // 1.37, in full duplex). No answer is owed for that.
            RequestProgress::Sent
                if end_of_stream
                    && self.response != ResponseProgress::Over
                    && (chunk.is_empty() || is_full_duplex) =>
            {
                if !is_full_duplex {
                    answers.push(EnvoyAnswer::BodyAsIs(ExchangeHalf::Request));
                }
                Ok(NextAction::Wait)
            }
            // The same while the request waits for its pick.
            RequestProgress::Picking { owed: Owed::HeadersAndBody }
                if end_of_stream && (chunk.is_empty() || is_full_duplex) =>
            {
                Ok(NextAction::Wait)
            }
            // Envoy may send a body before its headers were answered, and a WebSocket's does not wait either.
            RequestProgress::Picking { owed: Owed::HeadersBeforeBody }
                if self.early.allows(is_full_duplex, &chunk, end_of_stream) =>
            {
                self.on_early_body(chunk, end_of_stream);
                Ok(NextAction::Wait)
            }
            RequestProgress::Opening
            | RequestProgress::Picking { .. }
            | RequestProgress::AwaitingTrailers
            | RequestProgress::Sent
            | RequestProgress::SentWithTrailers
            | RequestProgress::Dropped => Err(self.out_of_order("a request body chunk")),
        }
    }

    pub(super) fn on_request_trailers(
        &mut self,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        match self.request {
            RequestProgress::Gathering => {
                self.request = RequestProgress::Picking { owed: Owed::HeadersBodyAndTrailers };
                Ok(NextAction::Pick)
            }
            RequestProgress::AwaitingBody => {
                self.request = RequestProgress::Picking { owed: Owed::TrailersAlone };
                Ok(NextAction::Pick)
            }
            RequestProgress::Passing | RequestProgress::AwaitingTrailers => {
                answers.push(EnvoyAnswer::Trailers(ExchangeHalf::Request));
                Ok(self.request_is_through(RequestProgress::SentWithTrailers))
            }
            RequestProgress::Picking {
                owed: Owed::HeadersBeforeBody | Owed::BufferedBody { end_of_stream: false },
            } if self.early.end.is_none() => {
                self.early.end = Some(EarlyEnd::Trailers);
                Ok(NextAction::Wait)
            }
            RequestProgress::Opening
            | RequestProgress::Picking { .. }
            | RequestProgress::Sent
            | RequestProgress::SentWithTrailers
            | RequestProgress::Dropped => Err(self.out_of_order("request trailers")),
        }
    }

    /// Continues after a [`NextAction::Pick`] that chose an endpoint: appends what was owed to `answers`.
    /// If not `observe`, the stream ends once the request is through, before its response.
    pub(in crate::extproc) fn picked(
        &mut self,
        observe: bool,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> NextAction {
        let RequestProgress::Picking { owed } = self.request else {
            return NextAction::Wait;
        };
        self.observe = observe;
        match owed {
            Owed::Headers | Owed::HeadersOnly => answers.push(EnvoyAnswer::PickInHeaders),
            Owed::HeadersAndBody => {
                answers.push(EnvoyAnswer::PickInHeaders);
                self.return_held(ExchangeHalf::Request, true, answers);
            }
            Owed::HeadersBodyAndTrailers => {
                answers.push(EnvoyAnswer::PickInHeaders);
                self.return_held(ExchangeHalf::Request, false, answers);
                answers.push(EnvoyAnswer::Trailers(ExchangeHalf::Request));
                return self.request_is_through(RequestProgress::SentWithTrailers);
            }
            Owed::HeadersBeforeBody => {
                answers.push(EnvoyAnswer::PickInHeaders);
                self.request = RequestProgress::Passing;
                return self.answer_early(answers);
            }
            Owed::BufferedBody { end_of_stream } => {
                let body = self.held.take();
                let rewritten = self.rewritten.then_some(body);
                answers.push(EnvoyAnswer::PickInBody { rewritten, is_whole: end_of_stream });
                if !end_of_stream {
                    self.request = RequestProgress::AwaitingTrailers;
                    return self.answer_early(answers);
                }
            }
            Owed::TrailersAlone => {
                answers.push(EnvoyAnswer::PickInTrailers);
                return self.request_is_through(RequestProgress::SentWithTrailers);
            }
        }
        self.request_is_through(RequestProgress::Sent)
    }

    /// A response that has begun already is observed to its end: leaving in between could cut it.
    pub(super) fn request_is_through(&mut self, request: RequestProgress) -> NextAction {
        self.request = request;
        if !self.observe && self.response == ResponseProgress::Awaited {
            self.response = ResponseProgress::Over;
        }
        self.leave_if_over()
    }
}
