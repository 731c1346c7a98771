//! Holds requests, and tells their connections when to try the pick again or to give up.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use convoy_picking::{
    endpoints::{Fingerprint, PoolLatency, View},
    scheduling::{Candidates, PickContext},
    working_set_admission::{AdmissionRequest, HeldPrompt, HoldTicket},
};
use convoy_proto::hot::HeaderList;
use convoy_runtime::clock;

use super::{HoldState, PoolWorkingSets};
use crate::queue::{EnqueueError, QueueVerdict, ReplyAddress};

/// How many held requests are examined at a time, in rotation, besides the first. Any of them may
/// go once another request of its conversation has been admitted.
const SWEPT_MAX: usize = 8;

/// How often positions are renewed and forgotten.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two picks of a request, if it fits only where filters forbid it to go.
/// Others may pass it meanwhile.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A request that was not admitted.
#[derive(Debug)]
pub struct RequestToHold {
    pub prompt: Arc<Fingerprint>,
    pub held: HeldPrompt,
    pub bytes: u64,
    /// When it is rejected; `None` for never.
    pub deadline: Option<Instant>,
    /// Where its verdicts are sent.
    pub address: ReplyAddress,
}

/// The pool as it is now, which decides what can be released.
#[derive(Clone, Copy, Debug)]
pub struct ReleaseContext<'a> {
    pub view: &'a View,
    pub latency: PoolLatency,
    pub load_age_max: Duration,

    pub now: Instant,
}

/// Guard for a held request. Dropping it removes the request, whose position is remembered.
#[derive(Debug)]
pub struct HeldRequest {
    sets: PoolWorkingSets,
    ticket: HoldTicket,
    /// When this request was held, and when its prompt was first, perhaps before a retry.
    pub since: Instant,
    pub first_since: Instant,
    /// When it is rejected; `None` for never.
    pub deadline: Option<Instant>,
    /// The requests that all replicas held when it came.
    pub behind: u64,
    /// Whether it was released as the first of them.
    pub is_first: bool,
}

/// How holding a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldOutcome {
    Admitted,
    /// It waited for too long, and was rejected.
    Expired,
    /// Its client disconnected, or its replica or pool went away.
    Cancelled,
    /// It was rejected early, because held requests use too much memory.
    Overflowed,
}

impl HoldOutcome {
    pub const ALL: [Self; 4] = [Self::Admitted, Self::Expired, Self::Cancelled, Self::Overflowed];
}

#[derive(Debug)]
pub(super) struct Waiter {
    request: RequestToHold,
    state: WaiterState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaiterState {
    Waiting,
    /// Others may pass it until this time.
    Deferred(Instant),
    /// Its connection has been told to pick.
    Released,
    /// Its connection has been told to reject it.
    Rejected(HoldOutcome),
}

impl PoolWorkingSets {
    /// Holds a request. If the held bodies would exceed `bytes_max`, the last in the order are
    /// rejected, which may be this one. They keep their positions for their retries.
    pub fn hold(
        &self,
        request: RequestToHold,
        bytes_max: u64,
        now: Instant,
    ) -> Result<HeldRequest, EnqueueError> {
        self.change(now, |state| {
            let (behind, held, bytes) = (state.queue.total().requests, request.held, request.bytes);
            let deadline = request.deadline;
            let ticket =
                state.queue.push(held, Waiter { request, state: WaiterState::Waiting }, now);
            let is_closed = self.0.is_closed.load(Relaxed);
            let excess = state.bytes.saturating_add(bytes).saturating_sub(bytes_max).min(bytes);
            if is_closed || excess > 0 && !state.reject_behind(ticket, excess) {
                state.queue.remove(ticket, now);
                self.count(if is_closed {
                    HoldOutcome::Cancelled
                } else {
                    HoldOutcome::Overflowed
                });
                let full = EnqueueError::Full { pool_is_empty: false };
                return Err(if is_closed { EnqueueError::Closed } else { full });
            }
            state.bytes += bytes;
            let first_since = state.queue.held_since(ticket).unwrap_or(now);
            Ok(HeldRequest {
                sets: self.clone(),
                ticket,
                since: now,
                first_since,
                deadline,
                behind,
                is_first: false,
            })
        })
    }

    /// Stops holding further requests, at shutdown.
    pub fn close(&self) {
        self.0.is_closed.store(true, Relaxed);
    }

    /// Rejects the requests that are held here, because the pool was removed.
    pub fn reject_all(&self, now: Instant) {
        self.close();
        self.change(now, |state| {
            for (_, _, waiter) in state.queue.iter_mut() {
                waiter.send(QueueVerdict::Expired { pool_is_empty: true }, WaiterState::Released);
            }
        });
    }

    /// Releases the requests that a pick would admit now, and expires those that are overdue.
    pub(super) fn release(&self, pool: &ReleaseContext<'_>) {
        let (mut candidates, headers) = (Candidates::default(), HeaderList::default());
        let context = PickContext {
            latency: pool.latency,
            working_sets: self.model(),
            ..PickContext::new(pool.view, pool.now, pool.load_age_max, &headers)
        };
        self.change(pool.now, |state| {
            state.on_time(pool.now);
            let (first, swept) = (state.queue.first(), state.next_swept());
            let mut admitted = Vec::new();
            for (ticket, priority, waiter) in state.queue.iter_mut() {
                let is_first = first == Some(ticket);
                let is_due =
                    is_first || swept.contains(&ticket) || !context.working_sets.limits_admission;
                if !is_due || waiter.state != WaiterState::Waiting {
                    continue;
                }
                candidates.find_serving(pool.view, None, pool.now, pool.load_age_max);
                let (prompt, must_yield) = (&*waiter.request.prompt, self.must_yield(priority));
                let admission = AdmissionRequest { prompt, is_first, must_yield };
                admission.admit(&context, candidates.preferred(), &mut admitted);
                if admitted.is_empty() && context.working_sets.limits_admission {
                    continue;
                }
                waiter.send(QueueVerdict::TryAgain { is_first }, WaiterState::Released);
            }
        });
    }

    fn count(&self, outcome: HoldOutcome) {
        if let Some(count) = self.0.outcomes.get(outcome as usize) {
            count.fetch_add(1, Relaxed);
        }
    }
}

impl HeldRequest {
    /// Goes back to waiting, because the pick did not admit the request after all.
    pub fn wait_again(&self, now: Instant) {
        self.sets.change(now, |state| {
            if let Some(waiter) = state.queue.get_mut(self.ticket) {
                waiter.state = WaiterState::Deferred(now + RETRY_INTERVAL);
            }
            state.queue.set_deferred(self.ticket, true);
        });
    }

    /// Ends the wait once the request has its lease, and releases the next one if that fits, too.
    pub fn admitted(self, pool: &ReleaseContext<'_>) {
        self.sets.change(pool.now, |state| {
            state.bytes -= state.queue.admit(self.ticket).map_or(0, |waiter| waiter.request.bytes);
        });
        self.sets.count(HoldOutcome::Admitted);
        if self.is_first {
            self.sets.release(pool);
        }
    }
}

impl Drop for HeldRequest {
    fn drop(&mut self) {
        let now = clock::now();
        self.sets.change(now, |state| {
            let Some(waiter) = state.queue.remove(self.ticket, now) else { return };
            state.bytes -= waiter.request.bytes;
            self.sets.count(match waiter.state {
                WaiterState::Rejected(outcome) => outcome,
                WaiterState::Waiting | WaiterState::Deferred(_) | WaiterState::Released => {
                    HoldOutcome::Cancelled
                }
            });
        });
    }
}

impl HoldState {
    /// Expires the requests that are overdue, and returns those that were deferred to their ranks.
    fn on_time(&mut self, now: Instant) {
        let mut returning = Vec::new();
        for (ticket, _, waiter) in self.queue.iter_mut() {
            if matches!(waiter.state, WaiterState::Deferred(until) if until <= now) {
                waiter.state = WaiterState::Waiting;
                returning.push(ticket);
            }
            let is_overdue = waiter.request.deadline.is_some_and(|deadline| deadline <= now);
            if is_overdue && waiter.state == WaiterState::Waiting {
                waiter.reject(HoldOutcome::Expired);
            }
        }
        for ticket in returning {
            self.queue.set_deferred(ticket, false);
        }
        if self.pruned_at.is_none_or(|at| now >= at + PRUNE_INTERVAL) {
            self.pruned_at = Some(now);
            self.queue.prune(now);
        }
    }

    /// Frees `bytes` by rejecting requests behind `ticket`. If they have too few, it rejects none
    /// and returns false.
    fn reject_behind(&mut self, ticket: HoldTicket, bytes: u64) -> bool {
        let (mut rejected, mut freed) = (Vec::new(), 0);
        for other in self.queue.behind(ticket) {
            let waiter = self.queue.get_mut(other).filter(|it| it.state == WaiterState::Waiting);
            if let Some(waiter) = waiter
                && freed < bytes
            {
                freed += waiter.request.bytes;
                rejected.push(other);
            }
        }
        if freed < bytes {
            return false;
        }
        for other in rejected {
            if let Some(waiter) = self.queue.get_mut(other) {
                self.bytes -= std::mem::take(&mut waiter.request.bytes);
                waiter.reject(HoldOutcome::Overflowed);
            }
        }
        true
    }

    /// The next requests in the rotation.
    fn next_swept(&mut self) -> Vec<HoldTicket> {
        let tickets = self.queue.iter_mut().map(|(ticket, ..)| ticket);
        let swept: Vec<_> =
            tickets.filter(|&ticket| Some(ticket) > self.swept).take(SWEPT_MAX).collect();
        self.swept = swept.get(SWEPT_MAX - 1).copied();
        swept
    }
}

impl Waiter {
    fn reject(&mut self, outcome: HoldOutcome) {
        self.send(QueueVerdict::Expired { pool_is_empty: false }, WaiterState::Rejected(outcome));
    }
    fn send(&mut self, verdict: QueueVerdict, next: WaiterState) {
        self.request.address.clone().send(verdict);
        self.state = next;
    }
}
