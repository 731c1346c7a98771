//! Divides a text body into events: server-sent events (SSE), JSON documents, or plain text.
//!
//! The start of each line tells them apart, since servers often mislabel their content type. SSE is
//! specified in <https://html.spec.whatwg.org/multipage/server-sent-events.html>. An event ends
//! with its JSON, so that its tokens count as soon as they have arrived.

use memchr::memchr2;

use super::{
    Collector,
    json::{EventParser, whole},
};
use crate::json::ShortBytes;

/// The end of a line is searched for in windows, so that many events in a line take linear time.
const WINDOW_BYTES: usize = 4096;

/// The length of the longest SSE field name.
const NAME_BYTES_MAX: usize = 5;

const DONE: &[u8] = b"[DONE]";

#[derive(Default)]
pub(super) struct Framing {
    state: State,
    json: EventParser,
    /// The start of the current field name, event name or plain data.
    short: ShortBytes,
    /// Whether the last line ended with CR, which LF may follow.
    after_carriage_return: bool,
    /// Whether the body has had an SSE line. It then cannot be plain text.
    is_sse: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    LineStart,
    FieldName,
    Line(Line),
    /// In a JSON body, or in a line of NDJSON.
    Document,
    /// Each further chunk is one event.
    PlainText,
}

/// What the rest of an SSE line holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Line {
    EventName,
    /// Data whose first byte is still to come.
    Data,
    Json,
    PlainData,
    Ignored,
}

impl Framing {
    pub(super) fn feed(&mut self, mut rest: &[u8], out: &mut Collector) {
        while let Some((&first, after)) = rest.split_first() {
            rest = match self.state {
                State::LineStart => self.start_line(first, rest, out),
                State::FieldName => {
                    if self.field_name(first, out) {
                        after
                    } else {
                        rest
                    }
                }
                State::Line(Line::Data) if first == b' ' => after,
                State::Line(Line::Data) => {
                    let is_json = first == b'{' || self.json.is_in_event();
                    self.state = State::Line(if is_json { Line::Json } else { Line::PlainData });
                    rest
                }
                State::Line(line) => self.line(line, rest, out),
                State::Document => self.json(rest, out).unwrap_or_default(),
                State::PlainText => {
                    out.event.text.add(rest);
                    return out.abort_event();
                }
            };
        }
    }

    /// Counts what has arrived of the last event.
    pub(super) fn finish(&mut self, out: &mut Collector) {
        if self.state == State::FieldName && !self.is_sse {
            out.event.text.add(self.short.bytes());
        }
        out.abort_event();
    }

    #[inline]
    fn start_line<'a>(&mut self, first: u8, line: &'a [u8], out: &mut Collector) -> &'a [u8] {
        let after_carriage_return =
            std::mem::replace(&mut self.after_carriage_return, first == b'\r');
        match first {
            b'd' if line.starts_with(b"data: {") => {
                self.is_sse = true;
                return self.start_json(
                    State::Line(Line::Json),
                    line.split_at("data: ".len()).1,
                    out,
                );
            }
            b'e' if line.starts_with(b"event: ") => {
                (self.state, self.is_sse) = (State::Line(Line::EventName), true);
                return line.split_at("event: ".len()).1;
            }
            b'\n' if after_carriage_return => {}
            b'\n' | b'\r' => self.blank_line(out),
            // Whitespace keeps connections alive, NUL separates documents, and the rest is a BOM.
            b' ' | b'\t' | 0 | 0xef | 0xbb | 0xbf => {}
            b'{' | b'[' if !self.json.is_in_event() => {
                return self.start_json(State::Document, line, out);
            }
            _ => {
                self.state = State::FieldName;
                return line;
            }
        }
        line.split_at(1).1
    }

    /// Reads a whole event by the fast path, or else enters `state` to parse it.
    #[inline]
    fn start_json<'a>(&mut self, state: State, rest: &'a [u8], out: &mut Collector) -> &'a [u8] {
        let Some(unread) = self.json.feed_similar(rest, out) else {
            self.state = state;
            return rest;
        };
        out.end_event();
        unread.strip_prefix(b"\n\n").unwrap_or(unread)
    }

    /// Ends an event whose data was missing or incomplete.
    #[inline]
    fn blank_line(&mut self, out: &mut Collector) {
        if self.json.is_in_event() {
            self.json = EventParser::default();
            out.abort_event();
        } else if out.event.is_recognized {
            out.end_event();
        }
    }

    /// Takes the next byte of a field name. Returns whether it was part of the name.
    fn field_name(&mut self, byte: u8, out: &mut Collector) -> bool {
        let name = self.short.bytes();
        if byte.is_ascii_lowercase() && name.len() < NAME_BYTES_MAX {
            self.short.push_byte(byte);
            return true;
        }
        let line = match (name, byte) {
            (b"data", b':') => Some(Line::Data),
            (b"event", b':') => Some(Line::EventName),
            (b"" | b"id" | b"retry", b':') => Some(Line::Ignored),
            // llama.cpp has used this field for errors.
            (b"error", b':') => {
                out.event.set_name(name);
                Some(Line::Data)
            }
            _ => None,
        };
        self.is_sse |= line.is_some();
        if self.is_sse {
            self.state = State::Line(line.unwrap_or(Line::Ignored));
        } else {
            out.event.text.add(name);
            self.state = State::PlainText;
        }
        self.short.clear();
        line.is_some()
    }

    /// Reads an SSE line up to its end, or to the end of its JSON.
    #[inline]
    fn line<'a>(&mut self, line: Line, rest: &'a [u8], out: &mut Collector) -> &'a [u8] {
        let window = rest.get(..WINDOW_BYTES).unwrap_or(rest);
        let end = memchr2(b'\n', b'\r', window);
        let (piece, after) = rest.split_at(end.unwrap_or(window.len()));
        match line {
            Line::Json => {
                if let Some(unread) = self.json(piece, out) {
                    return rest.split_at(piece.len() - unread.len()).1;
                }
            }
            Line::EventName => {
                if let Some(name) = whole(&mut self.short, piece, end.is_some()) {
                    out.event.set_name(name.trim_ascii());
                }
            }
            Line::PlainData => self.plain_data(piece, end.is_some(), out),
            Line::Data | Line::Ignored => {}
        }
        let (Some(_), Some((&terminator, after))) = (end, after.split_first()) else {
            return after;
        };
        (self.state, self.after_carriage_return) = (State::LineStart, terminator == b'\r');
        self.short.clear();
        after
    }

    #[inline]
    fn json<'a>(&mut self, piece: &'a [u8], out: &mut Collector) -> Option<&'a [u8]> {
        let unread = self.json.feed(piece, out)?;
        out.end_event();
        self.state = State::LineStart;
        Some(unread)
    }

    /// Reads data that is not JSON: the end marker, a ping, or the text of an unknown API.
    fn plain_data(&mut self, piece: &[u8], is_last: bool, out: &mut Collector) {
        self.short.push(piece);
        out.event.text.add(piece);
        let data = self.short.bytes();
        if data.starts_with(DONE) {
            out.event.set_name(DONE);
            out.end_event();
            self.state = State::Line(Line::Ignored);
        } else if is_last && !data.is_empty() {
            if matches!(data, b"ping" | b"keepalive" | b"keep-alive") {
                out.event.set_name(data);
            }
            out.end_event();
        }
    }
}
