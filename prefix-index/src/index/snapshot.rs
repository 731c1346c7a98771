//! Snapshots: encode an index as a stream of bytes, and restore it.
//!
//! A snapshot is canonical: equal indexes give equal bytes, however their runs are split. It is a
//! sequence of chunks, each with its number, length and checksum; a chunk holds whole records. The
//! records, in this order:
//!
//! - head: magic, format version, parameters, the newest stamp;
//! - one for each endpoint, in order, and one for each origin, in order;
//! - the forest of blocks, root first, siblings by name: one record for each stretch without a
//!   branch, with the names of its blocks, its leaves, and the number of stretches that follow it;
//! - pending stamps, by endpoint and name;
//! - end: the digest.
//!
//! Leaves define the holdings: an endpoint holds its leaves and all blocks before them.
//!
//! The head has the key of the block hashes, so a file with a snapshot must be readable by its
//! owner only.

mod frozen;

mod restore;

mod wire;

mod chains;

pub use chains::HeldChain;
pub use frozen::{Snapshot, SnapshotChunks};
pub use restore::{Restore, RestoreError};

use super::{Index, SnapshotRoom};

/// The first bytes of a snapshot.
const MAGIC: [u8; 4] = *b"CvPX";

/// The format version, the only one that is read.
const FORMAT: u16 = 1;

/// A chunk ends with the record that makes it at least this long.
const CHUNK_BYTES: usize = 256 * 1024;

/// The longest chunk: the longest record has a chain of blocks and a leaf of each endpoint.
const CHUNK_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The kind of a record, in its first byte. Records come in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RecordKind {
    Head = 1,
    Endpoint = 2,
    Origin = 3,
    Stretch = 4,
    Pending = 5,
    End = 6,
}

impl RecordKind {
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Head, Self::Endpoint, Self::Origin, Self::Stretch, Self::Pending, Self::End]
            .into_iter()
            .find(|record| *record as u8 == byte)
    }
}

impl Index {
    /// Takes a snapshot by copying the stored data. Encode it on another thread, while this index
    /// is in use.
    ///
    /// Most of the time is spent on first use of new memory; with [`Index::snapshot_in`] another
    /// thread can do that.
    pub fn snapshot(&self) -> Snapshot {
        self.snapshot_in(SnapshotRoom::default())
    }

    /// Takes a snapshot in memory prepared by [`crate::IndexReader::snapshot_room`], and allocates
    /// more if that is too small. The README has the time for which this blocks the index.
    pub fn snapshot_in(&self, room: SnapshotRoom) -> Snapshot {
        Snapshot::of(self, room)
    }
}
