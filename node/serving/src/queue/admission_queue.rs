//! This replica's admission queue, shared by its connections, the dispatcher and gossip.
//! `FlowQueue` orders the requests, and identifies each by a ticket. A band is the settings of one
//! priority. A tenant's demand summarises its queued requests, and is gossiped as one row. A
//! verdict tells a request's connection that it is released (dispatched), expired or evicted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use convoy_picking::{
    admission::{PoolCapacity, SaturationDetector, is_below},
    endpoints::Member,
    flow_control::{
        DemandKey, EVICTION_GRACE, EvictableCounts, Fairness, FinishedRequest, FlowQueue,
        FlowSettings, PriorityDemand, QueueTicket, TenantDemand, WaitingRequest,
    },
    scheduling::{Candidate, Candidates, Named, PickContext},
};
use convoy_proto::{admin::QueuedBehind, hot::HeaderList, replica::QueuedTenant};
use convoy_runtime::clock;
use tokio::sync::Notify;

use super::{
    eviction::{EvictableRequest, EvictableRequests},
    verdict::{DispatchPermit, QueueVerdict, ReplyAddress},
};
use crate::{
    metrics::{QueueMetrics, QueueOutcome, to_i64},
    published::{PublishedLatency, PublishedView},
};

/// Clones share the queue.
#[derive(Clone, Debug)]
pub struct AdmissionQueue(Arc<SharedQueue>);

#[derive(Clone, Debug)]
pub struct QueueConfig {
    pub settings: FlowSettings,
    pub detector: Named<dyn SaturationDetector>,
    pub view: PublishedView,
    pub latency: PublishedLatency,
    /// A load sample older than this is treated as unknown.
    pub load_age_max: Duration,
    pub metrics: QueueMetrics,
    /// This replica's origin, which identifies the current process to its peers.
    pub start: u64,
}

#[derive(Debug)]
struct SharedQueue {
    config: QueueConfig,
    /// The highest priority queued on any replica; [`i64::MIN`] if nothing is queued.
    first_priority: AtomicI64,
    /// Requests that have been dispatched and are waiting for their pick.
    released: Arc<AtomicU32>,
    /// The same count, summed over the other replicas.
    released_by_peers: AtomicU32,
    /// The number of replicas in the cluster; 0 if unknown.
    members: AtomicU32,
    /// The number of other replicas from which gossip arrives.
    reachable: AtomicU32,
    /// The share of the pool's capacity that this replica may use, in thousandths. It is below 1000
    /// only during a partition.
    share: AtomicU32,
    is_closed: AtomicBool,
    /// Locked for microseconds at a time: no operation blocks, and each does bounded work.
    waiting: Mutex<WaitingRequests>,
    evictable_requests: EvictableRequests,
    /// Wakes the dispatcher.
    due: Notify,
}

#[derive(Debug)]
struct WaitingRequests {
    queue: FlowQueue,
    /// The other replicas' counts, by origin.
    peers: BTreeMap<u64, QueueCounts>,
    /// Origins of replicas that have shut down since all members were last reachable. Their share
    /// of the capacity goes to the others.
    departed: BTreeSet<u64>,
    waiters: BTreeMap<QueueTicket, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    address: ReplyAddress,
    priority: i32,
    arrived_at: Instant,
}

/// Why a request cannot be queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnqueueError {
    /// The queue is at its limit.
    Full { pool_is_empty: bool },
    /// The replica is shutting down.
    Closed,
}

/// Guard for a queued request. Dropping it removes the request from the queue.
#[derive(Debug)]
pub struct QueuedRequest {
    queue: AdmissionQueue,
    ticket: QueueTicket,
    /// The requests ahead of this one when it was queued.
    pub behind: QueuedBehind,
}

const FULL_SHARE: u32 = 1000;

/// Tenants per gossip frame, which is 0.5 MB with long names. The rest follow in later frames.
const ROWS_MAX: usize = 2000;

/// Gossiped tenants with longer names are invalid and ignored.
const TENANT_BYTES_MAX: usize = 256;

/// The queue's state at the start of a gossip round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueSnapshot {
    /// Sequence number of the last change.
    last_change: u64,
    pub counts: QueueCounts,
}

impl AdmissionQueue {
    pub fn new(config: QueueConfig) -> Self {
        let queue = FlowQueue::new(config.settings.clone(), clock::now());
        Self(Arc::new(SharedQueue {
            config,
            first_priority: AtomicI64::new(i64::MIN),
            released: Arc::default(),
            released_by_peers: AtomicU32::new(0),
            members: AtomicU32::new(0),
            reachable: AtomicU32::new(0),
            share: AtomicU32::new(FULL_SHARE),
            is_closed: AtomicBool::new(false),
            waiting: Mutex::new(WaitingRequests {
                queue,
                peers: BTreeMap::new(),
                departed: BTreeSet::new(),
                waiters: BTreeMap::new(),
            }),
            evictable_requests: EvictableRequests::default(),
            due: Notify::new(),
        }))
    }

    /// Whether a request of `priority` can skip the queue: the pool has capacity, and nothing of
    /// the same or a higher priority is queued. Takes no lock.
    pub fn has_capacity(
        &self,
        priority: i32,
        context: &PickContext<'_>,
        candidates: &[Candidate],
    ) -> bool {
        let is_outranked = i64::from(priority) <= self.0.first_priority.load(Ordering::Relaxed);
        if is_outranked || candidates.is_empty() {
            return false;
        }
        let QueueConfig { settings, detector, .. } = &self.0.config;
        let saturation = detector.plugin.saturation(context, candidates) / self.share();
        is_below(saturation, settings.ceiling(priority, saturation, 1))
    }

    /// Queues a request. Its verdict is sent to `address`.
    pub fn push(
        &self,
        request: &WaitingRequest,
        address: ReplyAddress,
    ) -> Result<QueuedRequest, EnqueueError> {
        let WaitingRequest { priority, arrived_at, .. } = *request;
        let reject = |end, error| {
            self.metrics().ended(priority, end, Duration::ZERO);
            Err(error)
        };
        if self.0.is_closed.load(Ordering::Relaxed) {
            return reject(QueueOutcome::RejectedOther, EnqueueError::Closed);
        }
        let mut waiting = self.lock();
        let [higher_priority, same_priority] = waiting.queue.ahead(priority);
        let Ok(ticket) = waiting.queue.push(request) else {
            drop(waiting);
            let pool_is_empty = self.0.config.view.load().ready() == 0;
            let end = if pool_is_empty {
                QueueOutcome::RejectedNoEndpoints
            } else {
                QueueOutcome::RejectedCapacity
            };
            return reject(end, EnqueueError::Full { pool_is_empty });
        };
        waiting.waiters.insert(ticket, Waiter { address, priority, arrived_at });
        self.publish(&waiting.queue);
        drop(waiting);
        self.0.due.notify_one();
        let behind = QueuedBehind { higher_priority, same_priority };
        Ok(QueuedRequest { queue: self.clone(), ticket, behind })
    }

    /// Adds a finished request to the attained service of `tenant`, for fair queuing.
    pub fn record_service(&self, priority: i32, tenant: &str, request: FinishedRequest) {
        match self.settings().band(priority).fairness {
            Fairness::None | Fairness::RoundRobin => {}
            Fairness::LeastServed { .. } | Fairness::MostTurns(_) => {
                let key = DemandKey { priority, tenant: tenant.into() };
                self.update(|queue| queue.request_finished(&key, request, clock::now()));
            }
        }
    }

    /// Stops accepting requests, at shutdown.
    pub fn close(&self) {
        self.0.is_closed.store(true, Ordering::Relaxed);
    }

    /// Rejects every request queued on this replica, because the pool was removed.
    pub fn reject_waiting(&self, now: Instant) {
        let mut waiting = self.lock();
        let waiters = std::mem::take(&mut waiting.waiters);
        for &ticket in waiters.keys() {
            waiting.queue.cancel(ticket);
        }
        self.publish(&waiting.queue);
        drop(waiting);
        for waiter in waiters.into_values() {
            let verdict = QueueVerdict::Expired { pool_is_empty: true };
            self.send_verdict(waiter, QueueOutcome::EvictedNoEndpoints, verdict, now);
        }
    }

    fn send_verdict(&self, waiter: Waiter, end: QueueOutcome, verdict: QueueVerdict, now: Instant) {
        let queue_time = now.saturating_duration_since(waiter.arrived_at);
        self.metrics().ended(waiter.priority, end, queue_time);
        waiter.address.send(verdict);
    }

    pub fn metrics(&self) -> &QueueMetrics {
        &self.0.config.metrics
    }

    pub fn settings(&self) -> &FlowSettings {
        &self.0.config.settings
    }

    /// Waits until the dispatcher has something to do.
    pub(super) async fn due(&self) {
        self.0.due.notified().await;
    }

    /// Dispatches the requests that fit, expires those that timed out, and evicts in-flight ones if
    /// necessary. Returns false if there is nothing to do until the next request arrives.
    pub(crate) fn dispatch(&self, now: Instant) -> bool {
        let (capacity, pool_is_empty) = self.capacity(now);
        let mut waiting = self.lock();
        let WaitingRequests { queue, waiters, peers, .. } = &mut *waiting;
        queue.set_pool(pool_is_empty, now);
        let expired = queue.expire(now);
        let released = if pool_is_empty { Vec::new() } else { queue.release(capacity, now) };
        let mut ended = Vec::with_capacity(expired.len() + released.len());
        let end =
            if pool_is_empty { QueueOutcome::EvictedNoEndpoints } else { QueueOutcome::EvictedTTL };
        ended.extend(expired.iter().filter_map(|ticket| {
            Some((waiters.remove(ticket)?, end, QueueVerdict::Expired { pool_is_empty }))
        }));
        ended.extend(released.iter().filter_map(|ticket| {
            let released = DispatchPermit::new(&self.0.released);
            let verdict = QueueVerdict::Released(released);
            Some((waiters.remove(ticket)?, QueueOutcome::Dispatched, verdict))
        }));
        let evicts = !pool_is_empty && self.evict(queue, peers, now);
        let is_busy = evicts || !queue.is_empty();
        self.publish(queue);
        drop(waiting);
        for (waiter, end, verdict) in ended {
            self.send_verdict(waiter, end, verdict, now);
        }
        is_busy
    }

    /// Drops idle tenants, and updates the number of replicas in the cluster.
    pub(super) fn prune(&self, members: u32, now: Instant) {
        let mut waiting = self.lock();
        waiting.queue.prune(now);
        if members <= self.0.reachable.load(Ordering::Relaxed).saturating_add(1) {
            // Keep a replica that still reports that it is leaving: it will be gone in a moment.
            let WaitingRequests { departed, peers, .. } = &mut *waiting;
            departed.retain(|origin| peers.get(origin).is_some_and(|counts| counts.leaving));
        }
        drop(waiting);
        self.0.members.store(members, Ordering::Relaxed);
        self.set_reachable_peers(self.0.reachable.load(Ordering::Relaxed));
    }

    /// Sets the number of reachable peers, and recomputes this replica's share of the capacity.
    /// Unreachable members may still be sending requests to the pool.
    pub fn set_reachable_peers(&self, others: u32) {
        self.0.reachable.store(others, Ordering::Relaxed);
        let departed = u32::try_from(self.lock().departed.len()).unwrap_or(u32::MAX);
        let members = self.0.members.load(Ordering::Relaxed).saturating_sub(departed);
        let reachable = others.saturating_add(1);
        let detector = &self.0.config.detector.plugin;
        let has_full_share = members <= reachable || detector.sees_all_requests();
        let share = if has_full_share { FULL_SHARE } else { FULL_SHARE * reachable / members };
        self.0.share.store(share, Ordering::Relaxed);
    }

    /// The queued demand on all replicas by priority, highest first.
    pub fn priorities(&self, now: Instant) -> Vec<PriorityDemand> {
        self.lock().queue.priorities(now)
    }

    /// The queued demand on this replica and on all, by descending priority and then by tenant.
    pub fn demands(&self, now: Instant) -> Vec<(DemandKey, [TenantDemand; 2])> {
        let mut demands = self.lock().queue.demands(now);
        demands.sort_unstable_by(|(a, _), (b, _)| {
            b.priority.cmp(&a.priority).then_with(|| a.tenant.cmp(&b.tenant))
        });
        demands
    }

    /// The pool's load divided by its capacity, as used by [`Self::has_capacity`].
    pub fn saturation(&self, now: Instant) -> f64 {
        let (saturation, _) =
            self.detect(now, |detector, context, all| detector.saturation(context, all));
        saturation / self.share()
    }

    /// Runs `measure` with the saturation detector on the pool. Also returns whether that is empty.
    fn detect<T>(
        &self,
        now: Instant,
        measure: impl FnOnce(&dyn SaturationDetector, &PickContext<'_>, &[Candidate]) -> T,
    ) -> (T, bool) {
        let QueueConfig { detector, view, latency, load_age_max, .. } = &self.0.config;
        let (view, mut all, headers) = (view.load(), Candidates::default(), HeaderList::default());
        all.find_serving(&view, None, now, *load_age_max);
        let context = PickContext {
            latency: latency.load(),
            ..PickContext::new(&view, now, *load_age_max, &headers)
        };
        (measure(&*detector.plugin, &context, all.preferred()), all.preferred().is_empty())
    }

    /// The pool's capacity and usage, and whether it is empty.
    pub(super) fn capacity(&self, now: Instant) -> (PoolCapacity, bool) {
        // Read these before running the detector, so that a request picked in between is counted
        // twice rather than missed.
        let released = [&*self.0.released, &self.0.released_by_peers];
        let released = released.map(|released| f64::from(released.load(Ordering::Acquire)));
        let (mut capacity, is_empty) =
            self.detect(now, |detector, context, all| detector.capacity(context, all));
        capacity.requests_max *= self.share();
        capacity.requests += released.iter().sum::<f64>();
        (capacity, is_empty)
    }

    fn counts(&self) -> QueueCounts {
        QueueCounts {
            dispatched: self.0.released.load(Ordering::Relaxed),
            evictable: self.0.evictable_requests.count(),
            leaving: self.0.is_closed.load(Ordering::Relaxed),
        }
    }

    fn receive_counts(&self, replica: u64, counts: QueueCounts) {
        let mut waiting = self.lock();
        if counts.leaving {
            waiting.departed.insert(replica);
        }
        if waiting.peers.insert(replica, counts) != Some(counts) {
            self.sum_released_by_peers(&waiting);
        }
    }

    fn forget_counts(&self, is_gone: impl Fn(u64) -> bool) {
        let mut waiting = self.lock();
        waiting.peers.retain(|replica, _| !is_gone(*replica));
        self.sum_released_by_peers(&waiting);
    }

    fn sum_released_by_peers(&self, waiting: &WaitingRequests) {
        let all = waiting.peers.values();
        let all = all.fold(0_u32, |sum, counts| sum.saturating_add(counts.dispatched));
        self.0.released_by_peers.store(all, Ordering::Relaxed);
    }

    /// Runs `change` under the lock, then republishes the highest queued priority.
    fn update<T>(&self, change: impl FnOnce(&mut FlowQueue) -> T) -> T {
        let mut waiting = self.lock();
        let changed = change(&mut waiting.queue);
        self.publish(&waiting.queue);
        changed
    }

    fn share(&self) -> f64 {
        f64::from(self.0.share.load(Ordering::Relaxed)) / f64::from(FULL_SHARE)
    }

    fn publish(&self, queue: &FlowQueue) {
        let first = queue.first_priority().map_or(i64::MIN, i64::from);
        self.0.first_priority.store(first, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, WaitingRequests> {
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an in-flight request of `priority` may be evicted.
    pub(crate) fn may_evict(&self, priority: i32) -> bool {
        priority < 0 && self.settings().evicts
    }

    /// Registers an in-flight request for eviction. The verdict is sent to `address`.
    pub(crate) fn register_evictable(
        &self,
        priority: i32,
        address: ReplyAddress,
    ) -> EvictableRequest {
        self.0.evictable_requests.register(priority, address)
    }

    /// Evicts as many in-flight requests as necessary. Returns false if none is expected soon.
    fn evict(
        &self,
        queue: &mut FlowQueue,
        peers: &BTreeMap<u64, QueueCounts>,
        now: Instant,
    ) -> bool {
        let here: u64 = self.0.evictable_requests.count().into();
        if here == 0 || !queue.has_urgent_requests() {
            return false;
        }
        let QueueConfig { detector, view, load_age_max, .. } = &self.0.config;
        let uses_engine_metrics = detector.plugin.sees_all_requests();
        let is_known = |member: &Member| member.load(now, *load_age_max).is_some();
        if uses_engine_metrics && !view.load().members.iter().any(is_known) {
            // Unknown loads count as saturated, but that is no reason to evict.
            return true;
        }
        let visible_after = if uses_engine_metrics { *load_age_max } else { EVICTION_GRACE };
        let evictable = |other: &QueueCounts| u64::from(other.evictable);
        let before = peers.range(..self.0.config.start).map(|(_, other)| evictable(other)).sum();
        let all = peers.values().map(evictable).sum::<u64>() + here;
        for _ in 0..queue.evict(EvictableCounts { here, before, all }, visible_after, now) {
            let Some(address) = self.0.evictable_requests.take_first() else { break };
            address.send(QueueVerdict::Evicted);
        }
        true
    }

    /// Whether to gossip immediately: the queue has changed after sequence number `since`, or
    /// queued requests are waiting for capacity freed here.
    pub fn has_updates(&self, since: u64) -> bool {
        self.update(|queue| queue.last_change() > since || queue.first_priority().is_some())
    }

    /// Takes a snapshot for gossip. Call this before reading the in-flight counters, so that a
    /// request dispatched in between is still counted and peers do not take its capacity.
    pub fn snapshot(&self) -> QueueSnapshot {
        // Requests leave the queue and are counted as dispatched under this same lock.
        self.update(|queue| QueueSnapshot {
            last_change: queue.last_change(),
            counts: self.counts(),
        })
    }

    /// The gossip rows for changes after `since`, up to `snapshot`. Advances `since`.
    pub fn changes_since(
        &self,
        since: &mut u64,
        snapshot: QueueSnapshot,
        now: Instant,
    ) -> Vec<QueuedTenant> {
        let changes = (*since, snapshot.last_change);
        let (rows, last) = self.update(|queue| queue.changes(changes, ROWS_MAX, now));
        *since = last;
        rows.into_iter().map(|(key, demand)| encode_row(&key, &demand, now)).collect()
    }

    /// Applies the queue state that `replica` sent at `made_at`. A full sync replaces earlier ones.
    pub fn receive(
        &self,
        replica: u64,
        is_full_sync: bool,
        rows: Vec<QueuedTenant>,
        counts: QueueCounts,
        made_at: Instant,
    ) {
        self.receive_counts(replica, counts);
        if !is_full_sync && rows.is_empty() {
            return;
        }
        self.update(|queue| {
            if is_full_sync {
                queue.remove_peer(replica);
            }
            for row in rows.into_iter().filter(|row| row.tenant.len() <= TENANT_BYTES_MAX) {
                let demand = decode_row(&row, made_at);
                let key = DemandKey { priority: row.priority, tenant: row.tenant.into() };
                queue.set_peer_demand(replica, &key, &demand, made_at);
            }
        });
        if self.settings().evicts {
            // The new demand may require evictions here.
            self.0.due.notify_one();
        }
    }

    /// Drops the state of all other replicas. This is for when gossip restarts and would not notice
    /// that one is gone.
    pub fn forget_others(&self) {
        self.forget_counts(|_| true);
        self.update(FlowQueue::remove_peers);
    }

    /// Drops the state of a replica that has left or is unreachable.
    pub fn forget(&self, replica: u64) {
        self.forget_counts(|known| known == replica);
        self.update(|queue| queue.remove_peer(replica));
    }
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        let mut waiting = self.queue.lock();
        if !waiting.queue.cancel(self.ticket) {
            return;
        }
        let waiter = waiting.waiters.remove(&self.ticket);
        self.queue.publish(&waiting.queue);
        drop(waiting);
        if let Some(Waiter { priority, arrived_at, .. }) = waiter {
            let queue_time = clock::now().saturating_duration_since(arrived_at);
            let end = if self.queue.0.is_closed.load(Ordering::Relaxed) {
                QueueOutcome::EvictedOther
            } else {
                QueueOutcome::EvictedContextCancelled
            };
            self.queue.metrics().ended(priority, end, queue_time);
        }
    }
}

fn encode_row(key: &DemandKey, demand: &TenantDemand, now: Instant) -> QueuedTenant {
    let millis = |from, to: Instant| to_i64(to.saturating_duration_since(from).as_millis());
    QueuedTenant {
        priority: key.priority,
        tenant: key.tenant.to_string(),
        requests: demand.requests,
        bytes: demand.bytes,
        oldest_ms: millis(demand.oldest_at, now).unsigned_abs(),
        next_ms: millis(now, demand.next_at) - millis(demand.next_at, now),
        served: demand.served,
        released: demand.released,
        last_served_ms: demand.last_turn_at.map(|at| millis(at, now).unsigned_abs()),
    }
}

/// Decodes a gossiped row. A time that is out of range becomes `now`.
fn decode_row(row: &QueuedTenant, now: Instant) -> TenantDemand {
    let before = |millis: u64| now.checked_sub(Duration::from_millis(millis)).unwrap_or(now);
    let next = Duration::from_millis(row.next_ms.unsigned_abs());
    let next_at = if row.next_ms < 0 { now.checked_sub(next) } else { now.checked_add(next) };
    TenantDemand {
        requests: row.requests.min(u32::MAX.into()),
        bytes: row.bytes,
        oldest_at: before(row.oldest_ms),
        next_at: next_at.unwrap_or(now),
        served: if row.served.is_finite() { row.served.max(0.0) } else { 0.0 },
        released: row.released,
        last_turn_at: row.last_served_ms.map(before),
    }
}

/// What a replica gossips in addition to its queued requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounts {
    /// Requests that have left the queue and are waiting for their pick.
    pub dispatched: u32,
    /// In-flight requests that may be evicted.
    pub evictable: u32,
    /// Whether the replica is shutting down.
    pub leaving: bool,
}
