//! The lexer's inner loop: finds the next special byte (a quote, a backslash or a control
//! character) in a JSON string, first in auto-vectorized strides of 16 bytes and then in 8-byte
//! words with SWAR (SIMD within a register).

/// A word with 0x01 in every byte.
const ONES: u64 = u64::MAX / 0xff;

/// The index of the first byte at or after `from` that is a quote, a backslash or a control
/// character; the length of `text` if there is none.
#[inline]
pub(crate) fn find(text: &[u8], from: usize) -> usize {
    let rest = text.get(from..).unwrap_or_default();
    let plain = plain_bytes(rest, |byte| {
        u8::from(byte == b'"') | u8::from(byte == b'\\') | u8::from(byte < 0x20)
    });
    let (words, tail) = rest.get(plain..).unwrap_or_default().as_chunks::<8>();
    let mut at = from + plain;
    for word in words {
        let specials = specials(u64::from_le_bytes(*word));
        if specials != 0 {
            return at + (specials.trailing_zeros() / 8) as usize;
        }
        at += word.len();
    }
    let is_special = |&byte: &u8| byte == b'"' || byte == b'\\' || byte < 0x20;
    at + tail.iter().position(is_special).unwrap_or(tail.len())
}

/// The index of the first backslash in `text`, or its length if there is none.
///
/// Escapes are usually close together, so the setup cost of `memchr` would not pay off.
#[inline]
pub(crate) fn find_backslash(text: &[u8]) -> usize {
    let plain = plain_bytes(text, |byte| u8::from(byte == b'\\'));
    let (words, tail) = text.get(plain..).unwrap_or_default().as_chunks::<8>();
    let mut at = plain;
    for word in words {
        let word = u64::from_le_bytes(*word);
        let found = (word ^ (ONES * u64::from(b'\\'))).wrapping_sub(ONES) & !word & (ONES << 7);
        if found != 0 {
            return at + (found.trailing_zeros() / 8) as usize;
        }
        at += 8;
    }
    at + tail.iter().position(|&byte| byte == b'\\').unwrap_or(tail.len())
}

/// The length of the leading strides of `text` that contain no flagged byte.
///
/// Flags are bytes instead of booleans and are tested once per stride, so that the compiler
/// vectorizes the comparison.
#[inline]
fn plain_bytes(text: &[u8], flag: impl Fn(u8) -> u8) -> usize {
    const STRIDE: usize = 16;
    let (strides, _) = text.as_chunks::<STRIDE>();
    let has_special =
        |stride: &[u8; STRIDE]| stride.iter().fold(0, |flags, &byte| flags | flag(byte)) != 0;
    strides.iter().position(has_special).unwrap_or(strides.len()) * STRIDE
}

/// Returns a word whose lowest set bit is the top bit of the first special byte, or zero.
///
/// Subtracting `n` from a byte below `n` borrows into its top bit. The borrow may corrupt later
/// bytes, which does not matter. Bytes that already had the top bit are not ASCII, and are masked
/// out.
fn specials(word: u64) -> u64 {
    let control = word.wrapping_sub(ONES * 0x20);
    let quote = (word ^ (ONES * u64::from(b'"'))).wrapping_sub(ONES);
    let backslash = (word ^ (ONES * u64::from(b'\\'))).wrapping_sub(ONES);
    (control | quote | backslash) & !word & (ONES << 7)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_special_byte_is_found_at_any_position() {
        for length in 0..100 {
            let mut text = vec![b'a'; length];
            assert_eq!(find(&text, 0), length);
            for at in 0..length {
                for special in [b'"', b'\\', 0, 0x1f] {
                    text[at] = special;
                    for from in 0..=length {
                        let expected = if from <= at { at } else { length };
                        assert_eq!(find(&text, from), expected);
                    }
                }
                text[at] = b'a';
            }
        }
    }

    #[test]
    fn no_other_byte_is_special() {
        for byte in 0..=u8::MAX {
            let special = byte < 0x20 || byte == b'"' || byte == b'\\';
            assert_eq!(find(&[byte; 40], 0) == 0, special, "{byte:#x}");
        }
    }
}
