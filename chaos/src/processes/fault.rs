//! What goes wrong with real processes, drawn by seed.

use std::{fmt, time::Duration};

/// One fault. Replicas and model servers stand for their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessFault {
    /// SIGKILL.
    Kill(usize),
    KillAll,
    /// The same, and their data directories say that so many starts after it were killed while they opened the log.
    KillOpenings(u8),
    /// SIGTERM and a new start, as in a roll-out.
    Restart(usize),
    /// All replicas, one after the other.
    RollOut,
    /// SIGSTOP, and SIGCONT after this time.
    Pause(usize, Duration),
    /// SIGKILL, and the data directory is gone.
    LoseDisk(usize),
    /// The data directory of a running replica is deleted.
    DeleteDisk(usize),
    /// It and the others do not reach each other.
    Isolate(usize),
    /// No replica reaches another one.
    Partition,
    /// Everything between replicas takes longer.
    SlowLinks(Duration),
    /// What is sent to a replica arrives damaged.
    DamagedLink(usize),
    /// A model server starts anew, with an empty cache.
    RestartServer(usize),
    /// The metrics page of a model server makes no sense.
    BrokenMetrics(usize),
    /// A model server leaves the list of endpoints, and comes back.
    Unlist(usize),
}

impl ProcessFault {
    /// Draws one fault of each kind, for so many replicas and model servers.
    pub(super) fn each(random: &mut fastrand::Rng, replicas: usize, servers: usize) -> Vec<Self> {
        let mut replica = || random.usize(..replicas);
        let on_replicas = [
            Self::Kill(replica()),
            Self::KillAll,
            Self::Restart(replica()),
            Self::RollOut,
            Self::LoseDisk(replica()),
            Self::DeleteDisk(replica()),
            Self::Isolate(replica()),
            Self::Partition,
            Self::DamagedLink(replica()),
        ];
        let paused = replica();
        let others = [
            Self::Pause(paused, Duration::from_millis(random.u64(200..4000))),
            Self::SlowLinks(Duration::from_millis(random.u64(20..200))),
            Self::RestartServer(random.usize(..servers)),
            Self::BrokenMetrics(random.usize(..servers)),
            Self::Unlist(random.usize(..servers)),
            Self::KillOpenings(random.u8(7..=9)),
        ];
        on_replicas.into_iter().chain(others).collect()
    }

    /// Whether it happens to links between replicas, or to what they store.
    pub(super) fn needs_cluster(self) -> bool {
        match self {
            Self::KillOpenings(_)
            | Self::LoseDisk(_)
            | Self::DeleteDisk(_)
            | Self::Isolate(_)
            | Self::Partition
            | Self::SlowLinks(_)
            | Self::DamagedLink(_) => true,
            Self::Kill(_)
            | Self::KillAll
            | Self::Restart(_)
            | Self::RollOut
            | Self::Pause(..)
            | Self::RestartServer(_)
            | Self::BrokenMetrics(_)
            | Self::Unlist(_) => false,
        }
    }
}

impl fmt::Display for ProcessFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(replica) => write!(f, "replica {replica} is killed"),
            Self::KillAll => write!(f, "all replicas are killed"),
            Self::KillOpenings(times) => {
                write!(f, "all replicas are killed, and {times} times while they open their logs")
            }
            Self::Restart(replica) => write!(f, "replica {replica} is restarted"),
            Self::RollOut => write!(f, "all replicas are restarted, one after the other"),
            Self::Pause(replica, time) => write!(f, "replica {replica} is paused for {time:.1?}"),
            Self::LoseDisk(replica) => write!(f, "replica {replica} is killed and loses its disk"),
            Self::DeleteDisk(replica) => write!(f, "the data of replica {replica} is deleted"),
            Self::Isolate(replica) => {
                write!(f, "replica {replica} and the others do not reach each other")
            }
            Self::Partition => write!(f, "no replica reaches another one"),
            Self::SlowLinks(delay) => write!(f, "links between replicas take {delay:?} longer"),
            Self::DamagedLink(replica) => write!(f, "what replica {replica} is sent is damaged"),
            Self::RestartServer(server) => write!(f, "model server {server} restarts"),
            Self::BrokenMetrics(server) => {
                write!(f, "the metrics page of model server {server} is broken")
            }
            Self::Unlist(server) => write!(f, "model server {server} leaves the pool for a while"),
        }
    }
}
