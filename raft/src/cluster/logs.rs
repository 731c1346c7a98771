//! The logs and machines on a replica's disk: opened, run, stopped, replaced.

use std::sync::Arc;

use openraft::{Raft, async_runtime::WatchReceiver as _};

use super::{
    ClusterView, DriverError, ReplicaDriver, RoleView, Seated, Storage,
    seat::{SeatOpening, describe},
};
use crate::{
    forming::{DiskState, FormingEvent},
    identity::Seat,
    machine::{StateMachine, audit::Audit},
    network::Network,
    transport::wire::Hello,
    types::Runtime,
};

/// A driver may end without closing, by a panic or with its task. Then this replica neither leads nor votes, and its
/// log can be opened again: the engine ends with its last handle.
impl<S: Storage> Drop for ReplicaDriver<S> {
    fn drop(&mut self) {
        self.shared.seated.store(None);
        // The handle outlives the driver, and a leader that it once had may be gone.
        let last = ClusterView::clone(&self.shared.view.load());
        let ended = ClusterView { role: RoleView::Outside, leader: None, led: false, ..last };
        self.shared.view.store(Arc::new(ended));
        // Others still learn what its disk holds, so that none of them forms another cluster beside it.
        let last = Hello::clone(&self.shared.hello.load());
        let ended =
            Hello { status: last.status.after_end(), members: Vec::new(), applies: false, ..last };
        self.shared.hello.store(Arc::new(ended));
    }
}

impl<S: Storage> ReplicaDriver<S> {
    /// Opens the store of a seat that was left, to read its state.
    pub(super) async fn hold(&mut self, seat: &Seat) -> Result<(), DriverError> {
        match self.open(seat).await? {
            SeatOpening::Opened(mut opened) => {
                let machine = StateMachine::new(opened.applier.clone());
                let applied = machine.apply_committed(&mut opened.log).await;
                self.current = Some(opened);
                applied.map_err(|source| DriverError::Log { seat: describe(seat), source })?;
            }
            SeatOpening::Forgotten => self.pending.push_back(FormingEvent::Spoiled),
        }
        Ok(())
    }

    /// Whether the log of `seat` is open here.
    pub(super) fn holds(&self, seat: &Seat) -> bool {
        let place = |seat: &Seat| (seat.generation, seat.id);
        self.current.as_ref().is_some_and(|held| place(&held.seat) == place(seat))
    }

    /// Takes part in the log of `seat`.
    pub(super) async fn run_log(&mut self, seat: Seat) -> Result<(), DriverError> {
        if !self.holds(&seat) {
            self.close_current().await;
            (self.audit, self.diverged) = (Audit::default(), false);
            match self.open(&seat).await? {
                SeatOpening::Opened(opened) => self.current = Some(opened),
                SeatOpening::Forgotten => {
                    self.pending.push_back(FormingEvent::Spoiled);
                    return Ok(());
                }
            }
        }
        let Some(held) = &mut self.current else { return Ok(()) };
        held.seat = seat.clone();
        if held.raft.is_some() {
            return Ok(());
        }
        let network = Network::new(self.shared.links.clone(), seat.generation);
        let machine = StateMachine::new(held.applier.clone());
        let (engine, log) = (Arc::clone(&self.engine), held.log.clone());
        let fatal = |why: String| DriverError::Engine { seat: describe(&seat), why };
        let starting = Raft::new(seat.id, engine, network, log, machine);
        let raft = Runtime::scope(self.config.random.u64(..), starting).await;
        let raft = raft.map_err(|fault| fatal(fault.to_string()))?;
        self.storage.started(&held.log);
        if self.may_be_outdated {
            // Metrics are empty until the engine has run.
            let members = raft
                .with_raft_state(|state| state.membership_state.effective().membership().clone());
            let members = members.await.map_err(|fault| fatal(fault.to_string()))?;
            let has_others = self.config.peers.is_some() || 1 < members.nodes().count();
            self.may_be_outdated = has_others && members.voter_ids().eq([seat.id]);
        }
        if self.may_be_outdated {
            // It has applied what is committed. The next round of probes decides how that goes on.
            return raft.shutdown().await.map_err(|fault| fatal(fault.to_string()));
        }
        let alone = raft
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .eq([seat.id]);
        if alone {
            // No other replica can lead, so there is nothing to wait for.
            let elected = raft.trigger().elect(false).await;
            elected.map_err(|fault| fatal(fault.to_string()))?;
        }
        held.raft = Some(raft.clone());
        let applier = held.applier.clone();
        self.shared.seated.store(Some(Arc::new(Seated {
            seat: seat.clone(),
            raft: raft.clone(),
            applier,
        })));
        tracing::info!(generation = %seat.generation, id = seat.id, "takes part in a log");
        Ok(())
    }

    /// Stops taking part in the log. Its machine stays readable.
    pub(super) async fn stop_log(&mut self) {
        self.shared.seated.store(None);
        (self.leadership, self.change) = (None, None);
        self.admissions.clear();
        let Some(held) = &mut self.current else { return };
        if let Some(raft) = held.raft.take() {
            tracing::info!(generation = %held.seat.generation, "leaves a log");
            if let Err(fault) = raft.shutdown().await {
                tracing::error!(%fault, "the log's engine failed to stop");
            }
        }
        if self.forming.record().standing == DiskState::Empty {
            self.close_current().await;
        }
    }

    /// Closes the current log, before another is opened.
    async fn close_current(&mut self) {
        let Some(held) = self.current.take() else { return };
        self.shared.seated.store(None);
        if let Some(raft) = &held.raft
            && let Err(fault) = raft.shutdown().await
        {
            tracing::error!(%fault, "the log's engine failed to stop");
        }
        self.storage.close(held.log.clone()).await;
        self.previous.get_or_insert(held);
    }

    pub(super) async fn close(&mut self) {
        self.shared.left.send_replace(true);
        self.close_current().await;
        self.shared.seated.store(None);
    }

    /// Publishes the newer machine to picks once it has state, and removes all older logs.
    pub(super) async fn switch_machine(&mut self) {
        let Some(held) = &self.current else { return };
        if held.applier.reading().load().facts.cluster.is_none() {
            return;
        }
        let published = self.shared.applier.borrow().is_some();
        if published && self.previous.is_none() {
            return;
        }
        self.shared.applier.send_replace(Some(held.applier.clone()));
        self.previous = None;
        let (home, kept) = (self.home.clone(), vec![held.directory.clone()]);
        let removed = self.config.threads.run(move || home.remove_others(&kept)).await;
        if let Err(fault) = removed.and_then(|removed| removed) {
            tracing::warn!(%fault, "cannot remove an older log");
        }
    }
}
