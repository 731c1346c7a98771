//! The request's half of an exchange.

use convoy_proto::hot::{Headers, RequestBody};

use super::Exchange;
use crate::{
    extproc::{
        body_mode::BodyMode,
        chunks::detached,
        conversation::{Conversation, Input},
        incoming_request::{IncomingBody, IncomingRequest},
        refusal::RequestRefusal,
        thread_context::ThreadContext,
    },
    metrics::Bound,
};

/// Request headers are kept until the pick. Those of a message longer than this count among the bytes
/// held, as the body does; shorter ones cost about as much as the stream itself.
const HEADERS_FREE_BYTES: usize = 4 << 10;

impl Exchange {
    pub(super) fn on_request_headers(
        &mut self,
        headers: Headers,
        message_bytes: usize,
        mode: BodyMode,
        context: &mut ThreadContext,
    ) -> Input {
        let end_of_stream = headers.end_of_stream;
        if self.request.is_none() && self.watch.is_none() {
            let body = match (end_of_stream, mode) {
                (true, _) => IncomingBody::None,
                (false, BodyMode::None | BodyMode::Streamed) => IncomingBody::Unread,
                (false, BodyMode::Buffered | BodyMode::FullDuplexStreamed) => {
                    IncomingBody::announced_by(&headers.headers, &context.service.config.parsers)
                }
            };
            let (record, random) = (&mut self.record, &mut context.random);
            let mut request = IncomingRequest::new(headers.headers, body, record, random);
            if HEADERS_FREE_BYTES < message_bytes {
                request.headers_bytes = message_bytes;
            }
            let is_endless = matches!(request.body, IncomingBody::Endless);
            self.request = Some(Box::new(request));
            self.begin_trace(context);
            if is_endless {
                return Input::RequestUpgrade;
            }
        }
        Input::RequestHeaders { end_of_stream }
    }

    pub(super) fn on_request_body(
        &mut self,
        body: RequestBody,
        message_bytes: usize,
        mode: BodyMode,
        context: &ThreadContext,
    ) -> Result<Input, RequestRefusal> {
        let RequestBody { body: chunk, end_of_stream } = body;
        let chunk = detached(chunk, message_bytes);
        let bytes_max = context.service.bounds.limits().body_bytes_max;
        let too_large = || {
            context.service.streams.refused_by(Bound::BodyBytes);
            Err(RequestRefusal::BodyTooLarge { bytes_max })
        };
        if self.queued.is_some() {
            // A request that was read is whole, and Envoy can only repeat its end. Others are not read.
            let held_bytes = self.conversation.as_ref().map_or(0, Conversation::held_bytes);
            if bytes_max < held_bytes as u64 {
                return too_large();
            }
        } else if let Some(request) = &mut self.request {
            self.record.request_bytes += chunk.len() as u64;
            if bytes_max < self.record.request_bytes {
                return too_large();
            }
            if let IncomingBody::Reading(scanner) = &mut request.body {
                scanner.feed(&chunk);
                if mode == BodyMode::Buffered && !end_of_stream {
                    scanner.cut();
                }
            }
        }
        Ok(Input::RequestBody { chunk, end_of_stream })
    }
}
