//! A pool's working sets on this replica: the model that picks read, and the requests that admission
//! by working set holds. [`convoy_picking::working_set_admission`] has the rule and the order.
//!
//! A request that is admitted takes no lock. One that is held stays with its connection, which is
//! told when to try the pick again. It keeps its rank until a pick succeeds, so the next request
//! is not released before the working set counts this one.
//!
//! This state lives as long as the pool, so a reload of the configuration changes none of it.

mod gossip;
mod held;
mod metrics;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use convoy_picking::{
    endpoints::{Member, PickerQueues, WorkingSetEstimator, WorkingSetModel},
    working_set_admission::{HeldSummary, HoldQueue, HoldTicket},
};

use self::held::Waiter;
pub use self::{
    held::{HeldRequest, HoldOutcome, ReleaseContext, RequestToHold},
    metrics::WorkingSetMetrics,
};

/// How long a request is held before running conversations of lower priority are paused for it. One
/// that fits already is admitted sooner.
const YIELD_AFTER: Duration = Duration::from_secs(1);

/// Clones share the state.
#[derive(Clone, Debug)]
pub struct PoolWorkingSets(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    model: ArcSwap<WorkingSetModel>,
    /// The highest priority that is held on any replica; [`i64::MIN`] if nothing is held.
    first_priority: AtomicI64,
    /// That priority, once it has been held for [`YIELD_AFTER`].
    urgent_priority: AtomicI64,
    /// The queue's last change, so that gossip needs no lock to see that there is none.
    last_change: AtomicU64,
    is_closed: AtomicBool,
    /// By [`HoldOutcome`].
    outcomes: [AtomicU64; HoldOutcome::ALL.len()],
    estimator: Mutex<WorkingSetEstimator>,
    state: Mutex<HoldState>,
}

#[derive(Debug)]
struct HoldState {
    queue: HoldQueue<Waiter>,
    /// The bodies of the requests that are held here.
    bytes: u64,
    /// The highest priority that is held on any replica, and since when that has been so.
    first_priority: Option<(i32, Instant)>,
    pruned_at: Option<Instant>,
    /// The last request that was examined although it was not first.
    swept: Option<HoldTicket>,
}

/// What a pool needs of its servers. All replicas compute it from the same gossiped state.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PoolDemand {
    /// The number of servers whose KV caches the traffic would fill, with the held requests.
    pub servers: f64,
    /// The ready servers that are awake and respond to scrapes.
    pub ready_servers: usize,
    /// The prefill that engines have yet to do, summed over the pool.
    pub prefill_backlog_s: f64,
    pub held: HeldSummary,
}

impl PoolDemand {
    /// Demand over capacity. Above 1, conversations do not fit.
    #[expect(clippy::cast_precision_loss, reason = "thousands of servers at most")]
    pub fn ratio(&self) -> f64 {
        self.servers / self.ready_servers.max(1) as f64
    }
}

impl PoolWorkingSets {
    /// `origin` is the random id of this process, by which its peers know it.
    pub fn new(origin: u64) -> Self {
        let state = HoldState {
            queue: HoldQueue::new(origin),
            bytes: 0,
            first_priority: None,
            pruned_at: None,
            swept: None,
        };
        Self(Arc::new(Shared {
            model: ArcSwap::default(),
            first_priority: AtomicI64::new(i64::MIN),
            urgent_priority: AtomicI64::new(i64::MIN),
            last_change: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            outcomes: Default::default(),
            estimator: Mutex::default(),
            state: Mutex::new(state),
        }))
    }

    /// Whether `other` is a clone of this.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub fn model(&self) -> WorkingSetModel {
        **self.0.model.load()
    }

    /// Updates the model, and releases or expires held requests. Call it several times a second.
    /// `has_admission` says whether the pool's current configuration has the plugin, and
    /// `is_queueing` whether its flow control queues requests.
    pub fn update(&self, pool: &ReleaseContext<'_>, has_admission: bool, is_queueing: bool) {
        let is_holding = lock(&self.0.state).queue.total().requests > 0;
        let queues = PickerQueues { is_queueing, is_holding };
        let mut model =
            lock(&self.0.estimator).update(pool.view.observed(), &pool.latency, queues, pool.now);
        model.limits_admission &= has_admission;
        if model != self.model() {
            self.0.model.store(Arc::new(model));
        }
        self.release(pool);
    }

    /// Whether a new request of `priority` comes before all that are held.
    pub fn is_first(&self, priority: i32) -> bool {
        i64::from(priority) > self.0.first_priority.load(Relaxed)
    }

    /// Whether a running conversation of `priority` must be paused for a held request.
    pub fn must_yield(&self, priority: i32) -> bool {
        i64::from(priority) < self.0.urgent_priority.load(Relaxed)
    }

    /// What the traffic needs of the servers of `pool`.
    #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 tokens")]
    pub fn demand(&self, pool: &ReleaseContext<'_>) -> PoolDemand {
        let ReleaseContext { view, latency, load_age_max, now } = *pool;
        let (model, held) = (self.model(), lock(&self.0.state).queue.total());
        // While no server tells its size, held requests need at least one.
        let at_least = f64::from(held.requests > 0);
        let servers = model.capacity_tokens.map_or(at_least, |size| held.tokens as f64 / size);
        let mut demand = PoolDemand { servers, held, ..PoolDemand::default() };
        for member in view.members.iter().filter(|member| member.ready) {
            demand.servers += cache_demand(member, &model);
            let is_up = member.load(now, load_age_max).is_some();
            demand.ready_servers += usize::from(is_up && !member.is_asleep(now, load_age_max));
            demand.prefill_backlog_s += member.endpoint.state.latency.backlog_s(&latency, now);
        }
        demand
    }

    /// The requests that are held on this replica.
    pub fn held_here(&self) -> HeldSummary {
        lock(&self.0.state).queue.local()
    }

    /// How many of the requests that this replica held have ended with `outcome`.
    pub fn outcomes(&self, outcome: HoldOutcome) -> u64 {
        self.0.outcomes.get(outcome as usize).map_or(0, |count| count.load(Relaxed))
    }

    /// Runs `change` under the lock, and publishes what picks and gossip read without it.
    fn change<T>(&self, now: Instant, change: impl FnOnce(&mut HoldState) -> T) -> T {
        let mut state = lock(&self.0.state);
        let changed = change(&mut state);
        let first = state.queue.total().first.map(|rank| rank.priority.0);
        if first != state.first_priority.map(|(priority, _)| priority) {
            state.first_priority = first.map(|priority| (priority, now));
        }
        let is_urgent = state.first_priority.is_some_and(|(_, since)| now >= since + YIELD_AFTER);
        let first = first.map_or(i64::MIN, i64::from);
        self.0.first_priority.store(first, Relaxed);
        self.0.urgent_priority.store(if is_urgent { first } else { i64::MIN }, Relaxed);
        self.0.last_change.store(state.queue.last_change(), Relaxed);
        changed
    }
}

/// The share of an endpoint's KV cache that the traffic needs: that of its running requests, and
/// that of its idle conversations if those tend to return.
fn cache_demand(member: &Member, model: &WorkingSetModel) -> f64 {
    let running = member.sample.as_ref().and_then(|sample| sample.load.kv_used_ratio);
    let leased = member.endpoint.state.working_set.fill_with(0).unwrap_or(0.0);
    running.unwrap_or(0.0).max(if model.reuse > 0.0 { leased } else { 0.0 })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
