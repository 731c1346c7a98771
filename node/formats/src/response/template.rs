//! A fast path for the events of a stream, which differ only in their text and numbers.
//!
//! Parsing an event takes several times as long as comparing it with the last one. The parser
//! therefore keeps an event's bytes as a template, with a hole for each value that may vary:
//!
//! ```text
//! {"id":"c1","choices":[{"index":□,"delta":{"content":"□"},"finish_reason":null}]}
//! ```
//!
//! An event that matches has the same structure, so only the values in its holes need to be read.

use memchr::memchr2;
use smallvec::SmallVec;

use super::{
    event::{Event, EventKind},
    fields::Field,
    skip::{Skipped, scalar_end},
};
use crate::json::special;

/// Events with more holes, or with more bytes outside them, are always parsed.
pub(super) const HOLES_MAX: usize = 10;
const LITERAL_BYTES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Template {
    /// The bytes around the holes. Empty if there is no template.
    literals: Vec<u8>,
    /// Each hole, with the number of literal bytes between it and the previous one.
    holes: SmallVec<[(usize, Hole); HOLES_MAX]>,
    pub(super) facts: Facts,
}

/// What a template's event says apart from its holes.
#[derive(Clone, Copy, Default)]
pub(super) struct Facts {
    /// The kind that the event's name gave it, and its kind in the end.
    pub(super) named_kind: Option<EventKind>,
    pub(super) kind: Option<EventKind>,
    pub(super) choices: u64,
    pub(super) has_usage: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Hole {
    pub(super) field: Field,
    pub(super) value: ValueKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    /// The inside of a string. Whether it is empty may decide what later keys mean.
    String {
        is_empty: bool,
    },
    Number,
    /// A skipped container, from after its opening bracket.
    Container {
        opening: u8,
    },
}

/// The holes of the event that is being parsed.
#[derive(Default)]
pub(super) struct Draft {
    /// Each hole, with the distances of its start and its end from the end of the piece.
    holes: SmallVec<[(usize, usize, Hole); HOLES_MAX]>,
    named_kind: Option<EventKind>,
    usage_objects: u8,
    is_valid: bool,
}

impl Draft {
    pub(super) fn start(&mut self, event: &Event) {
        self.holes.clear();
        (self.named_kind, self.usage_objects, self.is_valid) = (event.kind, 0, true);
    }

    /// Adds a hole of `bytes` bytes, which `after` more bytes of the piece follow.
    pub(super) fn add(&mut self, field: Field, value: ValueKind, bytes: usize, after: usize) {
        self.is_valid &= self.holes.len() < HOLES_MAX;
        if self.is_valid {
            self.holes.push((after + bytes, after, Hole { field, value }));
        }
    }

    pub(super) fn add_usage(&mut self) {
        self.usage_objects = self.usage_objects.saturating_add(1);
    }

    /// Records that the event is split, or means more than a template can hold.
    pub(super) fn invalidate(&mut self) {
        self.is_valid = false;
    }
}

impl Template {
    /// Adopts an event that has been parsed, if it is ordinary output. It fills `piece` up to
    /// `unread` bytes before the end.
    pub(super) fn learn(&mut self, draft: &Draft, event: &Event, piece: &[u8], unread: usize) {
        let is_output = event.is_recognized && event.has_new_text() && event.choices <= 1;
        let is_ordinary = is_output && !event.has_error && !event.is_done;
        if !draft.is_valid || !is_ordinary || draft.usage_objects > 1 {
            return;
        }
        let bytes = piece.len() - unread;
        let hole_bytes: usize = draft.holes.iter().map(|(start, end, _)| start - end).sum();
        if bytes - hole_bytes > LITERAL_BYTES_MAX || has_line_break(piece.split_at(bytes).0) {
            return;
        }
        self.literals.clear();
        self.literals.reserve(bytes - hole_bytes);
        self.holes.clear();
        let between = |from: usize, to: usize| {
            piece.get(piece.len() - from..piece.len() - to).unwrap_or_default()
        };
        let mut from = piece.len();
        for &(start, end, hole) in &draft.holes {
            self.literals.extend_from_slice(between(from, start));
            self.holes.push((from - start, hole));
            from = end;
        }
        self.literals.extend_from_slice(between(from, unread));
        let (named_kind, has_usage) = (draft.named_kind, draft.usage_objects == 1);
        self.facts = Facts { named_kind, kind: event.kind, choices: event.choices, has_usage };
    }

    /// If `rest` starts with a whole event that matches, sets the `values` of its holes and returns
    /// the bytes after it.
    #[inline]
    pub(super) fn matches<'a>(
        &self,
        mut rest: &'a [u8],
        values: &mut [&'a [u8]; HOLES_MAX],
    ) -> Option<&'a [u8]> {
        if self.literals.is_empty() {
            return None;
        }
        let mut literals = &*self.literals;
        for (&(literal_bytes, hole), value) in self.holes.iter().zip(values) {
            let (literal, later) = literals.split_at_checked(literal_bytes)?;
            let after = rest.strip_prefix(literal)?;
            (*value, rest) = after.split_at_checked(hole.value.length_in(after)?)?;
            literals = later;
        }
        rest.strip_prefix(literals)
    }

    pub(super) fn holes(&self) -> impl Iterator<Item = Hole> {
        self.holes.iter().map(|&(_, hole)| hole)
    }
}

impl ValueKind {
    /// The length of the value of this kind with which `bytes` start, if it ends within its line.
    #[inline]
    fn length_in(self, bytes: &[u8]) -> Option<usize> {
        match self {
            Self::String { is_empty } => {
                let mut at = special::find(bytes, 0);
                while let [b'\\', b' '..=u8::MAX, ..] = bytes.get(at..)? {
                    at = special::find(bytes, at + 2);
                }
                // The quote is checked as the first byte of the next literal.
                (is_empty == (at == 0)).then_some(at)
            }
            Self::Number => scalar_end(bytes).filter(|_| matches!(bytes, [b'0'..=b'9', ..])),
            Self::Container { opening } => {
                let length = bytes.len() - Skipped::new(opening).pass(bytes, &mut false)?.len();
                (!has_line_break(bytes.split_at(length).0)).then_some(length)
            }
        }
    }
}

fn has_line_break(bytes: &[u8]) -> bool {
    memchr2(b'\n', b'\r', bytes).is_some()
}
