//! The messages by which the admission queue reports a request's outcome to its connection.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use convoy_http2::StreamId;
use tokio::sync::mpsc;

/// The queue's decision about a request.
#[derive(Debug)]
pub enum QueueVerdict {
    /// The request may proceed to its pick.
    Released(DispatchPermit),
    /// The request was held for lack of KV cache capacity, and its pick may now succeed.
    TryAgain { is_first: bool },
    /// The request timed out in the queue.
    Expired { pool_is_empty: bool },
    /// The request was in flight, and must be aborted to free capacity for another.
    Evicted,
}

/// The connection and stream that receive a verdict. A stream waits for one verdict at a time, so
/// the unbounded channel holds at most two messages per stream.
#[derive(Clone, Debug)]
pub struct ReplyAddress {
    pub connection: mpsc::UnboundedSender<(StreamId, QueueVerdict)>,
    pub stream: StreamId,
}

/// Reserves pool capacity for a dispatched request. Keep it until the pick has counted the request
/// as in flight; dropping it releases the capacity.
#[derive(Debug)]
pub struct DispatchPermit(Arc<AtomicU32>);

impl DispatchPermit {
    pub(super) fn new(released: &Arc<AtomicU32>) -> Self {
        released.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(released))
    }
}

impl Drop for DispatchPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Release);
    }
}

impl ReplyAddress {
    pub(crate) fn send(self, verdict: QueueVerdict) {
        // If the connection is closed, the verdict is dropped, which releases its permit.
        drop(self.connection.send((self.stream, verdict)));
    }
}
