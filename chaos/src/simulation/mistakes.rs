//! Causes operators' mistakes, and corrects them.

use std::time::Duration;

use super::{
    faults::OperatorMistake,
    peer_listing::PeerListing,
    replica::SimulatedReplica,
    world::{BrokenPromise, ClusterSimulation},
};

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
