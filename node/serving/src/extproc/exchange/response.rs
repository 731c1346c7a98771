//! The response's half of an exchange.

use std::time::Instant;

use convoy_proto::hot::{HeaderList, Headers, MetadataContext, RequestBody};

use super::Exchange;
use crate::extproc::{
    body_mode::BodyMode, chunks::detached, conversation::Input, names, record::RequestRecord,
    response_watch::ResponseWatch, thread_context::ThreadContext,
};

impl Exchange {
    pub(super) fn on_response_headers(
        &mut self,
        headers: Headers,
        metadata: &MetadataContext,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Input {
        self.request = None;
        // A gateway that answers a waiting request itself does not need it any more.
        self.queued = None;
        if self.watch.is_none() {
            // What was recorded of a request that was not picked for here is not this response's.
            self.record = RequestRecord::new(self.record.started_at);
        }
        let record = &mut self.record;
        let watch = self.watch.get_or_insert_with(|| {
            Box::new(ResponseWatch::without_request(context.reporter.recorder(record)))
        });
        watch.on_headers(headers.headers, metadata, record, context);
        let ResponseWatch { headers: answered, outcome, .. } = &mut **watch;
        if let Some(outcome) = outcome {
            outcome.on_headers(answered, record, &context.service, now);
        }
        if headers.end_of_stream {
            watch.on_end(record, &context.service, now);
        } else if self.conversation.as_ref().is_some_and(|it| it.modes().response == BodyMode::None)
            && let Some(outcome) = watch.outcome.take()
        {
            // The headers are all that this gateway shows.
            outcome.lose_sight(&context.service);
        }
        let streaming = comes_in_pieces(&watch.headers, record.response.streaming);
        Input::ResponseHeaders { end_of_stream: headers.end_of_stream, streaming }
    }

    pub(super) fn on_response_body(
        &mut self,
        body: RequestBody,
        message_bytes: usize,
        context: &ThreadContext,
        now: Instant,
    ) -> Input {
        let RequestBody { body: chunk, end_of_stream } = body;
        let mut chunk = detached(chunk, message_bytes);
        // A chunk out of order is not counted: it ends the stream.
        if self.is_responding()
            && let Some(watch) = &mut self.watch
        {
            if let Some(outcome) = &mut watch.outcome {
                outcome.on_chunk(&chunk, &context.service, now);
            }
            // Where each chunk has an answer of its own, none waits for the next.
            let is_full_duplex = self.conversation.as_ref().is_some_and(|conversation| {
                conversation.modes().response == BodyMode::FullDuplexStreamed
            });
            let came = (!is_full_duplex).then(|| chunk.clone());
            let is_last = end_of_stream || !is_full_duplex;
            chunk = watch.on_chunk(chunk, is_last, &mut self.record, now);
            watch.renamed = came.filter(|came| *came != chunk).map(|_| chunk.clone());
            if end_of_stream {
                watch.on_end(&mut self.record, &context.service, now);
            }
        }
        Input::ResponseBody { chunk, end_of_stream }
    }

    pub(super) fn on_response_trailers(&mut self, context: &ThreadContext, now: Instant) -> Input {
        if self.is_responding()
            && let (Some(watch), Some(conversation)) = (&mut self.watch, &mut self.conversation)
        {
            conversation.hold_rest(watch.take_held());
            watch.on_end(&mut self.record, &context.service, now);
        }
        Input::ResponseTrailers
    }
}

/// Whether a response may come bit by bit. One whose length is known before it begins is made already; of any other, a
/// client may want each piece at once, whatever its type.
fn comes_in_pieces(headers: &HeaderList, is_stream: bool) -> bool {
    is_stream || headers.get(names::CONTENT_LENGTH).is_none()
}
