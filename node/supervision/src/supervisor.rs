//! The supervisor: the parent of the actors that a replica cannot do without.
//!
//! Owns: its children, in the order of their start.
//! Receives: the ends of its children; restarts that are due; the request to stop.
//! Publishes: nothing; restarts are counted in a metric.
//! Restarts: never. When a child fails more often than its policy allows, the supervisor fails, and with it the whole
//! tree; the process then exits.

use std::time::Duration;

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};

use super::{child_spec::ChildSpec, children::Children, metrics::ActorMetrics};

/// The actor. Children start in the order given and stop in the reverse order.
#[derive(Debug)]
pub struct Supervisor;

/// The messages of the supervisor.
#[derive(Debug)]
pub enum SupervisorMessage {
    /// The child at this position is due to start again.
    RestartDue(usize),
    /// Drain every child, the last started first, each for at most `timeout`; then stop.
    Stop { timeout: Duration },
    /// Asks for the running children, by name.
    Running(RpcReplyPort<Vec<(&'static str, ActorCell)>>),
}

/// What a supervisor starts with.
#[derive(Debug)]
pub struct SupervisorArguments {
    pub children: Vec<ChildSpec>,
    pub metrics: ActorMetrics,
}

impl Actor for Supervisor {
    type Msg = SupervisorMessage;
    /// The children, by their position in the order of starts.
    type State = Children<usize, SupervisorMessage>;
    type Arguments = SupervisorArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorMessage>,
        SupervisorArguments { children: specs, metrics }: SupervisorArguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let mut children = Children::new(myself, SupervisorMessage::RestartDue, metrics.clone());
        for (position, spec) in specs.into_iter().enumerate() {
            let name = spec.name;
            if let Err(error) = children.start(position, spec).await {
                children.drain(Duration::ZERO).await;
                return Err(error.into());
            }
            metrics.started(name);
        }
        Ok(children)
    }

    async fn handle(
        &self,
        myself: ActorRef<SupervisorMessage>,
        msg: SupervisorMessage,
        children: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            SupervisorMessage::RestartDue(position) => children.restart(position).await?,
            SupervisorMessage::Stop { timeout } => {
                children.drain(timeout).await;
                myself.stop(None);
            }
            SupervisorMessage::Running(reply) => {
                let running = children.running().map(|(name, child)| (name, child.clone()));
                // The caller may have gone.
                let _ = reply.send(running.collect());
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<SupervisorMessage>,
        event: SupervisionEvent,
        children: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        children.on_event(event).map_err(|gave_up| {
            tracing::error!(error = %gave_up, "supervisor ending");
            gave_up.into()
        })
    }
}
