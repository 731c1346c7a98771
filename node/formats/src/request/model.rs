//! The model that a request names, and model rewriting.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::charset::Charset;
use crate::{
    body::{ChunkReader, clamp},
    json::BodySpan,
};

/// The requested model and its position in the body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    /// Empty if the body names none.
    pub name: String,
    pub(super) location: Option<ModelLocation>,
}

/// Where a body names its model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ModelLocation {
    /// The whole value of the last `model` key, quotes included, whatever its type.
    Value(BodySpan),
    /// Like `Value`, in a body that may not be UTF-8.
    Encoded(BodySpan, Charset),
    /// The body has no `model`. It can be inserted at this offset, right after the opening brace.
    Missing(u64),
    /// The value of a form field.
    Field(BodySpan),
}

impl Model {
    /// Returns the body with its model replaced by `model`, sharing the memory of `chunks`. Returns
    /// `None` if the format does not allow that.
    pub fn rewrite(&self, chunks: &[Bytes], model: &str) -> Option<Vec<Bytes>> {
        let quoted = || serde_json::Value::from(model).to_string();
        let (replaced, replacement): (_, Bytes) = match self.location? {
            ModelLocation::Value(value) => (value, quoted().into()),
            ModelLocation::Encoded(value, charset) => (value, charset.encode(quoted())),
            ModelLocation::Missing(at) => {
                let comma = if is_end_of_object(chunks, at) { "" } else { "," };
                (BodySpan { start: at, end: at }, format!("\"model\":{}{comma}", quoted()).into())
            }
            ModelLocation::Field(text) => (text, model.to_owned().into()),
        };
        Some(splice(chunks, replaced, replacement))
    }

    /// Whether the model is, or would be inserted, before `offset`.
    pub(super) fn starts_before(&self, offset: u64) -> bool {
        use ModelLocation::{Encoded, Field, Missing, Value};
        match self.location {
            Some(Value(span) | Encoded(span, _) | Field(span)) => span.start < offset,
            Some(Missing(at)) => at < offset,
            None => false,
        }
    }
}

/// Returns the body with `replacement` in place of a span, sharing the memory of `chunks`.
pub(super) fn splice(chunks: &[Bytes], replaced: BodySpan, replacement: Bytes) -> Vec<Bytes> {
    let mut replacement = Some(replacement);
    let mut rewritten = Vec::with_capacity(chunks.len() + 2);
    let mut chunk_start = 0;
    for chunk in chunks {
        let offset = |at: u64| clamp(at.saturating_sub(chunk_start), chunk.len());
        let (before, after) = (offset(replaced.start), offset(replaced.end));
        chunk_start += chunk.len() as u64;
        rewritten.push(chunk.slice(..before));
        if replaced.start <= chunk_start {
            rewritten.extend(replacement.take());
        }
        rewritten.push(chunk.slice(after..));
    }
    rewritten.retain(|chunk| !chunk.is_empty());
    rewritten
}

/// Whether the next non-whitespace byte from `at` closes the object.
fn is_end_of_object(chunks: &[Bytes], at: u64) -> bool {
    let mut next = None;
    let _ = ChunkReader::new(chunks).read(BodySpan { start: at, end: u64::MAX }, |bytes| {
        next = bytes.iter().find(|byte| !byte.is_ascii_whitespace()).copied();
        if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    next == Some(b'}')
}
