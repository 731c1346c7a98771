//! The response's half of a conversation.

use bytes::Bytes;

use super::{
    BodyMode, Conversation, EnvoyAnswer, ExchangeHalf, NextAction, OutOfOrder,
    RESPONSE_HELD_BYTES_MAX, RequestProgress, ResponseProgress,
};

impl Conversation {
    /// A response may begin at any time, once: a stream may carry the response alone, Envoy may answer a
    /// request itself while its body is on the way, and a server may answer before it has read the whole
    /// request.
    pub(super) fn on_response_headers(
        &mut self,
        end_of_stream: bool,
        streaming: bool,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        if self.response != ResponseProgress::Awaited {
            return Err(self.out_of_order("response headers"));
        }
        match self.request {
            RequestProgress::Opening
            | RequestProgress::Gathering
            | RequestProgress::AwaitingBody
            | RequestProgress::Picking { .. } => {
                self.release();
                self.request = RequestProgress::Dropped;
            }
            RequestProgress::Passing
            | RequestProgress::AwaitingTrailers
            | RequestProgress::Sent
            | RequestProgress::SentWithTrailers
            | RequestProgress::Dropped => {}
        }
        answers.push(EnvoyAnswer::Headers(ExchangeHalf::Response));
        if end_of_stream {
            self.response = ResponseProgress::Over;
            return Ok(self.leave_if_over());
        }
        let hold = !streaming && self.modes.response == BodyMode::FullDuplexStreamed;
        self.response = if hold { ResponseProgress::Holding } else { ResponseProgress::Streaming };
        Ok(NextAction::Wait)
    }

    pub(super) fn on_response_body(
        &mut self,
        chunk: Bytes,
        end_of_stream: bool,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        match self.response {
            ResponseProgress::Holding => {
                let bytes = self.held.bytes() + chunk.len();
                if end_of_stream || RESPONSE_HELD_BYTES_MAX < bytes {
                    self.held.push(chunk);
                    self.return_held(ExchangeHalf::Response, end_of_stream, answers);
                    self.response = ResponseProgress::Streaming;
                } else {
                    self.held.keep(chunk);
                }
            }
            ResponseProgress::Streaming => match self.modes.response {
                BodyMode::FullDuplexStreamed => {
                    self.held.push(chunk);
                    self.return_held(ExchangeHalf::Response, end_of_stream, answers);
                }
                BodyMode::None | BodyMode::Streamed | BodyMode::Buffered => {
                    answers.push(EnvoyAnswer::BodyAsIs(ExchangeHalf::Response));
                }
            },
            ResponseProgress::Awaited | ResponseProgress::Over => {
                return Err(self.out_of_order("a response body chunk"));
            }
        }
        if end_of_stream {
            self.response = ResponseProgress::Over;
        }
        Ok(self.leave_if_over())
    }

    pub(super) fn on_response_trailers(
        &mut self,
        answers: &mut Vec<EnvoyAnswer>,
    ) -> Result<NextAction, OutOfOrder> {
        if !self.is_responding() {
            return Err(self.out_of_order("response trailers"));
        }
        if !self.held.is_empty() {
            self.return_held(ExchangeHalf::Response, false, answers);
        }
        answers.push(EnvoyAnswer::Trailers(ExchangeHalf::Response));
        self.response = ResponseProgress::Over;
        Ok(self.leave_if_over())
    }

    /// Takes the rest of a response's body, which goes out before its trailers.
    pub(in crate::extproc) fn hold_rest(&mut self, rest: Bytes) {
        if self.modes.response == BodyMode::FullDuplexStreamed {
            self.held.push(rest);
        }
    }

    /// Lets a held response pass as it comes from here on, because the bound on held bytes is reached.
    pub(in crate::extproc) fn stop_holding(&mut self, answers: &mut Vec<EnvoyAnswer>) {
        if self.response == ResponseProgress::Holding {
            self.return_held(ExchangeHalf::Response, false, answers);
            self.response = ResponseProgress::Streaming;
        }
    }
}
