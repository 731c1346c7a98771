//! The state of the driver: what it holds of logs, and what it knows of other replicas.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{future::BoxFuture, stream::FuturesUnordered};
use openraft::Raft;
use tokio::sync::{mpsc, oneshot};

use super::{
    Config, DriverCommand, DriverError, NotSeated, Proposal, SharedCluster, SilentAddress, Storage,
    data_directory::DataDirectory,
};
use crate::{
    batch::Batch,
    forming::{Forming, FormingEvent, HeldState, OfferAnswer, StatusRefused},
    identity::{DiskId, ReplicaName, Seat},
    machine::{Applier, StateMachine, audit::Audit},
    membership::{Contacts, NotAdmitted},
    peers::Address,
    transport::wire::Hello,
    types::Types,
};

/// A replica that has just started, or just lost its leader, probes the others more often for this time.
pub(super) const FAST_PROBES_MAX: Duration = Duration::from_secs(15);

/// The parts that [`start`](super::start()) prepared.
pub(super) struct DriverParts {
    pub(super) shared: Arc<SharedCluster>,
    pub(super) forming: Forming,
    pub(super) home: DataDirectory,
    pub(super) engine: Arc<openraft::Config>,
    pub(super) commands: mpsc::Receiver<DriverCommand>,
    pub(super) proposed: mpsc::Receiver<Proposal>,
}

/// A replica whose driver does not run yet.
pub struct PreparedDriver {
    /// The data directory.
    pub directory: PathBuf,
    /// A file that the data directory has for as long as it is this replica's.
    pub record: PathBuf,
    /// The driver. It runs until it is stopped, or fails.
    pub run: BoxFuture<'static, Result<(), DriverError>>,
}

/// Makes the decisions of a replica.
pub(super) struct ReplicaDriver<S: Storage> {
    pub(super) config: Config,
    pub(super) storage: S,
    pub(super) shared: Arc<SharedCluster>,
    pub(super) forming: Forming,
    pub(super) home: DataDirectory,
    pub(super) engine: Arc<openraft::Config>,
    pub(super) commands: mpsc::Receiver<DriverCommand>,
    pub(super) proposed: Option<mpsc::Receiver<Proposal>>,
    pub(super) started: Instant,
    /// The log of the current seat.
    pub(super) current: Option<OpenSeat<S::Log>>,
    /// An older log, whose machine picks read until the newer one has its state.
    pub(super) previous: Option<OpenSeat<S::Log>>,
    /// Replicas that responded in the last round, or sent a probe since.
    pub(super) peers: BTreeMap<ReplicaName, PeerReport>,
    pub(super) leadership: Option<Leadership>,
    /// Lasts while no replica leads.
    pub(super) election: Option<tracing::Span>,
    /// Batches that this replica had not applied of the old log when it formed the new generation.
    pub(super) tail: Vec<Batch>,
    /// The index that has to be applied for this replica to be ready.
    pub(super) ready_at: Option<u64>,
    pub(super) offers: FuturesUnordered<BoxFuture<'static, (ReplicaName, Option<OfferAnswer>)>>,
    pub(super) work: Option<BoxFuture<'static, WorkDone>>,
    /// A change of the membership, or of the log's facts, in progress.
    pub(super) change: Option<BoxFuture<'static, ()>>,
    pub(super) admissions: FuturesUnordered<BoxFuture<'static, ()>>,
    pub(super) pending: VecDeque<FormingEvent>,
    pub(super) logged_refusals: BTreeMap<ReplicaName, StatusRefused>,
    /// Those of the last round.
    pub(super) refusals: Vec<StatusRefused>,
    /// Replicas that left and have not come back. They are not missed.
    pub(super) departed: BTreeSet<ReplicaName>,
    /// Configured addresses that led to no other replica in the last round.
    pub(super) silent: Vec<SilentAddress>,
    /// Why this replica failed to join the last time.
    pub(super) join_failure: Option<String>,
    pub(super) audit: Audit,
    /// This replica leads, and its machine differs from the others'.
    pub(super) diverged: bool,
    /// The log is the one that was found at the start, and no other voter would notice if that is an older copy.
    pub(super) may_be_outdated: bool,
    /// The last term whose leader was found to be gone.
    pub(super) gone_leader_term: Option<u64>,
    pub(super) fast_probes_until: Duration,
    pub(super) probed_since: Duration,
    /// When this replica was asked to leave.
    pub(super) leaving_since: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(super) struct PeerReport {
    pub(super) hello: Hello,
    pub(super) at: Duration,
    /// The address where it responded; `None` if it sent the probe.
    pub(super) address: Option<Address>,
    /// Its state, if it is of another cluster.
    pub(super) held: Option<HeldState>,
}

/// The outcome of longer work.
pub(super) struct WorkDone {
    pub(super) event: FormingEvent,
    pub(super) tail: Vec<Batch>,
    /// Why a replica has not joined. It retries at once, and logs each reason once.
    pub(super) join_failure: Option<String>,
}

impl From<FormingEvent> for WorkDone {
    fn from(event: FormingEvent) -> Self {
        Self { event, tail: Vec::new(), join_failure: None }
    }
}

impl<S: Storage> ReplicaDriver<S> {
    pub(super) fn new((config, storage): (Config, S), parts: DriverParts) -> Self {
        let DriverParts { shared, forming, home, engine, commands, proposed } = parts;
        let started = (config.clock)();
        Self {
            config,
            storage,
            shared,
            forming,
            home,
            engine,
            commands,
            proposed: Some(proposed),
            started,
            current: None,
            previous: None,
            peers: BTreeMap::new(),
            leadership: None,
            election: None,
            tail: Vec::new(),
            ready_at: None,
            offers: FuturesUnordered::new(),
            work: None,
            change: None,
            admissions: FuturesUnordered::new(),
            pending: VecDeque::new(),
            logged_refusals: BTreeMap::new(),
            refusals: Vec::new(),
            departed: BTreeSet::new(),
            silent: Vec::new(),
            join_failure: None,
            audit: Audit::default(),
            diverged: false,
            may_be_outdated: true,
            gone_leader_term: None,
            fast_probes_until: FAST_PROBES_MAX,
            probed_since: Duration::ZERO,
            leaving_since: None,
        }
    }

    /// The time since the start.
    pub(super) fn now(&self) -> Duration {
        (self.config.clock)().saturating_duration_since(self.started)
    }

    pub(super) fn disk(&self) -> DiskId {
        self.forming.record().disk
    }
}

/// A seat's log and machine.
pub(super) struct OpenSeat<L> {
    pub(super) seat: Seat,
    pub(super) directory: PathBuf,
    pub(super) log: L,
    pub(super) applier: Applier,
    /// `None` while this replica takes no part.
    pub(super) raft: Option<Raft<Types, StateMachine>>,
}

/// What a leader knows beside the log, during one term.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) term: u64,
    pub(super) contacts: Contacts,
    /// The replica that was refused a seat last, and why.
    pub(super) refused: Option<(ReplicaName, NotAdmitted)>,
}

/// The outcome of a round.
#[derive(Debug, Default)]
pub(super) struct ProbeOutcome {
    /// The replicas that responded, their addresses, and the state of those that are of other clusters.
    pub(super) responses: Vec<(Address, Hello, Option<HeldState>)>,
    /// Addresses where no process listens.
    pub(super) vacant: BTreeSet<Address>,
    /// Configured addresses without a response.
    pub(super) silent: Vec<SilentAddress>,
}

/// Returns a seat to the replica that applied for it.
pub(super) type Applicant = oneshot::Sender<Result<Seat, NotSeated>>;
