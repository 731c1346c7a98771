//! Holds one request's lease while it runs, and records whether its conversation was still cached.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::{
    EarlierTurn, Fingerprint, LEASE_MAX, LeaseState, QUEUED_LEASE_MAX, WorkingSet,
    lease::{GHOST_MS, Lease, RENEWAL_MS},
    millis,
    reuse::ReuseCounts,
};
use crate::EndpointState;

/// A miss at less than this share of the reported cache size, in thousandths, is not explained by
/// LRU eviction. It says nothing about the capacity.
const MISS_DISTANCE_MIN: u64 = 500;

/// A request that was routed, as its lease needs it.
#[derive(Clone, Debug)]
pub struct LeaseRequest {
    /// A random number.
    pub id: u64,
    pub prompt: Arc<Fingerprint>,
    /// The conversation's previous turn, if it is known.
    pub earlier: Option<EarlierTurn>,
    /// Whether that turn went to the same endpoint.
    pub is_same_endpoint: bool,
    /// The tokens that the prefix index predicts to be cached where that turn went.
    pub predicted_tokens: u32,
    pub waited: PickerWait,
}

/// How long a request has waited in the picker, which was no pause of its client.
#[derive(Clone, Copy, Debug, Default)]
pub struct PickerWait {
    /// In flow control. Running conversations wait there, too, so leases must last that long.
    pub queued: Duration,
    /// For admission by working set.
    pub held: Duration,
}

/// Keeps a lease running until the tracker is dropped.
#[derive(Debug)]
pub struct LeaseTracker {
    endpoint: Arc<EndpointState>,
    lease: Arc<Lease>,
    check: Option<CacheCheck>,
    /// The lease's last use, relative to the time at which the tracker is dropped.
    ends_in_ms: i64,
    /// `drop` cannot take the time as an argument.
    clock: fn() -> Instant,
}

/// What decides whether a conversation's context was still cached.
#[derive(Clone, Copy, Debug)]
struct CacheCheck {
    earlier: EarlierTurn,
    cached_tokens: u32,
    /// The reuse distance in tokens; `None` if the request went to another endpoint.
    distance: Option<u64>,
    /// Whether `cached_tokens` comes from the engine, rather than from the prefix index.
    is_reported: bool,
}

impl LeaseTracker {
    /// Starts the lease of a request that goes to `endpoint`; `None` if that has too many.
    pub fn start(
        endpoint: &Arc<EndpointState>,
        request: LeaseRequest,
        now: Instant,
        clock: fn() -> Instant,
    ) -> Option<Self> {
        let LeaseRequest { id, prompt, earlier, is_same_endpoint, predicted_tokens, waited } =
            request;
        let set = &endpoint.working_set;
        // A miss shows only if a good part of the prompt belongs to this conversation alone.
        let checked = earlier.filter(|earlier| earlier.own_tokens > prompt.tokens() / 8);
        let check = checked.map(|earlier| CacheCheck {
            earlier,
            cached_tokens: predicted_tokens,
            distance: is_same_endpoint.then(|| set.reuse_distance(earlier.idle_for, now)),
            is_reported: false,
        });
        let returned = earlier.and_then(|earlier| count_return(earlier, waited));
        let lease = Arc::new(Lease::running(id, prompt, returned.is_some(), set.millis(now)));
        if !set.insert(&lease, now) {
            return None;
        }
        set.has_changes.store(true, Relaxed);
        if let Some(counts) = returned {
            set.reuse.record(counts);
        }
        Some(Self { endpoint: Arc::clone(endpoint), lease, check, ends_in_ms: 0, clock })
    }

    /// Records the engine's own count of the prompt's tokens, and of those that were cached.
    pub fn on_usage(&mut self, prompt_tokens: u64, cached_tokens: u64) {
        let Some(check) = self.check.as_mut().filter(|check| check.distance.is_some()) else {
            return;
        };
        // The lease's tokens are an estimate, so the share is what can be compared.
        let cached =
            cached_tokens.min(prompt_tokens).saturating_mul(self.lease.prompt.tokens().into());
        if let Some(cached) = cached.checked_div(prompt_tokens) {
            (check.cached_tokens, check.is_reported) =
                (cached.try_into().unwrap_or(u32::MAX), true);
        }
    }

    /// Ends the tracking of a response that goes on unobserved, so that its end is unknown.
    pub fn stop_observing(mut self) {
        self.ends_in_ms = RENEWAL_MS;
    }

    /// Ends the lease of a request that the endpoint did not prefill. A conversation that was
    /// running stays in the working set for the retry.
    pub fn discard(mut self) {
        self.check = None;
        if !self.lease.is_return {
            self.ends_in_ms = -GHOST_MS;
        }
    }
}

impl Drop for LeaseTracker {
    fn drop(&mut self) {
        let set = &self.endpoint.working_set;
        self.lease.end(set.millis((self.clock)()) + self.ends_in_ms);
        set.has_changes.store(true, Relaxed);
        if self.ends_in_ms >= 0 {
            let checked = self.check.map(|check| check.counts(set)).unwrap_or_default();
            set.reuse.record(ReuseCounts {
                leased_tokens: self.lease.prompt.tokens().into(),
                ..checked
            });
        }
    }
}

/// The counts for a turn after `earlier`; `None` if it came too late to count as reuse.
fn count_return(earlier: EarlierTurn, waited: PickerWait) -> Option<ReuseCounts> {
    let pause = earlier.idle_for.saturating_sub(waited.held);
    let repeated =
        ReuseCounts { repeated_tokens: earlier.repeated_tokens.into(), ..ReuseCounts::default() };
    if earlier.state == LeaseState::Paused {
        // Only a conversation that came back within its lease is paused, so this is reuse. The idle
        // time includes its wait and its retries, and is no sample of the client's pauses.
        return Some(repeated);
    }
    let pause_ms = millis(pause.min(QUEUED_LEASE_MAX)).unsigned_abs();
    (pause.saturating_sub(waited.queued) <= LEASE_MAX).then(|| ReuseCounts {
        returns: 1,
        pause_ms,
        pause_ms_squared: pause_ms * pause_ms,
        own_tokens: earlier.own_tokens.into(),
        ..repeated
    })
}

impl CacheCheck {
    fn counts(self, set: &WorkingSet) -> ReuseCounts {
        let lost_tokens = self.earlier.repeated_tokens.saturating_sub(self.cached_tokens);
        // The fingerprint is exact to a sixteenth of the prompt.
        let tolerance = (self.earlier.own_tokens / 4).max(self.earlier.repeated_tokens / 16);
        let is_miss = lost_tokens > tolerance;
        let mut counts = ReuseCounts {
            hits: (!is_miss).into(),
            misses: is_miss.into(),
            ..ReuseCounts::default()
        };
        let reported_tokens = set.reported_tokens.load(Relaxed);
        let thousandths = |tokens: u64| tokens.saturating_mul(1000).checked_div(reported_tokens);
        let (true, Some(distance), Some(capacity)) = (
            self.is_reported,
            self.distance.and_then(thousandths),
            set.capacity_tokens().and_then(thousandths),
        ) else {
            return counts;
        };
        if is_miss && distance >= MISS_DISTANCE_MIN {
            counts.confirming_misses = (distance < capacity + capacity / 5).into();
            if distance < capacity {
                (counts.near_misses, counts.near_miss_distance) = (1, distance);
            }
        } else if !is_miss {
            counts.reported_hits = 1;
            if distance > capacity {
                (counts.far_hits, counts.far_hit_distance) = (1, distance);
            }
        }
        counts
    }
}
