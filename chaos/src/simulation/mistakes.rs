//! What operators do to a cluster, drawn by seed.

use std::time::Duration;

use super::{
    REPLICAS_MAX,
    peer_listing::PeerListing,
    replica::SimulatedReplica,
    trials::Trial,
    world::{BrokenPromise, ClusterSimulation},
};

/// One mistake, or its correction. Replicas stand for their numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum OperatorMistake {
    /// A copy of a replica's disk is kept, as a backup.
    BackUp(usize),
    /// A replica comes back with the copy that was kept of its disk.
    Restore(usize),
    /// Two replicas come back with each other's disk.
    ExchangeDisks(usize, usize),
    /// A replica comes back with another name.
    Rename(usize),
    /// A replica comes back at an address that no other one is told.
    Readdress(usize),
    /// A replica comes back and expects so many.
    MiscountReplicas(usize, usize),
    /// A replica comes back without the addresses of the others, and is a cluster of one.
    ForgetPeers(usize),
    /// The number of replicas changes to this while one is away.
    ScaleWithout(usize, usize),
    /// For this time one replica is away, and all others are new and have empty disks.
    HideState(usize, Duration),
    /// All replicas come back with host names for each other, and count them to know their number.
    ListByHostNames,
    /// A replica is tried, in the midst of faults.
    Try(Trial),
    /// All mistakes are corrected but those that concern disks and names.
    Correct,
}

impl OperatorMistake {
    /// Draws what an operator does next to so many replicas.
    pub(super) fn draw(random: &mut fastrand::Rng, replicas: usize) -> Self {
        let replica = random.usize(..replicas);
        let other = (replica + 1 + random.usize(..replicas.max(2) - 1)) % replicas;
        match random.u8(..16) {
            0..3 => Self::BackUp(replica),
            3..5 => Self::Restore(replica),
            5 => Self::ExchangeDisks(replica, other),
            6 | 7 => Self::Rename(replica),
            8 => Self::Readdress(replica),
            9 => Self::MiscountReplicas(replica, random.usize(1..=REPLICAS_MAX)),
            10 | 11 => Self::ForgetPeers(replica),
            12 => Self::ScaleWithout(replica, random.usize(1..=REPLICAS_MAX)),
            13 => Self::HideState(replica, Duration::from_secs(random.u64(10..60))),
            _ => Self::Correct,
        }
    }

    /// Draws a change of configuration or release.
    pub(super) fn draw_change(random: &mut fastrand::Rng, replicas: usize) -> Self {
        let replica = random.usize(..replicas);
        match random.u8(..3) {
            0 => Self::ListByHostNames,
            1 => Self::Try(Trial::Rollback(replica)),
            _ => Self::Try(Trial::LargerBlocks(replica)),
        }
    }

    pub(super) fn in_words(self) -> String {
        match self {
            Self::BackUp(replica) => format!("the disk of replica {replica} is backed up"),
            Self::Restore(replica) => {
                format!("replica {replica} crashes and gets back an older copy of its disk")
            }
            Self::ExchangeDisks(one, other) => {
                format!("replicas {one} and {other} crash and get each other's disk")
            }
            Self::Rename(replica) => format!("replica {replica} crashes and gets another name"),
            Self::Readdress(replica) => {
                format!("replica {replica} crashes and gets another address")
            }
            Self::MiscountReplicas(replica, count) => {
                format!("replica {replica} restarts and expects {count}")
            }
            Self::ForgetPeers(replica) => format!("replica {replica} restarts without peers"),
            Self::ScaleWithout(replica, count) => {
                format!("the number of replicas changes to {count} while {replica} is away")
            }
            Self::HideState(replica, time) => {
                format!("replica {replica} is away for {time:?}, and all others are new")
            }
            Self::ListByHostNames => {
                "all replicas restart and list each other by host names".to_owned()
            }
            Self::Try(trial) => trial.in_words(),
            Self::Correct => "the operator corrects flags and addresses".to_owned(),
        }
    }
}

impl ClusterSimulation {
    /// Whether a mistake changes anything.
    pub(super) fn is_possible(&self, mistake: OperatorMistake) -> bool {
        match mistake {
            OperatorMistake::BackUp(of) => self.replicas[of].directory.exists(),
            OperatorMistake::Restore(of) => {
                self.around.disks.has_backup(&self.replicas[of].directory)
            }
            OperatorMistake::ExchangeDisks(one, other) => {
                let exists = |of: usize| self.replicas[of].directory.exists();
                one != other && exists(one) && exists(other)
            }
            OperatorMistake::Try(trial) => self.can_try(trial),
            OperatorMistake::ListByHostNames => self.around.listing != PeerListing::HostNames,
            OperatorMistake::Correct => self.replicas.iter().any(SimulatedReplica::is_mistaken),
            OperatorMistake::Rename(_)
            | OperatorMistake::Readdress(_)
            | OperatorMistake::MiscountReplicas(..)
            | OperatorMistake::ForgetPeers(_)
            | OperatorMistake::ScaleWithout(..)
            | OperatorMistake::HideState(..) => true,
        }
    }

    pub(super) async fn mistake(&mut self, mistake: OperatorMistake) -> Result<(), BrokenPromise> {
        match mistake {
            OperatorMistake::BackUp(of) => {
                // A file that is being replaced is missing in some backups.
                let _partly = self.around.disks.back_up(&self.replicas[of].directory);
            }
            OperatorMistake::Restore(of) => {
                self.crash(of).await;
                self.disks_lost += 1;
                let _partly = self.around.disks.restore(&self.replicas[of].directory);
                self.start(of).await;
            }
            OperatorMistake::ExchangeDisks(one, other) => self.exchange_disks(one, other).await,
            OperatorMistake::Rename(of) => {
                self.crash(of).await;
                self.replicas[of].rename();
                self.start(of).await;
            }
            OperatorMistake::Readdress(of) => {
                self.crash(of).await;
                self.replicas[of].readdress();
                self.start(of).await;
            }
            OperatorMistake::MiscountReplicas(of, count) => {
                self.stop(of..of + 1).await?;
                self.replicas[of].own_flags = vec![format!("--cluster-size={count}")];
                self.start(of).await;
            }
            OperatorMistake::ForgetPeers(of) => {
                self.stop(of..of + 1).await?;
                self.replicas[of].has_peers = false;
                self.start(of).await;
            }
            OperatorMistake::ScaleWithout(of, count) => {
                self.crash(of).await;
                self.scale(count).await?;
            }
            OperatorMistake::HideState(of, time) => self.hide_state(of, time).await?,
            OperatorMistake::ListByHostNames => {
                self.around.listing = PeerListing::HostNames;
                self.scale(self.replicas.len()).await?;
            }
            OperatorMistake::Try(trial) => self.try_out(trial).await?,
            OperatorMistake::Correct => self.correct_mistakes().await?,
        }
        Ok(())
    }

    async fn exchange_disks(&mut self, one: usize, other: usize) {
        self.crash(one).await;
        self.crash(other).await;
        self.disks_lost += 2;
        let [first, second] = [one, other].map(|of| &self.replicas[of].directory);
        // Both exist: see `is_possible`.
        let _moved = self.around.disks.exchange(first, second);
        self.start(one).await;
        self.start(other).await;
    }

    /// While the one replica with state is away, new ones begin without it. Three at least, or one alone would wait.
    async fn hide_state(&mut self, of: usize, time: Duration) -> Result<(), BrokenPromise> {
        self.crash(of).await;
        for other in (0..self.replicas.len()).filter(|&other| other != of) {
            self.lose_disk(other).await;
        }
        if self.replicas.len() < 3 {
            self.disks_lost += 1;
            self.scale(3).await?;
        }
        for other in (0..self.replicas.len()).filter(|&other| other != of) {
            if self.replicas[other].running.is_none() {
                self.start(other).await;
            }
        }
        self.pass(time).await?;
        self.start(of).await;
        Ok(())
    }

    /// Restarts every replica whose flags or address are wrong, with the right ones.
    pub(super) async fn correct_mistakes(&mut self) -> Result<(), BrokenPromise> {
        for of in 0..self.replicas.len() {
            if self.replicas[of].is_mistaken() {
                self.stop(of..of + 1).await?;
                self.replicas[of].correct();
                self.start(of).await;
            }
        }
        Ok(())
    }
}
