//! Opens the log where it can be kept: in the data directory, else in a temporary one, else later.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use convoy_raft::{
    cluster::{
        self, Cluster, ClusterTiming, Config, DriverError, Founding, LogStorage, Merger,
        PreparedDriver,
    },
    forming,
    machine::{ApplyNotice, Threads},
    membership,
    peers::{Address, Resolve},
    store::{OpenRemedy, StoreLocation},
    transport::Transport,
};
use convoy_system::{chain, clock};

use super::{LogLocation, ReplicatedLog, Settings};

/// Between two attempts to find a directory for the log, while there is none.
pub(super) const DIRECTORY_INTERVAL: Duration = Duration::from_secs(30);

/// Without peers there is no other leader to wait for. A log that had other voters is formed again once this replica had
/// time to be elected.
const ALONE: forming::FormingTimeouts = forming::FormingTimeouts {
    absent: Duration::ZERO,
    settle: Duration::from_secs(1),
    unled: Duration::from_secs(1),
    answers: Duration::from_secs(3),
    promise: Duration::from_secs(10),
    retry: Duration::from_secs(2),
};

/// Receives the outcomes of entries, on the applier's thread. It must not block.
pub type ApplySubscriber = Arc<dyn Fn(ApplyNotice<'_>) + Send + Sync>;

/// What the log's driver starts with.
#[derive(Clone)]
pub(super) struct Arguments {
    pub(super) log: ReplicatedLog,
    pub(super) threads: Threads,
    pub(super) opens: Arc<LogOpening>,
    pub(super) in_use: InUse,
    /// Why the data directory is left alone, once that is known: a newer version wrote what is in it.
    pub(super) left_alone: Option<LeftAlone>,
}

/// A data directory that another version needs as it is.
#[derive(Clone, Debug)]
pub(super) struct LeftAlone {
    pub(super) why: String,
    pub(super) advice: Option<&'static str>,
}

/// What a log is opened with, wherever it is kept.
#[derive(Clone)]
pub(super) struct LogOpening {
    pub(super) settings: Settings,
    pub(super) pool: String,
    pub(super) advertised: Address,
    pub(super) founding: Founding,
    pub(super) threads: Threads,
    pub(super) storage: LogStorage,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) resolve: Arc<dyn Resolve>,
    pub(super) subscriber: ApplySubscriber,
    pub(super) merger: Merger,
}

/// How often in a row the data directory was found in use by another process, which may be ending.
#[derive(Clone, Debug, Default)]
pub(super) struct InUse(Arc<AtomicU32>);

impl InUse {
    /// After this many times the other process is not about to end.
    const ENDING_ATTEMPTS_MAX: u32 = 5;

    /// Counts another time. True if the other process is there to stay.
    fn is_permanent(&self) -> bool {
        Self::ENDING_ATTEMPTS_MAX <= self.0.fetch_add(1, Ordering::Relaxed).saturating_add(1)
    }

    fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// A log that was opened, and is not driven yet.
pub(super) struct StartedLog {
    pub(super) cluster: Cluster,
    pub(super) driver: PreparedDriver,
    pub(super) location: LogLocation,
}

impl Arguments {
    /// Opens the log. If no directory can hold it, says so once and waits until one can.
    pub(super) async fn open(self) -> Result<StartedLog, DriverError> {
        let mut said = false;
        loop {
            let arguments = self.clone();
            let opened = self.threads.run(move || arguments.begin()).await;
            let fault = match opened.map_err(DriverError::Lost)? {
                Err(fault) if fault.remedy() == OpenRemedy::Temporary => fault,
                outcome => return outcome,
            };
            if !said {
                let why = chain(&fault);
                let remedy = "mount a volume at --data-dir, or an emptyDir at /tmp";
                tracing::error!(why, remedy, "no directory can hold the log; serving without it");
                self.log.set_location(LogLocation::Unavailable { why });
                said = true;
            }
            tokio::time::sleep(DIRECTORY_INTERVAL).await;
        }
    }

    fn begin(&self) -> Result<StartedLog, DriverError> {
        if let Some(left_alone) = self.left_alone.clone() {
            return self.begin_elsewhere(left_alone);
        }
        let Settings { data_directory, .. } = &self.opens.settings;
        let fault = match self.opens.open_at(StoreLocation::Directory(data_directory.clone())) {
            Err(fault) => fault,
            Ok(started) => {
                self.in_use.reset();
                return Ok(started);
            }
        };
        let is_taken = fault.is_in_use() && self.in_use.is_permanent();
        if !is_taken && fault.remedy() != OpenRemedy::Temporary {
            return Err(fault);
        }
        let unusable = LeftAlone { why: chain(&fault), advice: fault.advice() };
        match self.begin_elsewhere(unusable) {
            // The operator can do more about the directory that was named.
            Err(_) if fault.remedy() == OpenRemedy::Temporary => Err(fault),
            started => started,
        }
    }

    /// Opens a log in a temporary directory.
    fn begin_elsewhere(
        &self,
        LeftAlone { why, advice }: LeftAlone,
    ) -> Result<StartedLog, DriverError> {
        let parents = self.opens.settings.temporary_parents.clone();
        let started = self.opens.open_at(StoreLocation::Temporary(parents))?;
        tracing::warn!(error = why, remedy = advice, "the log is stored in a temporary directory");
        let directory = started.driver.directory.clone();
        Ok(StartedLog { location: LogLocation::Temporary { directory, why }, ..started })
    }
}

impl LogOpening {
    /// Opens the log that is kept at `place`.
    fn open_at(&self, place: StoreLocation) -> Result<StartedLog, DriverError> {
        let (cluster, driver) = cluster::start(self.config(place))?;
        Ok(StartedLog { cluster, driver, location: LogLocation::Configured })
    }

    fn config(&self, place: StoreLocation) -> Config {
        let Settings { name, reach, waits, .. } = &self.settings;
        let subscriber = Arc::clone(&self.subscriber);
        Config {
            name: name.clone(),
            pool: self.pool.clone(),
            declared: reach.as_ref().map_or(1, |reach| reach.declared),
            adds_own: reach.as_ref().is_some_and(|reach| reach.adds_own),
            advertised: self.advertised.clone(),
            peers: reach.as_ref().map(|reach| reach.peers.clone()),
            place,
            timing: ClusterTiming::default(),
            forming: match reach {
                Some(_) => forming::FormingTimeouts {
                    unled: waits.reform,
                    ..forming::FormingTimeouts::default()
                },
                None => ALONE,
            },
            membership: membership::MembershipTimeouts {
                long_gone: waits.remove,
                ..membership::MembershipTimeouts::default()
            },
            founding: self.founding.clone(),
            threads: self.threads,
            storage: self.storage.clone(),
            transport: Arc::clone(&self.transport),
            resolve: Arc::clone(&self.resolve),
            listener: Box::new(move || {
                let subscriber = Arc::clone(&subscriber);
                Box::new(move |notice| subscriber(notice))
            }),
            merger: self.merger.clone(),
            clock: clock::now,
            random: fastrand::Rng::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_prefix_index::{HashParams, HashVersion};
    use convoy_raft::{cluster::NoNames, identity::ReplicaName};

    use super::*;
    use crate::cluster::{Waits, host, secret, start::NoPeers};

    /// A replica that can write nowhere.
    fn without_directory() -> Arguments {
        let waits = Waits::default();
        let settings = Settings {
            name: ReplicaName::new("epp").unwrap(),
            pod: None,
            kubeconfig: None,
            reach: None,
            data_directory: "/dev/null/data".into(),
            temporary_parents: vec!["/dev/null".into()],
            secret_file: None,
            index_bytes_max: 1 << 20,
            waits,
        };
        let hash = HashParams::new(secret::draw().unwrap(), 256, HashVersion::V1).unwrap();
        let opens = LogOpening {
            settings,
            pool: "default/pool".to_owned(),
            advertised: host::nowhere(),
            founding: Founding { hash, memberships_max: 1 << 16 },
            threads: Threads::Own,
            storage: LogStorage::on_disk(clock::now),
            transport: Arc::new(NoPeers),
            resolve: Arc::new(NoNames),
            subscriber: Arc::new(|_| {}),
            merger: Merger::new(clock::now),
        };
        Arguments {
            log: ReplicatedLog::new(None, None, waits.batch),
            threads: opens.threads,
            opens: Arc::new(opens),
            in_use: InUse::default(),
            left_alone: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn without_any_directory_the_driver_waits_instead_of_failing() {
        let arguments = without_directory();
        let log = arguments.log.clone();
        let opened = tokio::time::timeout(Duration::from_hours(1), arguments.open()).await;
        assert!(opened.is_err(), "it has neither failed nor found one");
        let said = log.location().problem().unwrap();
        assert!(
            said.starts_with("the log cannot be kept: cannot use the data directory"),
            "{said}"
        );
    }

    #[test]
    fn a_directory_is_given_up_when_another_process_has_it_at_every_attempt() {
        let in_use = InUse::default();
        let tries = |count: u32| (0..count).map(|_| in_use.is_permanent()).collect::<Vec<_>>();
        assert_eq!(tries(4), [false; 4]);
        in_use.reset();
        assert_eq!(tries(5), [false, false, false, false, true]);
    }
}
