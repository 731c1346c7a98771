//! The model that a body names, and the same body with another.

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
    pub(super) place: Option<ModelPlace>,
}

/// Where a body names its model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ModelPlace {
    /// The whole value of the last `model` key, quotes included, whatever its type.
    Value(BodySpan),
    /// The same in a body that may not be UTF-8.
    Encoded(BodySpan, Charset),
    /// Nowhere. This is the offset at which a `model` key can be inserted: right after the opening brace.
    Members(u64),
    /// The text of a form's field.
    Field(BodySpan),
}

impl Model {
    /// The same body with another `model`: only the value is replaced, and the memory of `chunks`
    /// is shared. `None` if the body has no place for one.
    pub fn rewrite(&self, chunks: &[Bytes], model: &str) -> Option<Vec<Bytes>> {
        let quoted = || serde_json::Value::from(model).to_string();
        let (cut, written): (_, Bytes) = match self.place? {
            ModelPlace::Value(value) => (value, quoted().into()),
            ModelPlace::Encoded(value, charset) => (value, charset.encode(quoted())),
            ModelPlace::Members(at) => {
                let comma = if is_end_of_object(chunks, at) { "" } else { "," };
                (BodySpan { start: at, end: at }, format!("\"model\":{}{comma}", quoted()).into())
            }
            ModelPlace::Field(text) => (text, model.to_owned().into()),
        };
        let mut written = Some(written);
        let mut rewritten = Vec::with_capacity(chunks.len() + 2);
        let mut base = 0;
        for chunk in chunks {
            let offset = |at: u64| clamp(at.saturating_sub(base), chunk.len());
            let (before, after) = (offset(cut.start), offset(cut.end));
            base += chunk.len() as u64;
            rewritten.push(chunk.slice(..before));
            if cut.start <= base {
                rewritten.extend(written.take());
            }
            rewritten.push(chunk.slice(after..));
        }
        rewritten.retain(|chunk| !chunk.is_empty());
        Some(rewritten)
    }
}

/// Whether the object of which the byte at `at` is a part has nothing more.
fn is_end_of_object(chunks: &[Bytes], at: u64) -> bool {
    let mut next = None;
    let _ = ChunkReader::new(chunks).read(BodySpan { start: at, end: u64::MAX }, |bytes| {
        next = bytes.iter().find(|byte| !byte.is_ascii_whitespace()).copied();
        if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    next == Some(b'}')
}
