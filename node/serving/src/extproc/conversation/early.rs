//! A body that begins to arrive while its request waits for the pick.

use bytes::Bytes;

use super::{BodyMode, Conversation, EnvoyAnswer, ExchangeHalf, NextAction, RequestProgress};

/// What came of a request's body before its pick, while the request waited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EarlyBody {
    /// Messages to answer one by one. In full duplex the body is held instead.
    messages: u32,
    pub(super) end: Option<EarlyEnd>,
}

/// How a request ended before its pick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EarlyEnd {
    Body,
    Trailers,
}

/// Messages of an early body that wait for their answers at most. Envoy stops sending when a megabyte waits.
const EARLY_MESSAGES_MAX: u32 = 1 << 14;

impl EarlyBody {
    /// Whether a chunk may come next. Envoy may repeat the end.
    pub(super) fn allows(self, is_full_duplex: bool, chunk: &Bytes, end_of_stream: bool) -> bool {
        self.messages < EARLY_MESSAGES_MAX
            && match self.end {
                None => true,
                Some(EarlyEnd::Body) => end_of_stream && (is_full_duplex || chunk.is_empty()),
                Some(EarlyEnd::Trailers) => false,
            }
    }
}

impl Conversation {
    /// Takes a chunk that [`EarlyBody::allows`].
    pub(super) fn on_early_body(&mut self, chunk: Bytes, end_of_stream: bool) {
        if self.modes.request != BodyMode::FullDuplexStreamed {
            self.early.messages += 1;
        } else if self.early.end.is_none() {
            self.held.keep(chunk);
        }
        if end_of_stream {
            self.early.end = Some(EarlyEnd::Body);
        }
    }

    /// Answers what came of the body before the pick.
    pub(super) fn answer_early(&mut self, answers: &mut Vec<EnvoyAnswer>) -> NextAction {
        let early = std::mem::take(&mut self.early);
        let is_whole = early.end == Some(EarlyEnd::Body);
        if self.modes.request == BodyMode::FullDuplexStreamed && (is_whole || !self.held.is_empty())
        {
            self.return_held(ExchangeHalf::Request, is_whole, answers);
        }
        answers.extend((0..early.messages).map(|_| EnvoyAnswer::BodyAsIs(ExchangeHalf::Request)));
        match early.end {
            None => NextAction::Wait,
            Some(EarlyEnd::Body) => self.request_is_through(RequestProgress::Sent),
            Some(EarlyEnd::Trailers) => {
                answers.push(EnvoyAnswer::Trailers(ExchangeHalf::Request));
                self.request_is_through(RequestProgress::SentWithTrailers)
            }
        }
    }
}
