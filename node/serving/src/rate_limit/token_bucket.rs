//! A token bucket with a concurrency limit, for one tenant's requests or tokens.
//!
//! The bucket holds `limit` units and refills in one minute. It uses the generic cell rate
//! algorithm (GCRA, ITU-T Recommendation I.371), whose whole state is the time at which the bucket
//! is full again, known as the theoretical arrival time:
//!
//! ```text
//! cost = amount · 60 s / limit
//! debt = max(full_at − now, 0)
//! admit if debt ≤ max(60 s − cost, 0), and then set full_at = now + debt + cost
//! ```
//!
//! Times are measured from the creation of the rate limiter.

use std::{
    num::NonZeroU64,
    sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use convoy_picking::settings::MeterLimits;

const MINUTE: Duration = Duration::from_mins(1);

/// Caps the debt, so that no reported usage can lock a tenant out for longer.
const DEBT_MAX: Duration = Duration::from_hours(1);

/// Tracks usage across all replicas.
#[derive(Debug, Default)]
pub(super) struct TokenBucket {
    limits: MeterLimits,
    full_at_ns: AtomicU64,
    /// The amount used by queued and in-flight requests, on this replica and on all others.
    local_in_flight: AtomicU64,
    remote_in_flight: AtomicU64,
    /// Local charges that have not been gossiped yet.
    unsent: AtomicI64,
}

/// The limit that a request would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExceededLimit {
    PerMinute { limit: NonZeroU64, retry_after: Duration },
    Concurrent { limit: NonZeroU64 },
}

/// What remains of a per-minute limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BucketBalance {
    pub(super) limit: NonZeroU64,
    pub(super) left: u64,
    /// The time until the bucket is full again.
    pub(super) debt: Duration,
}

impl TokenBucket {
    pub(super) fn new(limits: MeterLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Charges `amount` and counts it as in flight until [`Self::release`], or fails without
    /// charging. A request larger than a limit is admitted when none of that limit is in use, since
    /// it could otherwise never pass.
    pub(super) fn acquire(&self, amount: u32, now: Duration) -> Result<(), ExceededLimit> {
        self.reserve(amount.into())?;
        if let Err(exceeded) = self.take(amount.into(), now) {
            self.local_in_flight.fetch_sub(amount.into(), Relaxed);
            return Err(exceeded);
        }
        self.unsent.fetch_add(amount.into(), Relaxed);
        Ok(())
    }

    /// Ends a request that `acquired` one amount and actually `used` another.
    pub(super) fn release(&self, acquired: u32, used: u32, now: Duration) {
        self.local_in_flight.fetch_sub(acquired.into(), Relaxed);
        let correction = i64::from(used) - i64::from(acquired);
        self.charge(correction, now);
        self.unsent.fetch_add(correction, Relaxed);
    }

    /// Takes `amount` from the bucket unconditionally. A negative amount is a refund.
    pub(super) fn charge(&self, amount: i64, now: Duration) {
        let Some(limit) = self.limits.per_minute else { return };
        let time = refill_time(amount.unsigned_abs(), limit);
        let charged =
            |debt: Duration| Some(if amount < 0 { debt.saturating_sub(time) } else { debt + time });
        let _always_changed = self.change_debt(now, charged);
    }

    /// The time until the bucket is full again.
    pub(super) fn debt(&self, now: Duration) -> Duration {
        Duration::from_nanos(self.full_at_ns.load(Relaxed)).saturating_sub(now)
    }

    pub(super) fn raise_debt(&self, debt: Duration, now: Duration) {
        self.full_at_ns.fetch_max(nanos(now + debt.min(DEBT_MAX)), Relaxed);
    }

    /// `None` if there is no per-minute limit.
    pub(super) fn balance(&self, now: Duration) -> Option<BucketBalance> {
        let limit = self.limits.per_minute?;
        let debt = self.debt(now);
        let filled = MINUTE.saturating_sub(debt);
        let left = filled.as_nanos() * u128::from(limit.get()) / MINUTE.as_nanos();
        Some(BucketBalance { limit, left: u64::try_from(left).unwrap_or(u64::MAX), debt })
    }

    /// Whether the bucket is equivalent to a new one.
    pub(super) fn is_unused(&self, now: Duration) -> bool {
        self.debt(now).is_zero()
            && self.local_in_flight() == 0
            && self.remote_in_flight.load(Relaxed) == 0
    }

    pub(super) fn local_in_flight(&self) -> u64 {
        self.local_in_flight.load(Relaxed)
    }

    /// Changes another replica's contribution to the in-flight amount from `before` to `after`.
    pub(super) fn replace_remote_in_flight(&self, before: u64, after: u64) {
        self.remote_in_flight.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    /// The local charges since the last call.
    pub(super) fn take_unsent(&self) -> i64 {
        self.unsent.swap(0, Relaxed)
    }

    fn reserve(&self, amount: u64) -> Result<(), ExceededLimit> {
        let limit = self.limits.concurrent.unwrap_or(NonZeroU64::MAX);
        let remote = self.remote_in_flight.load(Relaxed);
        let reserved = self.local_in_flight.fetch_update(Relaxed, Relaxed, |local| {
            let in_flight = local.saturating_add(remote);
            (in_flight == 0 || in_flight.saturating_add(amount) <= limit.get())
                .then_some(local + amount)
        });
        reserved.map(drop).map_err(|_| ExceededLimit::Concurrent { limit })
    }

    fn take(&self, amount: u64, now: Duration) -> Result<(), ExceededLimit> {
        let Some(limit) = self.limits.per_minute else { return Ok(()) };
        let time = refill_time(amount, limit);
        let debt_max = MINUTE.saturating_sub(time);
        let taken = self.change_debt(now, |debt| (debt <= debt_max).then_some(debt + time));
        taken.map_err(|debt| ExceededLimit::PerMinute {
            limit,
            retry_after: debt.saturating_sub(debt_max),
        })
    }

    /// Atomically applies `change` to the debt. If it returns `None`, fails with the current debt.
    fn change_debt(
        &self,
        now: Duration,
        change: impl Fn(Duration) -> Option<Duration>,
    ) -> Result<(), Duration> {
        let debt = |full_at_ns| Duration::from_nanos(full_at_ns).saturating_sub(now);
        let changed = |full_at_ns| Some(nanos(now + change(debt(full_at_ns))?.min(DEBT_MAX)));
        self.full_at_ns.fetch_update(Relaxed, Relaxed, changed).map(drop).map_err(debt)
    }
}

/// The time that the bucket takes to refill by `amount`.
fn refill_time(amount: u64, per_minute: NonZeroU64) -> Duration {
    let nanos = MINUTE.as_nanos() * u128::from(amount) / u128::from(per_minute.get());
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
