//! The requests of a replica that do not wait, as replicas tell each other.

use convoy_proto::replica::Gossip;

/// Requests of a replica that do not wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueTallies {
    /// Those that have left the queue, and are not picked for yet.
    pub letting_go: u32,
    /// Running ones that may end for others.
    pub evictable: u32,
    /// Whether the replica stops.
    pub leaving: bool,
}

impl QueueTallies {
    pub fn read(frame: &Gossip) -> Self {
        let &Gossip { letting_go, evictable, leaving, .. } = frame;
        Self { letting_go, evictable, leaving }
    }

    pub fn write(self, frame: &mut Gossip) {
        let Self { letting_go, evictable, leaving } = self;
        (frame.letting_go, frame.evictable, frame.leaving) = (letting_go, evictable, leaving);
    }
}
