//! A resumable JSON lexer, which turns chunks into tokens without copying or building values.
//!
//! It accepts what Go's `encoding/json` accepts and reports the same errors, because clients of
//! llm-d-router see those messages in a 400 response. It also accepts `NaN` and `Infinity`, as
//! Python servers do.
//!
//! Its memory is bounded: one bit for each of at most [`DEPTH_MAX`] open containers, and
//! [`SHORT_BYTES_MAX`] bytes of a token that spans chunks.

mod number;
pub(super) mod special;

use std::fmt;

use smallvec::SmallVec;

use self::number::{Magnitude, NumberState};

pub(super) use number::plain_integer;

/// The maximum nesting depth, as in Go.
const DEPTH_MAX: usize = 10_000;

/// The longest token whose bytes are available. For a longer one there is only a span.
///
/// This fits the longest recognized key, even if every letter is escaped like `\u0061`.
pub(super) const SHORT_BYTES_MAX: usize = 192;

/// A byte range of a body, counted across all its chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BodySpan {
    pub start: u64,
    pub end: u64,
}

impl BodySpan {
    pub fn len(self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Truncates the span to `bytes_max` bytes.
    pub(super) fn first(self, bytes_max: u64) -> Self {
        Self { start: self.start, end: self.end.min(self.start + bytes_max) }
    }
}

/// The kind of a token. A string is `escaped` if it contains a backslash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenKind {
    ObjectStart,
    ObjectEnd,
    ArrayStart,
    ArrayEnd,
    Key,
    String { escaped: bool },
    Number(JsonNumber),
    True,
    False,
    Null,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonNumber {
    /// A non-negative integer in plain notation.
    Integer(u32),
    Other,
    /// Beyond the range of an `f64`.
    TooLarge,
}

/// One token. The span of a key or string excludes its quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) kind: TokenKind,
    pub(super) span: BodySpan,
}

impl Token {
    /// The token's span, if it is a string.
    pub(super) fn string(self) -> Option<BodySpan> {
        matches!(self.kind, TokenKind::String { .. }).then_some(self.span)
    }
}

/// The next token, or `None` if the chunk ends before it does.
pub(super) type Lexed = Result<Option<Token>, SyntaxError>;

/// What the grammar allows between two tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expect {
    Value,
    FirstElement,
    FirstKey,
    NextKey,
    Colon,
    AfterValue,
    /// The top-level value is complete.
    End,
}

#[derive(Clone, Copy, Debug)]
enum LexerState {
    Between(Expect),
    String(StringState),
    Number(NumberState),
    Literal { literal: &'static Literal, matched: usize },
}

impl Default for LexerState {
    fn default() -> Self {
        Self::Between(Expect::Value)
    }
}

/// The lexer. Call [`Lexer::next`] for each chunk until it returns `None`.
#[derive(Debug, Default)]
pub(super) struct Lexer {
    state: LexerState,
    /// The offset of the current chunk in the body.
    base: u64,
    /// The offset of the current token in the body.
    start: u64,
    /// Whether the current string is a key.
    key: bool,
    escaped: bool,
    has_unicode_escapes: bool,
    open: Containers,
    magnitude: Magnitude,
    partial: ShortBytes,
}

impl Lexer {
    /// The next token that ends in `chunk` at or after `at`.
    #[inline]
    pub(super) fn next(&mut self, chunk: &[u8], at: &mut usize) -> Lexed {
        while *at < chunk.len() {
            let token = match self.state {
                LexerState::Between(expect) => self.between(expect, chunk, at)?,
                LexerState::String(state) => self.string_body(state, chunk, at)?,
                LexerState::Number(digits) => self.number(digits, chunk, at)?,
                LexerState::Literal { literal, matched } => {
                    self.literal(literal, matched, chunk, at)?
                }
            };
            if token.is_some() {
                return Ok(token);
            }
        }
        if matches!(self.state, LexerState::String(_) | LexerState::Number(_)) {
            self.save_partial(chunk);
        }
        self.base += chunk.len() as u64;
        Ok(None)
    }

    /// Ends the input. Returns a trailing number, which is known to be complete only now.
    pub(super) fn finish(&mut self) -> Lexed {
        // Like Go, feeds one space to terminate the last value. Go's errors mention that space.
        let token = self.next(b" ", &mut 0)?;
        if self.is_complete() { Ok(token) } else { Err(SyntaxError::UnexpectedEnd) }
    }

    /// The unterminated string value in which a truncated body ends, if any.
    pub(super) fn unterminated_string(&self) -> Option<Token> {
        let in_string = matches!(self.state, LexerState::String(_)) && !self.key;
        let span = BodySpan { start: self.start, end: self.base };
        in_string.then_some(Token { kind: TokenKind::String { escaped: self.escaped }, span })
    }

    /// Whether any string so far has a `\u` escape.
    pub(super) fn has_unicode_escapes(&self) -> bool {
        self.has_unicode_escapes
    }

    /// Whether the top-level value is complete.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.state, LexerState::Between(Expect::End))
    }

    /// The bytes of the token that [`Lexer::next`] just returned, unless it is longer than
    /// [`SHORT_BYTES_MAX`]. The result does not depend on chunk boundaries.
    #[inline]
    pub(super) fn short_bytes<'a>(&'a self, chunk: &'a [u8], token: Token) -> Option<&'a [u8]> {
        let length = usize::try_from(token.span.len()).ok().filter(|&n| n <= SHORT_BYTES_MAX)?;
        let Some(start) = token.span.start.checked_sub(self.base) else {
            return self.partial.bytes().get(..length);
        };
        let start = usize::try_from(start).ok()?;
        chunk.get(start..start + length)
    }

    fn offset(&self, at: usize) -> u64 {
        self.base + at as u64
    }

    /// Saves the part of the current token that is in `chunk`, for a token that spans chunks.
    fn save_partial(&mut self, chunk: &[u8]) {
        let skip = usize::try_from(self.start.saturating_sub(self.base)).unwrap_or(usize::MAX);
        self.partial.push(chunk.get(skip..).unwrap_or_default());
    }

    /// Skips to the next token, and lexes as much of it as the chunk contains.
    #[inline]
    fn between(&mut self, mut expect: Expect, chunk: &[u8], at: &mut usize) -> Lexed {
        let in_object = self.open.innermost_is_object;
        while let Some(&byte) = chunk.get(*at) {
            expect = match (byte, expect) {
                (b' ' | b'\n' | b'\r' | b'\t', _) => expect,
                (b'"', Expect::FirstKey | Expect::NextKey) => {
                    return self.begin_string(chunk, at, true);
                }
                (b']', Expect::FirstElement) => {
                    return Ok(Some(self.close(TokenKind::ArrayEnd, at)));
                }
                (_, Expect::Value | Expect::FirstElement) => {
                    return self.begin_value(byte, chunk, at);
                }
                (b',', Expect::AfterValue) if in_object => Expect::NextKey,
                (b',', Expect::AfterValue) | (b':', Expect::Colon) => Expect::Value,
                (b'}', Expect::FirstKey) => return Ok(Some(self.close(TokenKind::ObjectEnd, at))),
                (b'}', Expect::AfterValue) if in_object => {
                    return Ok(Some(self.close(TokenKind::ObjectEnd, at)));
                }
                (b']', Expect::AfterValue) if !in_object => {
                    return Ok(Some(self.close(TokenKind::ArrayEnd, at)));
                }
                _ => {
                    return Err(SyntaxError::Invalid {
                        byte,
                        context: expect.error_context(in_object),
                    });
                }
            };
            *at += 1;
        }
        self.state = LexerState::Between(expect);
        Ok(None)
    }

    #[inline]
    fn begin_value(&mut self, byte: u8, chunk: &[u8], at: &mut usize) -> Lexed {
        match byte {
            b'"' => self.begin_string(chunk, at, false),
            b'{' => self.open(TokenKind::ObjectStart, at).map(Some),
            b'[' => self.open(TokenKind::ArrayStart, at).map(Some),
            b'-' | b'0'..=b'9' => self.begin_number(byte, chunk, at),
            b't' => self.begin_literal(&TRUE, chunk, at),
            b'f' => self.begin_literal(&FALSE, chunk, at),
            b'n' => self.begin_literal(&NULL, chunk, at),
            b'N' => self.begin_literal(&NAN, chunk, at),
            b'I' => self.begin_literal(&INFINITY, chunk, at),
            _ => Err(SyntaxError::Invalid { byte, context: Expect::Value.error_context(false) }),
        }
    }

    #[inline]
    fn open(&mut self, kind: TokenKind, at: &mut usize) -> Result<Token, SyntaxError> {
        let is_object = kind == TokenKind::ObjectStart;
        if !self.open.push(is_object) {
            let byte = if is_object { b'{' } else { b'[' };
            return Err(SyntaxError::Invalid { byte, context: "exceeded max depth" });
        }
        self.state =
            LexerState::Between(if is_object { Expect::FirstKey } else { Expect::FirstElement });
        Ok(self.bracket(kind, at))
    }

    #[inline]
    fn close(&mut self, kind: TokenKind, at: &mut usize) -> Token {
        self.open.pop();
        self.state = self.after_value();
        self.bracket(kind, at)
    }

    #[inline]
    fn bracket(&self, kind: TokenKind, at: &mut usize) -> Token {
        let start = self.offset(*at);
        *at += 1;
        Token { kind, span: BodySpan { start, end: start + 1 } }
    }

    #[inline]
    fn after_value(&self) -> LexerState {
        LexerState::Between(if self.open.depth == 0 { Expect::End } else { Expect::AfterValue })
    }

    /// Starts a string at its opening quote.
    #[inline]
    fn begin_string(&mut self, chunk: &[u8], at: &mut usize, is_key: bool) -> Lexed {
        *at += 1;
        self.start = self.offset(*at);
        self.key = is_key;
        self.escaped = false;
        self.partial.clear();
        self.string_body(StringState::Plain, chunk, at)
    }

    #[inline]
    fn string_body(&mut self, mut state: StringState, chunk: &[u8], at: &mut usize) -> Lexed {
        loop {
            if state == StringState::Plain {
                *at = special::find(chunk, *at);
            }
            let Some(&byte) = chunk.get(*at) else { break };
            state = match (state, byte) {
                (StringState::Plain, b'"') => return Ok(Some(self.end_string(chunk, at))),
                (StringState::Plain, b'\\') => {
                    self.escaped = true;
                    StringState::Escape
                }
                (StringState::Escape, b'n' | b'"' | b'\\' | b't' | b'/' | b'r' | b'b' | b'f') => {
                    StringState::Plain
                }
                (StringState::Escape, b'u') => {
                    self.has_unicode_escapes = true;
                    StringState::Hex { missing: 4 }
                }
                (StringState::Hex { missing }, b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => {
                    if missing == 1 {
                        StringState::Plain
                    } else {
                        StringState::Hex { missing: missing - 1 }
                    }
                }
                _ => return Err(SyntaxError::Invalid { byte, context: state.error_context() }),
            };
            *at += 1;
        }
        self.state = LexerState::String(state);
        Ok(None)
    }

    #[inline]
    fn end_string(&mut self, chunk: &[u8], at: &mut usize) -> Token {
        let span = BodySpan { start: self.start, end: self.offset(*at) };
        if self.start < self.base {
            self.save_partial(chunk.get(..*at).unwrap_or_default());
        }
        *at += 1;
        if self.key {
            self.state = LexerState::Between(Expect::Colon);
            return Token { kind: TokenKind::Key, span };
        }
        self.state = self.after_value();
        Token { kind: TokenKind::String { escaped: self.escaped }, span }
    }

    /// Starts a literal at its first letter.
    fn begin_literal(&mut self, literal: &'static Literal, chunk: &[u8], at: &mut usize) -> Lexed {
        self.start = self.offset(*at);
        *at += 1;
        self.literal(literal, 1, chunk, at)
    }

    fn literal(
        &mut self,
        literal: &'static Literal,
        matched: usize,
        chunk: &[u8],
        at: &mut usize,
    ) -> Lexed {
        for (matched, expected) in literal.text.bytes().enumerate().skip(matched) {
            let Some(&byte) = chunk.get(*at) else {
                self.state = LexerState::Literal { literal, matched };
                return Ok(None);
            };
            if byte != expected {
                return Err(SyntaxError::InLiteral { byte, literal: literal.text, expected });
            }
            *at += 1;
        }
        self.state = self.after_value();
        let span = BodySpan { start: self.start, end: self.offset(*at) };
        Ok(Some(Token { kind: literal.kind, span }))
    }
}

impl Expect {
    /// Go's error text for a byte that is not allowed here.
    fn error_context(self, in_object: bool) -> &'static str {
        match self {
            Self::Value | Self::FirstElement => "looking for beginning of value",
            Self::FirstKey | Self::NextKey => "looking for beginning of object key string",
            Self::Colon => "after object key",
            Self::AfterValue if in_object => "after object key:value pair",
            Self::AfterValue => "after array element",
            Self::End => "after top-level value",
        }
    }
}

/// The lexer's state within a string. `Hex` counts the digits missing from a `\u` escape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StringState {
    Plain,
    Escape,
    Hex { missing: u8 },
}

impl StringState {
    /// Go's error text for a byte that is not allowed here.
    fn error_context(self) -> &'static str {
        match self {
            Self::Plain => "in string literal",
            Self::Escape => "in string escape code",
            Self::Hex { .. } => "in \\u hexadecimal character escape",
        }
    }
}

/// A keyword and the token that it produces.
#[derive(Debug)]
struct Literal {
    kind: TokenKind,
    text: &'static str,
}

static TRUE: Literal = Literal { kind: TokenKind::True, text: "true" };
static FALSE: Literal = Literal { kind: TokenKind::False, text: "false" };
static NULL: Literal = Literal { kind: TokenKind::Null, text: "null" };
static NAN: Literal = Literal { kind: TokenKind::Number(JsonNumber::Other), text: "NaN" };
static INFINITY: Literal = Literal { kind: TokenKind::Number(JsonNumber::Other), text: "Infinity" };

/// The open objects and arrays, outermost first, with one bit for each.
#[derive(Debug, Default)]
struct Containers {
    /// Bit `n` is set if the container at depth `n` is an object.
    objects: SmallVec<[u64; 2]>,
    depth: usize,
    innermost_is_object: bool,
}

impl Containers {
    /// Opens a container; returns false if there are too many.
    #[inline]
    fn push(&mut self, is_object: bool) -> bool {
        if self.depth >= DEPTH_MAX {
            return false;
        }
        let (index, bit) = (self.depth / 64, self.depth % 64);
        if self.objects.len() <= index {
            self.objects.push(0);
        }
        if let Some(word) = self.objects.get_mut(index) {
            *word = *word & !(1 << bit) | u64::from(is_object) << bit;
        }
        self.depth += 1;
        self.innermost_is_object = is_object;
        true
    }

    #[inline]
    fn pop(&mut self) {
        self.depth = self.depth.saturating_sub(1);
        self.innermost_is_object = self.depth.checked_sub(1).is_some_and(|innermost| {
            self.objects.get(innermost / 64).is_some_and(|word| word >> (innermost % 64) & 1 == 1)
        });
    }
}

/// A JSON syntax error, worded as by Go's decoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error("invalid character {} {context}", Quoted(*.byte))]
    Invalid { byte: u8, context: &'static str },
    #[error("invalid character {} in literal {literal}{}", Quoted(*.byte), hint(.literal, *.expected))]
    InLiteral { byte: u8, literal: &'static str, expected: u8 },
    #[error("unexpected end of JSON input")]
    UnexpectedEnd,
}

/// Go names the expected letter of its own literals, which are the lowercase ones.
fn hint(literal: &str, expected: u8) -> String {
    if literal.starts_with(char::is_lowercase) {
        format!(" (expecting {})", Quoted(expected))
    } else {
        String::new()
    }
}

/// Quotes a byte as Go does: a non-ASCII byte is printed as the Latin-1 character of that value.
struct Quoted(u8);

impl fmt::Display for Quoted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let byte = self.0;
        match byte {
            b'\'' => f.write_str(r"'\''"),
            b'\\' => f.write_str(r"'\\'"),
            0x07 => f.write_str(r"'\a'"),
            0x08 => f.write_str(r"'\b'"),
            0x0c => f.write_str(r"'\f'"),
            b'\n' => f.write_str(r"'\n'"),
            b'\r' => f.write_str(r"'\r'"),
            b'\t' => f.write_str(r"'\t'"),
            0x0b => f.write_str(r"'\v'"),
            0x00..=0x1f | 0x7f => write!(f, r"'\x{byte:02x}'"),
            // Go escapes the control characters, the no-break space and the soft hyphen.
            0x80..=0xa0 | 0xad => write!(f, r"'\u{byte:04x}'"),
            _ => write!(f, "'{}'", char::from(byte)),
        }
    }
}

/// At most [`SHORT_BYTES_MAX`] bytes of one token, collected from several pieces.
#[derive(Debug)]
pub(super) struct ShortBytes {
    bytes: [u8; SHORT_BYTES_MAX],
    length: usize,
}

impl Default for ShortBytes {
    fn default() -> Self {
        Self { bytes: [0; SHORT_BYTES_MAX], length: 0 }
    }
}

impl ShortBytes {
    #[inline]
    pub(super) fn clear(&mut self) {
        self.length = 0;
    }

    /// Appends as much of `piece` as fits. Returns whether all of it did.
    #[inline]
    pub(super) fn push(&mut self, piece: &[u8]) -> bool {
        let free = self.bytes.get_mut(self.length..).unwrap_or_default();
        let count = free.len().min(piece.len());
        free.split_at_mut(count).0.copy_from_slice(piece.split_at(count).0);
        self.length += count;
        count == piece.len()
    }

    #[inline]
    pub(super) fn push_byte(&mut self, byte: u8) {
        if let Some(free) = self.bytes.get_mut(self.length) {
            *free = byte;
            self.length += 1;
        }
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or_default()
    }
}
