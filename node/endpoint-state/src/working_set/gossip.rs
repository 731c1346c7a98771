//! Gossips an endpoint's leases, as a map whose values are last-writer-wins registers.
//!
//! A replica sends the leases that it has changed. A lease's first message has its fingerprint, and
//! later ones only its times. The full state has the leases of all replicas, so one that has
//! restarted gets the whole working set from any peer. An *update* is one numbered poll.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use convoy_proto::replica::{self, Gossip};

use super::{
    Fingerprint, LeaseState, WorkingSet,
    lease::{GHOST_MS, Lease, LeaseVersion, RENEWAL_MS},
    table::LEASES_MAX,
};
use crate::{EndpointState, gossiped::PendingChanges};

/// The latest changes that are kept for peers. One that is further behind misses some leases until
/// their next turn or the next full state.
const CHANGES_MAX: usize = 64;

/// The size of a lease's message without its fingerprint.
const MESSAGE_BYTES: usize = 32;

/// The gossip state of one endpoint's leases. It outlives the endpoint's incarnations.
#[derive(Debug, Default)]
pub struct LeaseGossip {
    /// `None` while only other replicas list the endpoint.
    state: Option<Arc<EndpointState>>,
    /// This replica's changes, oldest first.
    changes: VecDeque<Change>,
    /// Messages that came before this replica listed the endpoint, with the times they were sent.
    early: Vec<(replica::Lease, Instant)>,
}

#[derive(Debug)]
struct Change {
    update: u64,
    lease: Arc<Lease>,
    /// Whether peers need the fingerprint, too.
    is_whole: bool,
}

impl LeaseGossip {
    /// Connects to the state of the incarnation that this replica lists.
    pub fn attach(&mut self, state: &Arc<EndpointState>) {
        if self.state.replace(Arc::clone(state)).is_none_or(|previous| !previous.is_same(state)) {
            self.changes.clear();
        }
        for (message, sent_at) in std::mem::take(&mut self.early) {
            apply(&state.working_set, &message, sent_at);
        }
    }

    /// Records that this replica no longer lists the endpoint.
    pub fn detach(&mut self) {
        *self = Self::default();
    }

    /// Collects this replica's changes under the number `update`.
    pub fn poll(&mut self, update: u64) -> PendingChanges {
        let mut pending = PendingChanges::None;
        let Some(set) = self.state.as_ref().map(|state| &state.working_set) else { return pending };
        if !set.has_changes.load(Relaxed) || !set.has_changes.swap(false, Relaxed) {
            return pending;
        }
        for lease in set.table.load().leases().filter(|lease| lease.take_changed()) {
            let is_whole = lease.take_unannounced();
            let is_urgent = is_whole || lease.version().is_paused;
            pending = pending.max(if is_urgent {
                PendingChanges::Urgent
            } else {
                PendingChanges::Deferrable
            });
            self.changes.push_back(Change { update, lease: Arc::clone(lease), is_whole });
        }
        while self.changes.len() > CHANGES_MAX
            && self.changes.front().is_some_and(|it| it.update < update)
        {
            self.changes.pop_front();
        }
        pending
    }

    /// Appends the leases that have changed after the update `since`, or the full state for `None`.
    /// Returns about how many bytes that takes.
    pub fn write(&self, id: u32, since: Option<u64>, frame: &mut Gossip, now: Instant) -> usize {
        let Some(set) = self.state.as_ref().map(|state| &state.working_set) else { return 0 };
        let mut bytes = 0;
        let mut write = |lease: &Lease, is_whole: bool| {
            let message = encode(lease, is_whole, id, set.millis(now));
            bytes += MESSAGE_BYTES + size_of_val(message.marks.as_slice());
            frame.leases.push(message);
        };
        if let Some(since) = since {
            let unsent = self.changes.partition_point(|change| change.update <= since);
            self.changes.range(unsent..).for_each(|change| write(&change.lease, change.is_whole));
        } else if set.is_reused.load(Relaxed) {
            let (table, expired_ms) = (set.table.load(), set.expired_ms(now));
            let current = table.leases().filter(|it| it.state(expired_ms) != LeaseState::Expired);
            current.for_each(|lease| write(lease, true));
        }
        bytes
    }

    /// Applies a lease that a peer sent at `sent_at`.
    pub fn receive(&mut self, message: replica::Lease, sent_at: Instant) {
        match &self.state {
            Some(state) => apply(&state.working_set, &message, sent_at),
            None if self.early.len() < LEASES_MAX => self.early.push((message, sent_at)),
            None => {}
        }
    }
}

fn encode(lease: &Lease, is_whole: bool, endpoint_id: u32, now_ms: i64) -> replica::Lease {
    let LeaseVersion { number, used_until_ms, is_paused } = lease.version();
    let mut message = replica::Lease {
        endpoint_id,
        id: lease.id,
        version: number,
        used_until_ms: used_until_ms - now_ms,
        is_paused,
        ..replica::Lease::default()
    };
    if is_whole {
        message.marks = lease.prompt.marks.to_vec();
        message.block_tokens = lease.prompt.block_tokens;
        (message.tokens, message.is_return) = (lease.prompt.tokens(), lease.is_return);
    }
    message
}

fn apply(set: &WorkingSet, message: &replica::Lease, sent_at: Instant) {
    let version = LeaseVersion {
        number: message.version,
        used_until_ms: set.millis(sent_at) + message.used_until_ms.clamp(-GHOST_MS, RENEWAL_MS),
        is_paused: message.is_paused,
    };
    if let Some(known) = set.table.load().leases().find(|lease| lease.id == message.id) {
        known.merge(version);
        if version.is_paused {
            // This replica may still have an earlier turn's lease, which the sender has replaced.
            set.pause(&known.prompt, sent_at);
        }
    } else if let Some(prompt) =
        Fingerprint::from_marks(&message.marks, message.block_tokens, message.tokens)
    {
        let lease = Lease::received(message.id, Arc::new(prompt), message.is_return, version);
        set.insert(&Arc::new(lease), sent_at);
    }
}
