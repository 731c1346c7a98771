//! The fields that partition an engine's prefix cache: requests that differ in any of them share no
//! cached blocks, even if their prompts are equal.

use bytes::Bytes;

use crate::{body::ChunkReader, json::BodySpan, names::Name, request::decode};

/// The fields in the order in which they are hashed, each with the character that precedes its value.
const FIELDS: [(Name, char); 5] = [
    (Name::CacheSalt, '\u{1}'),
    (Name::ExtraKey, '\u{1}'),
    (Name::AdapterPath, '\0'),
    (Name::Adapters, '\u{2}'),
    (Name::ChatTemplate, '\u{3}'),
];

/// The span of each field's JSON value, with its quotes or brackets.
#[derive(Debug, Default)]
pub(super) struct CachePartition([Option<BodySpan>; FIELDS.len()]);

impl CachePartition {
    pub(super) fn depends_on(name: Name) -> bool {
        FIELDS.iter().any(|&(field, _)| field == name)
    }

    pub(super) fn set(&mut self, name: Name, span: Option<BodySpan>) {
        if let Some((_, value)) = FIELDS.iter().zip(&mut self.0).find(|(field, _)| field.0 == name)
        {
            *value = span;
        }
    }

    /// The text that identifies the partition; empty for the one that all other requests share.
    ///
    /// A salt or an extra key by itself is the whole text, as in the hashes of released versions.
    /// A list, which has a value for each prompt of a batch, counts as one value.
    pub(super) fn salt(&self, chunks: &[Bytes]) -> String {
        let mut salt = String::new();
        for ((name, separator), span) in FIELDS.into_iter().zip(self.0) {
            let value = span.map(|span| text(span, chunks)).unwrap_or_default();
            let is_bare = salt.is_empty() && matches!(name, Name::CacheSalt | Name::ExtraKey);
            if !value.is_empty() && !is_bare {
                salt.push(separator);
            }
            salt.push_str(&value);
        }
        salt
    }
}

/// The contents of a string, or the JSON of any other value.
fn text(value: BodySpan, chunks: &[Bytes]) -> String {
    let mut body = ChunkReader::new(chunks);
    if body.copy(value.first(1)) == b"\"" {
        return decode(chunks, Some(BodySpan { start: value.start + 1, end: value.end - 1 }));
    }
    String::from_utf8_lossy(&body.copy(value)).into_owned()
}
