//! A toy tokenizer with four bytes per token, and block hashes over its tokens.
//!
//! It is deterministic, needs no vocabulary, and is close to the four characters per token that
//! real tokenizers average for English. Each text (a prompt, a role, a message's content) starts a
//! new token and is padded with zero bytes, just as real tokenizers do not merge across special
//! tokens. A response therefore has the same tokens when a client sends it back in the next turn.

use std::num::NonZeroU64;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Bytes of text in one token.
pub const TOKEN_BYTES: usize = 4;

/// The number of tokens of an image, a sound or a video of any size.
const MEDIA_TOKENS: usize = 225;

/// Special tokens of the chat template. No UTF-8 text contains the byte 0xff.
const MESSAGE_START: [u8; TOKEN_BYTES] = [0xff, 1, 0, 0];
const MESSAGE_END: [u8; TOKEN_BYTES] = [0xff, 2, 0, 0];
const HEADER_END: [u8; TOKEN_BYTES] = [0xff, 3, 0, 0];

/// Tokens, each of them [`TOKEN_BYTES`] bytes long.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    bytes: Vec<u8>,
}

impl Tokens {
    pub fn of_text(text: &str) -> Self {
        let mut tokens = Self::default();
        tokens.push_text(text);
        tokens
    }

    pub fn of_ids(ids: &[u32]) -> Self {
        Self { bytes: ids.iter().flat_map(|id| id.to_le_bytes()).collect() }
    }

    /// Appends `text`, starting with a new token.
    pub fn push_text(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
        self.bytes.resize(self.bytes.len().next_multiple_of(TOKEN_BYTES), 0);
    }

    /// Opens a message, whose content is appended next.
    pub fn open_message(&mut self, role: &str) {
        self.bytes.extend_from_slice(&MESSAGE_START);
        self.push_text(role);
        self.bytes.extend_from_slice(&HEADER_END);
    }

    /// Ends the message that was opened last.
    pub fn close_message(&mut self) {
        self.bytes.extend_from_slice(&MESSAGE_END);
    }

    /// Appends placeholders for content that is not text, which depend on `description`.
    pub fn push_media(&mut self, description: &str) {
        let placeholder = xxh3_64(description.as_bytes()).to_le_bytes();
        for _ in 0..MEDIA_TOKENS {
            self.bytes.extend(placeholder.iter().take(TOKEN_BYTES));
        }
    }

    pub fn len(&self) -> usize {
        self.bytes.len() / TOKEN_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

/// The hash of a block of tokens and all blocks before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TokenBlockHash(NonZeroU64);

impl TokenBlockHash {
    fn of(block: &[u8], parent: u64) -> Self {
        Self(NonZeroU64::new(xxh3_64_with_seed(block, parent)).unwrap_or(NonZeroU64::MIN))
    }
}

/// The seed of a prompt's first block. Equal text with another adapter or salt has other hashes.
///
/// vLLM adds the adapter to every block's hash and the salt to the first one's. Each hash contains
/// its parent's, so seeding the first block with both distinguishes the same prompts.
pub fn chain_root(adapter: Option<&str>, cache_salt: Option<&str>) -> u64 {
    let salted = cache_salt.map_or(0, |salt| xxh3_64_with_seed(salt.as_bytes(), 1));
    adapter.map_or(salted, |name| xxh3_64_with_seed(name.as_bytes(), salted.wrapping_add(2)))
}

/// The hashes of a growing sequence of tokens, one for each full block.
#[derive(Clone, Debug)]
pub struct TokenChain {
    block_bytes: usize,
    root: u64,
    hashes: Vec<TokenBlockHash>,
    /// Tokens after the last full block.
    partial_block: Tokens,
}

impl TokenChain {
    /// Hashes `tokens` in blocks of `block_tokens` each, starting from `root`.
    pub fn new(tokens: &Tokens, block_tokens: usize, root: u64) -> Self {
        let block_bytes = block_tokens.max(1) * TOKEN_BYTES;
        let blocks = tokens.bytes.chunks_exact(block_bytes);
        let partial_block = Tokens { bytes: blocks.remainder().to_vec() };
        let mut parent = root;
        let hashes = blocks
            .map(|block| {
                let hash = TokenBlockHash::of(block, parent);
                parent = hash.0.get();
                hash
            })
            .collect();
        Self { block_bytes, root, hashes, partial_block }
    }

    /// The chain of a prompt without text. Each of `ids` stands for the content of a full block,
    /// and `partial_tokens` further tokens follow them.
    pub fn of_block_ids(
        ids: impl IntoIterator<Item = u64>,
        partial_tokens: usize,
        block_tokens: usize,
    ) -> Self {
        let mut parent = 0;
        let hashes = ids.into_iter().map(|id| {
            let hash = TokenBlockHash::of(&id.to_le_bytes(), parent);
            parent = hash.0.get();
            hash
        });
        let partial_block = Tokens { bytes: vec![0; partial_tokens * TOKEN_BYTES] };
        let block_bytes = block_tokens.max(1) * TOKEN_BYTES;
        Self { block_bytes, root: 0, hashes: hashes.collect(), partial_block }
    }

    pub fn push(&mut self, token: [u8; TOKEN_BYTES]) {
        self.partial_block.bytes.extend_from_slice(&token);
        if self.partial_block.bytes.len() == self.block_bytes {
            let parent = self.hashes.last().map_or(self.root, |hash| hash.0.get());
            self.hashes.push(TokenBlockHash::of(&self.partial_block.bytes, parent));
            self.partial_block.bytes.clear();
        }
    }

    /// The hashes of the full blocks.
    pub fn hashes(&self) -> &[TokenBlockHash] {
        &self.hashes
    }

    /// The hash of the whole sequence.
    pub fn fingerprint(&self) -> u64 {
        let parent = self.hashes.last().map_or(self.root, |hash| hash.0.get());
        xxh3_64_with_seed(&self.partial_block.bytes, parent)
    }
}

/// The output vocabulary. Each word, with its trailing space, is one token.
const WORDS: [&[u8; TOKEN_BYTES]; 32] = [
    b"the ", b"and ", b"you ", b"can ", b"see ", b"how ", b"one ", b"two ", b"ten ", b"six ",
    b"now ", b"new ", b"old ", b"big ", b"way ", b"day ", b"sun ", b"sea ", b"sky ", b"map ",
    b"key ", b"log ", b"run ", b"set ", b"put ", b"get ", b"all ", b"any ", b"few ", b"for ",
    b"its ", b"own ",
];

/// Returns output token `index` for the prompt with this `fingerprint`.
pub fn output_token(fingerprint: u64, index: u64) -> [u8; TOKEN_BYTES] {
    let hash = xxh3_64_with_seed(&index.to_le_bytes(), fingerprint);
    let word = usize::try_from(hash % WORDS.len() as u64).unwrap_or(0);
    **WORDS.get(word).unwrap_or(&b"the ")
}

/// Appends the output tokens `from..to` to `text`.
pub fn output_text(fingerprint: u64, from: u64, to: u64, text: &mut String) {
    for index in from..to {
        text.extend(output_token(fingerprint, index).map(char::from));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_bytes_are_one_token_and_the_last_is_padded() {
        assert_eq!(Tokens::of_text("").len(), 0);
        assert_eq!(Tokens::of_text("abcd").len(), 1);
        assert_eq!(Tokens::of_text("abcde").len(), 2);
        assert_eq!(Tokens::of_text("abcde").bytes, b"abcde\0\0\0");
        assert_eq!(Tokens::of_ids(&[0x6463_6261]), Tokens::of_text("abcd"));
    }

    #[test]
    fn a_chain_grown_by_tokens_equals_one_hashed_at_once() {
        let at_once = TokenChain::new(&Tokens::of_text(&"abcd".repeat(100)), 16, 7);
        let mut grown = TokenChain::new(&Tokens::of_text(&"abcd".repeat(13)), 16, 7);
        for _ in 13..100 {
            grown.push(*b"abcd");
        }
        assert_eq!(grown.hashes(), at_once.hashes());
        assert_eq!(grown.fingerprint(), at_once.fingerprint());
        assert_eq!(at_once.hashes().len(), 6);
    }

    #[test]
    fn a_response_sent_back_continues_the_chain_that_produced_it() {
        let mut prompt = Tokens::default();
        prompt.open_message("user");
        prompt.push_text("What?");
        prompt.close_message();
        prompt.open_message("assistant");
        let mut chain = TokenChain::new(&prompt, 4, 0);
        let fingerprint = chain.fingerprint();
        for index in 0..40 {
            chain.push(output_token(fingerprint, index));
        }
        let mut output = String::new();
        output_text(fingerprint, 0, 40, &mut output);
        let mut sent_back = prompt.clone();
        sent_back.push_text(&output);
        sent_back.close_message();
        let next = TokenChain::new(&sent_back, 4, 0);
        assert_eq!(next.hashes().get(..chain.hashes().len()), Some(chain.hashes()));
    }

    #[test]
    fn adapter_and_salt_give_other_roots() {
        let roots = [
            chain_root(None, None),
            chain_root(Some("a"), None),
            chain_root(None, Some("a")),
            chain_root(Some("a"), Some("a")),
            chain_root(Some("b"), Some("a")),
        ];
        for (index, root) in roots.iter().enumerate() {
            assert!(!roots[..index].contains(root));
        }
    }
}
