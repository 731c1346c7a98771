//! The log's driver: runs this replica's part in the log.
//!
//! Owns: the future of [`convoy_raft`] that decides about log, vote and membership.
//! Receives: the end of that future.
//! Publishes: the current handle and the log's state, through [`ReplicatedLog`].
//! Restarts: from the data directory, with growing delays. Picks continue with the last published state. A full or
//! failing disk restarts nothing: the driver tries again at a calm pace, see [`DiskTrouble`].

use std::{future::pending, path::Path, pin::pin, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use convoy_raft::{
    cluster::{Cluster, DriverError, PreparedDriver},
    machine::Threads,
};
use convoy_supervision::OwnedTask;
use convoy_system::chain;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::{
    sync::watch,
    time::{interval, sleep},
};

use super::{
    LogLocation,
    disk_trouble::DiskTrouble,
    opening::{Arguments, LeftAlone, StartedLog},
};

/// For the log to be closed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(900);

/// Between two looks whether the data directory is still there.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(5);

/// The actor.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogDriver;

#[derive(Debug)]
pub(super) enum Msg {
    Ended,
}

pub(super) struct State {
    /// Empty while no log is open.
    cluster: Arc<ArcSwapOption<Cluster>>,
    ended: watch::Receiver<bool>,
    _work: OwnedTask,
}

impl Actor for LogDriver {
    type Msg = Msg;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Msg>,
        arguments: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let cluster = Arc::<ArcSwapOption<Cluster>>::default();
        let (ends, ended) = watch::channel(false);
        let current = Arc::clone(&cluster);
        let work = async move {
            if let Err(fault) = arguments.keep_log(&current).await {
                let remedy = fault.advice();
                tracing::error!(error = chain(&fault), remedy, "this replica has left the log");
            }
            ends.send_replace(true);
        };
        let work = OwnedTask::start(&myself, work, || Msg::Ended);
        Ok(State { cluster, ended, _work: work })
    }

    async fn handle(
        &self,
        _myself: ActorRef<Msg>,
        msg: Msg,
        _state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            Msg::Ended => Err("the log's driver ended".into()),
        }
    }

    async fn post_stop(
        &self,
        _myself: ActorRef<Msg>,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let Some(cluster) = state.cluster.load_full() else { return Ok(()) };
        let closed = async {
            cluster.stop().await;
            // An error means that it has ended.
            let _ = state.ended.wait_for(|ended| *ended).await;
        };
        if tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err() {
            tracing::warn!("the log was not closed in time; it will be checked at the next start");
        }
        Ok(())
    }
}

impl Arguments {
    /// Takes part in the log until it is stopped, or fails for another reason than its disk. Then the next attempt may
    /// succeed at once, and the parent of this actor makes it.
    async fn keep_log(mut self, current: &ArcSwapOption<Cluster>) -> Result<(), DriverError> {
        let mut trouble = DiskTrouble::default();
        loop {
            let ended = self.clone().take_part(current, &mut trouble).await;
            current.store(None);
            let fault = match ended {
                Err(fault @ DriverError::Newer { .. }) => {
                    let left_alone = LeftAlone { why: chain(&fault), advice: fault.advice() };
                    self.left_alone = Some(left_alone);
                    continue;
                }
                Err(fault) if fault.is_of_disk() => fault,
                ended => return ended,
            };
            let (why, remedy) = (chain(&fault), fault.advice());
            if trouble.lasts() {
                tracing::debug!(error = why, "the log can still not be kept");
            } else {
                tracing::error!(
                    error = why,
                    remedy,
                    "the log cannot be kept; this replica serves on without it, and tries again"
                );
            }
            self.log.set_location(LogLocation::Unavailable { why });
            sleep(trouble.on_failure()).await;
        }
    }

    /// Takes part until an error, or until it is stopped. Blocking work is done on another thread.
    async fn take_part(
        self,
        current: &ArcSwapOption<Cluster>,
        trouble: &mut DiskTrouble,
    ) -> Result<(), DriverError> {
        let log = self.log.clone();
        let threads = self.threads;
        let StartedLog { cluster, driver, location } = self.open().await?;
        let PreparedDriver { directory, record, mut run } = driver;
        if !trouble.lasts() {
            log.set_location(location.clone());
        }
        let following = log.follow(cluster.clone());
        current.store(Some(Arc::new(cluster.clone())));
        let mut following = pin!(async {
            following.await;
            pending::<()>().await;
        });
        let mut steady = pin!(sleep(DiskTrouble::OVER_AFTER));
        let mut deleted = pin!(deleted(&record, threads));
        let mut is_deleted = false;
        loop {
            tokio::select! {
                outcome = &mut run => return outcome,
                () = &mut following => return Ok(()),
                () = &mut steady, if trouble.lasts() => {
                    trouble.over();
                    log.set_location(location.clone());
                    tracing::info!("the log is kept again");
                }
                () = &mut deleted, if !is_deleted => {
                    is_deleted = true;
                    let directory = directory.clone();
                    let has_others = 1 < log.view().replicas.iter().filter(|one| one.alive).count();
                    if has_others && log.view().led {
                        // It joins again under another id, and the others have the state.
                        tokio::join!(cluster.stop(), async { drop((&mut run).await) });
                        return Err(DriverError::Deleted { directory });
                    }
                    let remedy = "restart this replica; its index is empty then";
                    tracing::error!(
                        directory = %directory.display(),
                        remedy,
                        "the data directory was deleted, so the log is lost when this replica stops"
                    );
                    log.set_location(LogLocation::Deleted { directory });
                }
            }
        }
    }
}

/// Waits until the file `record` is gone, which every data directory has.
async fn deleted(record: &Path, threads: Threads) {
    let mut looks = interval(PRESENCE_INTERVAL);
    loop {
        looks.tick().await;
        let record = record.to_owned();
        // An error says nothing about the file.
        if let Ok(Ok(false)) = threads.run(move || record.try_exists()).await {
            return;
        }
    }
}
