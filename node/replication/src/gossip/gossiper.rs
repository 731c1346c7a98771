//! The gossiper: the actor that sends this replica's state to its peers, and receives theirs. In
//! each *round*, it polls the local state and sends the changes to each peer as one *frame*
//! (message). A peer's *cursor* records what it was sent, and `start` is the random id of its
//! process.
//!
//! Owns: the [`Mesh`], and a cursor for each peer.
//! Receives: frames, the starts and ends of streams, failed scrapes, and its own ticks.
//! Publishes: loads to the endpoint store, the scrape assignment, and the gossip status.
//! Restarts: without state. Its streams end, and the next ones start with the full state.

use std::{
    mem::{replace, take},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_picking::endpoints::{ScrapeAssignment, ScrapeAttempt, ScrapePace, ScrapedLoad};
use convoy_runtime::{
    clock,
    mailbox::{BoundedMailbox, MailboxError},
};
use convoy_serving::published::PublishedView;
use convoy_supervision::{ChildSpec, Inbox, RestartPolicy};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use prost::Message as _;
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::{
    PendingChanges,
    admission::{self, SentAdmission},
    frame::Cursor,
    handle::{GossipHandle, GossipMessage},
    mesh::Mesh,
    queues::{GossipedQueues, UnsentQueues},
};
use crate::links::PeerProcess;

/// The longest time between two rounds while there are peers, whose picks miss the requests sent in
/// between. Sending hints triggers a round at once.
const ROUND_INTERVAL: Duration = Duration::from_millis(5);

/// The longest that deferrable changes wait.
const DEFER_MAX: Duration = Duration::from_millis(12);

/// The time between two frames to a peer when nothing has changed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);

/// How often the full state is sent again.
const FULL_STATE_INTERVAL: Duration = Duration::from_secs(30);

/// How often the status is published, and silent peers and unlisted endpoints are removed.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// The gossiper's start arguments.
#[derive(Clone, Debug)]
pub struct GossiperParts {
    pub pace: ScrapePace,
    pub handle: GossipHandle,
    pub view: PublishedView,
    pub store: BoundedMailbox<Vec<ScrapedLoad>>,
    pub assignment: watch::Sender<Arc<ScrapeAssignment>>,
}

#[derive(Debug)]
struct Gossiper {
    parts: GossiperParts,
    metrics: GossipMetrics,
    mesh: Mesh,
    queues: GossipedQueues,
    streams: Vec<OutgoingStream>,
    /// Whether changes were sent along with hints since the timer was set, so its round is skipped.
    sent_with_hints: bool,
    round_at: Instant,
    assigned_at: Instant,
    pruned_at: Instant,
}

/// Whether frames share a TLS record with hints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sending {
    /// The frames need a record of their own, which wakes both sides.
    Alone,
    /// The frames are added to a record that is sent anyway.
    WithHints,
}

/// The stream of frames to one peer.
#[derive(Debug)]
struct OutgoingStream {
    to: PeerProcess,
    frames: mpsc::Sender<Bytes>,
    cursor: Cursor,
    unsent: UnsentQueues,
    admission: SentAdmission,
    sent_at: Instant,
    full_state_at: Instant,
}

impl GossiperParts {
    /// The gossiper as a supervisor's child. Registers its metrics.
    pub fn child(self, registry: &mut Registry) -> ChildSpec {
        let metrics = GossipMetrics::register(registry);
        ChildSpec::worker("gossiper", RestartPolicy::ESSENTIAL, move || {
            let gossiper = Gossiper::new(self.clone(), metrics.clone(), clock::now());
            let (messages, attempts) = self.handle.inboxes();
            gossiper.run(messages, attempts)
        })
    }
}

impl Gossiper {
    fn new(parts: GossiperParts, metrics: GossipMetrics, now: Instant) -> Self {
        parts.assignment.send_replace(Arc::new(ScrapeAssignment::All));
        let mut gossiper = Self {
            mesh: Mesh::new(parts.handle.identity().clone()),
            queues: GossipedQueues::default(),
            parts,
            metrics,
            streams: Vec::new(),
            sent_with_hints: false,
            round_at: now,
            assigned_at: now,
            pruned_at: now,
        };
        gossiper.follow_pools();
        gossiper
    }

    async fn run(mut self, mut messages: Inbox<GossipMessage>, mut attempts: Inbox<ScrapeAttempt>) {
        let (mut round, mut is_scheduled) = (pin!(sleep(Duration::ZERO)), false);
        // Without peers there are no rounds.
        let mut is_idle = true;
        loop {
            tokio::select! {
                // Apply what has arrived before starting a round.
                biased;
                Some(message) = messages.recv() => self.on_message(message.body, clock::now()),
                Some(attempt) = attempts.recv() => self.mesh.attempted(&attempt.body),
                () = &mut round, if is_scheduled => {
                    is_scheduled = false;
                    let is_sent = take(&mut self.sent_with_hints);
                    if !is_sent && !self.parts.handle.take_hints_expected() {
                        self.round(clock::now(), Sending::Alone);
                    }
                }
                else => return,
            }
            if !(self.streams.is_empty() && self.mesh.is_alone()) {
                is_idle = false;
                if !replace(&mut is_scheduled, true) {
                    let since = clock::now().saturating_duration_since(self.round_at);
                    let rest = ROUND_INTERVAL.saturating_sub(since);
                    round.set(sleep(if rest.is_zero() { ROUND_INTERVAL } else { rest }));
                }
            } else if !replace(&mut is_idle, true) {
                // This replica is the last one, and scrapes every endpoint.
                self.assign(clock::now());
                self.prune(clock::now());
            }
        }
    }

    fn on_message(&mut self, message: GossipMessage, now: Instant) {
        match message {
            GossipMessage::Connected { to, frames } => {
                self.streams.push(OutgoingStream {
                    to,
                    frames,
                    cursor: Cursor::default(),
                    unsent: UnsentQueues::default(),
                    admission: SentAdmission::default(),
                    sent_at: now,
                    full_state_at: now,
                });
            }
            GossipMessage::Received { from, stream, frame } => {
                self.metrics.frames_received.inc();
                let received = self.mesh.receive(&from, stream, &frame, now);
                self.receive_queues();
                for (start, text) in take(&mut self.mesh.token_lengths) {
                    self.parts.view.token_lengths().receive(start, text);
                }
                match received {
                    Ok(loads) if loads.is_empty() => {}
                    Ok(loads) => {
                        if let Err(MailboxError::Full(_)) = self.parts.store.try_send(loads) {
                            self.metrics.dropped.inc();
                        }
                    }
                    Err(error) => {
                        self.metrics.invalid.inc();
                        tracing::warn!(replica = from.name.as_str(), %error, "cannot read a gossip frame");
                    }
                }
            }
            GossipMessage::Ended { from, stream } => {
                self.mesh.ended(&from, stream);
                if !self.mesh.knows(from.start) {
                    self.queues.forget(from.start);
                    self.queues.set_peer_count(self.mesh.peer_count());
                }
            }
            GossipMessage::SendWithHints => {
                self.round(now, Sending::WithHints);
                self.sent_with_hints = true;
            }
        }
    }

    /// Passes the peers' queue and rate limit reports on to the pools.
    fn receive_queues(&mut self) {
        self.follow_pools();
        for report in take(&mut self.mesh.queues) {
            let from = report.from;
            if let Some(pools) = self.parts.handle.pools() {
                admission::receive(&pools.load(), from, &report.admission, report.sent_at);
            }
            if self.queues.receive(report) {
                let streams = self.streams.iter_mut().filter(|stream| stream.to.start == from);
                streams.for_each(OutgoingStream::rewind);
            }
        }
        self.queues.set_peer_count(self.mesh.peer_count());
    }

    fn follow_pools(&mut self) {
        if self.parts.handle.pools().is_some_and(|pools| self.queues.follow(&pools.load())) {
            self.streams.iter_mut().for_each(OutgoingStream::rewind);
        }
    }

    fn round(&mut self, now: Instant, sending: Sending) {
        self.round_at = now;
        self.follow_pools();
        self.queues.read();
        self.mesh.update(&self.parts.view.load());
        self.queues.collect(self.streams.iter_mut().map(|stream| &mut stream.unsent));
        self.send(now, sending);
        let assign_interval = (self.parts.pace.interval() / 8).max(ROUND_INTERVAL);
        if now.saturating_duration_since(self.assigned_at) >= assign_interval {
            self.assign(now);
        }
        if now.saturating_duration_since(self.pruned_at) >= PRUNE_INTERVAL {
            self.prune(now);
        }
    }

    /// Publishes the scrape assignment.
    fn assign(&mut self, now: Instant) {
        self.assigned_at = now;
        let assignment = self.mesh.assignment(self.parts.pace.interval(), now);
        self.parts.assignment.send_if_modified(|existing| {
            let changed = **existing != assignment;
            if changed {
                *existing = Arc::new(assignment);
            }
            changed
        });
    }

    fn prune(&mut self, now: Instant) {
        self.pruned_at = now;
        let status = self.mesh.prune(now);
        self.parts.view.token_lengths().retain_replicas(|start| self.mesh.knows(start));
        let silent: Vec<u64> = self.mesh.silent(now).collect();
        self.queues.forget_unless(|start| self.mesh.knows(start) && !silent.contains(&start));
        // Local requests must not yield to those of a silent peer.
        for replica in silent {
            self.queues.forget(replica);
        }
        self.queues.set_peer_count(self.mesh.peer_count());
        self.metrics.replicas.set(i64::try_from(status.replicas.len()).unwrap_or(0));
        self.parts.handle.publish(status);
    }

    /// Sends a frame to every peer that has taken the previous one and for which one is due.
    fn send(&mut self, now: Instant, sending: Sending) {
        self.streams.retain(|stream| !stream.frames.is_closed());
        // Most peers are at the same cursor, so an encoded frame is reused.
        let mut encoded: Vec<(Cursor, Cursor, Bytes)> = Vec::new();
        let mut served = Vec::with_capacity(self.streams.len());
        let pools = self.parts.handle.pools().map(convoy_serving::pools::PublishedPools::load);
        for stream in &mut self.streams {
            // A replica may be connected at two addresses, and receives gossip at one.
            if served.contains(&stream.to.start) {
                continue;
            }
            served.push(stream.to.start);
            let has_admission =
                pools.as_ref().is_some_and(|pools| stream.admission.has_pending(pools));
            let is_urgent = has_admission || self.queues.has_pending(&stream.unsent);
            if !is_urgent && !stream.is_due(&self.mesh, sending, now) {
                continue;
            }
            let Ok(permit) = stream.frames.try_reserve() else { continue };
            if now.saturating_duration_since(stream.full_state_at) >= FULL_STATE_INTERVAL {
                stream.cursor = Cursor::default();
                stream.full_state_at = now;
            }
            let existing =
                encoded.iter().find(|(from, _, _)| *from == stream.cursor && !has_admission);
            let (to, frame) = if let Some((_, to, frame)) = existing {
                (*to, frame.clone())
            } else {
                let mut to = stream.cursor;
                let mut frame = self.mesh.frame(&mut to, now);
                if frame.reset {
                    frame.token_lengths = self.parts.view.token_lengths().to_gossip();
                }
                self.queues.write(&mut frame, &mut stream.unsent, now);
                if let Some(pools) = &pools {
                    stream.admission.write(pools, &mut frame, now);
                }
                // These reports differ per peer, so frames that have them cannot be reused.
                let is_reusable = self.queues.is_empty() && frame.admission.is_empty();
                let frame = Bytes::from(frame.encode_to_vec());
                if is_reusable {
                    encoded.push((stream.cursor, to, frame.clone()));
                }
                (to, frame)
            };
            stream.cursor = to;
            stream.sent_at = now;
            permit.send(frame);
            self.metrics.frames_sent.inc();
        }
    }
}

impl OutgoingStream {
    /// Makes the next frame start with the full state.
    fn rewind(&mut self) {
        (self.cursor, self.unsent) = Default::default();
    }

    fn is_due(&self, mesh: &Mesh, sending: Sending, now: Instant) -> bool {
        let since = now.saturating_duration_since(self.sent_at);
        match mesh.pending(&self.cursor) {
            PendingChanges::Urgent => true,
            PendingChanges::Deferrable if sending == Sending::WithHints => true,
            PendingChanges::Deferrable => since >= DEFER_MAX,
            PendingChanges::None => since >= KEEPALIVE_INTERVAL,
        }
    }
}

/// The gossip metrics. Clones share the counters.
#[derive(Clone, Debug)]
struct GossipMetrics {
    frames_sent: Counter,
    frames_received: Counter,
    invalid: Counter,
    /// Frames whose loads did not fit into the endpoint store's mailbox.
    dropped: Counter,
    replicas: Gauge,
}

impl GossipMetrics {
    fn register(registry: &mut Registry) -> Self {
        let (frames, replicas) = (Family::<_, Counter>::default(), Gauge::default());
        registry.register("convoy_gossip_frames", "Frames of gossip, by outcome", frames.clone());
        let help = "Other replicas that sent gossip within the last second";
        registry.register("convoy_gossip_replicas", help, replicas.clone());
        let counter = |outcome: &'static str| frames.get_or_create_owned(&[("outcome", outcome)]);
        // The label values are released names.
        Self {
            frames_sent: counter("told"),
            frames_received: counter("heard"),
            invalid: counter("garbled"),
            dropped: counter("dropped"),
            replicas,
        }
    }
}

#[cfg(test)]
mod tests;
