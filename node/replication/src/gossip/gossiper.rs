//! The gossiper: sends this replica's facts about the pool to the other replicas, and receives theirs.
//!
//! Owns: the [`Mesh`], and what each other replica has received.
//! Receives: frames; the beginnings and ends of streams; scrapers' attempts that brought no load; its own ticks.
//! Publishes: loads, to the endpoint book; which endpoints this replica scrapes; the status of gossip.
//! Restarts: without state. Streams end with it, and the next ones begin with the whole state.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_picking::endpoints::{ScrapeAttempt, ScrapeDuty, ScrapePace, ScrapedLoad};
use convoy_serving::{
    published::PublishedView,
    queue::{ReportedQueue, RequestQueue},
    tenants::{GossipedTenants, UntoldCharges},
};
use convoy_system::{
    clock,
    intake::{Admitted, Intake, IntakeRefused},
};
use prost::Message as _;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{mpsc, watch};

use super::{
    frame::{Cursor, PendingChanges},
    handle::{GossipHandle, GossipMessage},
    mesh::{HeardQueue, Mesh},
    metrics::GossipMetrics,
};
use crate::links::PeerLife;

/// Between two rounds at most, while there are other replicas: their picks do not know of requests sent in between. When
/// hints are sent, a round follows at once.
const ROUND_INTERVAL: Duration = Duration::from_millis(5);

/// Changes that can wait are sent after this time at the latest.
const DEFER_MAX: Duration = Duration::from_millis(12);

/// Between two frames to a replica when nothing has changed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);

/// Between two times that the whole state is sent.
const FULL_STATE_INTERVAL: Duration = Duration::from_secs(30);

/// Between two updates of the status, which also remove silent replicas and unlisted endpoints.
const TIDY_INTERVAL: Duration = Duration::from_secs(1);

/// The messages of the gossiper.
#[derive(Debug)]
pub enum Msg {
    Link(Admitted<GossipMessage>),
    Attempted(Admitted<ScrapeAttempt>),
    RoundDue,
}

impl From<Admitted<GossipMessage>> for Msg {
    fn from(message: Admitted<GossipMessage>) -> Self {
        Self::Link(message)
    }
}

impl From<Admitted<ScrapeAttempt>> for Msg {
    fn from(attempt: Admitted<ScrapeAttempt>) -> Self {
        Self::Attempted(attempt)
    }
}

/// The actor.
#[derive(Clone, Copy, Debug)]
pub struct Gossiper;

/// What the gossiper starts with.
#[derive(Clone, Debug)]
pub struct Arguments {
    /// Between two scrapes of one endpoint.
    pub pace: ScrapePace,
    pub handle: GossipHandle,
    pub view: PublishedView,
    pub book: Intake<Vec<ScrapedLoad>>,
    pub duty: watch::Sender<Arc<ScrapeDuty>>,
    pub metrics: GossipMetrics,
}

/// The mesh, and the streams to other replicas.
#[derive(Debug)]
pub struct State {
    arguments: Arguments,
    mesh: Mesh,
    /// `None` if tenants have no limits.
    tenants: Option<GossipedTenants>,
    streams: Vec<OutgoingStream>,
    /// A round is scheduled.
    is_scheduled: bool,
    /// A round was sent with hints since the next one was scheduled.
    sent_with_hints: bool,
    /// There are no other replicas, and so no rounds.
    is_idle: bool,
    round_at: Instant,
    divided_at: Instant,
    tidied_at: Instant,
}

/// How frames are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sending {
    /// In a TLS record of their own, which wakes both sides up.
    Alone,
    /// In a record that is sent anyway.
    WithHints,
}

/// One stream to another replica.
#[derive(Debug)]
struct OutgoingStream {
    to: PeerLife,
    frames: mpsc::Sender<Bytes>,
    cursor: Cursor,
    charges: UntoldCharges,
    sent_at: Instant,
    full_state_at: Instant,
}

impl Actor for Gossiper {
    type Msg = Msg;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        _myself: ActorRef<Msg>,
        arguments: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let (mesh, now) = (Mesh::new(arguments.handle.identity().clone()), clock::now());
        arguments.duty.send_replace(Arc::new(ScrapeDuty::All));
        if let Some(queue) = arguments.handle.queue() {
            queue.forget_others();
        }
        Ok(State {
            tenants: arguments.handle.tenants().cloned().map(GossipedTenants::new),
            arguments,
            mesh,
            streams: Vec::new(),
            is_scheduled: false,
            sent_with_hints: false,
            is_idle: true,
            round_at: now,
            divided_at: now,
            tidied_at: now,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Msg>,
        msg: Msg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let now = clock::now();
        match msg {
            Msg::Link(message) => state.on_message(message.body, now),
            Msg::Attempted(attempt) => state.mesh.attempted(&attempt.body),
            Msg::RoundDue => {
                state.is_scheduled = false;
                let is_sent = std::mem::take(&mut state.sent_with_hints);
                if !is_sent && !state.arguments.handle.take_hints_expected() {
                    state.round(now, Sending::Alone);
                }
            }
        }
        if !(state.streams.is_empty() && state.mesh.is_alone()) {
            state.is_idle = false;
            if !std::mem::replace(&mut state.is_scheduled, true) {
                let since = now.saturating_duration_since(state.round_at);
                let rest = ROUND_INTERVAL.saturating_sub(since);
                let delay = if rest.is_zero() { ROUND_INTERVAL } else { rest };
                drop(myself.send_after(delay, || Msg::RoundDue));
            }
        } else if !std::mem::replace(&mut state.is_idle, true) {
            // This replica is the last one, and scrapes every endpoint.
            state.divide(now);
            state.tidy(now);
        }
        Ok(())
    }
}

impl State {
    fn on_message(&mut self, message: GossipMessage, now: Instant) {
        match message {
            GossipMessage::Connected { to, frames } => {
                let cursor = Cursor::default();
                self.streams.push(OutgoingStream {
                    to,
                    frames,
                    cursor,
                    charges: UntoldCharges::default(),
                    sent_at: now,
                    full_state_at: now,
                });
            }
            GossipMessage::Received { from, stream, frame } => {
                self.arguments.metrics.frames_received.inc();
                let received = self.mesh.receive(&from, stream, &frame, now);
                self.hear_queues();
                for (start, text) in self.mesh.take_text() {
                    self.arguments.view.token_lengths().hear(start, text);
                }
                match received {
                    Ok(loads) if loads.is_empty() => {}
                    Ok(loads) => {
                        let offered = self.arguments.book.offer(loads);
                        if let Err(IntakeRefused::Full(_)) = offered {
                            self.arguments.metrics.dropped.inc();
                        }
                    }
                    Err(error) => {
                        self.arguments.metrics.garbled.inc();
                        tracing::warn!(replica = from.name.as_str(), %error, "cannot read a gossip frame");
                    }
                }
            }
            GossipMessage::Ended { from, stream } => {
                self.mesh.ended(&from, stream);
                if let Some(queue) = self.arguments.handle.queue()
                    && !self.mesh.knows(from.start)
                {
                    queue.forget(from.start);
                    queue.hears(self.mesh.hears());
                }
            }
            GossipMessage::SendWithHints => {
                self.round(now, Sending::WithHints);
                self.sent_with_hints = true;
            }
        }
    }

    /// Passes on what other replicas said of their waiting requests and their tenants.
    fn hear_queues(&mut self) {
        let queue = self.arguments.handle.queue();
        for HeardQueue { from, begins, made_at, rows, tallies, tenants } in self.mesh.take_queues()
        {
            if let Some(queue) = queue {
                queue.hear(from, begins, rows, tallies, made_at);
            }
            if let Some(known) = &mut self.tenants {
                known.hear(from, begins, tenants, made_at);
            }
        }
        if let Some(queue) = queue {
            queue.hears(self.mesh.hears());
        }
    }

    fn round(&mut self, now: Instant, sending: Sending) {
        self.round_at = now;
        let queue = self.arguments.handle.queue().map(RequestQueue::reported);
        self.mesh.update(&self.arguments.view.load());
        if let Some(tenants) = &self.tenants {
            tenants.collect(self.streams.iter_mut().map(|stream| &mut stream.charges));
        }
        self.send((now, sending), queue.unwrap_or_default());
        let divide_interval = (self.arguments.pace.interval() / 8).max(ROUND_INTERVAL);
        if divide_interval <= now.saturating_duration_since(self.divided_at) {
            self.divide(now);
        }
        if TIDY_INTERVAL <= now.saturating_duration_since(self.tidied_at) {
            self.tidy(now);
        }
    }

    /// Publishes which endpoints this replica scrapes.
    fn divide(&mut self, now: Instant) {
        self.divided_at = now;
        let duty = self.mesh.duty(self.arguments.pace.interval(), now);
        self.arguments.duty.send_if_modified(|known| {
            let changed = **known != duty;
            if changed {
                *known = Arc::new(duty);
            }
            changed
        });
    }

    fn tidy(&mut self, now: Instant) {
        self.tidied_at = now;
        let status = self.mesh.tidy(now);
        self.arguments.view.token_lengths().forget_unless(|start| self.mesh.knows(start));
        if let Some(tenants) = &mut self.tenants {
            let is_silent = |start| self.mesh.silent(now).any(|silent| silent == start);
            tenants.forget_unless(|start| self.mesh.knows(start) && !is_silent(start));
        }
        if let Some(queue) = self.arguments.handle.queue() {
            // Nobody gives way to requests of a replica that does not answer.
            self.mesh.silent(now).for_each(|silent| queue.forget(silent));
            queue.hears(self.mesh.hears());
        }
        self.arguments.metrics.replicas.set(i64::try_from(status.replicas.len()).unwrap_or(0));
        self.arguments.handle.publish(status);
    }

    /// Sends a frame to every replica that has taken the last one and for which one is due.
    fn send(&mut self, (now, sending): (Instant, Sending), reported: ReportedQueue) {
        self.streams.retain(|stream| !stream.frames.is_closed());
        // Most replicas have received the same, and get the same frame.
        let mut encoded: Vec<(Cursor, Cursor, Bytes)> = Vec::new();
        let mut served = Vec::with_capacity(self.streams.len());
        let queue = self.arguments.handle.queue();
        for stream in &mut self.streams {
            // A replica may be connected at two addresses, and receives gossip at one.
            if served.contains(&stream.to.start) {
                continue;
            }
            served.push(stream.to.start);
            let has_news = queue.is_some_and(|queue| queue.has_news(stream.cursor.queue));
            if !has_news && stream.charges.is_empty() && !stream.is_due(&self.mesh, sending, now) {
                continue;
            }
            let Ok(permit) = stream.frames.try_reserve() else { continue };
            if FULL_STATE_INTERVAL <= now.saturating_duration_since(stream.full_state_at) {
                stream.cursor.rewind();
                stream.full_state_at = now;
            }
            let known = encoded.iter().find(|(from, _, _)| *from == stream.cursor);
            let (to, frame) = if let Some((_, to, frame)) = known {
                (*to, frame.clone())
            } else {
                let mut to = stream.cursor;
                let mut frame = self.mesh.frame(&mut to, now);
                if frame.begins {
                    frame.text = self.arguments.view.token_lengths().told();
                }
                if let Some(queue) = queue {
                    frame.queue = queue.report(&mut to.queue, reported, now);
                    reported.tallies.write(&mut frame);
                }
                if let Some(tenants) = &self.tenants {
                    frame.tenants = tenants.tell(&mut stream.charges, frame.begins, now);
                }
                let frame = Bytes::from(frame.encode_to_vec());
                // Charges are differences, of which each replica has its own.
                if self.tenants.is_none() {
                    encoded.push((stream.cursor, to, frame.clone()));
                }
                (to, frame)
            };
            stream.cursor = to;
            stream.sent_at = now;
            permit.send(frame);
            self.arguments.metrics.frames_sent.inc();
        }
    }
}

impl OutgoingStream {
    fn is_due(&self, mesh: &Mesh, sending: Sending, now: Instant) -> bool {
        let since = now.saturating_duration_since(self.sent_at);
        match mesh.pending(&self.cursor) {
            PendingChanges::Urgent => true,
            PendingChanges::Deferrable if sending == Sending::WithHints => true,
            PendingChanges::Deferrable => DEFER_MAX <= since,
            PendingChanges::None => KEEPALIVE_INTERVAL <= since,
        }
    }
}

#[cfg(test)]
mod tests;
