//! Scans the messages of a gRPC response, without buffering them. Each is one event.
//!
//! The service of vLLM's engine, with field numbers:
//!
//! ```text
//! GenerateResponse    { chunk: 1, complete: 2 }
//! GenerateStreamChunk { token_ids: 1, prompt_tokens: 2, completion_tokens: 3, cached_tokens: 4 }
//! GenerateComplete    { prompt_tokens: 3, completion_tokens: 4, cached_tokens: 5 }
//! EmbedResponse       { prompt_tokens: 2 }
//! ```
//!
//! The service of vLLM's frontend, which reports prompt tokens first and output tokens last:
//!
//! ```text
//! GenerateResponse { prompt_info: 1, outputs: 2 }
//! PromptInfo       { num_prompt_tokens: 1 }
//! SequenceOutput   { index: 1, num_tokens: 3, finish_info: 8 }
//! FinishInfo       { num_output_tokens: 1, num_cached_tokens: 9 }
//! ```
//!
//! Vertex AI wraps the body of an OpenAI response, which has its own events:
//!
//! ```text
//! HttpBody { data: 2 }
//! ```

use smallvec::SmallVec;

use super::{Collector, event::Event, framing::Framing};
use crate::{Api, protobuf::FRAME_HEADER_BYTES};

/// A larger `num_tokens` is not plausible for one message.
const MESSAGE_TOKENS_MAX: u64 = 1 << 18;

pub(super) struct GrpcScanner {
    root: Message,
    state: State,
    /// The bytes read so far.
    offset: u64,
    /// The open messages, outermost first, each with the offset of its end.
    open: SmallVec<[(Message, u64); 3]>,
    /// The value and length so far of the current varint or frame header.
    number: u64,
    number_bytes: u32,
    wrapped: Framing,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Message {
    EngineResponse,
    StreamChunk,
    Complete,
    FrontendResponse,
    PromptInfo,
    SequenceOutput,
    FinishInfo,
    HttpBody,
    Unknown,
}

#[derive(Clone, Copy)]
enum State {
    FrameHeader,
    Tag,
    /// In the varint value of this field.
    Number(u64),
    /// In the length of this field.
    Length(u64),
    /// In a field's bytes, which end at this offset.
    Bytes(Content, u64),
}

#[derive(Clone, Copy)]
enum Content {
    TokenIds,
    Wrapped,
    Ignored,
}

impl GrpcScanner {
    pub(super) fn new(api: Api) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "few APIs use gRPC")]
        let root = match api {
            Api::VllmGrpc => Message::EngineResponse,
            Api::VllmInference => Message::FrontendResponse,
            Api::VertexChat | Api::VertexPredict => Message::HttpBody,
            _ => Message::Unknown,
        };
        Self {
            root,
            state: State::FrameHeader,
            offset: 0,
            open: SmallVec::new(),
            number: 0,
            number_bytes: 0,
            wrapped: Framing::default(),
        }
    }

    pub(super) fn feed(&mut self, mut rest: &[u8], out: &mut Collector) {
        while let Some((&byte, after)) = rest.split_first() {
            if let State::Bytes(content, end) = self.state {
                rest = self.bytes(content, end, rest, out);
            } else {
                (rest, self.offset) = (after, self.offset + 1);
                self.byte(byte, &mut out.event);
            }
            while self.open.last().is_some_and(|&(_, end)| end <= self.offset) {
                let closed = self.open.pop();
                self.enter(if self.open.is_empty() { State::FrameHeader } else { State::Tag });
                if self.open.is_empty() && !matches!(closed, Some((Message::HttpBody, _))) {
                    out.end_event();
                }
            }
        }
    }

    fn bytes<'a>(
        &mut self,
        content: Content,
        end: u64,
        rest: &'a [u8],
        out: &mut Collector,
    ) -> &'a [u8] {
        let left = usize::try_from(end - self.offset).unwrap_or(usize::MAX);
        let (piece, after) = rest.split_at(left.min(rest.len()));
        match content {
            // The last byte of each varint has its top bit clear.
            Content::TokenIds => {
                out.event.token_ids += piece.iter().filter(|byte| byte.is_ascii()).count() as u64;
            }
            Content::Wrapped => self.wrapped.feed(piece, out),
            Content::Ignored => {}
        }
        self.offset += piece.len() as u64;
        if self.offset == end {
            self.enter(State::Tag);
        }
        after
    }

    /// Takes a byte of a frame header or a varint.
    fn byte(&mut self, byte: u8, event: &mut Event) {
        let Some(&(message, end)) = self.open.last() else { return self.frame_header(byte) };
        let shift = self.number_bytes.saturating_mul(7);
        self.number |= u64::from(byte & 0x7f).checked_shl(shift).unwrap_or(0);
        self.number_bytes = self.number_bytes.saturating_add(1);
        if byte >= 0x80 {
            return;
        }
        let (number, offset) = (self.number, self.offset);
        let after = |bytes: u64| offset.saturating_add(bytes).min(end);
        let next = match self.state {
            State::Tag => match number & 7 {
                0 => State::Number(number >> 3),
                1 => State::Bytes(Content::Ignored, after(8)),
                2 => State::Length(number >> 3),
                5 => State::Bytes(Content::Ignored, after(4)),
                _ => State::Bytes(Content::Ignored, end),
            },
            State::Number(field) => {
                message.set_number(field, number, event);
                State::Tag
            }
            State::Length(field) => match message.nested(field) {
                Some(nested) => {
                    event.is_recognized = true;
                    event.choices |= u64::from(nested != Message::PromptInfo);
                    self.open.push((nested, after(number)));
                    State::Tag
                }
                None => State::Bytes(message.content(field), after(number)),
            },
            State::FrameHeader | State::Bytes(..) => State::Tag,
        };
        self.enter(next);
    }

    fn frame_header(&mut self, byte: u8) {
        self.number = self.number << 8 | u64::from(byte);
        self.number_bytes += 1;
        if self.number_bytes as usize == FRAME_HEADER_BYTES {
            let is_compressed = self.number >> 32 != 0;
            let end = self.offset + (self.number & u64::from(u32::MAX));
            if is_compressed || self.root == Message::Unknown {
                self.open.push((Message::Unknown, end));
                self.enter(State::Bytes(Content::Ignored, end));
            } else {
                self.open.push((self.root, end));
                self.enter(State::Tag);
            }
        }
    }

    fn enter(&mut self, state: State) {
        (self.state, self.number, self.number_bytes) = (state, 0, 0);
    }
}

impl Message {
    fn nested(self, field: u64) -> Option<Self> {
        Some(match (self, field) {
            (Self::EngineResponse, 1) => Self::StreamChunk,
            (Self::EngineResponse, 2) => Self::Complete,
            (Self::FrontendResponse, 1) => Self::PromptInfo,
            (Self::FrontendResponse, 2) => Self::SequenceOutput,
            (Self::SequenceOutput, 8) => Self::FinishInfo,
            _ => return None,
        })
    }

    fn content(self, field: u64) -> Content {
        match (self, field) {
            (Self::StreamChunk, 1) => Content::TokenIds,
            (Self::HttpBody, 2) => Content::Wrapped,
            _ => Content::Ignored,
        }
    }

    fn set_number(self, field: u64, number: u64, event: &mut Event) {
        let mut usage = event.usage.unwrap_or_default();
        match (self, field) {
            (Self::StreamChunk, 1) => return event.token_ids += 1,
            (Self::SequenceOutput, 1) => return event.index = number,
            (Self::SequenceOutput, 3) => return event.token_ids = number.min(MESSAGE_TOKENS_MAX),
            // An `EmbedResponse`. Its vector, in field 1, has been taken for a chunk.
            (Self::EngineResponse, 2) => {
                usage = super::Usage { prompt_tokens: Some(number), ..Default::default() };
                event.token_ids = 0;
            }
            (Self::StreamChunk, 2) | (Self::Complete, 3) | (Self::PromptInfo, 1) => {
                usage.prompt_tokens = Some(number);
            }
            (Self::StreamChunk, 3) | (Self::Complete, 4) | (Self::FinishInfo, 1) => {
                usage.completion_tokens = Some(number);
            }
            (Self::StreamChunk, 4) | (Self::Complete, 5) | (Self::FinishInfo, 9) => {
                usage.cached_tokens = Some(number);
            }
            _ => return,
        }
        event.usage = Some(usage);
    }
}
