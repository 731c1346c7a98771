//! The proposer: proposes this replica's sightings to the log.
//!
//! They are confirmed by then: the log takes nothing back.
//!
//! Owns: the queue of sightings for the log, and their sequences.
//! Receives: sightings, through a bounded intake; whether proposals were written; their outcomes in the log.
//! Publishes: proposals, several in flight at once, in order.
//! Restarts: as another origin, with an empty queue. Lost sightings cost cache misses.

mod queue;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_prefix_index::Stamp;
use convoy_raft::{batch::Batch, cluster::RoleView, identity::Generation};
use convoy_serving::prefix::Sighting;
use convoy_supervision::{ChildSpec, OwnedTask, Policy, rewire};
use convoy_system::{clock, intake::Admitted};
use futures_util::{StreamExt, stream::FuturesUnordered};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc;

use self::queue::{LogView, ProposedSequences, Queue};
use super::{arguments::Arguments, proposals::Returned};

/// Between two proposals after one that failed, and while sightings wait for their endpoint to join.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// From a sighting to its proposal to another replica, at least. All replicas know it from hints, so there is no hurry, and
/// each message costs more than what is in it.
const REMOTE_PROPOSAL_DELAY: Duration = Duration::from_millis(500);

/// Proposals in flight at once.
const PROPOSALS_IN_FLIGHT_MAX: usize = 8;

/// The actor.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proposer;

#[derive(Debug)]
pub(super) enum Msg {
    Sighted(Admitted<Sighting>),
    /// The log has applied an entry.
    Returned(Admitted<Returned>),
    /// A proposal was written to the log if true; if false, it may not have been.
    Proposed(ProposedSequences, bool),
    /// Time to propose the waiting sightings.
    Propose,
    /// The task that carries proposals ended, which means that it failed.
    Ended,
}

impl From<Admitted<Sighting>> for Msg {
    fn from(sighting: Admitted<Sighting>) -> Self {
        Self::Sighted(sighting)
    }
}

impl From<Admitted<Returned>> for Msg {
    fn from(returned: Admitted<Returned>) -> Self {
        Self::Returned(returned)
    }
}

pub(super) fn child(arguments: Arguments, policy: Policy) -> ChildSpec {
    let (sightings, returns) =
        (arguments.prefixes.proposals.clone(), arguments.proposals.returns.clone());
    ChildSpec::actor("proposer", policy, Proposer, arguments, move |proposer| {
        rewire(&sightings, proposer.clone());
        rewire(&returns, proposer);
    })
}

pub(super) struct State {
    queue: Queue,
    /// The one whose log has the proposals in flight.
    generation: Option<Generation>,
    arguments: Arguments,
    /// Encoded proposals, for the task that carries them.
    proposals: mpsc::Sender<(ProposedSequences, Bytes)>,
    /// Whether a [`Msg::Propose`] is scheduled.
    is_due: bool,
    _carrying: OwnedTask,
}

impl Actor for Proposer {
    type Msg = Msg;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Msg>,
        arguments: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let (proposals, waiting) = mpsc::channel(PROPOSALS_IN_FLIGHT_MAX);
        let carrying = carry(waiting, arguments.clone(), myself.clone());
        let carrying = OwnedTask::start(&myself, carrying, || Msg::Ended);
        // Each start is an origin of its own, whose sequences begin at 1.
        let queue = Queue::new(arguments.proposals.new_origin());
        let generation = None;
        Ok(State { queue, generation, arguments, proposals, is_due: false, _carrying: carrying })
    }

    async fn handle(
        &self,
        myself: ActorRef<Msg>,
        msg: Msg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let mut retries = false;
        match msg {
            Msg::Sighted(sighting) => state.sighted(sighting.body),
            Msg::Returned(returned) => state.returned(&returned.body, clock::now()),
            Msg::Proposed(sequences, written) => {
                state.arguments.metrics.proposed(written);
                if !written {
                    state.queue.requeue(&sequences);
                    retries = true;
                }
            }
            Msg::Propose => {
                state.is_due = false;
                state.propose();
                retries = true;
            }
            Msg::Ended => return Err("carrying proposals ended".into()),
        }
        if !state.is_due && !state.queue.is_empty() {
            state.is_due = true;
            let after = if retries { RETRY_INTERVAL } else { state.delay() };
            myself.send_after(after, || Msg::Propose);
        }
        Ok(())
    }
}

impl State {
    /// From a sighting to its proposal. Later ones join it meanwhile.
    fn delay(&self) -> Duration {
        let (view, delay) = (self.arguments.log.view(), self.arguments.log.propose_after());
        let is_remote = matches!(view.role, RoleView::Follower | RoleView::Learner);
        if is_remote { delay.max(REMOTE_PROPOSAL_DELAY) } else { delay }
    }

    fn sighted(&mut self, sighting: Sighting) {
        let shed = self.queue.add(sighting);
        self.arguments.metrics.unproposed(shed);
    }

    fn returned(&mut self, returned: &Returned, now: Instant) {
        let mut made_at = Vec::new();
        if let Returned::OwnOutcomes(own) = returned
            && own.origin == self.queue.origin()
        {
            made_at.extend(self.queue.returned(own));
        }
        self.follow_generation();
        for made_at in made_at {
            self.arguments.metrics.replicated(now.saturating_duration_since(made_at));
        }
    }

    /// Proposes to a new generation what the last one wrote and did not return: it may have ended with the disks that
    /// had it.
    fn follow_generation(&mut self) {
        let published = self.arguments.log.published();
        let generation = published.and_then(|log| Some(log.facts.cluster.as_ref()?.generation));
        if generation.is_some() && generation != self.generation {
            self.queue.start_over(self.arguments.proposals.new_origin());
            self.generation = generation;
        }
    }

    /// Proposes waiting sightings while there is room for proposals in flight.
    fn propose(&mut self) {
        self.follow_generation();
        let is_led = self.arguments.log.view().led;
        while let Ok(permit) = self.proposals.try_reserve() {
            let Some(log) = &self.arguments.replicated.load_full() else { return };
            let time = self.arguments.log.published().map_or(Stamp(0), |published| published.time);
            let known = LogView { log, time, is_led };
            let (sequences, items) = self.queue.next(known, clock::now());
            if items.is_empty() {
                return;
            }
            match (Batch { items, ..Batch::default() }).encode() {
                Ok(batch) => permit.send((sequences, batch)),
                Err(fault) => tracing::error!(%fault, "sightings have no encoding"),
            }
        }
    }
}

/// Writes proposals to the log, and reports the result of each to the proposer. They get there in order,
/// since each is passed to the log before the next is taken.
async fn carry(
    mut waiting: mpsc::Receiver<(ProposedSequences, Bytes)>,
    arguments: Arguments,
    proposer: ActorRef<Msg>,
) {
    let mut in_flight = FuturesUnordered::new();
    let log = Arc::new(arguments.log);
    loop {
        tokio::select! {
            biased;
            Some((sequences, written)) = in_flight.next(), if !in_flight.is_empty() => {
                if proposer.cast(Msg::Proposed(sequences, written)).is_err() {
                    return;
                }
            }
            proposal = waiting.recv(), if in_flight.len() < PROPOSALS_IN_FLIGHT_MAX => {
                let Some((sequences, batch)) = proposal else { return };
                let log = Arc::clone(&log);
                in_flight.push(async move {
                    let written = log.propose(batch).await;
                    if let Err(why) = &written {
                        tracing::debug!(%why, "sightings did not get into the log");
                    }
                    (sequences, written.is_ok())
                });
            }
        }
    }
}
