//! Gossips each pool's waiting requests and its tenants' rate limit usage. A *frame* is one gossip
//! message, and a *row* in it is one change to a queue or to a tenant's usage. *Charges* are the
//! amounts counted against a tenant's rate limits.
//!
//! A replica with a single pool uses top-level fields of the frame, which older releases read too.
//! With several pools, each has a named part.

use std::{collections::BTreeMap, mem::take, sync::Arc, time::Instant};

use convoy_proto::replica::{Gossip, PoolAdmission, PoolQueue};
use convoy_serving::{
    extproc::PoolService,
    pools::Pools,
    queue::{AdmissionQueue, QueueCounts, QueueSnapshot},
    rate_limit::{RateLimitGossip, UnsentCharges},
};
use prost::Message as _;

/// Once a frame has this many bytes of rows, the rows of further pools wait for the next one.
const ROWS_BYTES_MAX: usize = 256 << 10;

/// The pools that have a queue or rate limits.
#[derive(Debug, Default)]
pub(super) struct GossipedQueues {
    followed: Option<Arc<Pools>>,
    pools: Vec<GossipedPool>,
    /// Counts the changes of `pools` after the first.
    version: u64,
    /// The `version` of each peer, by the random id of its process.
    versions: BTreeMap<u64, u64>,
}

#[derive(Debug)]
struct GossipedPool {
    /// Empty if the replica serves a single pool.
    name: String,
    service: Arc<PoolService>,
    /// The snapshot of its queue for this round.
    snapshot: QueueSnapshot,
    tenants: Option<RateLimitGossip>,
}

/// What has not been sent to one peer yet, for each pool in order.
#[derive(Debug, Default)]
pub(super) struct UnsentQueues(Vec<UnsentQueue>);

#[derive(Debug, Default)]
struct UnsentQueue {
    /// The sequence number of the last queue change that was sent.
    since: u64,
    charges: UnsentCharges,
}

/// The queue and rate limit data of one frame.
#[derive(Debug)]
pub(super) struct QueueReport {
    /// The random id of the sender's process.
    pub(super) from: u64,
    /// Whether the frame starts a full state, which replaces the sender's earlier reports.
    reset: bool,
    pub(super) sent_at: Instant,
    version: u64,
    pools: Vec<PoolQueue>,
    /// The part for the `admission` module.
    pub(super) admission: Vec<PoolAdmission>,
}

impl QueueReport {
    pub(super) fn take_from(frame: &mut Gossip, from: u64, sent_at: Instant) -> Self {
        let &mut Gossip { reset, dispatching, evictable, leaving, pools_version, .. } = frame;
        let (queue, tenants) = (take(&mut frame.queue), take(&mut frame.tenants));
        let mut pools = take(&mut frame.pools);
        pools.push(PoolQueue {
            pool: String::new(),
            queue,
            dispatching,
            evictable,
            leaving,
            tenants,
        });
        Self {
            from,
            reset,
            sent_at,
            version: pools_version,
            pools,
            admission: take(&mut frame.admission),
        }
    }
}

impl GossipedQueues {
    /// Switches to `pools`. Returns true if the set of queues changed: peers need the full state.
    pub(super) fn follow(&mut self, pools: &Arc<Pools>) -> bool {
        if self.followed.as_ref().is_some_and(|followed| Arc::ptr_eq(followed, pools)) {
            return false;
        }
        let is_first = self.followed.replace(Arc::clone(pools)).is_none();
        let services = pools.served().iter().map(|pool| &pool.service);
        let services = services.filter(|pool| pool.queue.is_some() || pool.rate_limiter.is_some());
        let known = self.pools.iter().map(|pool| Arc::as_ptr(&pool.service));
        if known.eq(services.clone().map(Arc::as_ptr)) {
            return false;
        }
        let mut previous = take(&mut self.pools);
        for service in services {
            let same = previous.iter().position(|known| Arc::ptr_eq(&known.service, service));
            let name = if pools.named.is_some() { &service.name } else { "" };
            let new = || GossipedPool::new(name, service);
            self.pools.push(same.map_or_else(new, |index| previous.swap_remove(index)));
        }
        // Requests in a replaced queue would otherwise yield forever to stale peer demand.
        for queue in previous.iter().filter_map(|pool| pool.service.queue.as_ref()) {
            queue.forget_others();
        }
        self.version += u64::from(!is_first);
        true
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pools.is_empty()
    }

    fn queues(&self) -> impl Iterator<Item = &AdmissionQueue> {
        self.pools.iter().filter_map(|pool| pool.service.queue.as_ref())
    }

    /// Passes a peer's report on to the pools. Returns true if that peer needs the full state,
    /// because its set of queues has changed.
    pub(super) fn receive(&mut self, report: QueueReport) -> bool {
        let QueueReport { from, reset, sent_at, version, mut pools, .. } = report;
        for pool in &mut self.pools {
            let part = pools.iter_mut().find(|part| part.pool == pool.name);
            // A pool without a part has no changes, and its counts are zero.
            let part = part.map(take).unwrap_or_default();
            let PoolQueue { queue: rows, dispatching, evictable, leaving, tenants, .. } = part;
            if let Some(queue) = &pool.service.queue {
                let counts = QueueCounts { dispatched: dispatching, evictable, leaving };
                queue.receive(from, reset, rows, counts, sent_at);
            }
            if let Some(known) = &mut pool.tenants {
                known.receive(from, reset, tenants, sent_at);
            }
        }
        self.versions.insert(from, version).unwrap_or(0) != version
    }

    pub(super) fn set_peer_count(&self, peers: u32) {
        self.queues().for_each(|queue| queue.set_reachable_peers(peers));
    }

    /// Removes the waiting requests of a peer that is gone or silent.
    pub(super) fn forget(&self, replica: u64) {
        self.queues().for_each(|queue| queue.forget(replica));
    }

    /// Removes the tenants' open requests on peers that are not alive.
    pub(super) fn forget_unless(&mut self, is_alive: impl Fn(u64) -> bool) {
        self.versions.retain(|&replica, _| is_alive(replica));
        for tenants in self.pools.iter_mut().filter_map(|pool| pool.tenants.as_mut()) {
            tenants.retain_replicas(&is_alive);
        }
    }

    /// Takes a snapshot of the queues for a round. Call it before reading the in-flight counters:
    /// see [`AdmissionQueue::snapshot`].
    pub(super) fn read(&mut self) {
        for pool in &mut self.pools {
            pool.snapshot =
                pool.service.queue.as_ref().map(AdmissionQueue::snapshot).unwrap_or_default();
        }
    }

    /// Adds the tenants' charges since the last call to the unsent data of each of `replicas`.
    pub(super) fn collect<'a>(&self, replicas: impl Iterator<Item = &'a mut UnsentQueues>) {
        if self.is_empty() {
            return;
        }
        let mut replicas: Vec<_> = replicas.map(|UnsentQueues(unsent)| unsent).collect();
        for unsent in &mut replicas {
            unsent.resize_with(self.pools.len(), UnsentQueue::default);
        }
        for (index, pool) in self.pools.iter().enumerate() {
            let unsent = replicas.iter_mut().filter_map(|unsent| unsent.get_mut(index));
            if let Some(tenants) = &pool.tenants {
                tenants.collect(unsent.map(|unsent| &mut unsent.charges));
            }
        }
    }

    /// Whether a peer has unsent changes, which are always urgent.
    pub(super) fn has_pending(&self, UnsentQueues(unsent): &UnsentQueues) -> bool {
        self.pools.iter().zip(unsent).any(|(pool, unsent)| {
            let queue = pool.service.queue.as_ref();
            !unsent.charges.is_empty() || queue.is_some_and(|queue| queue.has_updates(unsent.since))
        })
    }

    /// Adds a peer's unsent changes to `frame`.
    pub(super) fn write(
        &self,
        frame: &mut Gossip,
        UnsentQueues(unsent): &mut UnsentQueues,
        now: Instant,
    ) {
        frame.pools_version = self.version;
        let mut bytes = 0;
        for (pool, unsent) in self.pools.iter().zip(unsent) {
            let mut part = pool.part(unsent, frame.reset, bytes < ROWS_BYTES_MAX, now);
            bytes += part.encoded_len();
            if pool.name.is_empty() {
                (frame.queue, frame.tenants) = (part.queue, part.tenants);
                (frame.dispatching, frame.evictable) = (part.dispatching, part.evictable);
                frame.leaving = part.leaving;
            } else if part != PoolQueue::default() {
                part.pool.clone_from(&pool.name);
                frame.pools.push(part);
            }
        }
    }
}

impl GossipedPool {
    fn new(name: &str, service: &Arc<PoolService>) -> Self {
        // Peer demand from before the gossiper's restart would otherwise never be removed.
        service.queue.iter().for_each(AdmissionQueue::forget_others);
        Self {
            name: name.to_owned(),
            service: Arc::clone(service),
            snapshot: QueueSnapshot::default(),
            tenants: service.rate_limiter.clone().map(RateLimitGossip::new),
        }
    }

    /// The pool's part of a frame, without its name. Rows stay unsent unless `include_rows` is set.
    fn part(
        &self,
        unsent: &mut UnsentQueue,
        reset: bool,
        include_rows: bool,
        now: Instant,
    ) -> PoolQueue {
        let QueueCounts { dispatched: dispatching, evictable, leaving } = self.snapshot.counts;
        let mut part = PoolQueue { dispatching, evictable, leaving, ..PoolQueue::default() };
        if reset {
            unsent.since = 0;
            if let Some(tenants) = &self.tenants {
                tenants.start_full_sync(&mut unsent.charges, now);
            }
        }
        if include_rows && let Some(queue) = &self.service.queue {
            part.queue = queue.changes_since(&mut unsent.since, self.snapshot, now);
        }
        if include_rows && let Some(tenants) = &self.tenants {
            part.tenants = tenants.take_rows(&mut unsent.charges, now);
        }
        part
    }
}
