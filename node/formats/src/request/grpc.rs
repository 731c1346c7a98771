//! Reads requests of gRPC without decoding them whole. Each reader returns `None` for a message that
//! is compressed, or is not one of its service.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Model, ScannedRequest, Scanner, Unread};
use crate::{
    Api, Prompts,
    body::ChunkReader,
    canonical::{Medium, PieceForm, TextPiece},
    json::BodySpan,
    protobuf::{ProtobufMessage, Value},
};

/// What a pick needs of such a request.
#[derive(Debug, Default)]
pub(super) struct GrpcRequest {
    pub(super) pieces: Vec<TextPiece>,
    pub(super) stream: bool,
}

/// Reads the requests of vLLM's gRPC service, `Generate` and `Embed`, without decoding them whole.
///
/// ```text
/// GenerateRequest { tokenized: 2, text: 3, stream: 5, mm_inputs: 7 }
/// EmbedRequest    { tokenized: 2 }
/// TokenizedInput  { input_ids: 2 }
/// MultimodalInputs { mm_hashes: 6 }
/// ```
pub(super) fn read_engine(chunks: &[Bytes]) -> Option<GrpcRequest> {
    let mut message = ProtobufMessage::framed(chunks)?;
    let mut request = GrpcRequest::default();
    let (mut tokenized, mut media) = (None, None);
    message.fields(|number, value| match (number, value) {
        (2, Value::Bytes(span)) => tokenized = Some(span),
        (3, Value::Bytes(span)) => request.pieces.push(TextPiece { form: PieceForm::Text, span }),
        (5, Value::Number(stream)) => request.stream = stream != 0,
        (7, Value::Bytes(span)) => media = Some(span),
        _ => {}
    })?;
    let pieces = |within: Option<BodySpan>, wanted, form| {
        let (mut found, Some(within)) = (Vec::new(), within) else { return Some(Vec::new()) };
        ProtobufMessage::new(chunks, within.start, within.end).fields(|number, value| {
            if let (true, Value::Bytes(span)) = (number == wanted, value) {
                found.push(TextPiece { form, span });
            }
        })?;
        Some(found)
    };
    let mut media = pieces(media, 6, PieceForm::Text)?.into_iter();
    request.pieces.extend(pieces(tokenized, 2, PieceForm::Varints)?);
    // Each image is the same id among the others. The first is put in front of them and the rest behind, so that a
    // conversation that gains an image goes on as it began.
    if let Some(first) = media.next() {
        request.pieces.insert(0, first);
        request.pieces.extend(media);
    }
    Some(request)
}

/// Longer names are none that a server has.
const NAME_BYTES_MAX: u64 = 4096;

/// Reads the requests of the gRPC service of vLLM's frontend, `Generate` and `GenerateStream`.
///
/// ```text
/// GenerateRequest   { model: 2, text: 3, token_ids: 4, kv: 10, media: 14, lora_name: 15 }
/// TokenIds          { ids: 1 }
/// KVCacheParameters { cache_salt: 2 }
/// MediaItem         { url: 2, data_uri: 3, raw_bytes: 4, features: 7 }
/// PreprocessedMediaFeatures { identifier: 2 }
/// ```
pub(super) fn read_frontend(chunks: &[Bytes]) -> Option<ScannedRequest> {
    let (mut model, mut adapter, mut salt) = (None, None, None);
    let (mut pieces, mut media) = (Vec::new(), Vec::new());
    let mut message = ProtobufMessage::framed(chunks)?;
    message.fields(|number, value| {
        let Value::Bytes(span) = value else { return };
        match number {
            2 => model = Some(span),
            3 => pieces.push(TextPiece { form: PieceForm::Text, span }),
            4 => pieces.extend(
                field(chunks, span, 1).map(|span| TextPiece { form: PieceForm::Varints, span }),
            ),
            10 => salt = field(chunks, span, 2),
            14 => media.push(span),
            15 => adapter = Some(span).filter(|span| !span.is_empty()),
            _ => {}
        }
    })?;
    let mut media = media.into_iter().filter_map(|item| medium(chunks, item));
    // As in the other service: a conversation that gains an image goes on as it began.
    if let Some(first) = media.next() {
        pieces.insert(0, first);
        pieces.extend(media);
    }
    let text = |span: Option<BodySpan>| span.map(|span| text(chunks, span)).unwrap_or_default();
    Some(ScannedRequest {
        api: Api::VllmInference,
        // An adapter is served under a name of its own. The lengths in front do not allow another one.
        model: Model { name: text(adapter.or(model)), place: None },
        cache_salt: text(salt),
        unread: pieces.is_empty().then_some(Unread::Prompt),
        prompts: Prompts { pieces, each: false },
        ..Default::default()
    })
}

/// An image, video or audio, by its address, its data, or the name that it was given.
fn medium(chunks: &[Bytes], item: BodySpan) -> Option<TextPiece> {
    let source = [2, 3, 4].into_iter().find_map(|number| field(chunks, item, number));
    let named = || field(chunks, field(chunks, item, 7)?, 2);
    source.or_else(named).map(|span| TextPiece::medium(Medium::IMAGE, span))
}

/// The last field of bytes with this number, of the message at `within`.
fn field(chunks: &[Bytes], within: BodySpan, wanted: u64) -> Option<BodySpan> {
    let mut found = None;
    ProtobufMessage::new(chunks, within.start, within.end).fields(|number, value| {
        if number == wanted {
            found = value.bytes().or(found);
        }
    })?;
    found
}

fn text(chunks: &[Bytes], span: BodySpan) -> String {
    let span = BodySpan { end: span.end.min(span.start + NAME_BYTES_MAX), ..span };
    let mut bytes = Vec::new();
    let _ = ChunkReader::new(chunks).read(span, |raw| {
        bytes.extend_from_slice(raw);
        ControlFlow::Continue(())
    });
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reads the requests of Vertex AI's gRPC service, which carry the JSON of one of OpenAI's APIs.
///
/// ```text
/// ChatCompletionsRequest, RawPredictRequest, StreamRawPredictRequest { http_body: 2 }
/// HttpBody { data: 2 }
/// ```
pub(super) fn read_vertex(inner: Api, chunks: &[Bytes]) -> Option<ScannedRequest> {
    let http_body = bytes_field(&mut ProtobufMessage::framed(chunks)?, 2)?;
    let data = ProtobufMessage::new(chunks, http_body.start, http_body.end);
    let data = bytes_field(&mut { data }, 2)?;
    let json = within(chunks, data);
    let mut scanner = Scanner::new(inner);
    for chunk in &json {
        scanner.feed(chunk);
    }
    let mut request = scanner.finish(&json).ok()?;
    for piece in &mut request.prompts.pieces {
        piece.span.start += data.start;
        piece.span.end += data.start;
    }
    // The lengths in front of the JSON do not allow another name.
    let model = Model { name: request.model.name, place: None };
    Some(ScannedRequest { model, ..request })
}

/// The last field of bytes with this number.
fn bytes_field(message: &mut ProtobufMessage<'_>, wanted: u64) -> Option<BodySpan> {
    let mut found = None;
    message.fields(|number, value| {
        if let (true, Some(span)) = (number == wanted, value.bytes()) {
            found = Some(span);
        }
    })?;
    found
}

/// The part of a body at `span`, without copying it.
fn within(chunks: &[Bytes], span: BodySpan) -> Vec<Bytes> {
    let mut start = 0;
    let parts = chunks.iter().map(|chunk| {
        let length = chunk.len() as u64;
        let place = |at: u64| usize::try_from(at.clamp(start, start + length) - start);
        let part = (place(span.start).unwrap_or(0), place(span.end).unwrap_or(0));
        start += length;
        chunk.slice(part.0..part.1)
    });
    parts.filter(|part| !part.is_empty()).collect()
}
