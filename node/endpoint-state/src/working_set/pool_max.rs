//! Combines the estimates of several pools that share an endpoint.
//!
//! Each pool's estimator learns from all requests to its endpoints, but the pools' other endpoints
//! and their held requests differ, so their estimates do. The endpoint applies the largest. A lease
//! must cover the slowest conversations, and a capacity that is too large is corrected by misses.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

/// A pool that has not repeated its value for this long no longer has the endpoint.
const STALE_MS: i64 = 2000;

/// The largest of the values that pools currently offer. One task runs all their estimators.
#[derive(Debug, Default)]
pub(super) struct PoolMax {
    value_bits: AtomicU64,
    pool: AtomicU64,
    offered_ms: AtomicI64,
}

impl PoolMax {
    /// Offers the `value` of `pool`, which is not negative, and returns the one that applies.
    pub(super) fn offer(&self, pool: u64, value: f64, now_ms: i64) -> f64 {
        let largest = f64::from_bits(self.value_bits.load(Relaxed));
        let is_current = now_ms - self.offered_ms.load(Relaxed) < STALE_MS;
        if largest > value && is_current && self.pool.load(Relaxed) != pool {
            return largest;
        }
        self.value_bits.store(value.to_bits(), Relaxed);
        self.pool.store(pool, Relaxed);
        self.offered_ms.store(now_ms, Relaxed);
        value
    }
}
