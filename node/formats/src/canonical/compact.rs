//! Removes whitespace between JSON tokens, and decodes `\u` escapes.

use std::ops::ControlFlow;

use super::unescape::Unescaper;
use crate::body::TextSink;

/// Normalizes one valid JSON value as a chat template would render it. Escapes such as `\n` stay.
#[derive(Debug, Default)]
pub(super) struct Compactor {
    in_string: bool,
    after_backslash: bool,
    /// The digits of a `\u` escape that are yet to come.
    missing_digits: u8,
    unescaper: Unescaper,
}

impl Compactor {
    /// A compactor for the contents of a string, without its quotes.
    pub(super) fn in_string() -> Self {
        Self { in_string: true, ..Self::default() }
    }

    pub(super) fn feed(&mut self, mut raw: &[u8], sink: &mut impl TextSink) -> ControlFlow<()> {
        while let Some((&byte, rest)) = raw.split_first() {
            if self.missing_digits > 0 {
                self.missing_digits -= 1;
                self.unescaper.feed(&[byte], sink)?;
            } else if !std::mem::take(&mut self.after_backslash) {
                raw = self.copy_run(raw, sink)?;
                continue;
            } else if byte == b'u' {
                self.missing_digits = 4;
                self.unescaper.feed(b"\\u", sink)?;
            } else {
                self.unescaper.finish(sink)?;
                sink(&[b'\\', byte])?;
            }
            raw = rest;
        }
        ControlFlow::Continue(())
    }

    /// Copies `raw` up to the next backslash or whitespace between tokens. Returns what follows that.
    fn copy_run<'a>(
        &mut self,
        raw: &'a [u8],
        sink: &mut impl TextSink,
    ) -> ControlFlow<(), &'a [u8]> {
        let (run, rest) = raw.split_at_checked(self.run_length(raw)).unwrap_or((raw, &[]));
        if !run.is_empty() {
            self.unescaper.finish(sink)?;
            sink(run)?;
        }
        let escape = rest.strip_prefix(b"\\");
        self.after_backslash = escape.is_some();
        ControlFlow::Continue(escape.unwrap_or(rest.trim_ascii_start()))
    }

    fn run_length(&mut self, raw: &[u8]) -> usize {
        let mut at = 0;
        while let Some(&byte) = raw.get(at) {
            if self.in_string {
                let rest = raw.get(at..).unwrap_or_default();
                let Some(found) = memchr::memchr2(b'"', b'\\', rest) else { return raw.len() };
                at += found;
                if raw.get(at) == Some(&b'\\') {
                    return at;
                }
                self.in_string = false;
            } else if byte == b'"' {
                self.in_string = true;
            } else if byte.is_ascii_whitespace() {
                return at;
            }
            at += 1;
        }
        at
    }
}
