//! The input and output of the forming core.

use std::time::Duration;

use super::{
    held::HeldState,
    record::FormingRecord,
    status::{FormingStatus, Offer, OfferAnswer, StatusRefused},
};
use crate::{
    identity::{ClusterId, Generation, LastPosition, ReplicaName, Seat},
    types::ReplicaId,
};

/// The identity of a replica, and its configuration.
#[derive(Clone, Debug)]
pub struct FormingSettings {
    pub name: ReplicaName,
    pub pool: String,
    /// The configured number of replicas. The log's number takes precedence, unless all that respond are started with the
    /// same one.
    pub declared: u16,
    pub timeouts: FormingTimeouts,
}

/// Timeouts of forming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FormingTimeouts {
    /// For declared replicas that are silent, before a majority with empty disks forms without them. One of them may be
    /// slow to start and hold the state.
    pub absent: Duration,
    /// For an election among the visible replicas, before they form a new generation.
    pub settle: Duration,
    /// For a leader, before a replica that holds state is willing to form a new generation.
    pub unled: Duration,
    /// For responses to an offer.
    pub answers: Duration,
    /// For a replica that was granted a generation to form it.
    pub promise: Duration,
    /// The longest wait after a failed attempt. The wait is random.
    pub retry: Duration,
}

impl Default for FormingTimeouts {
    fn default() -> Self {
        Self {
            absent: Duration::from_secs(15),
            settle: Duration::from_secs(5),
            unled: Duration::from_mins(1),
            answers: Duration::from_secs(3),
            promise: Duration::from_secs(10),
            retry: Duration::from_secs(2),
        }
    }
}

/// An event that the driver reports.
#[derive(Clone, Debug)]
pub enum FormingEvent {
    /// The first event. Happens once.
    Started,
    /// A round of probes has ended: every known address was tried, and these replicas responded.
    Seen(Vec<FormingStatus>),
    /// The state of the log on this disk. Reported before every [`FormingEvent::Seen`].
    Log { position: LastPosition, led: Option<ReplicaName> },
    /// Another replica asks for a grant.
    Offered(Offer),
    /// A response to an offer to `from`.
    Answered { from: ReplicaName, answer: OfferAnswer },
    /// The store of the generation that [`LongWork::Found`] asked for is durable.
    Founded(Seat),
    /// The leader that [`LongWork::Join`] named gave a seat, and was proposed what its log lacked, as far as time
    /// allowed.
    Seated(Seat),
    /// The work of [`LongWork::Found`] or [`LongWork::Join`] failed.
    Failed,
    /// The number of replicas that the log declares.
    Declared(u16),
    /// This replica is started with another number of replicas than it took for its own.
    Counted(u16),
    /// The number of replicas that this one and all that respond are started with, if it is the same. Reported before
    /// every [`FormingEvent::Seen`].
    Configured(Option<u16>),
    /// The states that this replica and those of other clusters hold. Reported before every [`FormingEvent::Seen`]; without
    /// it, replicas of other clusters are ignored.
    Held { own: Option<HeldState>, others: Vec<HeldState> },
    /// The state on this disk can no longer be trusted.
    Spoiled,
    /// The log of this generation may have another continuation than this replica's. Its state goes on in a generation of
    /// the same number, which needs no grants: that is higher than this one, and lower than any that is granted after it.
    Doubted(Generation),
    /// This replica will stop soon.
    Leaving,
}

/// The work that follows from one [`super::Forming::step`], to be done in the order of the fields.
#[derive(Debug, Default)]
pub struct Effects {
    /// Stop taking part in the log. Its state stays readable.
    pub stop: bool,
    /// Persist this. Nothing below may happen before it is durable.
    pub persist: Option<FormingRecord>,
    /// The response to the [`FormingEvent::Offered`] of this step.
    pub answer: Option<OfferAnswer>,
    /// Send these offers, each separately; report [`FormingEvent::Answered`].
    pub ask: Vec<(ReplicaName, Offer)>,
    pub act: Option<LongWork>,
    /// Replicas whose status is ignored, and why. Repeated every round; log each once.
    pub refused: Vec<StatusRefused>,
}

/// Longer work. Only one is in progress at a time, and the driver timeouts its duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LongWork {
    /// Write the store of a generation: a snapshot of this disk's state, with this replica as its one voter under a new
    /// id. Report [`FormingEvent::Founded`] or [`FormingEvent::Failed`], or [`FormingEvent::Spoiled`] if there is no
    /// state to start from.
    Found(Offer),
    /// Ask `leader` for a seat, under `id` if this disk has one in that log. If the disk holds another generation's
    /// log, propose to the leader what that was given since the fork. Report [`FormingEvent::Seated`] or
    /// [`FormingEvent::Failed`].
    Join { leader: ReplicaName, cluster: ClusterId, generation: Generation, id: Option<ReplicaId> },
    /// Take part in the log of this seat. Stores of other seats are no longer needed.
    Run(Seat),
}

/// What a replica without a leader waits for, for status pages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitingFor {
    #[error("waits for more replicas: {willing} of at least {needed} are reachable and willing")]
    Majority { willing: usize, needed: usize },
    #[error("waits {0:.0?} more for a leader before it forms a new log")]
    Leader(Duration),
    #[error("waits {0:.0?} more for silent replicas, or for an election")]
    Settling(Duration),
    #[error("waits for {0} to form")]
    Better(ReplicaName),
    #[error("waits for {0}, which holds the cluster's state")]
    State(ReplicaName),
    #[error("waits until the replica that had its name no longer leads")]
    Predecessor,
    #[error("cannot choose a cluster to join, since {0} are reachable")]
    Clusters(usize),
    #[error("waits until most reachable replicas expect the same number of replicas")]
    Sizes,
    #[error("waits to try again")]
    Retry,
    #[error("stops")]
    Leaving,
}
