//! Streams whose requests wait in the queue, or may end for others.

use std::{
    task::{Context, Poll},
    time::{Duration, Instant},
};

use convoy_http2::{Connection, Status, StreamId};
use convoy_system::{chain, clock};
use tokio::sync::mpsc;

use super::{ServedStreams, Serves, TurnContext};
use crate::{
    extproc::{Flow, StreamError},
    queue::{QueueVerdict, ReplyAddress},
};

/// How the waits of a connection's requests end. There is no channel before the first has to wait.
#[derive(Default)]
pub(super) struct Verdicts(Option<VerdictChannel>);

type VerdictChannel = (
    mpsc::UnboundedSender<(StreamId, QueueVerdict)>,
    mpsc::UnboundedReceiver<(StreamId, QueueVerdict)>,
);

impl ServedStreams {
    /// Has the request on a stream wait.
    pub(super) fn wait(&mut self, id: StreamId, turn: &mut TurnContext<'_>) {
        let address = self.address(id);
        let Some(exchange) = self.exchange(id, turn) else { return };
        let flow = exchange.wait(address, turn.context, turn.now);
        self.send(id, flow, turn);
    }

    /// Where the queue's verdicts on a stream are sent.
    fn address(&mut self, id: StreamId) -> ReplyAddress {
        let (connection, _) = self.verdicts.0.get_or_insert_with(mpsc::unbounded_channel);
        ReplyAddress { connection: connection.clone(), stream: id }
    }

    /// Goes on with the requests whose waits have ended, and has `cx` woken for the next ones; false if some are left after
    /// `turn_max`.
    pub(in crate::server) fn poll_verdicts(
        &mut self,
        http2: &mut Connection,
        cx: &mut Context<'_>,
        turn_max: Duration,
    ) -> bool {
        let mut until = None;
        while let Some((_, verdicts)) = &mut self.verdicts.0
            && let Poll::Ready(Some((stream, verdict))) = verdicts.poll_recv(cx)
        {
            let now = clock::now();
            self.with_turn(http2, now, |streams, turn| {
                let Some(exchange) = streams.exchange(stream, turn) else { return };
                let flow = exchange.on_verdict(verdict, turn.context, turn.now);
                streams.go_on(stream, flow, turn);
            });
            if *until.get_or_insert(now + turn_max) <= clock::now() {
                return false;
            }
        }
        true
    }

    /// Refuses the requests that wait, because the replica stops.
    pub(super) fn refuse_waiting(&mut self, turn: &mut TurnContext<'_>) {
        let waits = self.open.iter().flatten().filter(|stream| match &stream.serves {
            Serves::Exchange(exchange) => exchange.waits(),
            Serves::NoMessage | Serves::Health => false,
        });
        let waiting: Vec<StreamId> = waits.map(|stream| stream.id).collect();
        for id in waiting {
            let Some(exchange) = self.exchange(id, turn) else { continue };
            let flow = exchange.refuse_waiting(turn.context);
            self.send(id, flow, turn);
        }
    }

    /// Sends what an exchange answers, or ends the stream with its fault.
    pub(super) fn go_on(
        &mut self,
        id: StreamId,
        flow: Result<Flow, StreamError>,
        turn: &mut TurnContext<'_>,
    ) {
        match flow {
            Ok(Flow::Waits) => self.wait(id, turn),
            Ok(Flow::Evictable) => {
                self.send(id, Flow::Open, turn);
                let address = self.address(id);
                if let Some(exchange) = self.exchange(id, turn) {
                    exchange.allow_eviction(address, turn.context);
                }
            }
            Ok(flow) => self.send(id, flow, turn),
            Err(fault) => {
                let text = chain(&fault);
                tracing::debug!(error = text, "a stream was closed");
                turn.context.outbox.clear();
                self.finish(id, Status::InvalidArgument, &text, turn);
            }
        }
    }

    fn with_turn(
        &mut self,
        http2: &mut Connection,
        now: Instant,
        work: impl FnOnce(&mut Self, &mut TurnContext<'_>),
    ) {
        let thread = std::rc::Rc::clone(&self.thread);
        let context = &mut thread.context.borrow_mut();
        work(self, &mut TurnContext { http2, context, now });
    }
}
