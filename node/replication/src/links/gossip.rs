//! Gossip over links: frames that each replica sends to every other for as long as they are connected.

use std::time::Duration;

use bytes::Bytes;
use convoy_raft::identity::ReplicaName;
use futures_util::{future::BoxFuture, stream::BoxStream};

/// One life of another replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerLife {
    pub name: ReplicaName,
    /// Drawn at random when its process started.
    pub start: u64,
}

/// Makes the frames for other replicas, and takes theirs.
pub trait Gossip: Send + Sync + 'static {
    /// The frames for `to`, beginning with the whole state. The next frame is taken when the last one has been sent, so a
    /// slow connection gets fewer frames, and misses nothing.
    fn frames_for(&self, to: PeerLife) -> BoxStream<'static, Bytes>;

    /// Takes the frames of `from`. When it returns, the peer begins again with its whole state.
    fn receive(&self, from: PeerLife, frames: BoxStream<'static, Bytes>) -> BoxFuture<'static, ()>;

    /// Hints are about to be sent. A frame should wait for them: see [`Self::send_with_hints`].
    fn expect_hints(&self);

    /// Hints are sent now, and a frame can share their TLS record. It should also not precede them: a replica that learns
    /// of a request before its prompt sees a busy endpoint, and not one that holds the prompt.
    fn send_with_hints(&self);
}

/// Before gossip is sent again to a replica that ended the stream: it may not support gossip, or be starting.
pub(super) const GOSSIP_RETRY_INTERVAL: Duration = Duration::from_millis(200);
