//! Finds the end of a JSON value without parsing it.

use memchr::{memchr_iter, memchr3};

use crate::json::special;

/// The bytes after a value; `None` if the piece ends within it.
pub(super) type Rest<'a> = Option<&'a [u8]>;

/// A container that is passed over. Only brackets of its own kind need to be counted.
#[derive(Clone, Copy)]
pub(super) struct Skipped {
    pub(super) opening: u8,
    depth: u64,
    in_string: bool,
}

impl Skipped {
    pub(super) fn new(opening: u8) -> Self {
        Self { opening, depth: 1, in_string: false }
    }

    pub(super) fn pass<'a>(&mut self, mut rest: &'a [u8], is_escaped: &mut bool) -> Rest<'a> {
        let closing = if self.opening == b'{' { b'}' } else { b']' };
        while self.depth > 0 {
            if *is_escaped {
                rest = rest.get(1..)?;
                *is_escaped = false;
            }
            // Quotes are far more common than brackets, so they are counted instead of visited.
            let found = memchr3(b'\\', self.opening, closing, rest);
            let (between, from) = rest.split_at(found.unwrap_or(rest.len()));
            self.in_string ^= memchr_iter(b'"', between).count() % 2 == 1;
            let (&byte, after) = from.split_first()?;
            match byte {
                b'\\' => *is_escaped = true,
                _ if self.in_string => {}
                _ if byte == closing => self.depth -= 1,
                _ => self.depth += 1,
            }
            rest = after;
        }
        Some(rest)
    }
}

#[inline]
pub(super) fn scalar_end(bytes: &[u8]) -> Option<usize> {
    bytes.iter().position(|byte| matches!(byte, b',' | b'}' | b']' | ..=b' '))
}

/// Splits `bytes` at the quote that ends the current string.
#[inline]
pub(super) fn split_string<'a>(bytes: &'a [u8], is_escaped: &mut bool) -> (&'a [u8], Rest<'a>) {
    let mut at = usize::from(std::mem::take(is_escaped));
    while at < bytes.len() {
        at = special::find(bytes, at);
        match bytes.split_at_checked(at) {
            Some((inside, [b'"', after @ ..])) => return (inside, Some(after)),
            Some((_, [b'\\', ..])) => at += 2,
            Some((_, [_, ..])) => at += 1,
            _ => break,
        }
    }
    *is_escaped = at > bytes.len();
    (bytes, None)
}
