//! Estimates the tokens of generated text, for engines that do not report them.
//!
//! A BPE tokenizer first splits text into *pre-tokens*: words, runs of punctuation and runs of
//! whitespace. No token spans two of them, and most of them are one token:
//!
//! ```text
//! tokens ≈ pre-tokens + (bytes by which they are unusually long) / 4 + o · non-ASCII bytes
//! ```
//!
//! `o` depends on the vocabulary. An engine usually sends each token in its own event, so an event
//! with one short pre-token counts as exactly one token, unless the stream's events are long on
//! average.

/// Estimates are kept in fixed point, with this many units per token.
const TOKEN: u64 = 1024;

/// An event with a larger estimate is not taken for a single token.
const SINGLE_TOKEN_MAX: u64 = 6 * TOKEN;

/// No event is taken for a single token while the mean estimate of the stream's events is larger.
const SINGLE_TOKEN_MEAN_MAX: u64 = 2 * TOKEN;

/// The leading bytes by which an event's text is compared with the previous event's.
const HEAD_BYTES: u64 = 8;

/// The measures of one event's unescaped text.
#[derive(Clone, Copy, Default)]
pub(super) struct TextSize {
    bytes: u64,
    non_ascii_bytes: u64,
    ascii_units: u64,
    /// Pre-tokens other than whitespace.
    pre_tokens: u64,
    head: u64,
    /// The class and length of the current run of bytes, and the class of the run before it.
    class: ByteClass,
    run_bytes: u64,
    previous_class: ByteClass,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ByteClass {
    #[default]
    Start,
    Word,
    Punctuation,
    Space,
    Newline,
}

/// Estimates the tokens in the events of one response.
pub(super) struct Estimator {
    units_per_non_ascii_byte: u64,
    events: u64,
    units: u64,
    /// The fraction of a token that earlier events have left over.
    remainder: u64,
    /// The last text that may have been cumulative, and whether it was.
    previous: TextSize,
    is_cumulative: bool,
}

impl ByteClass {
    fn of(byte: u8) -> Self {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | 0x80.. => Self::Word,
            b' ' | b'\t' => Self::Space,
            b'\n' | b'\r' => Self::Newline,
            _ => Self::Punctuation,
        }
    }

    /// The longest run that vocabularies usually have as one token.
    fn token_bytes_max(self) -> u64 {
        match self {
            Self::Punctuation => 2,
            Self::Start | Self::Word | Self::Newline => 7,
            Self::Space => 16,
        }
    }
}

impl TextSize {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub(super) fn add(&mut self, text: &[u8]) {
        // The copy stays in registers.
        let mut size = *self;
        for &byte in text {
            size.add_byte(byte);
        }
        *self = size;
    }

    #[inline]
    fn add_byte(&mut self, byte: u8) {
        if self.bytes < HEAD_BYTES {
            self.head |= u64::from(byte) << (8 * self.bytes);
        }
        self.bytes += 1;
        let class = ByteClass::of(byte);
        if class != self.class {
            self.start_run(class, byte.is_ascii());
        }
        if !byte.is_ascii() {
            self.non_ascii_bytes += 1;
            return;
        }
        self.run_bytes += 1;
        if class == ByteClass::Space && self.run_bytes == 2 {
            self.ascii_units += TOKEN;
        } else if byte.is_ascii_digit() && self.run_bytes > 1 {
            // A token has one to three digits.
            self.ascii_units += TOKEN / 2;
        } else if self.run_bytes > class.token_bytes_max() {
            self.ascii_units += TOKEN / 4;
        }
    }

    /// Adds text by its length alone.
    pub(super) fn add_unread(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        self.ascii_units += bytes as u64 * (TOKEN / 4);
    }

    /// A single space joins the run after it, and so does a single mark between two words. A line
    /// break joins the punctuation before it.
    #[inline]
    fn start_run(&mut self, class: ByteClass, is_ascii: bool) {
        use ByteClass::{Newline, Punctuation, Space, Start, Word};
        let is_joined = match (self.class, class) {
            (_, Space) | (Punctuation, Newline) => true,
            (Punctuation, Word) => {
                self.run_bytes == 1 && matches!(self.previous_class, Start | Word)
            }
            _ => false,
        };
        if !is_joined {
            self.pre_tokens += u64::from(class != Newline);
            self.ascii_units += if is_ascii { TOKEN } else { 0 };
        }
        (self.previous_class, self.class, self.run_bytes) = (self.class, class, 0);
    }

    /// Whether this text may start with `earlier`.
    fn may_continue(&self, earlier: &Self) -> bool {
        let unused_bits = 8 * (HEAD_BYTES - earlier.bytes.clamp(1, HEAD_BYTES));
        earlier.bytes > 0 && (self.head ^ earlier.head) << unused_bits == 0
    }
}

impl Estimator {
    pub(super) fn new(non_ascii_tokens_per_kib: u32) -> Self {
        Self {
            units_per_non_ascii_byte: u64::from(non_ascii_tokens_per_kib).min(TOKEN),
            events: 0,
            units: 0,
            remainder: 0,
            previous: TextSize::default(),
            is_cumulative: false,
        }
    }

    /// The new tokens in the next event's `text`, which is not empty.
    #[inline]
    pub(super) fn tokens(&mut self, text: &TextSize, may_be_cumulative: bool) -> u64 {
        let (mut units, mut pre_tokens) = (self.units_of(text), text.pre_tokens);
        if may_be_cumulative {
            let previous = std::mem::replace(&mut self.previous, *text);
            let bytes_min = previous.bytes + u64::from(!self.is_cumulative);
            self.is_cumulative = text.bytes >= bytes_min && text.may_continue(&previous);
            if self.is_cumulative {
                if text.bytes == previous.bytes {
                    return 0;
                }
                units = units.saturating_sub(self.units_of(&previous));
                pre_tokens = pre_tokens.saturating_sub(previous.pre_tokens);
            }
        }
        self.events += 1;
        self.units += units;
        let is_short = units <= SINGLE_TOKEN_MAX
            && self.units <= SINGLE_TOKEN_MAX + self.events * SINGLE_TOKEN_MEAN_MAX;
        if pre_tokens <= 1 && is_short {
            return 1;
        }
        units += self.remainder;
        self.remainder = units % TOKEN;
        (units / TOKEN).max(1)
    }

    fn units_of(&self, text: &TextSize) -> u64 {
        text.ascii_units + text.non_ascii_bytes * self.units_per_non_ascii_byte
    }
}
