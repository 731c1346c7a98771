//! The overlay: an index of the recent sightings of all replicas.
//!
//! Owns: that index; the hash parameters of blocks; the slots of endpoints in both indexes.
//! Receives: this replica's sightings, those that it takes back, and hints from others, each through a bounded intake.
//! Polls the published view and the log.
//! Publishes: both indexes, for picks. Sends hints to the other replicas.
//! Restarts: with an empty overlay; picks read the last one meanwhile, and the log's index always.
//!
//! A sighting stays after the log has returned it, until younger ones need its room or ten minutes have
//! passed. What both indexes hold counts once, and removing it here would cost more than the memory.

use std::time::Duration;

use bytes::Bytes;
use convoy_picking::scheduling::alike::URGENT_BLOCKS;
use convoy_serving::prefix::{Sighting, Withdrawn};
use convoy_supervision::{ChildSpec, Policy, rewire};
use convoy_system::{clock, intake::Admitted};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::arguments::Arguments;

mod state;

mod withdrawals;

use self::state::State;

/// How often view and log are checked for endpoints that joined or left, and for cache sizes. An endpoint
/// that joined is noticed at its first sighting too; one that left is in no view that a pick reads.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// From a sighting to its hint. Sightings that come meanwhile are in the same batch.
const HINT_DELAY: Duration = Duration::from_millis(5);

/// The actor.
#[derive(Clone, Copy, Debug)]
pub struct OverlayKeeper;

/// The overlay's messages.
#[derive(Debug)]
pub enum Msg {
    /// A request was sent to an endpoint.
    Sighted(Admitted<Sighting>),
    /// It has not read the prompt.
    Withdrawn(Admitted<Withdrawn>),
    /// Another replica sent hints.
    Hinted(Admitted<Bytes>),
    /// Time to compare both indexes with the view.
    Check,
    /// Time to send the waiting hints.
    SendHints,
}

impl From<Admitted<Sighting>> for Msg {
    fn from(sighting: Admitted<Sighting>) -> Self {
        Self::Sighted(sighting)
    }
}

impl From<Admitted<Withdrawn>> for Msg {
    fn from(withdrawn: Admitted<Withdrawn>) -> Self {
        Self::Withdrawn(withdrawn)
    }
}

impl From<Admitted<Bytes>> for Msg {
    fn from(hints: Admitted<Bytes>) -> Self {
        Self::Hinted(hints)
    }
}

/// The overlay as a supervisor's child.
pub(super) fn child(arguments: Arguments, policy: Policy) -> ChildSpec {
    let (sightings, hints) = (arguments.prefixes.intake.clone(), arguments.hints.clone());
    let withdrawals = arguments.prefixes.withdrawals.clone();
    ChildSpec::actor("overlay", policy, OverlayKeeper, arguments, move |overlay| {
        rewire(&sightings, overlay.clone());
        rewire(&withdrawals, overlay.clone());
        rewire(&hints, overlay);
    })
}

impl Actor for OverlayKeeper {
    type Msg = Msg;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Msg>,
        arguments: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let mut state = State::new(arguments, clock::now());
        state.check(clock::now());
        state.publish();
        myself.send_after(CHECK_INTERVAL, || Msg::Check);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Msg>,
        msg: Msg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            Msg::Sighted(sighting) => {
                let added = state.sighted(&sighting.body).await;
                let is_first = state.forward(&sighting.body);
                if URGENT_BLOCKS <= added {
                    state.send_hints();
                } else if is_first {
                    myself.send_after(HINT_DELAY, || Msg::SendHints);
                }
            }
            Msg::Withdrawn(withdrawn) => state.withdrawn(&withdrawn.body),
            Msg::Hinted(hints) => state.hinted(&hints.body).await,
            Msg::Check => {
                state.check(clock::now());
                // One after the other, so that checks do not pile up behind sightings.
                myself.send_after(CHECK_INTERVAL, || Msg::Check);
            }
            Msg::SendHints => state.send_hints(),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
