//! Makes up the prompt of a recorded turn.
//!
//! Each block has a key, from which both its text and the engine's hash follow. A block of an
//! opening has the same key wherever the opening's sizes are the same. Other keys depend on the
//! replay, so that two replays of one conversation share only their opening.

use std::iter;

use convoy_engine::tokens::{TOKEN_BYTES, TokenChain};

use super::{plan::Turn, settings::ENGINE_BLOCK_TOKENS, trace::BLOCK_TOKENS};
use crate::routing_benchmark::request::{self, Request};

const BLOCK_BYTES: usize = BLOCK_TOKENS * TOKEN_BYTES;

/// The request for turn `number` of a conversation, in the replay with the random id `replay`.
pub(super) fn request(turn: &Turn<'_>, number: usize, replay: u64, agent: usize) -> Request {
    let (tokens, keys) = (turn.recorded.prompt_tokens, keys(turn, number, replay));
    let body = request::body(keys.len() * BLOCK_BYTES, |body| {
        let end = body.len() + tokens * TOKEN_BYTES;
        let mut block = [b'x'; BLOCK_BYTES];
        for key in &keys {
            // Each half of a byte becomes a character from `0` to `?`, none of which needs escaping.
            let [low, high] =
                [*key, key >> 4].map(|it| it & 0x0f0f_0f0f_0f0f_0f0f | 0x3030_3030_3030_3030);
            block[..8].copy_from_slice(&low.to_le_bytes());
            block[8..16].copy_from_slice(&high.to_le_bytes());
            body.extend_from_slice(&block);
        }
        body.truncate(end);
    });
    let ids = keys[..tokens / BLOCK_TOKENS]
        .chunks_exact(ENGINE_BLOCK_TOKENS / BLOCK_TOKENS)
        .map(|keys| keys.iter().copied().fold(0, mix));
    let chain = TokenChain::of_block_ids(ids, tokens % ENGINE_BLOCK_TOKENS, ENGINE_BLOCK_TOKENS);
    let sequence = request::sequence(chain, tokens, turn.recorded.output_tokens);
    Request { body, sequence, agent: Some(agent), response: None }
}

/// The keys of the prompt's blocks, including a partial last one.
fn keys(turn: &Turn<'_>, number: usize, replay: u64) -> Vec<u64> {
    let count = turn.recorded.prompt_tokens.div_ceil(BLOCK_TOKENS);
    let mut keys = Vec::with_capacity(count);
    for run in &turn.recorded.blocks {
        let first = replay.wrapping_add(run.first);
        keys.extend((0..run.count as u64).map(|offset| first.wrapping_add(offset)));
    }
    let opening = mix(turn.opening[0] as u64, turn.opening[1] as u64);
    for (key, position) in keys.iter_mut().zip(0..turn.opening_blocks as u64) {
        *key = opening.wrapping_add(position);
    }
    // Blocks without an id occur in no other prompt.
    keys.extend(iter::repeat_n(mix(replay, number as u64), count - keys.len()));
    keys
}

/// A hash of two numbers.
pub(super) fn mix(a: u64, b: u64) -> u64 {
    let hash = |number| fastrand::Rng::with_seed(number).u64(..);
    hash(hash(a) ^ b)
}
