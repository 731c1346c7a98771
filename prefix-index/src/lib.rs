//! An index of which endpoint holds which prompt prefix: pure, deterministic and bounded.
//!
//! - [`ChainBuilder`] turns a request's text into a chain of keyed block hashes.
//! - [`Index`] is the state that a cluster replicates: a function of the [`Command`]s applied to
//!   it.
//! - [`IndexReader`] returns, on any thread and without blocking, how much of a chain each endpoint
//!   holds.
//! - [`Overlay`] is an index of recent sightings, whether the log has them yet or not.
//!
//! It uses no clock, randomness, files or sockets: time and commands are passed in.

#![forbid(unsafe_code)]

mod sync;

mod hash;

mod command;

mod index;

mod overlay;

pub use command::{
    CATCH_UP_BLOCKS_MAX, Command, ENDPOINTS_MAX, Endpoint, EndpointSlot, Held, Incarnation,
    MEMBERSHIPS_MAX, ORIGINS_MAX, Origin, Outcome, Parameters, Refusal, Sequence, Stamp, Touched,
};
pub use hash::{
    BLOCK_BYTES_DEFAULT, BlockHash, CHAIN_BLOCKS_MAX, ChainBuilder, ChainEnd, HashParams,
    HashParamsError, HashVersion,
};
pub use index::{
    Digest, EndpointStatistics, HeldChain, Index, IndexReader, Restore, RestoreError, Snapshot,
    SnapshotChunks, SnapshotRoom, Statistics,
};
pub use overlay::{Overlay, SIGHTED_BLOCKS_MAX, Sighted};

/// The most memory for one holding in bytes, all structures of an index included, for chains of at
/// least three blocks. Shorter chains take up to three times as much.
pub const HOLDING_BYTES: u64 = 32;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
