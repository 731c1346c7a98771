//! Collects a response's generated text, as it will be hashed in the prompt of the conversation's
//! next turn: the role, then the unescaped text of the first sequence.
//!
//! Chat templates drop reasoning from later prompts, so the text of a response with reasoning will
//! not be a prefix cache hit, and is discarded.

use super::{ResponseFormat, fields::Field};
use crate::Api;

/// Starts the reasoning of a model whose engine leaves it in the text.
const THINK: &[u8] = b"<think>";

/// The buffer does not keep the capacity that one large chunk has needed.
const CAPACITY_MAX: usize = 16 << 10;

pub(super) struct ReusableText {
    /// The field that holds the text; `None` if the text is not kept.
    field: Option<Field>,
    /// The role that precedes the text. Emptied once it has been emitted.
    role: &'static str,
    /// The rest of [`THINK`], while the text so far is a prefix of it.
    unmatched: Option<&'static [u8]>,
    of_chunk: Vec<u8>,
}

impl ReusableText {
    pub(super) fn new(format: ResponseFormat<'_>) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "few APIs hold conversations")]
        let (field, role) = match format.api {
            _ if !format.keeps_text => (None, ""),
            Api::Chat => (Some(Field::Content), "assistant"),
            Api::Responses if format.is_streamed => (Some(Field::Delta), "assistant"),
            Api::Messages | Api::Responses => (Some(Field::Text), "assistant"),
            Api::Completions => (Some(Field::Text), ""),
            _ => (None, ""),
        };
        Self { field, role, unmatched: Some(THINK), of_chunk: Vec::new() }
    }

    #[inline]
    pub(super) fn start_chunk(&mut self) {
        self.of_chunk.clear();
        self.of_chunk.shrink_to(CAPACITY_MAX);
        if !self.role.is_empty() {
            self.of_chunk.extend_from_slice(std::mem::take(&mut self.role).as_bytes());
        }
    }

    pub(super) fn is_kept(&self, field: Field) -> bool {
        self.field == Some(field)
    }

    #[inline]
    pub(super) fn push(&mut self, piece: &[u8]) {
        if let Some(unmatched) = self.unmatched {
            if piece.starts_with(unmatched) {
                return self.discard();
            }
            self.unmatched = unmatched.strip_prefix(piece);
        }
        self.of_chunk.extend_from_slice(piece);
    }

    pub(super) fn discard(&mut self) {
        self.field = None;
    }

    pub(super) fn of_chunk(&self) -> Option<&[u8]> {
        self.field.map(|_| &*self.of_chunk)
    }
}
