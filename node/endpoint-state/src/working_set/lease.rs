//! One prompt's lease. The prompt is fixed, and the rest is atomic, so that a response can end
//! without copying the table.
//!
//! A running request keeps its lease's time of last use in the future, and its replica renews that
//! time. The leases of a replica that crashes therefore expire by themselves.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering},
};

use super::{Fingerprint, LeaseState};

/// How far ahead a running request's lease is renewed. It is renewed when half of that is left.
///
/// This is also how long a lease lasts whose replica has stopped. The responses that outlast a
/// replica are the long ones, and a lease that ends too early lets another conversation in. One that
/// ends too late is replaced by the conversation's next turn, if there is one.
pub(super) const RENEWAL_MS: i64 = 240_000;

/// How long an expired or paused lease is remembered.
pub(super) const GHOST_MS: i64 = 600_000;

#[derive(Debug)]
pub(super) struct Lease {
    /// A random number, which is the same on all replicas.
    pub(super) id: u64,
    pub(super) prompt: Arc<Fingerprint>,
    /// Whether the prompt continued an earlier lease soon enough to count as reuse.
    pub(super) is_return: bool,
    used_until_ms: AtomicI64,
    /// Once set on any replica, this stays set. A conversation resumes with a new lease.
    is_paused: AtomicBool,
    /// Counts the changes of the time. Of two replicas' versions, the higher one wins.
    version: AtomicU32,
    /// Whether the request is running, and this replica observes its response.
    is_running_here: AtomicBool,
    /// Whether this replica has changed the lease since gossip last looked.
    is_changed: AtomicBool,
    /// Whether the lease began here, and gossip has not sent its fingerprint yet.
    is_unannounced: AtomicBool,
}

/// The part of a lease that changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseVersion {
    pub(super) number: u32,
    pub(super) used_until_ms: i64,
    pub(super) is_paused: bool,
}

impl Lease {
    /// The lease of a request that this replica has just routed.
    pub(super) fn running(id: u64, prompt: Arc<Fingerprint>, is_return: bool, now_ms: i64) -> Self {
        let version =
            LeaseVersion { number: 0, used_until_ms: now_ms + RENEWAL_MS, is_paused: false };
        Self {
            is_running_here: true.into(),
            is_changed: true.into(),
            is_unannounced: true.into(),
            ..Self::received(id, prompt, is_return, version)
        }
    }

    pub(super) fn received(
        id: u64,
        prompt: Arc<Fingerprint>,
        is_return: bool,
        version: LeaseVersion,
    ) -> Self {
        Self {
            id,
            prompt,
            is_return,
            used_until_ms: version.used_until_ms.into(),
            is_paused: version.is_paused.into(),
            version: version.number.into(),
            is_running_here: false.into(),
            is_changed: false.into(),
            is_unannounced: false.into(),
        }
    }

    pub(super) fn used_until_ms(&self) -> i64 {
        self.used_until_ms.load(Ordering::Relaxed)
    }

    /// The state, if leases that were last used before `expired_ms` have expired.
    pub(super) fn state(&self, expired_ms: i64) -> LeaseState {
        if self.is_paused.load(Ordering::Relaxed) {
            LeaseState::Paused
        } else if self.used_until_ms() < expired_ms {
            LeaseState::Expired
        } else {
            LeaseState::Active
        }
    }

    pub(super) fn version(&self) -> LeaseVersion {
        LeaseVersion {
            number: self.version.load(Ordering::Acquire),
            used_until_ms: self.used_until_ms(),
            is_paused: self.is_paused.load(Ordering::Relaxed),
        }
    }

    /// Returns whether the lease needed renewing.
    pub(super) fn renew_if_running(&self, now_ms: i64) -> bool {
        let until_ms = self.used_until_ms();
        if until_ms - now_ms > RENEWAL_MS / 2 || !self.is_running_here.load(Ordering::Acquire) {
            return false;
        }
        // This fails if the response has just ended.
        let (order, renewed_ms) = (Ordering::Relaxed, now_ms + RENEWAL_MS);
        let _ended = self.used_until_ms.compare_exchange(until_ms, renewed_ms, order, order);
        self.changed();
        true
    }

    /// Stops renewing the lease, and sets the time of its last use.
    pub(super) fn end(&self, used_until_ms: i64) {
        self.is_running_here.store(false, Ordering::Release);
        self.used_until_ms.store(used_until_ms, Ordering::Relaxed);
        self.changed();
    }

    /// Returns false if the lease was paused already.
    pub(super) fn pause(&self) -> bool {
        let is_new = !self.is_paused.swap(true, Ordering::Relaxed);
        self.is_changed.fetch_or(is_new, Ordering::Release);
        is_new
    }

    /// Applies a peer's `version`, if that is newer.
    pub(super) fn merge(&self, version: LeaseVersion) {
        self.is_paused.fetch_or(version.is_paused, Ordering::Relaxed);
        let is_own = self.is_running_here.load(Ordering::Acquire);
        if !is_own && self.version.fetch_max(version.number, Ordering::AcqRel) < version.number {
            self.used_until_ms.store(version.used_until_ms, Ordering::Relaxed);
        }
    }

    /// Whether this replica has changed the lease since the last call.
    pub(super) fn take_changed(&self) -> bool {
        self.is_changed.load(Ordering::Relaxed) && self.is_changed.swap(false, Ordering::AcqRel)
    }

    /// Whether peers have yet to get the fingerprint. It is true once at most.
    pub(super) fn take_unannounced(&self) -> bool {
        self.is_unannounced.swap(false, Ordering::Relaxed)
    }

    fn changed(&self) {
        self.version.fetch_add(1, Ordering::Release);
        self.is_changed.store(true, Ordering::Release);
    }
}
