//! A prompt's canonical text: the normalized bytes that are hashed to look it up in the prefix
//! index. It is never stored, only streamed from pieces (`TextPiece`): byte ranges of the request
//! body, each with a rule for converting it.
//!
//! Requests that can share an engine's prefix cache should have the same canonical prefix, as far
//! as their bodies show. So JSON escapes are decoded, and whitespace between JSON tokens is
//! dropped. For the APIs that llm-d-router parses, the bytes are the same as there, except that:
//!
//! - tools and other JSON values lose their whitespace and `\u` escapes, but keep their key order;
//! - an image, video, audio clip or embedded file becomes a digest of its URL or data, repeated to
//!   four bytes per token that an engine would need for it. The size of inline images and audio is
//!   read from their file headers;
//! - token ids are encoded as little-endian `u32`s;
//! - an Anthropic system prompt is preceded by its role, and a Responses request has the text of
//!   the equivalent chat;
//! - a tool call is its name followed by its arguments, without ids;
//! - chat template arguments come first, since they change the rendered prompt;
//! - invalid UTF-8 is kept, since engines reject such bodies anyway.

mod compact;
mod ids;
mod media;
pub(super) mod unescape;

use std::ops::ControlFlow;

use bytes::Bytes;

use self::{
    compact::Compactor,
    ids::{Ids, Varints},
    unescape::Unescaper,
};
use crate::{
    body::{ChunkReader, TextSink},
    json::{BodySpan, Token, TokenKind},
};

pub(super) use ids::token_id;
pub(super) use media::Medium;

/// Bytes of canonical text per token.
const TOKEN_BYTES: u64 = 4;

/// The most pieces of prompt text kept for one request, which limits their memory to 1.5 MiB.
///
/// A message has two pieces, its role and its text, and one more for each further content part. A
/// list of prompts has one per prompt. Pieces beyond the limit are dropped, so such a prompt
/// matches only by its prefix. A million tokens fit even in messages of 32 tokens.
pub const PIECES_MAX: usize = 65_536;

/// How a span of the body is converted to canonical text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PieceForm {
    /// The contents of a string without escapes.
    Text,
    /// The contents of a string with escapes.
    Escaped,
    Json,
    /// The contents of an array of token ids.
    Ids,
    /// A packed protobuf field of token ids.
    Varints,
    /// The URL or base64 data of an image, video or audio clip.
    Medium(Medium),
    /// A fixed text; the span is empty.
    Fixed(FixedText),
}

/// Constant strings that are inserted into the canonical text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FixedText {
    /// A placeholder for a role that is not known yet.
    Empty,
    /// The role of a top-level system prompt, which makes its text equal to a chat's.
    System,
    /// The role of a Responses `input` that is a plain string.
    User,
    /// This and the following variants label a chat template argument.
    ReasoningEffort,
    TemplateArguments,
    Documents,
}

impl FixedText {
    fn text(self) -> &'static str {
        match self {
            Self::Empty => "",
            Self::System => "system",
            Self::User => "user",
            Self::ReasoningEffort => "reasoning_effort",
            Self::TemplateArguments => "chat_template_kwargs",
            Self::Documents => "documents",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TextPiece {
    pub(super) form: PieceForm,
    pub(super) span: BodySpan,
}

impl TextPiece {
    pub(super) fn text(span: BodySpan, escaped: bool) -> Self {
        Self { form: if escaped { PieceForm::Escaped } else { PieceForm::Text }, span }
    }

    /// Returns the piece for `token`, if it is a non-empty string.
    #[inline]
    pub(super) fn from_string(token: Token) -> Option<Self> {
        let TokenKind::String { escaped } = token.kind else { return None };
        (!token.span.is_empty()).then(|| Self::text(token.span, escaped))
    }

    pub(super) fn json(span: BodySpan) -> Self {
        Self { form: PieceForm::Json, span }
    }

    pub(super) fn medium(medium: Medium, span: BodySpan) -> Self {
        Self { form: PieceForm::Medium(medium), span }
    }

    pub(super) fn fixed(fixed: FixedText) -> Self {
        Self { form: PieceForm::Fixed(fixed), span: BodySpan::default() }
    }

    fn is_text(&self) -> bool {
        match self.form {
            PieceForm::Text | PieceForm::Escaped | PieceForm::Json | PieceForm::Fixed(_) => true,
            PieceForm::Ids | PieceForm::Varints | PieceForm::Medium(_) => false,
        }
    }

    /// Estimates the length of the piece's canonical text.
    fn bytes(&self) -> u64 {
        match self.form {
            PieceForm::Text | PieceForm::Escaped | PieceForm::Json => self.span.len(),
            // An id of a large vocabulary has five or six digits, and a comma.
            PieceForm::Ids => self.span.len().div_ceil(6) * TOKEN_BYTES,
            // A varint takes two bytes for the lowest ids, and three for the rest.
            PieceForm::Varints => self.span.len().div_ceil(3) * TOKEN_BYTES,
            PieceForm::Medium(medium) => medium.tokens() * TOKEN_BYTES,
            PieceForm::Fixed(fixed) => fixed.text().len() as u64,
        }
    }

    fn read(&self, body: &mut ChunkReader<'_>, sink: &mut impl TextSink) -> ControlFlow<()> {
        match self.form {
            PieceForm::Text => body.read(self.span, sink),
            PieceForm::Escaped => {
                let mut text = Unescaper::default();
                body.read(self.span, |raw| text.feed(raw, sink))?;
                text.finish(sink)
            }
            PieceForm::Json => {
                let mut json = Compactor::default();
                body.read(self.span, |raw| json.feed(raw, sink))
            }
            PieceForm::Ids => {
                let mut ids = Ids::default();
                body.read(self.span, |raw| ids.feed(raw, sink))?;
                ids.finish(sink)
            }
            PieceForm::Varints => {
                let mut ids = Varints::default();
                body.read(self.span, |raw| ids.feed(raw, sink))?;
                ids.finish(sink)
            }
            PieceForm::Medium(medium) => medium.read(body, self.span, sink),
            PieceForm::Fixed(fixed) => sink(fixed.text().as_bytes()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceSource {
    /// The index of the prompt within the request.
    pub prompt: usize,
    /// Whether the piece is text that the engine tokenizes. Otherwise it has four bytes per token.
    pub is_text: bool,
}

/// The prompts of a request, as spans of its body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prompts {
    pub(super) pieces: Vec<TextPiece>,
    /// Whether each piece is a prompt of its own, as in a batch. Otherwise they form one prompt.
    pub(super) is_batch: bool,
    /// The bytes by which `\u` escapes make the pieces longer than their text.
    pub(super) escape_bytes: u64,
}

impl Prompts {
    /// The number of prompts: each string or token-id list of a list is one.
    pub fn count(&self) -> usize {
        if self.is_batch { self.pieces.len() } else { usize::from(!self.pieces.is_empty()) }
    }

    /// Puts the first of `media` before the text and the rest after it. Their true positions are
    /// unknown, and this way a conversation that gains an image keeps its prefix.
    pub(super) fn add_media(&mut self, media: impl IntoIterator<Item = TextPiece>) {
        let mut media = media.into_iter();
        if let Some(first) = media.next() {
            self.pieces.insert(0, first);
            self.pieces.extend(media);
        }
    }

    /// Estimates the tokens of each image and audio clip from its file header.
    pub(super) fn measure_media(&mut self, chunks: &[Bytes]) {
        let mut body = ChunkReader::new(chunks);
        for piece in &mut self.pieces {
            let PieceForm::Medium(medium) = &mut piece.form else { continue };
            match medium {
                Medium::Image { tokens } => {
                    *tokens = media::image_tokens(&mut body, piece.span).unwrap_or(*tokens);
                }
                Medium::Audio { tokens } => {
                    *tokens = media::audio_tokens(&mut body, piece.span).unwrap_or(*tokens);
                }
                Medium::Video => {}
            }
        }
    }

    /// Measures the pieces with their `\u` escapes decoded. Python's `json` module writes all
    /// non-ASCII text that way, which makes it up to three times as long.
    pub(super) fn measure_escapes(&mut self, chunks: &[Bytes]) {
        let mut body = ChunkReader::new(chunks);
        for piece in &self.pieces {
            let mut text = if piece.form == PieceForm::Escaped {
                Compactor::in_string()
            } else if piece.form == PieceForm::Json {
                Compactor::default()
            } else {
                continue;
            };
            let mut bytes = 0;
            let mut count = |part: &[u8]| {
                bytes += part.len() as u64;
                ControlFlow::Continue(())
            };
            let _ = body.read(piece.span, |raw| text.feed(raw, &mut count));
            self.escape_bytes += piece.span.len().saturating_sub(bytes);
        }
    }

    /// The bytes of the body that only encode the prompts' text, and are no part of it.
    pub fn escape_bytes(&self) -> u64 {
        self.escape_bytes
    }

    pub fn has_media(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece.form, PieceForm::Medium(_)))
    }

    /// The length of all prompts in tokens, estimated from their text.
    pub fn tokens(&self) -> u32 {
        let bytes: u64 = self.pieces.iter().map(TextPiece::bytes).sum();
        u32::try_from(bytes.saturating_sub(self.escape_bytes).div_ceil(TOKEN_BYTES))
            .unwrap_or(u32::MAX)
    }

    /// Streams the canonical text to `sink`, in order and in pieces of any size. `chunks` must be
    /// the ones that were fed to the scanner. If `sink` breaks, the rest of the current prompt is
    /// skipped. An empty prompt has no pieces.
    ///
    /// This does not allocate, and copies only for escapes, whitespace and token ids.
    pub fn read(
        &self,
        chunks: &[Bytes],
        mut sink: impl FnMut(PieceSource, &[u8]) -> ControlFlow<()>,
    ) {
        let mut body = ChunkReader::new(chunks);
        for (number, piece) in self.pieces.iter().enumerate() {
            let prompt = if self.is_batch { number } else { 0 };
            let source = PieceSource { prompt, is_text: piece.is_text() };
            let flow = piece.read(&mut body, &mut |bytes| sink(source, bytes));
            if flow.is_break() && !self.is_batch {
                break;
            }
        }
    }
}
