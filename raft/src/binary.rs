//! The bincode options of all that this package stores or sends: integers of fixed width, and no trailing bytes.

use bincode::Options;

/// The options for a value of at most `bytes_max` bytes.
pub(crate) fn options(bytes_max: usize) -> impl Options {
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .with_limit(bytes_max as u64)
        .reject_trailing_bytes()
}
