//! A network and disks in memory, which fail as a test says. Replicas of the log run on them unchanged, in one thread and
//! in simulated time, so that minutes take seconds. The tests of `raft/` put the log alone on them, and `chaos/` whole
//! replicas.

mod disks;

pub use disks::{DiskFaults, Disks, SimulatedLog};

mod newer_snapshot;

pub use newer_snapshot::NewerSnapshot;

mod network;

pub use network::{MessageFaults, NetworkTrace, SimulatedNetwork};

mod replicas;

pub use replicas::{address, are_one_cluster, describe, last_applied};

/// A runtime of one thread, in which time passes only while all tasks wait.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()
}
