//! Keeps older copies of disks from giving one log two continuations.
//!
//! Voters whose disks were restored have forgotten entries that they committed. If they are a quorum, they give the same
//! positions to other entries. The only voter of a log is a quorum by itself, and cannot know whether its disk is the
//! latest, so it never continues the log that it finds at its start. Several such voters are noticed by a replica that has
//! what they forgot. In both cases the state goes on in another log: see [`FormingEvent::Doubted`].

use super::ReplicaDriver;
use crate::{
    cluster::{DriverError, Storage},
    forming::FormingEvent,
    transport::wire::Hello,
};

impl<S: Storage> ReplicaDriver<S> {
    /// Compares this replica's log with what the others said in a round of probes.
    pub(super) async fn check_age_of_disk(&mut self) -> Result<(), DriverError> {
        if self.work.is_some() || self.forming.record().inside().is_none() {
            Ok(())
        } else if self.may_be_outdated {
            self.resume_as_only_voter().await
        } else if self.leads_without_committed() {
            self.join_as_new().await
        } else {
            Ok(())
        }
    }

    /// Whether this replica leads in a term for the second time, so that its entries look like those that it forgot.
    fn leads_without_committed(&self) -> bool {
        let metrics = self.metrics().filter(|metrics| self.has_quorum(metrics));
        // That was read from the log after the others had answered. Metrics may lag behind them.
        let last = self.forming.status(self.now()).position();
        let (Some(metrics), Some(last)) = (metrics, last) else { return false };
        let own = (last.generation, metrics.current_term);
        self.peers.values().any(|peer| {
            let at = peer.hello.status.position();
            at.is_some_and(|at| (at.generation, at.term) == own)
                && last.index < peer.hello.committed
        })
    }

    async fn join_as_new(&mut self) -> Result<(), DriverError> {
        tracing::warn!("the data directory is an older copy; this replica joins as new");
        self.step(FormingEvent::Spoiled).await.map(drop)
    }

    /// Goes on with a log whose only voter this replica was at its start, unless the others know more of it.
    async fn resume_as_only_voter(&mut self) -> Result<(), DriverError> {
        let own = self.forming.status(self.now());
        let Some(last) = own.position() else { return Ok(()) };
        let hellos = self.peers.values().map(|peer| &peer.hello);
        let hellos: Vec<_> =
            hellos.filter(|hello| hello.status.cluster() == own.cluster()).collect();
        let leads_it = |hello: &&Hello| {
            let led = hello.status.led();
            led.is_some_and(|led| led.generation == last.generation && *led.leader != own.name)
        };
        let is_ahead = |hello: &&Hello| {
            let at = hello.status.position();
            at.is_some_and(|at| (last.generation, last.index) < (at.generation, hello.committed))
        };
        if hellos.iter().any(leads_it) {
            self.join_as_new().await?;
        } else if !hellos.iter().any(is_ahead) {
            self.step(FormingEvent::Doubted(last.generation)).await?;
        }
        Ok(())
    }
}
