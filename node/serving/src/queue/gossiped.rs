//! What replicas tell each other of their queues.

use std::time::{Duration, Instant};

use convoy_picking::flow_control::{DemandKey, FlowQueue, TenantDemand};
use convoy_proto::replica::QueuedTenant;

use super::{RequestQueue, tallies::QueueTallies};

/// Tenants in one frame at most; the others follow in the next ones. With long names they take half a megabyte.
const ROWS_MAX: usize = 2000;

/// Longer names are no fairness ids.
const TENANT_BYTES_MAX: usize = 256;

/// The state of a queue at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReportedQueue {
    /// The number of the last change.
    upto: u64,
    pub tallies: QueueTallies,
}

impl RequestQueue {
    /// Whether others should hear from this replica at once: something has changed since the change of number `since`,
    /// or requests wait for what ended here.
    pub fn has_news(&self, since: u64) -> bool {
        self.with(|queue| since < queue.last_change() || queue.first_priority().is_some())
    }

    /// The state to report. Read it before the requests that run: a request that leaves the queue in between then counts
    /// as waiting or as running, and others do not take its room.
    pub fn reported(&self) -> ReportedQueue {
        // Requests leave the queue and are counted under the same lock.
        self.with(|queue| ReportedQueue { upto: queue.last_change(), tallies: self.tallies() })
    }

    /// What had changed in `reported` since the change of number `since`, which becomes that of the last one.
    pub fn report(
        &self,
        since: &mut u64,
        reported: ReportedQueue,
        now: Instant,
    ) -> Vec<QueuedTenant> {
        let changes = (*since, reported.upto);
        let (rows, last) = self.with(|queue| queue.changes(changes, ROWS_MAX, now));
        *since = last;
        rows.into_iter().map(|(key, demand)| written(&key, &demand, now)).collect()
    }

    /// Learns what waited at `made_at` on the replica that began at `replica`, and what did not. With `begins`, what it
    /// said before does not count.
    pub fn hear(
        &self,
        (replica, begins): (u64, bool),
        (rows, tallies): (Vec<QueuedTenant>, QueueTallies),
        made_at: Instant,
    ) {
        self.hear_tallies(replica, tallies);
        if !begins && rows.is_empty() {
            return;
        }
        self.with(|queue| {
            if begins {
                queue.forget(replica);
            }
            for row in rows.into_iter().filter(|row| row.tenant.len() <= TENANT_BYTES_MAX) {
                let demand = read(&row, made_at);
                let key = DemandKey { priority: row.priority, tenant: row.tenant.into() };
                queue.hear(replica, &key, &demand, made_at);
            }
        });
        if self.settings().evicts {
            // Running requests here may have to end.
            self.wake();
        }
    }

    /// Forgets what all replicas said: nobody would notice that one of them is gone.
    pub fn forget_others(&self) {
        self.forget_tallies(|_| true);
        self.with(FlowQueue::forget_others);
    }

    /// Forgets what a replica said, which is gone or silent.
    pub fn forget(&self, replica: u64) {
        self.forget_tallies(|known| known == replica);
        self.with(|queue| queue.forget(replica));
    }
}

fn written(key: &DemandKey, demand: &TenantDemand, now: Instant) -> QueuedTenant {
    let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    let next_in = millis(demand.next_at.saturating_duration_since(now));
    QueuedTenant {
        priority: key.priority,
        tenant: key.tenant.to_string(),
        requests: demand.requests,
        bytes: demand.bytes,
        oldest_ms: millis(now.saturating_duration_since(demand.oldest_at)).unsigned_abs(),
        next_ms: next_in - millis(now.saturating_duration_since(demand.next_at)),
        served: demand.served,
        released: demand.released,
        last_turn_ms: demand
            .last_turn_at
            .map(|at| millis(now.saturating_duration_since(at)).unsigned_abs()),
    }
}

/// A time that no clock has counts as now.
fn read(row: &QueuedTenant, now: Instant) -> TenantDemand {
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
        last_turn_at: row.last_turn_ms.map(before),
    }
}
