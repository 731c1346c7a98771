//! What goes wrong, drawn by seed.

use std::time::Duration;

use super::mistakes::OperatorMistake;

/// One fault, or its end. Replicas and model servers stand for their numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SimulatedFault {
    /// A machine is gone, with what was not on its disk yet.
    Crash(usize),
    /// All machines are gone at once.
    CrashAll,
    /// Kubernetes stops a replica, which hands over first.
    Stop(usize),
    /// The replicas that are down start again.
    StartAll,
    /// A machine is gone with its disk.
    LoseDisk(usize),
    /// The first comes back on a copy of the second's disk.
    SwapDisk(usize, usize),
    /// The network falls apart: bit by replica, which side it is on.
    Partition(u8),
    /// Nothing gets from the first to the second.
    CutOneWay(usize, usize),
    /// All replicas reach each other again.
    Heal,
    /// Messages are late, lost and doubled.
    BadMessages {
        delay_max: Duration,
        lost: f64,
        doubled: f64,
    },
    SlowDisk(usize, Duration),
    FullDisk(usize),
    GoodDisks,
    /// A model server starts anew, with an empty cache.
    RestartServer(usize),
    /// A model server stops answering, or answers again.
    ToggleServer(usize),
    /// A replica's list of endpoints lacks one, or has all again.
    ToggleListed(usize, usize),
    /// A model server is not ready in a replica's list, or is again.
    ToggleReady(usize, usize),
    /// The number of replicas changes to this.
    Scale(usize),
    /// An operator does this.
    Mistake(OperatorMistake),
    /// A machine stands still for this time: nothing leaves or reaches it, and nothing gets on its disk before it goes on.
    Halt(usize, Duration),
}

impl SimulatedFault {
    /// Draws what happens next to so many replicas and model servers.
    pub(super) fn draw(random: &mut fastrand::Rng, replicas: usize, servers: usize) -> Self {
        let replica = random.usize(..replicas);
        let other = (replica + 1 + random.usize(..replicas.max(2) - 1)) % replicas;
        let server = random.usize(..servers);
        match random.u8(..32) {
            0..3 => Self::Crash(replica),
            3 => Self::CrashAll,
            4..6 => Self::Stop(replica),
            6..12 => Self::StartAll,
            12 => Self::LoseDisk(replica),
            13 if replica != other => Self::SwapDisk(replica, other),
            14..17 if 1 < replicas => Self::Partition(random.u8(1..(1 << replicas) - 1)),
            17 => Self::CutOneWay(replica, other),
            18..21 => Self::Heal,
            21..23 => Self::BadMessages {
                delay_max: Duration::from_millis(random.u64(1..300)),
                lost: random.f64() * 0.1,
                doubled: random.f64() * 0.1,
            },
            23 => Self::SlowDisk(replica, Duration::from_millis(random.u64(1..400))),
            24 => Self::FullDisk(replica),
            25 => Self::GoodDisks,
            26..28 => Self::RestartServer(server),
            28..30 => Self::ToggleServer(server),
            30 => Self::ToggleListed(replica, server),
            _ => Self::ToggleReady(replica, server),
        }
    }

    /// What happens. With `is_there`, a fault that comes and goes is there already.
    pub(super) fn in_words(&self, is_there: bool) -> String {
        match self {
            Self::Crash(replica) => format!("replica {replica} crashes"),
            Self::CrashAll => "all replicas crash".to_owned(),
            Self::Stop(replica) => format!("replica {replica} is stopped"),
            Self::StartAll => "the replicas that are down start".to_owned(),
            Self::LoseDisk(replica) => format!("replica {replica} crashes and loses its disk"),
            Self::SwapDisk(replica, other) => {
                format!("replica {replica} crashes and gets a copy of the disk of {other}")
            }
            Self::Partition(sides) => format!("the network falls apart: {sides:08b}"),
            Self::CutOneWay(from, to) => format!("nothing gets from replica {from} to {to}"),
            Self::Heal => "the network is whole".to_owned(),
            Self::BadMessages { delay_max, lost, doubled } => format!(
                "messages take up to {delay_max:?}; {:.1} % are lost, {:.1} % doubled",
                lost * 100.0,
                doubled * 100.0
            ),
            Self::SlowDisk(replica, delay) => {
                format!("the disk of replica {replica} takes {delay:?} for a write")
            }
            Self::FullDisk(replica) => format!("the disk of replica {replica} is full"),
            Self::GoodDisks => "all disks are well".to_owned(),
            Self::RestartServer(server) => format!("model server {server} restarts"),
            Self::ToggleServer(server) => {
                let change = if is_there { "answers again" } else { "falls silent" };
                format!("model server {server} {change}")
            }
            Self::ToggleListed(replica, server) => {
                if is_there {
                    format!("the list of replica {replica} is complete")
                } else {
                    format!("model server {server} leaves the list of replica {replica}")
                }
            }
            Self::ToggleReady(replica, server) => {
                let change = if is_there { "is ready" } else { "is not ready" };
                format!("model server {server} {change} in the list of replica {replica}")
            }
            Self::Halt(replica, time) => format!("replica {replica} stands still for {time:?}"),
            Self::Scale(count) => format!("the number of replicas changes to {count}"),
            Self::Mistake(mistake) => mistake.in_words(),
        }
    }
}
