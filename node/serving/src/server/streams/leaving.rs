//! Ends the streams of a replica that stops, such that nothing is lost.
//!
//! A gateway sends the next piece of a response without waiting, so it may have been received, or lie in the socket, when
//! the last one is answered. Streams therefore end only when there is nothing left to read.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use convoy_http2::{Connection, Status, StreamId};
use convoy_system::clock;

use super::{ServedStream, ServedStreams, Serves, TurnContext};

/// A stream whose last message is older than this may end without cutting a response in the middle of a
/// burst.
pub(super) const RESPONSE_QUIET_MIN: Duration = Duration::from_secs(1);

/// How often a connection that is being left is checked for quiet streams.
pub(super) const LEAVE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl ServedStreams {
    /// Begins to leave: streams that wait for a response end at once, and those on which a response passes when they are
    /// quiet.
    pub(in crate::server) fn begin_leaving(&mut self, http2: &mut Connection, now: Instant) {
        let thread = Rc::clone(&self.thread);
        let turn = &mut TurnContext { http2, context: &mut thread.context.borrow_mut(), now };
        self.leave_check_at = Some(now + LEAVE_CHECK_INTERVAL);
        self.refuse_waiting(turn);
        self.leave(|stream| match &stream.serves {
            Serves::Exchange(exchange) => !exchange.is_responding(),
            Serves::NoMessage | Serves::Health => false,
        });
    }

    /// Leaves the streams on which nothing has come for a while.
    pub(super) fn leave_quiet(&mut self, now: Instant) {
        self.leave_check_at = Some(now + LEAVE_CHECK_INTERVAL);
        self.leave(|stream| {
            RESPONSE_QUIET_MIN <= now.saturating_duration_since(stream.last_message_at)
        });
    }

    /// Leaves a stream after a message was answered, unless that began a response: its first piece follows at once. The
    /// best moment is right after a piece was returned, when the next one is furthest away.
    pub(super) fn leave_after_message(&mut self, id: StreamId, was_responding: bool) {
        let Some(stream) = self.get(id) else { return };
        let Serves::Exchange(exchange) = &stream.serves else { return };
        let begins = exchange.is_responding() && !was_responding;
        let leaves = !begins && exchange.may_leave();
        let was_leaving = std::mem::replace(&mut stream.leaves, leaves);
        if leaves && !was_leaving {
            self.leaving.push(id);
        }
    }

    /// Ends with OK the streams that are to be left, and by whose end no data is lost. To be called when nothing that was
    /// received is unanswered. True if any ended.
    pub(in crate::server) fn end_left(&mut self, http2: &mut Connection) -> bool {
        if self.leaving.is_empty() {
            return false;
        }
        let thread = Rc::clone(&self.thread);
        let context = &mut thread.context.borrow_mut();
        let turn = &mut TurnContext { http2, context, now: clock::now() };
        let mut ended = false;
        for id in std::mem::take(&mut self.leaving) {
            if self.get(id).is_none_or(|stream| !stream.leaves) {
                continue;
            }
            if turn.http2.is_receiving(id) {
                self.leaving.push(id);
            } else {
                if let Some(exchange) = self.exchange(id, turn) {
                    exchange.lose_sight(turn.context);
                }
                self.finish(id, Status::Ok, "", turn);
                ended = true;
            }
        }
        ended
    }

    /// Marks the streams for which `when` is true and by whose end no data is lost.
    fn leave(&mut self, when: impl Fn(&ServedStream) -> bool) {
        for stream in self.open.iter_mut().flatten() {
            let may_leave = match &stream.serves {
                Serves::Exchange(exchange) => exchange.may_leave(),
                Serves::NoMessage | Serves::Health => false,
            };
            if may_leave && !stream.leaves && when(stream) {
                stream.leaves = true;
                self.leaving.push(stream.id);
            }
        }
    }
}
