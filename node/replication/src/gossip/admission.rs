//! Gossips each pool's admission by working set: its held requests and its estimates. A *frame* is
//! one gossip message. The leases themselves travel with their endpoints.

use std::{collections::BTreeMap, time::Instant};

use convoy_proto::replica::{Gossip, PoolAdmission};
use convoy_serving::{pools::Pools, working_sets::PoolWorkingSets};
use prost::Message as _;

/// Once a frame has this many bytes of these messages, further pools wait for the next one.
const BYTES_MAX: usize = 256 << 10;

/// The number of the last change that one peer was sent, by pool. A pool that is missing needs the
/// full state.
#[derive(Debug, Default)]
pub(super) struct SentAdmission(BTreeMap<String, u64>);

impl SentAdmission {
    /// Whether any pool has changes for the peer. They are always urgent.
    pub(super) fn has_pending(&self, pools: &Pools) -> bool {
        named(pools).any(|(name, sets)| self.0.get(name) != Some(&sets.last_change()))
    }

    /// Adds the changes to `frame`, or the full state if the frame starts one.
    pub(super) fn write(&mut self, pools: &Pools, frame: &mut Gossip, now: Instant) {
        if frame.reset {
            self.0.clear();
        }
        let mut bytes = 0;
        for (name, sets) in named(pools) {
            let (sent, last_change) = (self.0.get(name).copied(), sets.last_change());
            if sent == Some(last_change) || bytes >= BYTES_MAX {
                continue;
            }
            // A higher number is from an earlier pool of the same name.
            let since = sent.filter(|&sent| sent < last_change);
            let (message, sent) = sets.to_gossip(since, now);
            bytes += message.encoded_len();
            frame.admission.push(PoolAdmission { pool: name.to_owned(), ..message });
            self.0.insert(name.to_owned(), sent);
        }
    }
}

/// Passes the `messages` that the peer `origin` sent at `sent_at` on to their pools.
pub(super) fn receive(pools: &Pools, origin: u64, messages: &[PoolAdmission], sent_at: Instant) {
    for message in messages {
        if let Some((_, sets)) = named(pools).find(|(name, _)| *name == message.pool) {
            sets.receive(origin, message, sent_at);
        }
    }
}

/// The pools with their names in frames. A single pool has none, since replicas may differ in it.
fn named(pools: &Pools) -> impl Iterator<Item = (&str, &PoolWorkingSets)> {
    pools.served().iter().map(|pool| {
        let name = if pools.named.is_some() { pool.service.name.as_str() } else { "" };
        (name, &pool.service.working_sets)
    })
}
