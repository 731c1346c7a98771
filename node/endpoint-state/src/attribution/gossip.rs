//! Sends the events that change scoped breakers to the other replicas, which replay them.
//!
//! Events are sent once and are no part of the full state. A replica that misses some learns the
//! same from its own next requests.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use super::{Cause, Scope, Signature};
use crate::{
    EndpointState,
    gossiped::{Gossiped, PendingChanges, ReceiveContext, wire_row},
};

/// The events per endpoint that wait to be sent. Ten failures saturate a breaker.
const EVENTS_MAX: usize = 32;

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Served,
    Probed,
    Failed(Cause),
    Proven(Scope),
}

/// The wire form of an event and its request; `gossip.proto` has the numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EventRow {
    kind: u64,
    detail: u64,
    prefix: u64,
    /// The rest of the signature.
    request: Signature,
}

wire_row! {
    EventRow in request_events {
        kind: kind,
        detail: detail,
        prompt: request.prompt,
        prefix: prefix,
        client: request.client,
        model: request.model,
        shape: request.shape,
    }
}

impl EventRow {
    fn new(event: Event, signature: &Signature) -> Self {
        let (kind, detail) = match event {
            Event::Served => (1, 0),
            Event::Probed => (2, 0),
            Event::Failed(cause) => (3, cause as u64),
            Event::Proven(scope) => (4, scope as u64),
        };
        Self { kind, detail, prefix: signature.prefix.unwrap_or(0), request: *signature }
    }

    /// `None` for an event of a later version.
    fn event(&self) -> Option<Event> {
        let detail = usize::try_from(self.detail).ok()?;
        match self.kind {
            1 => Some(Event::Served),
            2 => Some(Event::Probed),
            3 => Cause::ALL.get(detail).copied().map(Event::Failed),
            4 => Scope::ALL.get(detail).copied().map(Event::Proven),
            _ => None,
        }
    }
}

/// The latest local events since the last poll.
#[derive(Debug, Default)]
pub(super) struct Outbox(ArcSwapOption<Vec<EventRow>>);

impl Outbox {
    pub(super) fn push(&self, event: Event, signature: &Signature) {
        self.0.rcu(|rows| {
            let rows = rows.as_deref().map_or(&[][..], Vec::as_slice);
            let kept = rows.iter().skip((rows.len() + 1).saturating_sub(EVENTS_MAX)).copied();
            Some(Arc::new(kept.chain([EventRow::new(event, signature)]).collect::<Vec<_>>()))
        });
    }

    fn take(&self) -> Option<Arc<Vec<EventRow>>> {
        // A swap costs far more than a load, and there are rarely any events.
        if self.0.load().is_some() { self.0.swap(None) } else { None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct AttributionGossip {
    /// The latest events, oldest first, each with its update number.
    events: Vec<(EventRow, u64)>,
}

impl Gossiped for AttributionGossip {
    type Row = EventRow;

    fn attach(&mut self, _state: &EndpointState, is_new_incarnation: bool) {
        if is_new_incarnation {
            self.events.clear();
        }
    }

    fn poll(&mut self, state: &EndpointState, update: u64) -> PendingChanges {
        let Some(rows) = state.scoped.outbox.take() else { return PendingChanges::None };
        self.events.extend(rows.iter().map(|row| (*row, update)));
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
        PendingChanges::Urgent
    }

    fn rows(&self, since: Option<u64>) -> impl Iterator<Item = EventRow> {
        let new = self.events.iter().filter(move |(_, at)| since.is_some_and(|since| *at > since));
        new.map(|(row, _)| *row)
    }

    fn receive(
        &mut self,
        state: Option<&EndpointState>,
        _previous: Option<EventRow>,
        row: EventRow,
        context: &ReceiveContext,
    ) {
        let (Some(EndpointState { scoped, .. }), Some(event)) = (state, row.event()) else {
            return;
        };
        let signature =
            &Signature { prefix: (row.prefix != 0).then_some(row.prefix), ..row.request };
        let (now, jitter) = (context.now, (context.jitter)());
        match event {
            Event::Served => _ = scoped.close(signature, |_| true, now, now),
            Event::Probed => _ = scoped.probe(signature, now, jitter),
            Event::Failed(cause) => scoped.fail(signature, cause, None, now, jitter),
            Event::Proven(scope) => scoped.set_proven(signature, scope, now),
        }
    }
}
