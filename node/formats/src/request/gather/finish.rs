//! Validates a completely parsed body and assembles its [`ScannedRequest`]. `FieldCollector`, the
//! parser in the parent module, has collected the prompt as pieces: byte ranges (spans) of the
//! body. This puts them in the order of the canonical text, which is hashed for prefix matching.

use std::ops::ControlFlow;

use bytes::Bytes;
use smallvec::SmallVec;

use super::{FieldCollector, JsonContainer, Root};
use crate::{
    PIECES_MAX, Prompts,
    body::ChunkReader,
    canonical::{FixedText, Medium, TextPiece},
    json::BodySpan,
    request::{BodyError, Model, ScannedRequest, UnparsedReason, decode, model::ModelLocation},
};

/// How much of an out-of-range number an error message quotes.
const LITERAL_BYTES_MAX: u64 = 1024;

/// The prefix of a long string that is checked for base64. Prose has a space within it.
const BASE64_CHECKED_BYTES: u64 = 64;

/// The start of a block that Claude Code adds for billing. The block differs in each request, and
/// engines leave it out of the prompt.
const BILLING_HEADER: &[u8] = b"x-anthropic-billing-header";

/// The pieces that precede the messages in the canonical text.
type Preamble = SmallVec<[TextPiece; 8]>;

impl FieldCollector {
    /// Finishes a body that is valid JSON.
    pub(crate) fn finish(mut self, chunks: &[Bytes]) -> Result<ScannedRequest, BodyError> {
        if self.containers.contains(&JsonContainer::Message) {
            // The body was truncated within a message.
            self.end_message();
        }
        let fields_start = match self.root {
            Some(Root::Object { fields_start }) => fields_start,
            Some(Root::Null) | None => return Err(BodyError::Payload { api: self.api }),
            Some(Root::Other { found }) => return Err(BodyError::NotAnObject { found }),
        };
        if let Some(span) = self.too_large {
            let literal = ChunkReader::new(chunks).copy(span.first(LITERAL_BYTES_MAX));
            let literal = String::from_utf8_lossy(&literal).into_owned();
            return Err(BodyError::NumberTooLarge { literal });
        }
        if self.api.missing_prompt_error().is_some() && (self.is_mistyped || !self.has_payload()) {
            return Err(BodyError::Payload { api: self.api });
        }
        if self.is_mistyped {
            self.pieces.clear();
        }
        if !self.prompt.is_batch {
            self.prepend_preamble(chunks);
        }
        let mut prompts =
            Prompts { pieces: self.pieces.kept, is_batch: self.prompt.is_batch, escape_bytes: 0 };
        if !prompts.is_batch {
            prompts.add_media(self.media.kept);
            prompts.pieces.truncate(PIECES_MAX);
        }
        prompts.measure_media(chunks);
        let location =
            self.model_value.map_or(ModelLocation::Missing(fields_start), ModelLocation::Value);
        Ok(ScannedRequest {
            api: self.api,
            model: Model { name: decode(chunks, self.model), location: Some(location) },
            stream: self.stream,
            include_usage: self.include_usage,
            stream_options: self
                .stream_options
                .or(Some(BodySpan { start: fields_start, end: fields_start })),
            cache_salt: self.partition.salt(chunks),
            previous_response: decode(chunks, self.prompt.previous_response),
            unparsed: (self.api.has_prompt() && prompts.count() == 0)
                .then_some(UnparsedReason::Prompt),
            prompts,
        })
    }

    /// The spans of the model's name and of its whole JSON value, if `model` has been parsed.
    pub(crate) fn named_model(&self) -> Option<(Option<BodySpan>, BodySpan)> {
        Some((self.model, self.model_value?))
    }

    /// Whether the body has the input that its API requires.
    fn has_payload(&self) -> bool {
        self.prompt.is_present || self.prompt.has_embeds || self.chat.messages > 0
    }

    /// Prepends the template arguments, the tools or query (`preface`), the items or documents
    /// (`input`) and the system prompt, wherever they were in the body.
    fn prepend_preamble(&mut self, chunks: &[Bytes]) {
        let mut preamble = Preamble::new();
        self.template.sort_unstable_by_key(|(label, _)| *label);
        for &(label, span) in &self.template {
            preamble.push(TextPiece::fixed(label));
            self.push_json(span, chunks, &mut preamble);
        }
        for span in [self.preface, self.input].into_iter().flatten() {
            self.push_json(span, chunks, &mut preamble);
        }
        let blocks = &mut self.system.pieces.kept;
        if self.system.has_blocks {
            blocks.retain(|block| !starts_with(block.span, BILLING_HEADER, chunks));
        }
        if !blocks.is_empty() {
            preamble.push(TextPiece::fixed(FixedText::System));
            preamble.extend(blocks.iter().copied());
        }
        if !preamble.is_empty() {
            self.pieces.kept.splice(0..0, preamble);
        }
    }

    /// Adds a JSON value. Embedded files are replaced by image placeholders, since their megabytes
    /// of base64 are not tokenized as text.
    fn push_json(&self, value: BodySpan, chunks: &[Bytes], preamble: &mut Preamble) {
        let mut start = value.start;
        let within = |text: &&BodySpan| value.start < text.start && text.end < value.end;
        for &text in self.long_strings.iter().filter(within) {
            if is_base64(text, chunks) {
                preamble.push(TextPiece::json(BodySpan { start, end: text.start - 1 }));
                preamble.push(TextPiece::medium(Medium::IMAGE, text));
                start = text.end + 1;
            }
        }
        preamble.push(TextPiece::json(BodySpan { start, end: value.end }));
    }
}

fn starts_with(span: BodySpan, start: &[u8], chunks: &[Bytes]) -> bool {
    let mut rest = start;
    let _ = ChunkReader::new(chunks).read(span, |raw| {
        let common = rest.iter().zip(raw).take_while(|(expected, found)| expected == found).count();
        let is_same = common == rest.len().min(raw.len());
        rest = rest.get(common..).unwrap_or_default();
        if is_same && !rest.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    rest.is_empty()
}

/// Whether a long string is a data URL, or base64.
fn is_base64(text: BodySpan, chunks: &[Bytes]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=-_:;,.".contains(byte);
    let read = ChunkReader::new(chunks).read(text.first(BASE64_CHECKED_BYTES), |raw| {
        if raw.iter().all(is_allowed) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    read.is_continue()
}
