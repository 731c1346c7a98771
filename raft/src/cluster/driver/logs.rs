//! The logs and machines on a replica's disk: opened, run, stopped, replaced.
//!
//! The store of a seat is created before the record names it, and checked for missing parts when it is opened.

use std::sync::Arc;

use openraft::{Raft, async_runtime::WatchReceiver as _, storage::RaftLogStorage};

use super::{OpenSeat, ReplicaDriver};
use crate::{
    cluster::{
        ClusterView, DriverError, RoleView, Seated, Storage,
        error::{describe, log_error},
    },
    forming::{DiskState, FormingEvent},
    identity::Seat,
    machine::{Applier, ApplierStartError, SnapshotOpenError, StateMachine, audit::Audit},
    network::Network,
    store::OpenError,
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
        let Some(mut opened) = self.open(seat).await? else { return Ok(()) };
        let machine = StateMachine::new(opened.applier.clone());
        let applied = machine.apply_committed(&mut opened.log).await;
        self.current = Some(opened);
        applied.map_err(|source| log_error(seat, source))
    }

    /// Whether the log of `seat` is open here.
    pub(super) fn holds(&self, seat: &Seat) -> bool {
        let key = |seat: &Seat| (seat.generation, seat.id);
        self.current.as_ref().is_some_and(|held| key(&held.seat) == key(seat))
    }

    /// Takes part in the log of `seat`.
    pub(super) async fn run_log(&mut self, seat: Seat) -> Result<(), DriverError> {
        if !self.holds(&seat) {
            self.close_current().await;
            (self.audit, self.diverged) = (Audit::default(), false);
            self.current = self.open(&seat).await?;
        }
        let Some(held) = &mut self.current else { return Ok(()) };
        held.seat = seat.clone();
        if held.raft.is_some() {
            return Ok(());
        }
        let network = Network { links: self.shared.links.clone(), generation: seat.generation };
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
            self.may_be_outdated = members.voter_ids().eq([seat.id]);
        }
        if self.may_be_outdated {
            // It has applied what is committed. The next round of probes decides how that goes on.
            return raft.shutdown().await.map_err(|fault| fatal(fault.to_string()));
        }
        let members = Arc::clone(&raft.metrics().borrow_watched().membership_config);
        if members.membership().voter_ids().eq([seat.id]) {
            // No other replica can lead, so there is nothing to wait for.
            let elected = raft.trigger().elect(false).await;
            elected.map_err(|fault| fatal(fault.to_string()))?;
        }
        held.raft = Some(raft.clone());
        let seated = Seated { seat: seat.clone(), raft, applier: held.applier.clone() };
        self.shared.seated.store(Some(Arc::new(seated)));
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
        if held.published().facts.cluster.is_none() {
            return;
        }
        let published = self.shared.applier.borrow().is_some();
        if published && self.previous.is_none() {
            return;
        }
        self.shared.applier.send_replace(Some(held.applier.clone()));
        self.previous = None;
        let (home, kept) = (self.home.clone(), vec![held.directory.clone()]);
        if let Err(fault) = self.config.threads.run_io(move || home.remove_others(&kept)).await {
            tracing::warn!(%fault, "cannot remove an older log");
        }
    }

    /// Creates the log of a seat that is about to be taken. So a log that is missing later was lost.
    pub(super) async fn make_log(&mut self, seat: &Seat) -> Result<(), DriverError> {
        let opened = self.storage.open(self.home.log_of(seat)).await;
        let opened = opened.map_err(|source| log_error(seat, source))?;
        self.storage.close(opened.log).await;
        Ok(())
    }

    /// Opens the store of a seat. `None` if its votes or its state are lost.
    async fn open(&mut self, seat: &Seat) -> Result<Option<OpenSeat<S::Log>>, DriverError> {
        let directory = self.home.of_seat(seat);
        let opened = self.storage.open(self.home.log_of(seat)).await;
        let opened = opened.map_err(|source| open_error(seat, source))?;
        // A replica without peers has given no votes, and continues from its last snapshot.
        let is_alone = self.config.peers.is_none() && seat.declared == 1;
        if opened.is_new {
            let directory = directory.display();
            let follows = if is_alone {
                "its state since the last snapshot is lost"
            } else {
                "it joins as new, under another id, and gets the state of the others"
            };
            tracing::warn!(%directory, "the log of this replica is gone from its disk; {follows}");
        }
        if (opened.forgotten || opened.is_new) && !is_alone {
            return Ok(self.give_up_seat(opened.log).await);
        }
        let listener = self.config.merger.observed_by((self.config.listener)());
        let threads = self.config.threads;
        let snapshots = self.home.snapshots_of(seat);
        let starting = threads.run(move || Applier::start(&snapshots, threads, listener));
        match starting.await.map_err(DriverError::Lost)? {
            Ok(applier) => {
                let (seat, mut log) = (seat.clone(), opened.log);
                let state = log.get_log_state().await.map_err(|source| log_error(&seat, source))?;
                let purged = state.last_purged_log_id.map(|purged| purged.index);
                let begins_at = applier.reading().load().applied.map(|position| position.index);
                let is_anew = opened.is_new || opened.forgotten;
                if begins_at < purged || (is_anew && begins_at.is_none()) {
                    tracing::error!("the first snapshot of the log is gone; joining again");
                    return Ok(self.give_up_seat(log).await);
                }
                Ok(Some(OpenSeat { seat, directory, log, applier, raft: None }))
            }
            Err(ApplierStartError::Snapshots(SnapshotOpenError::Damaged { path, source }))
                if source.is_of_newer_version() =>
            {
                self.storage.close(opened.log).await;
                Err(DriverError::Newer { path, source: Box::new(source) })
            }
            Err(ApplierStartError::Snapshots(SnapshotOpenError::Damaged { path, source })) => {
                let path = path.display().to_string();
                tracing::error!(path, %source, "the snapshot is damaged; joining again");
                Ok(self.give_up_seat(opened.log).await)
            }
            Err(source) => Err(DriverError::Machine { seat: describe(seat), source }),
        }
    }

    /// Closes a log that cannot be used, so that this replica joins as new.
    async fn give_up_seat(&mut self, log: S::Log) -> Option<OpenSeat<S::Log>> {
        self.storage.close(log).await;
        self.pending.push_back(FormingEvent::Spoiled);
        None
    }
}

/// Why a log cannot be opened. That of a newer version is left to it.
fn open_error(seat: &Seat, source: std::io::Error) -> DriverError {
    match source.downcast::<OpenError>() {
        Ok(OpenError::Newer { path, found }) => {
            DriverError::Newer { path, source: Box::new(found) }
        }
        Ok(other) => log_error(seat, std::io::Error::other(other)),
        Err(source) => log_error(seat, source),
    }
}
