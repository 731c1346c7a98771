//! The encoding of memberships, positions and the state in the store.

use bincode::Options;
use serde::{Serialize, de::DeserializeOwned};

use crate::binary::options;

/// More than any membership or state takes.
const BYTES_MAX: usize = 16 * 1024 * 1024;

pub(super) fn write(value: &impl Serialize) -> Vec<u8> {
    options(BYTES_MAX)
        .serialize(value)
        .expect("what the store writes is bounded and has no maps of its own")
}

pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> bincode::Result<T> {
    options(BYTES_MAX).deserialize(bytes)
}
