//! The parent of the links: runs one for every address that is in use.
//!
//! Owns: the links, by address.
//! Receives: requests for links to further addresses; the ends of links; restarts that are due.
//! Publishes: nothing.
//! Restarts: from the link table. A link that keeps failing is restarted less and less often; it never ends its parent.

use std::{sync::Arc, time::Duration};

use convoy_raft::peers::Address;
use convoy_supervision::{ChildSpec, Children, Policy};
use convoy_system::{clock, intake::Admitted};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};

use super::{SharedLinks, link, link_table::LinkRequest};

/// Between two checks for addresses that are no longer used.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The actor.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerLinks;

/// The messages of the parent of the links.
#[derive(Debug)]
pub(super) enum Msg {
    Requested(Admitted<LinkRequest>),
    Check,
    /// The link to this address is to be started again.
    RestartDue(Address),
}

impl From<Admitted<LinkRequest>> for Msg {
    fn from(request: Admitted<LinkRequest>) -> Self {
        Self::Requested(request)
    }
}

/// What it starts with.
#[derive(Clone)]
pub(super) struct Arguments {
    pub(super) shared: Arc<SharedLinks>,
    pub(super) supervision: convoy_supervision::ActorMetrics,
}

/// The links.
pub(super) struct State {
    shared: Arc<SharedLinks>,
    links: Children<Address, Msg>,
}

impl Actor for PeerLinks {
    type Msg = Msg;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Msg>,
        Arguments { shared, supervision }: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        myself.send_interval(CHECK_INTERVAL, || Msg::Check);
        let mut state =
            State { shared, links: Children::new(myself, Msg::RestartDue, supervision) };
        state.follow().await?;
        Ok(state)
    }

    async fn handle(
        &self,
        _myself: ActorRef<Msg>,
        msg: Msg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            Msg::Requested(request) => {
                // Frees its permit first: this check may miss an address that is added from here on.
                drop(request);
                state.follow().await
            }
            Msg::Check => state.follow().await,
            Msg::RestartDue(address) => Ok(state.links.restart(address).await?),
        }
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<Msg>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        Ok(state.links.on_event(event)?)
    }
}

impl State {
    /// Runs a link for each address in use, and no other.
    async fn follow(&mut self) -> Result<(), ActorProcessingErr> {
        let in_use = self.shared.table.in_use(clock::now(), self.shared.timing.idle);
        self.links.retain(|address| in_use.contains_key(address));
        for (address, handle) in in_use {
            if !self.links.contains(&address) {
                let arguments = link::Arguments { shared: Arc::clone(&self.shared), handle };
                let keep = move || link::keep(arguments.clone());
                let link = ChildSpec::worker("peer-link", Policy::ONE_OF_MANY, keep);
                self.links.start(address, link).await?;
            }
        }
        Ok(())
    }
}
