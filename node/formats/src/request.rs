//! The streaming parser for request bodies. `Lexer` splits the JSON into tokens, and
//! `FieldCollector` records the byte ranges (spans) of the model, the prompt and the other fields
//! that a pick needs.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "keys and values without a meaning in their context are skipped"
)]

mod body_encoding;
mod charset;
mod form;
mod gather;
mod grpc;
mod model;
mod rewrite;

use std::ops::ControlFlow;

use bytes::Bytes;

use self::{charset::Charset, form::MultipartForm, gather::FieldCollector, model::ModelLocation};
use crate::{
    Api, Prompts,
    body::ChunkReader,
    canonical::unescape::Unescaper,
    json::{BodySpan, JsonNumber, Lexer, SyntaxError, TokenKind},
};

pub use {body_encoding::BodyEncoding, model::Model};

/// How much of a non-UTF-8 body is searched for its model. The search blocks the thread.
const SEARCHED_BYTES_MAX: usize = 2 << 20;

/// The parts of a request's body that a pick needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScannedRequest {
    pub api: Api,
    pub model: Model,
    /// `"stream": true`
    pub stream: bool,
    /// `"stream_options": {"include_usage": true}`
    pub include_usage: bool,
    /// The value of `stream_options`, or the empty span at which it can be inserted.
    stream_options: Option<BodySpan>,
    /// Separates the prefix caches of different users and adapters. Empty if the body has none.
    pub cache_salt: String,
    /// The `previous_response_id`. Empty if the body has none.
    pub previous_response: String,
    pub prompts: Prompts,
    /// Why no prompt was found, although the request may have one.
    pub unparsed: Option<UnparsedReason>,
}

/// Why the prompt of a possibly valid request was not parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnparsedReason {
    /// The path belongs to no known API.
    Path,
    /// The body is compressed or is not UTF-8.
    Encoding,
    /// The body is malformed for its API.
    Syntax,
    /// The body has neither text nor token ids in its API's prompt field.
    Prompt,
}

/// Parses one request body from chunks that may be split anywhere.
///
/// Its memory does not grow with the body: it keeps at most [`super::PIECES_MAX`] spans, and one
/// bit per level of nesting. If a key is repeated, the last value wins.
#[derive(Debug)]
pub struct Scanner {
    declared: BodyEncoding,
    /// Whether the body is parsed as JSON while it arrives. Other bodies are parsed at the end.
    is_json: bool,
    lexer: Lexer,
    gatherer: FieldCollector,
    syntax_error: Option<SyntaxError>,
    is_truncated: bool,
}

impl Scanner {
    pub fn new(api: Api) -> Self {
        Self::with_encoding(api, BodyEncoding::Json)
    }

    /// Creates a scanner for a body whose encoding the request's headers have `declared`.
    pub fn with_encoding(api: Api, declared: BodyEncoding) -> Self {
        let is_json = api != Api::Passthrough
            && !api.is_grpc()
            && matches!(declared, BodyEncoding::Json | BodyEncoding::Other);
        let (lexer, gatherer) = (Lexer::default(), FieldCollector::new(api));
        Self { declared, is_json, lexer, gatherer, syntax_error: None, is_truncated: false }
    }

    /// Parses the next chunk. The caller must keep the chunk, since the result refers to it.
    pub fn feed(&mut self, chunk: &[u8]) {
        if self.syntax_error.is_some() || !self.is_json {
            return;
        }
        let mut at = 0;
        loop {
            match self.lexer.next(chunk, &mut at) {
                Ok(Some(token)) => {
                    self.gatherer.push(token, || self.lexer.short_bytes(chunk, token));
                    let is_integer =
                        matches!(token.kind, TokenKind::Number(JsonNumber::Integer(_)));
                    if is_integer && self.gatherer.skips_integers() {
                        self.lexer.skip_integers(chunk, &mut at);
                    }
                }
                Ok(None) => return,
                Err(syntax_error) => {
                    self.syntax_error = Some(syntax_error);
                    return;
                }
            }
        }
    }

    /// Marks the body as truncated: more may follow, but the picker will not see it.
    pub fn mark_truncated(&mut self) {
        self.is_truncated = true;
    }

    /// Finishes parsing the body in `chunks`. Fails only if no server would accept it.
    pub fn finish(self, chunks: &[Bytes]) -> Result<ScannedRequest, BodyError> {
        let api = self.gatherer.api();
        let unparsed =
            |unparsed| ScannedRequest { api, unparsed: Some(unparsed), ..Default::default() };
        if !self.is_json {
            return Ok(match self.declared {
                BodyEncoding::Encoded => {
                    let model = model_in_any_charset(api, chunks).unwrap_or_default();
                    ScannedRequest { model, ..unparsed(UnparsedReason::Encoding) }
                }
                BodyEncoding::Form { boundary } if api == Api::Transcription => {
                    let MultipartForm { model, stream } = MultipartForm::read(&boundary, chunks);
                    ScannedRequest { api, model, stream, ..Default::default() }
                }
                _ if let Some(request) = grpc::read(api, chunks) => request,
                _ if api == Api::Passthrough => unparsed(UnparsedReason::Path),
                _ => unparsed(UnparsedReason::Syntax),
            });
        }
        if Charset::detect(chunks) != (Charset::Utf8, 0) {
            let model = model_in_any_charset(api, chunks).unwrap_or_default();
            return Ok(ScannedRequest { model, ..unparsed(UnparsedReason::Syntax) });
        }
        // With another content type, the server may understand a body that this parser does not.
        let is_other = self.declared == BodyEncoding::Other;
        let may_have_prompt = self.is_truncated || api.missing_prompt_error().is_none();
        // Even if the rest is malformed, a model that was parsed before the error still counts.
        let named = self.gatherer.named_model();
        let unparsed = |reason| {
            let Some((name, value)) = named else { return unparsed(reason) };
            let model =
                Model { name: decode(chunks, name), location: Some(ModelLocation::Value(value)) };
            ScannedRequest { model, ..unparsed(reason) }
        };
        match self.read_json(chunks) {
            Err(BodyError::Payload { .. }) if may_have_prompt => {
                Ok(unparsed(UnparsedReason::Prompt))
            }
            Err(error @ BodyError::Payload { .. }) => Err(error),
            Err(_) if is_other || api.missing_prompt_error().is_none() => {
                Ok(unparsed(UnparsedReason::Syntax))
            }
            result => result,
        }
    }

    fn read_json(mut self, chunks: &[Bytes]) -> Result<ScannedRequest, BodyError> {
        if let Some(syntax_error) = self.syntax_error {
            return Err(BodyError::Syntax(syntax_error));
        }
        let last = match self.lexer.unterminated_string() {
            Some(string) if self.is_truncated => Ok(Some(string)),
            _ => self.lexer.finish(),
        };
        match last {
            Ok(Some(token)) => self.gatherer.push(token, || None),
            Err(SyntaxError::UnexpectedEnd) if self.is_truncated => {}
            last => drop(last.map_err(BodyError::Syntax)?),
        }
        let mut request = self.gatherer.finish(chunks)?;
        if self.lexer.has_unicode_escapes() {
            request.prompts.measure_escapes(chunks);
        }
        Ok(request)
    }
}

/// Finds the model in a JSON body whose prompt is not parsed because of its charset.
fn model_in_any_charset(api: Api, chunks: &[Bytes]) -> Option<Model> {
    let (charset, bom_bytes) = Charset::detect(chunks);
    let bytes = chunks.iter().flatten().copied().take(SEARCHED_BYTES_MAX).skip(bom_bytes.into());
    // JSON's syntax is ASCII. Narrowing each code unit to a byte keeps offsets proportional.
    let mut narrow = charset.units(bytes).map(|unit| u8::try_from(unit).unwrap_or(b'?'));
    let mut scanner = Scanner::new(api);
    while scanner.is_json && scanner.syntax_error.is_none() {
        let piece: Vec<u8> = narrow.by_ref().take(4 << 10).collect();
        if piece.is_empty() {
            break;
        }
        scanner.feed(&piece);
    }
    let (name, value) = scanner.gatherer.named_model()?;
    let offset = |units: u64| u64::from(bom_bytes) + units * charset.unit_bytes();
    let in_body = |span: BodySpan| BodySpan { start: offset(span.start), end: offset(span.end) };
    let encoded = ChunkReader::new(chunks).copy(in_body(name?));
    let text = [Bytes::from(charset.decode(encoded))];
    let name = decode(&text, Some(BodySpan { start: 0, end: u64::MAX }));
    Some(Model { name, location: Some(ModelLocation::Encoded(in_body(value), charset)) })
}

/// Decodes the JSON string at `span` as Go does. Empty if there is no span.
fn decode(chunks: &[Bytes], span: Option<BodySpan>) -> String {
    let Some(span) = span else { return String::new() };
    let mut bytes = Vec::new();
    let mut sink = |piece: &[u8]| {
        bytes.extend_from_slice(piece);
        ControlFlow::Continue(())
    };
    let mut text = Unescaper::default();
    let _ = ChunkReader::new(chunks).read(span, |raw| text.feed(raw, &mut sink));
    let _ = text.finish(&mut sink);
    let mut decoded = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        decoded.push_str(chunk.valid());
        // Go emits one U+FFFD per invalid byte, whereas Rust emits one per invalid sequence.
        decoded.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    decoded
}

/// Why a body was rejected, in llm-d-router's words. The status is always 400 (`BadRequest`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("error unmarshaling request bodyMap: {_0}")]
    Syntax(SyntaxError),
    #[error(
        "error unmarshaling request bodyMap: json: cannot unmarshal {found} into Go value of type \
         map[string]interface {{}}"
    )]
    NotAnObject { found: &'static str },
    /// A number beyond the range of an `f64`. Long literals are truncated.
    #[error(
        "error unmarshaling request bodyMap: json: cannot unmarshal number {literal} into Go value \
         of type float64"
    )]
    NumberTooLarge { literal: String },
    /// The JSON is valid, but the prompt is missing or has the wrong type.
    #[error("{}", api.missing_prompt_error().unwrap_or_default())]
    Payload { api: Api },
}

#[cfg(test)]
mod tests;
