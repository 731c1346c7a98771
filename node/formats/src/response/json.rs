//! Parses the JSON of one event, in pieces that may be split anywhere.
//!
//! This runs for every streamed token, so it does less than `crate::json::Lexer`: it validates
//! nothing, and passes over the containers that do not matter by counting their brackets.

use std::ops::ControlFlow;

use memchr::memchr;

use super::{
    Collector,
    fields::{Field, Scope},
    skip::{Rest, Skipped, scalar_end, split_string},
    template::{Draft, HOLES_MAX, Template, ValueKind},
    usage::PartialUsage,
};
use crate::{
    canonical::unescape::Unescaper,
    json::{SHORT_BYTES_MAX, ShortBytes},
};

/// Deeper containers are skipped. The arguments of a tool call are at depth 7.
const DEPTH_MAX: usize = 12;

/// An ignored number of this length is a timestamp, which stays the same for many events.
const TIMESTAMP_DIGITS_MIN: usize = 10;

#[derive(Default)]
pub(super) struct EventParser {
    parser: Parser,
    template: Template,
}

#[derive(Default)]
struct Parser {
    draft: Draft,
    unfinished: Option<Unfinished>,
    /// The positions around the open containers, outermost first.
    outer: [Position; DEPTH_MAX],
    depth: usize,
    position: Position,
    expects_key: bool,
    /// Whether the last byte was a backslash that starts an escape.
    is_escaped: bool,
    /// Whether the current message has had reasoning, which some engines send under two keys.
    has_reasoning: bool,
    unescaper: Unescaper,
    /// The earlier pieces of a key or a short value.
    short: ShortBytes,
    unknown: UnknownString,
    usage: PartialUsage,
}

#[derive(Clone, Copy, Default)]
struct Position {
    scope: Scope,
    /// The meaning of the next value.
    field: Field,
    in_array: bool,
}

/// The value in which the last piece ended.
#[derive(Clone, Copy)]
enum Unfinished {
    String,
    Scalar,
    Skipped(Skipped),
}

/// A string under an unknown key. Text has spaces, unlike ids, timestamps and base64.
#[derive(Clone, Copy, Default)]
struct UnknownString {
    bytes: u64,
    has_space: bool,
}

impl EventParser {
    pub(super) fn is_in_event(&self) -> bool {
        self.parser.depth > 0
    }

    /// Parses the next piece of an event, which starts with a bracket.
    pub(super) fn feed<'a>(&mut self, piece: &'a [u8], out: &mut Collector) -> Rest<'a> {
        if self.is_in_event() {
            self.parser.draft.invalidate();
        } else {
            self.parser.draft.start(&out.event);
        }
        let unread = self.parser.feed(piece, out)?;
        self.template.learn(&self.parser.draft, &out.event, piece, unread.len());
        Some(unread)
    }

    /// Reads a whole event that matches the template. Has no effect if `rest` starts otherwise.
    #[inline]
    pub(super) fn feed_similar<'a>(&mut self, rest: &'a [u8], out: &mut Collector) -> Rest<'a> {
        let Self { parser, template } = self;
        let facts = template.facts;
        if parser.depth > 0 || facts.named_kind != out.event.kind {
            return None;
        }
        let mut values = [&[][..]; HOLES_MAX];
        let unread = template.matches(rest, &mut values)?;
        let event = &mut out.event;
        (event.kind, event.choices, event.is_recognized) = (facts.kind, facts.choices, true);
        if facts.has_usage {
            parser.usage = PartialUsage::default();
        }
        for (hole, value) in template.holes().zip(&values) {
            parser.position.field = hole.field;
            match hole.value {
                _ if hole.field == Field::Ignored => {}
                ValueKind::String { .. } if hole.field.is_text() => parser.text(value, true, out),
                ValueKind::String { .. } => parser.short_value(value, true, true, out),
                ValueKind::Number => parser.short_value(value, true, false, out),
                ValueKind::Container { .. } => {}
            }
        }
        if facts.has_usage {
            out.event.usage.get_or_insert_default().merge(parser.usage.usage());
        }
        parser.position = Position::default();
        Some(unread)
    }
}

impl Parser {
    fn feed<'a>(&mut self, mut rest: &'a [u8], out: &mut Collector) -> Rest<'a> {
        rest = match self.unfinished.take() {
            None => rest,
            Some(Unfinished::String) => self.string(rest, out)?,
            Some(Unfinished::Scalar) => self.scalar(rest, out)?,
            Some(Unfinished::Skipped(skipped)) => self.skip(skipped, rest, out)?,
        };
        loop {
            let (&byte, after) = rest.split_first()?;
            rest = match byte {
                b'"' => self.string(after, out)?,
                b',' => {
                    self.expects_key = !self.position.in_array;
                    after
                }
                b'{' | b'[' => self.open(byte, after, out)?,
                b'}' | b']' => {
                    self.close(out);
                    if self.depth == 0 {
                        return Some(after);
                    }
                    after
                }
                b':' | ..=b' ' => after,
                _ => self.scalar(rest, out)?,
            };
        }
    }

    #[inline]
    fn open<'a>(&mut self, bracket: u8, rest: &'a [u8], out: &mut Collector) -> Rest<'a> {
        let Position { scope, field, in_array } = self.position;
        let inner = if bracket == b'{' {
            field.scope().map(|scope| Position { scope, field: Field::Ignored, in_array: false })
        } else {
            let is_read =
                field.scope().is_some() || matches!(field, Field::RootText | Field::TokenIds);
            is_read.then_some(Position { scope, field, in_array: true })
        };
        let (Some(inner), Some(outer)) = (inner, self.outer.get_mut(self.depth)) else {
            return self.skip(Skipped::new(bracket), rest, out);
        };
        *outer = std::mem::replace(&mut self.position, inner);
        self.depth += 1;
        self.expects_key = !inner.in_array;
        out.event.is_recognized |= field == Field::Choices;
        if !inner.in_array {
            #[expect(clippy::wildcard_enum_match_arm, reason = "the others matter by their keys")]
            match field {
                // An array at the top level has one object per sequence.
                Field::Choices | Field::Root => {
                    out.event.choices += u64::from(in_array);
                    self.has_reasoning = false;
                }
                Field::Content => self.has_reasoning = false,
                Field::Usage => self.usage = PartialUsage::default(),
                Field::Error => out.event.set_error(),
                _ => {}
            }
        }
        Some(rest)
    }

    #[inline]
    fn close(&mut self, out: &mut Collector) {
        if self.position.scope == Scope::Usage && !self.position.in_array {
            let is_batch = self.outer.get(1).is_some_and(|around| around.in_array);
            self.draft.add_usage();
            let usage = out.event.usage.get_or_insert_default();
            if is_batch { usage.add(self.usage.usage()) } else { usage.merge(self.usage.usage()) }
        }
        self.depth = self.depth.saturating_sub(1);
        self.position = self.outer.get(self.depth).copied().unwrap_or_default();
        self.expects_key = false;
    }

    /// Reads a string from after its opening quote.
    #[inline]
    fn string<'a>(&mut self, rest: &'a [u8], out: &mut Collector) -> Rest<'a> {
        let (inside, after) = split_string(rest, &mut self.is_escaped);
        let field = self.position.field;
        if self.expects_key {
            if let Some(key) = whole(&mut self.short, inside, after.is_some()) {
                let field = self.position.scope.field(key);
                #[expect(clippy::wildcard_enum_match_arm, reason = "the others always count")]
                let is_redundant = match field {
                    Field::Reasoning => self.has_reasoning,
                    Field::FinalText => out.event.choices == 0 && out.event.is_recognized,
                    Field::Unknown => out.event.is_recognized,
                    _ => false,
                };
                let instead = if field.is_text() { Field::Repeated } else { Field::Ignored };
                self.position.field = if is_redundant { instead } else { field };
                self.expects_key = false;
                self.short.clear();
            }
        } else if field == Field::Unknown {
            self.unknown_string(inside, after.is_some(), out);
        } else if field != Field::Ignored {
            if field.is_text() {
                self.text(inside, after.is_some(), out);
            } else {
                self.short_value(inside, after.is_some(), true, out);
            }
            if let (Some(after), false) =
                (after, matches!(field, Field::EventType | Field::OutputType))
            {
                let value = ValueKind::String { is_empty: inside.is_empty() };
                self.draft.add(field, value, inside.len(), after.len() + 1);
            }
        }
        if after.is_none() {
            self.unfinished = Some(Unfinished::String);
        }
        after
    }

    #[inline]
    fn text(&mut self, raw: &[u8], is_last: bool, out: &mut Collector) {
        let Collector { event, counter, text, .. } = out;
        let field = self.position.field;
        event.is_recognized = true;
        if field == Field::RootText {
            event.may_be_cumulative = true;
            // Estimating cumulative text takes quadratic time, so avoid it where it is not needed.
            if counter.is_reported_continuously() {
                return event.text.add_unread(raw.len());
            }
        } else if field == Field::Reasoning && !raw.is_empty() {
            self.has_reasoning = true;
            text.discard();
        }
        let is_first_sequence = event.choices == 0 || event.choices == 1 && event.index == 0;
        let is_kept = text.is_kept(field) && is_first_sequence;
        let mut sink = |piece: &[u8]| {
            event.text.add(piece);
            if is_kept {
                text.push(piece);
            }
            ControlFlow::Continue(())
        };
        let _never_breaks = self.unescaper.feed(raw, &mut sink);
        if is_last {
            let _never_breaks = std::mem::take(&mut self.unescaper).finish(&mut sink);
        }
    }

    fn unknown_string(&mut self, raw: &[u8], is_last: bool, out: &mut Collector) {
        self.unknown.bytes += raw.len() as u64;
        self.unknown.has_space |= memchr(b' ', raw).is_some();
        if is_last
            && let UnknownString { bytes, has_space: true } = std::mem::take(&mut self.unknown)
        {
            out.event.unknown_text_bytes += bytes;
        }
    }

    /// Reads a number or a literal.
    #[inline]
    fn scalar<'a>(&mut self, rest: &'a [u8], out: &mut Collector) -> Rest<'a> {
        let end = scalar_end(rest);
        let (inside, after) = rest.split_at(end.unwrap_or(rest.len()));
        let field = self.position.field;
        let is_read = !matches!(field, Field::Ignored | Field::Unknown);
        if is_read {
            self.short_value(inside, end.is_some(), false, out);
        }
        match inside {
            [b'0'..=b'9', ..] if is_read || inside.len() < TIMESTAMP_DIGITS_MIN => {
                self.draft.add(field, ValueKind::Number, inside.len(), after.len());
            }
            b"null" | b"false" => {}
            _ if is_read => self.draft.invalidate(),
            _ => {}
        }
        if end.is_none() {
            self.unfinished = Some(Unfinished::Scalar);
        }
        end.map(|_| after)
    }

    fn short_value(&mut self, piece: &[u8], is_last: bool, is_string: bool, out: &mut Collector) {
        let Some(value) = whole(&mut self.short, piece, is_last) else { return };
        let event = &mut out.event;
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others have no short value")]
        match self.position.field {
            Field::Index => event.index = super::usage::count(value).unwrap_or(0),
            // Some servers write counts as strings.
            Field::Count(field) => self.usage.set(field, value),
            Field::RootCount(field) => {
                let mut usage = PartialUsage::default();
                usage.set(field, value);
                event.usage.get_or_insert_default().merge(usage.usage());
            }
            Field::TokenIds => event.token_ids += u64::from(matches!(value, [b'0'..=b'9', ..])),
            Field::EventType => event.set_name(value),
            Field::OutputType if value == b"reasoning" => out.text.discard(),
            Field::FinishReason if value == b"error" => event.set_error(),
            Field::Done if value == b"true" => (event.is_done, event.is_recognized) = (true, true),
            Field::Error if is_string && !value.is_empty() => event.set_error(),
            Field::ErrorCode => event.set_error_code(value),
            _ => {}
        }
        self.short.clear();
    }

    fn skip<'a>(&mut self, mut skipped: Skipped, rest: &'a [u8], out: &mut Collector) -> Rest<'a> {
        let after = skipped.pass(rest, &mut self.is_escaped);
        let (field, unread) = (self.position.field, after.map_or(0, <[u8]>::len));
        let (passed, _) = rest.split_at(rest.len() - unread);
        if field == Field::Arguments {
            out.event.text.add(passed);
            self.draft.invalidate();
        } else if passed.len() > 1 {
            let value = ValueKind::Container { opening: skipped.opening };
            self.draft.add(field, value, passed.len(), unread);
        }
        if after.is_none() {
            self.unfinished = Some(Unfinished::Skipped(skipped));
        }
        after
    }
}

/// The start of the value that `piece` belongs to, once that is its last piece.
#[inline]
pub(super) fn whole<'a>(
    earlier: &'a mut ShortBytes,
    piece: &'a [u8],
    is_last: bool,
) -> Option<&'a [u8]> {
    if is_last && earlier.bytes().is_empty() {
        return Some(piece.get(..SHORT_BYTES_MAX).unwrap_or(piece));
    }
    earlier.push(piece);
    is_last.then(|| earlier.bytes())
}
