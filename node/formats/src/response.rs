//! Scans a model server's response for its output tokens, usage, errors, end and generated text.
//!
//! The scan takes one pass and constant memory, and chunks may be split anywhere:
//!
//! ```text
//! chunk → compression → framing or grpc → template or json → event → counter → ScannedChunk
//!                                                       └──→ text
//! ```
//!
//! An *event* is one server-sent event (SSE), one JSON document or one gRPC message. A *sequence*
//! is one of the outputs that an engine decodes side by side for a request with `n` above 1.

mod compression;
mod counter;
mod estimate;
mod event;
mod fields;
mod framing;
mod grpc;
mod json;
mod response_id;
mod skip;
mod template;
mod text;
mod usage;

use std::fmt;

use self::{
    compression::Inflater,
    counter::TokenCounter,
    event::{Event, EventKind},
    framing::Framing,
    grpc::GrpcScanner,
    text::ReusableText,
};
use crate::Api;

pub use event::ResponseError;
pub use response_id::response_id;
pub use usage::Usage;

/// Prefixes of the content types that hold no text.
const BINARY_TYPES: [&str; 4] = ["audio/", "image/", "video/", "application/octet-stream"];

/// What the request and the response's headers say about the body.
#[derive(Clone, Copy, Debug)]
pub struct ResponseFormat<'a> {
    pub api: Api,
    pub is_streamed: bool,
    /// Whether the connection has switched protocols, as for a WebSocket.
    pub is_upgraded: bool,
    pub content_type: &'a str,
    pub content_encoding: &'a str,
    /// The model's tokens per KiB of text that is not ASCII, which depend on its vocabulary.
    pub non_ascii_tokens_per_kib: u32,
    /// Whether [`ResponseScanner::text`] is wanted.
    pub keeps_text: bool,
}

/// What the events that end in one chunk carry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScannedChunk {
    /// Output tokens of all sequences. Comments, pings, openings and totals have none.
    pub tokens: u64,
    /// The tokens by which the longest sequence grew.
    pub sequence_tokens: u64,
    /// The first error, in a response whose status may have been 200.
    pub error: Option<ResponseError>,
    /// The HTTP status that the error names.
    pub error_status: Option<u16>,
    /// Whether the API's end marker has arrived, at which clients close the connection.
    pub is_end: bool,
}

/// The tokens of a whole response, or of as much as has arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseTotals {
    /// What the engine has reported, without implausible counts.
    pub usage: Usage,
    /// Output tokens of all sequences: reported as far as possible, and otherwise estimated.
    pub tokens: u64,
    /// The longest sequence's part of `tokens`.
    pub sequence_tokens: u64,
}

/// Scans one response.
pub struct ResponseScanner {
    inflater: Option<Box<Inflater>>,
    body: Body,
    collector: Collector,
}

/// How a body is divided into events.
#[expect(clippy::large_enum_variant, reason = "nearly all bodies are of the large kind")]
enum Body {
    Text(Framing),
    Grpc(Box<GrpcScanner>),
    /// Each chunk is one token.
    Binary,
    /// Text that cannot be decompressed, and is not streamed. Only its size is known.
    Compressed,
}

/// Receives what the parsers find.
struct Collector {
    /// The event that is being parsed.
    event: Event,
    counter: TokenCounter,
    text: ReusableText,
    chunk: ScannedChunk,
}

impl ResponseFormat<'_> {
    /// An uncompressed response of `api`, from a model with four bytes per token.
    pub fn plain(api: Api) -> Self {
        Self {
            api,
            is_streamed: false,
            is_upgraded: false,
            content_type: "",
            content_encoding: "",
            non_ascii_tokens_per_kib: 256,
            keeps_text: false,
        }
    }
}

impl ResponseScanner {
    pub fn new(format: ResponseFormat<'_>) -> Self {
        let ResponseFormat { api, content_type, .. } = format;
        let encoding = format.content_encoding.trim();
        let is_compressed = !encoding.is_empty() && !encoding.eq_ignore_ascii_case("identity");
        let inflater = Inflater::for_encoding(encoding).map(Box::new);
        let is_binary = BINARY_TYPES.iter().any(|binary| content_type.starts_with(binary));
        let body = if is_binary || format.is_upgraded {
            Body::Binary
        } else if is_compressed && inflater.is_none() {
            // A compressed stream is flushed after each event, so its size is mostly overhead.
            if format.is_streamed { Body::Binary } else { Body::Compressed }
        } else if api.is_grpc() || content_type.starts_with("application/grpc") {
            Body::Grpc(Box::new(GrpcScanner::new(api)))
        } else {
            Body::Text(Framing::default())
        };
        let collector = Collector {
            event: Event::default(),
            counter: TokenCounter::new(api, format.non_ascii_tokens_per_kib),
            text: ReusableText::new(format),
            chunk: ScannedChunk::default(),
        };
        Self { inflater, body, collector }
    }

    /// Scans the next chunk.
    pub fn feed(&mut self, chunk: &[u8]) -> ScannedChunk {
        let Self { inflater, body, collector } = self;
        collector.text.start_chunk();
        if let Some(decoder) = inflater {
            if decoder.feed(chunk, |text| body.feed(text, collector)).is_err() {
                collector.abort_event();
                collector.text.discard();
                (*inflater, *body) = (None, Body::Compressed);
                body.feed(chunk, collector);
            }
        } else {
            body.feed(chunk, collector);
        }
        std::mem::take(&mut collector.chunk)
    }

    /// The last chunk's generated text, as it will be hashed in the prompt of the conversation's
    /// next turn. `None` if no prompt will repeat this response.
    pub fn text(&self) -> Option<&[u8]> {
        self.collector.text.of_chunk()
    }

    /// Ends the scan, wherever the response has stopped.
    pub fn finish(mut self) -> ResponseTotals {
        if let Body::Text(framing) = &mut self.body {
            framing.finish(&mut self.collector);
        }
        self.collector.counter.totals()
    }
}

impl fmt::Debug for ResponseScanner {
    /// Omits the response's text.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let totals = self.collector.counter.totals();
        out.debug_struct("ResponseScanner").field("totals", &totals).finish_non_exhaustive()
    }
}

impl Body {
    fn feed(&mut self, bytes: &[u8], collector: &mut Collector) {
        match self {
            Self::Text(framing) => framing.feed(bytes, collector),
            Self::Grpc(messages) => messages.feed(bytes, collector),
            Self::Binary | Self::Compressed if bytes.is_empty() => {}
            Self::Binary => collector.end_event(),
            Self::Compressed => {
                collector.event.unknown_text_bytes = bytes.len() as u64;
                collector.end_event();
            }
        }
    }
}

impl Collector {
    /// Counts the current event and starts the next.
    #[inline]
    fn end_event(&mut self) {
        let (event, chunk) = (&self.event, &mut self.chunk);
        let (tokens, sequence_tokens) = self.counter.count(event);
        chunk.tokens += tokens;
        chunk.sequence_tokens += sequence_tokens;
        chunk.is_end |=
            event.is_done || matches!(event.kind, Some(EventKind::End | EventKind::Failed));
        if chunk.error.is_none()
            && let Some(error) = event.error()
        {
            (chunk.error, chunk.error_status) = (Some(error), event.status);
        }
        self.event = Event::default();
    }

    /// Ends an event that was cut short. Only the output that has been recognized counts.
    fn abort_event(&mut self) {
        self.event.is_recognized = true;
        self.end_event();
    }
}

#[cfg(test)]
mod tests;
