//! Per-endpoint circuit breaker with linear backoff and half-open probes, and slow start.
//!
//! ```text
//!           failure             failure (n + 1, at most 10)
//!  Closed ──────────> Open(1) ──────────> Open(n)     ejected for n seconds
//!     ^    success     │   ^    success     │
//!     └────────────────┘   ├────────────────┘
//!                          │ success, or a successful scrape
//!  any state ─────────> Unreachable                   ejected for a minute
//!     the metrics port refuses connections
//! ```
//!
//! A failure is one that is [attributed](crate::attribution) to the endpoint as a whole. An endpoint
//! that [hangs](crate::stall) goes to `Open(10)` at once, because each probe may take long to fail.
//!
//! When the backoff has passed, the breaker is half-open: it allows one probe request, and sending
//! it restarts the backoff. A success that leads to `Open(1)` allows the next probe at once, so two
//! successes close any breaker. (`Unreachable` ignores successes early in its backoff, because they
//! may predate the engine's exit.) Replicas gossip their events and add jitter to the backoff, so
//! the cluster as a whole sends about one probe per backoff.
//!
//! Source: <https://martinfowler.com/bliki/CircuitBreaker.html>. Envoy's outlier detection also
//! lengthens the ejection linearly.
//!
//! Replicas share this state as *rows*: one replica's values for one endpoint (see `gossip.rs`).

mod state_machine;

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use self::state_machine::Circuit;
pub(crate) use self::state_machine::jittered;
pub use self::state_machine::{BreakerEvent, BreakerState, FAILURES_MAX};
use crate::{
    EndpointState,
    counters::counter_set,
    gossiped::{Gossiped, PendingChanges, ReceiveContext, wire_row},
};

/// How long slow start lasts. Responses take about as long, so by then a new endpoint has as many
/// requests as the others.
const SLOW_START: Duration = Duration::from_secs(30);

/// The circuit breaker of one endpoint. It is aligned to a cache line, because picks read it far
/// more often than it changes.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct CircuitBreaker {
    /// A packed [`Circuit`], which is 0 while the breaker is closed.
    circuit: AtomicU64,
    /// When slow start began, plus one; 0 if it never did.
    slow_start_ms: AtomicU64,
    /// When the metrics port last refused a connection.
    unreachable_ms: AtomicU64,
    /// The origin of the times above, which is set on first use.
    epoch: OnceLock<Instant>,
    counts: AtomicEventCounts,
}

counter_set! {
    /// The events that one replica has observed at an endpoint.
    pub struct EventCounts, AtomicEventCounts {
        failures,
        successes,
        /// Requests that were sent while the breaker was not closed.
        probes,
        /// How often the metrics port started to refuse connections.
        unreachable,
        stalls,
    }
}

wire_row! {
    EventCounts in breaker {
        failures: failures,
        successes: successes,
        probes: probes,
        unreachable: unreachable,
    } optional {
        stalls: stalls,
    }
}

impl CircuitBreaker {
    /// Records an event that this replica has observed. `jitter` is a random number.
    pub fn record(&self, event: BreakerEvent, now: Instant, jitter: u8) {
        let count = match event {
            BreakerEvent::Failure => &self.counts.failures,
            BreakerEvent::Success => &self.counts.successes,
            BreakerEvent::RequestSent if self.is_closed() => return,
            BreakerEvent::RequestSent => &self.counts.probes,
            BreakerEvent::ScrapeRefused => &self.counts.unreachable,
            BreakerEvent::Stalled => &self.counts.stalls,
            BreakerEvent::ScrapeSucceeded => return self.transition(event, now, jitter),
        };
        // The transition comes first, so that a reader of the count also sees the new state.
        self.transition(event, now, jitter);
        count.fetch_add(1, Ordering::Release);
    }

    /// Whether a request may be sent: the breaker is closed or half-open.
    pub fn allows(&self, now: Instant) -> bool {
        let bits = self.circuit.load(Ordering::Relaxed);
        bits == 0 || Circuit::from_bits(bits).allows(self.since_epoch(now))
    }

    pub fn state(&self) -> BreakerState {
        Circuit::from_bits(self.circuit.load(Ordering::Relaxed)).state
    }

    pub fn is_closed(&self) -> bool {
        self.circuit.load(Ordering::Relaxed) == 0
    }

    /// The events that this replica has observed.
    pub fn counts(&self) -> EventCounts {
        self.counts.load(Ordering::Acquire)
    }

    /// Records that the endpoint became ready while others were ready already.
    pub fn begin_slow_start(&self, now: Instant) {
        let now_ms = u64::try_from(self.since_epoch(now).as_millis()).unwrap_or(0);
        self.slow_start_ms.store(now_ms + 1, Ordering::Relaxed);
    }

    pub fn is_in_slow_start(&self, now: Instant) -> bool {
        let began_ms = self.slow_start_ms.load(Ordering::Relaxed);
        began_ms != 0 && self.since_epoch(now) < Duration::from_millis(began_ms) + SLOW_START
    }

    /// Replays the events that a peer has observed since its last report. Their order is unknown
    /// and the last one may have been a failure, so successes are replayed first.
    fn replay(&self, counts: EventCounts, now: Instant, jitter: u8) {
        let events = [
            (BreakerEvent::Success, counts.successes),
            (BreakerEvent::RequestSent, counts.probes),
            (BreakerEvent::Failure, counts.failures),
            (BreakerEvent::Stalled, counts.stalls),
            (BreakerEvent::ScrapeRefused, counts.unreachable),
        ];
        for (event, count) in events {
            // Further repetitions would not change the state.
            for _ in 0..count.min(FAILURES_MAX.into()) {
                self.transition(event, now, jitter);
            }
        }
    }

    fn transition(&self, event: BreakerEvent, now: Instant, jitter: u8) {
        // Fast path: a success at a healthy endpoint.
        let opens = [BreakerEvent::Failure, BreakerEvent::Stalled, BreakerEvent::ScrapeRefused];
        if !opens.contains(&event) && self.is_closed() {
            return;
        }
        let now = self.since_epoch(now);
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        if event == BreakerEvent::ScrapeRefused {
            self.unreachable_ms.fetch_max(now_ms, Ordering::Relaxed);
        }
        // A peer's earlier scrape may arrive after the refused one.
        if event == BreakerEvent::ScrapeSucceeded
            && now_ms <= self.unreachable_ms.load(Ordering::Relaxed)
        {
            return;
        }
        let next = |bits| Some(Circuit::from_bits(bits).after(event, now, jitter).bits());
        let _always_ok = self.circuit.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    fn since_epoch(&self, now: Instant) -> Duration {
        now.saturating_duration_since(*self.epoch.get_or_init(|| now))
    }
}

#[derive(Debug, Default)]
pub(crate) struct BreakerGossip {
    /// The local events, over all incarnations of the endpoint.
    total: EventCounts,
    /// The counts of the current incarnation at the last poll.
    polled: EventCounts,
    /// How many more successes the peers need to close their breakers. Only these are sent.
    successes_owed: u8,
}

impl Gossiped for BreakerGossip {
    type Row = EventCounts;

    fn attach(&mut self, _state: &EndpointState, is_new_incarnation: bool) {
        if is_new_incarnation {
            self.polled = EventCounts::default();
        }
    }

    fn poll(&mut self, state: &EndpointState, _update: u64) -> PendingChanges {
        let counts = state.breaker.counts();
        let new = counts.since(self.polled);
        (self.polled, self.total) = (counts, self.total.plus(new));
        let has_owed_success = self.successes_owed > 0 && new.successes > 0;
        self.successes_owed = if state.breaker.is_closed() {
            self.successes_owed.saturating_sub(has_owed_success.into())
        } else {
            2
        };
        if has_owed_success || new.failures + new.probes + new.unreachable + new.stalls > 0 {
            PendingChanges::Urgent
        } else {
            PendingChanges::None
        }
    }

    fn rows(&self, _since: Option<u64>) -> impl Iterator<Item = EventCounts> {
        std::iter::once(self.total)
    }

    fn receive(
        &mut self,
        state: Option<&EndpointState>,
        previous: Option<EventCounts>,
        row: EventCounts,
        context: &ReceiveContext,
    ) {
        // The events in a first row may have been replayed already, from an earlier stream.
        let (Some(state), Some(previous)) = (state, previous) else { return };
        let new = row.since(previous);
        if new != EventCounts::default() {
            state.breaker.replay(new, context.now, (context.jitter)());
        }
    }

    /// Replays the events between the last frame of the old stream and the first of the new one.
    fn peer_joined(
        &mut self,
        state: Option<&EndpointState>,
        previous: Option<EventCounts>,
        row: EventCounts,
        context: &ReceiveContext,
    ) {
        self.receive(state, previous, row, context);
    }
}

#[cfg(test)]
mod tests;
