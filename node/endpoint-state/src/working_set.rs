//! An endpoint's working set: the prompts that its KV cache must keep for conversations that are
//! likely to go on.
//!
//! Each prompt holds a *lease* on its part of the cache while its request runs, and for a short
//! time afterwards. The conversation's next turn takes the lease over.
//!
//! ```text
//!            response ends        lease time passes          ten minutes pass
//! running ─────────────────> idle ─────────────────> expired ────────────────> forgotten
//!                             └─── admission control pauses the agent ───> paused
//!
//! working set = tokens of the running and idle leases, with shared prefixes counted once
//! ```
//!
//! An expired or paused lease remains as a *ghost entry*, as in the ARC cache policy, so that its
//! conversation is recognised when it returns. No session id is needed: a prompt *continues* the
//! lease whose prompt it repeats. Engines' own cache usage cannot replace this, because it counts
//! the blocks of idle conversations as free.
//!
//! Replicas gossip every lease, so each computes the same working set, and one that restarts gets
//! the leases from its peers. The [`WorkingSetEstimator`] derives the lease time and the effective
//! capacity from the conversations that return.
//!
//! Source: Denning, "The working set model for program behavior", Communications of the ACM 11(5),
//! 1968.

mod estimator;
mod fingerprint;
mod gossip;
mod lease;
mod pool_max;
mod reuse;
mod table;
mod tracker;
mod traffic;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;

pub(crate) use self::reuse::ReuseGossip;
pub use self::{
    estimator::{PickerQueues, WorkingSetEstimator, WorkingSetModel},
    fingerprint::Fingerprint,
    gossip::LeaseGossip,
    reuse::ReuseCounts,
    tracker::{LeaseRequest, LeaseTracker, PickerWait},
};
use self::{
    lease::Lease,
    pool_max::PoolMax,
    reuse::ReuseCounters,
    table::{LeaseTable, Neighbour},
};
use crate::counters::float;

/// The longest lease time, unless conversations queue in flow control. One that returns within it
/// counts as reuse. Holding the cache for longer pauses costs more throughput than the misses that
/// it avoids.
pub const LEASE_MAX: Duration = Duration::from_mins(1);

/// The longest lease time if they do, which is half of the time for which leases are remembered.
const QUEUED_LEASE_MAX: Duration = Duration::from_mins(5);

/// How many neighbours of a prompt are examined to judge its kind of traffic.
const SIMILAR_MAX: usize = 32;

/// The working set of one endpoint. Readers and writers take no lock.
#[derive(Debug, Default)]
pub struct WorkingSet {
    table: ArcSwap<LeaseTable>,
    /// The size of the working set, as of the last change or refresh.
    tokens: AtomicU64,
    /// The cache size that the engine reports, and the effective one; 0 if unknown.
    reported_tokens: AtomicU64,
    capacity_tokens: AtomicU64,
    /// The lease time of the pool.
    lease_ms: AtomicI64,
    /// Whether the pool's traffic reuses its prompts. If not, a new peer needs no leases.
    is_reused: AtomicBool,
    /// Set when this replica changes a lease, and cleared by gossip.
    has_changes: AtomicBool,
    reuse: ReuseCounters,
    /// The capacity factor, lease time and reuse over the pools that have this endpoint.
    pools: [PoolMax; 3],
    /// The origin of all times in milliseconds, which is set on first use.
    epoch: OnceLock<Instant>,
}

/// The lease that a prompt continues: an earlier turn of the same conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlierTurn {
    /// The tokens of the earlier prompt that the new one repeats.
    pub repeated_tokens: u32,
    /// Those of them that no other conversation shares, as it would a system prompt.
    pub own_tokens: u32,
    /// The time since its response ended; zero while that is running.
    pub idle_for: Duration,
    pub state: LeaseState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// Running or idle, and therefore part of the working set.
    Active,
    Expired,
    Paused,
}

/// The recent conversations that begin like a prompt, and how many of them had a second turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReturnStats {
    pub conversations: u32,
    pub returned: u32,
}

impl WorkingSet {
    pub fn tokens(&self) -> u64 {
        self.tokens.load(Relaxed)
    }

    /// The tokens that the cache is found to keep; `None` if the engine does not report its size.
    pub fn capacity_tokens(&self) -> Option<u64> {
        Some(self.capacity_tokens.load(Relaxed)).filter(|&tokens| tokens > 0)
    }

    /// The working set and `more` tokens, as a share of the capacity.
    pub fn fill_with(&self, more: u64) -> Option<f64> {
        Some(float(self.tokens() + more) / float(self.capacity_tokens()?))
    }

    /// The tokens that `prompt` would add to the working set.
    pub fn added_tokens(&self, prompt: &Fingerprint, now: Instant) -> u32 {
        let (table, expired_ms) = (self.table.load(), self.expired_ms(now));
        let active =
            table.neighbours(prompt).find(|it| it.lease.state(expired_ms) == LeaseState::Active);
        prompt.tokens() - active.map_or(0, |active| active.shared_tokens(prompt))
    }

    /// The lease here that `prompt` continues, if there is one.
    pub fn earlier_turn(&self, prompt: &Fingerprint, now: Instant) -> Option<EarlierTurn> {
        let table = self.table.load();
        let (earlier, own_tokens) = table.continued_by(prompt, self.expired_ms(now))?;
        let idle_ms = self.millis(now) - earlier.lease.used_until_ms();
        Some(EarlierTurn {
            repeated_tokens: earlier.shared_tokens(prompt),
            own_tokens,
            idle_for: Duration::from_millis(idle_ms.try_into().unwrap_or(0)),
            state: earlier.lease.state(self.expired_ms(now)),
        })
    }

    /// The length of the longest prefix that `prompt` has in common with any lease.
    pub fn common_tokens(&self, prompt: &Fingerprint) -> u32 {
        self.table.load().neighbours(prompt).next().map_or(0, |it| it.shared_tokens(prompt))
    }

    /// Counts conversations with the same first block as `prompt`, which typically come from the
    /// same application. Those that may still have their second turn are left out.
    pub fn return_stats(&self, prompt: &Fingerprint, now: Instant) -> ReturnStats {
        let (table, mut stats) = (self.table.load(), ReturnStats::default());
        let decided_ms = self.millis(now) - millis(LEASE_MAX);
        for Neighbour { lease, .. } in table.neighbours(prompt).take(SIMILAR_MAX) {
            stats.returned += u32::from(lease.is_return);
            stats.conversations += u32::from(lease.is_return || lease.used_until_ms() < decided_ms);
        }
        stats
    }

    /// Takes the conversation that `prompt` continues out of the working set.
    pub fn pause(&self, prompt: &Fingerprint, now: Instant) {
        let (table, now_ms) = (self.table.load(), self.millis(now));
        let Some((earlier, own_tokens)) = table.continued_by(prompt, self.expired_ms(now)) else {
            return;
        };
        let others_tokens = earlier.shared_tokens(prompt) - own_tokens;
        let own =
            table.neighbours(prompt).take_while(|it| it.shared_tokens(prompt) > others_tokens);
        for Neighbour { lease, .. } in own.filter(|it| it.is_extended()).chain([earlier]) {
            if (lease.used_until_ms() <= now_ms || prompt.extends(&lease.prompt)) && lease.pause() {
                self.has_changes.store(true, Relaxed);
            }
        }
        self.recount(now);
    }

    /// Applies the pool's `model` and the engine's cache size, renews the leases of this replica's
    /// running requests, and expires the others.
    pub fn refresh(&self, model: &WorkingSetModel, reported_tokens: Option<f64>, now: Instant) {
        let reported = reported_tokens.unwrap_or(0.0);
        self.reported_tokens.store(whole(reported), Relaxed);
        self.capacity_tokens.store(whole(reported * model.capacity_factor), Relaxed);
        self.lease_ms.store(millis(model.lease), Relaxed);
        self.is_reused.store(model.reuse > 0.0, Relaxed);
        let (table, now_ms) = (self.table.load(), self.millis(now));
        if table.renew_running(now_ms) {
            self.has_changes.store(true, Relaxed);
        }
        if table.is_forgotten(now_ms) {
            // If a pick has changed the table meanwhile, it is no longer obsolete.
            self.table.compare_and_swap(&table, Arc::default());
        }
        self.recount(now);
    }

    /// Combines the `model` of `pool` with those of the other pools that have this endpoint.
    fn shared_model(&self, pool: u64, model: &WorkingSetModel, now: Instant) -> WorkingSetModel {
        let ([capacity_factor, lease, reuse], now_ms) = (&self.pools, self.millis(now));
        WorkingSetModel {
            capacity_factor: capacity_factor.offer(pool, model.capacity_factor, now_ms),
            lease: Duration::from_secs_f64(lease.offer(pool, model.lease.as_secs_f64(), now_ms)),
            reuse: reuse.offer(pool, model.reuse, now_ms),
            ..*model
        }
    }

    /// Adds a lease, in place of the earlier turns that it extends. Returns false if the table is full.
    fn insert(&self, lease: &Arc<Lease>, now: Instant) -> bool {
        let now_ms = self.millis(now);
        let mut current = self.table.load();
        loop {
            let Some(next) = current.with(lease, now_ms) else { return false };
            let previous = self.table.compare_and_swap(&current, Arc::new(next));
            if Arc::ptr_eq(&previous, &current) {
                self.recount(now);
                return true;
            }
            current = previous;
        }
    }

    /// The *reuse distance* of a lease that was last used `idle_for` ago: the tokens used since, its
    /// own included. An LRU cache still has the prompt if it is at least this large.
    fn reuse_distance(&self, idle_for: Duration, now: Instant) -> u64 {
        let since_ms = self.millis(now) - millis(idle_for);
        self.table.load().tokens(|lease| lease.used_until_ms() >= since_ms)
    }

    /// If two threads race here, the next refresh corrects the result.
    fn recount(&self, now: Instant) {
        let expired_ms = self.expired_ms(now);
        let tokens =
            self.table.load().tokens(|lease| lease.state(expired_ms) == LeaseState::Active);
        self.tokens.store(tokens, Relaxed);
    }

    /// Leases that were last used before this time have expired.
    fn expired_ms(&self, now: Instant) -> i64 {
        self.millis(now) - self.lease_ms.load(Relaxed)
    }

    fn millis(&self, at: Instant) -> i64 {
        let epoch = *self.epoch.get_or_init(|| at);
        millis(at.saturating_duration_since(epoch)) - millis(epoch.saturating_duration_since(at))
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole(number: f64) -> u64 {
    number as u64
}

#[cfg(test)]
mod tests;
