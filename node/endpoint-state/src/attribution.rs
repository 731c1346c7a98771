//! Failure attribution: whether a failure is the endpoint's fault or the request's.
//!
//! A status code does not say, so every failure follows one rule: **it is held against an endpoint
//! only for the requests that resemble those that have failed there, until a comparison shows that
//! other endpoints serve them.** An endpoint has a circuit breaker for each [`Scope`] of requests
//! that has failed, from one prompt to all requests.
//!
//! ```text
//!         two different            significantly more
//!         requests fail            failures than elsewhere
//! closed ───────────────> suspected ───────────────────────> proven
//!    ^                        │                                │
//!    └────────────────────────┴── a success in the scope ──────┘
//! ```
//!
//! Suspicion diverts the requests that have failed, and those that lose no cache by going
//! elsewhere. Their outcomes are the comparison. Proof diverts all requests of the scope. If the
//! scope includes what the endpoint served last, proof also opens the endpoint's own
//! [`CircuitBreaker`](crate::circuit_breaker::CircuitBreaker), which takes it out of the pool.
//!
//! The breakers are an immutable table that writers replace, so a pick takes no lock.

mod breaker;
mod gossip;
mod scope;

use std::{
    sync::atomic::{
        AtomicBool, AtomicU64,
        Ordering::{Relaxed, SeqCst},
    },
    time::Instant,
};

use arc_swap::ArcSwap;

pub(crate) use self::gossip::AttributionGossip;
use self::{
    breaker::ScopedBreaker,
    gossip::{Event, Outbox},
};
pub use self::{
    breaker::{Avoidance, Cause},
    scope::{Scope, Signature},
};
use crate::{
    EndpointState,
    circuit_breaker::{BreakerEvent, BreakerState},
};

/// The breakers of one endpoint, about 15 KiB. Beyond this, the least important one is dropped.
const BREAKERS_MAX: usize = 128;

/// The scopes that are narrower than the endpoint, but may include everything that it serves.
const COVERING_SCOPES: [Scope; 3] = [Scope::Class, Scope::Client, Scope::Model];

/// One request at one endpoint.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    pub signature: Signature,
    pub sent_at: Instant,
    /// Whether the endpoint has the longest cached prefix of the prompt, or has served its session.
    pub has_affinity: bool,
}

/// The circuit breakers of one endpoint for the scopes in which requests have failed.
#[derive(Debug, Default)]
pub struct ScopedBreakers {
    /// Whether `table` has entries. It is all that a pick reads of a healthy endpoint.
    is_in_use: AtomicBool,
    /// Sorted by key.
    table: ArcSwap<Vec<ScopedBreaker>>,
    /// The keys of the last served request in [`COVERING_SCOPES`]; 0 before the first.
    last_served: [AtomicU64; COVERING_SCOPES.len()],
    outbox: Outbox,
}

/// The outcomes that this replica observes. `jitter` is a random number.
impl EndpointState {
    /// Records that a request is sent. It is a probe of each breaker that is half-open for it.
    pub fn record_sent(&self, signature: &Signature, now: Instant, jitter: u8) {
        self.breaker.record(BreakerEvent::RequestSent, now, jitter);
        if self.scoped.probe(signature, now, jitter) {
            self.scoped.outbox.push(Event::Probed, signature);
        }
    }

    pub fn record_success(&self, attempt: &Attempt, now: Instant, jitter: u8) {
        self.record_output(attempt, |_| true, now, jitter);
    }

    /// Records a response that broke off while it delivered tokens, or ended without any. Unless this
    /// endpoint alone is known to do that, its client is the cause, and it is a success.
    pub fn record_partial(&self, attempt: &Attempt, now: Instant, jitter: u8) {
        let is_incomplete = |breaker: &ScopedBreaker| breaker.cause == Cause::Incomplete;
        if !self.scoped.any(&attempt.signature, now, |it| is_incomplete(it) && it.is_proven) {
            self.record_output(attempt, |it| !is_incomplete(it), now, jitter);
        }
        self.record_failure(attempt, Cause::Incomplete, now, jitter);
    }

    /// Records a success, which may close the scoped breakers that `selects`.
    fn record_output(
        &self,
        attempt: &Attempt,
        selects: impl Fn(&ScopedBreaker) -> bool,
        now: Instant,
        jitter: u8,
    ) {
        let Attempt { signature, sent_at, .. } = attempt;
        self.breaker.record(BreakerEvent::Success, now, jitter);
        for (scope, last) in COVERING_SCOPES.into_iter().zip(&self.scoped.last_served) {
            let key = scope.key(signature).unwrap_or_default();
            if last.load(Relaxed) != key {
                last.store(key, Relaxed);
            }
        }
        if self.scoped.close(signature, selects, *sent_at, now) {
            self.scoped.outbox.push(Event::Served, signature);
        }
    }

    pub fn record_failure(&self, attempt: &Attempt, cause: Cause, now: Instant, jitter: u8) {
        let signature = &attempt.signature;
        self.scoped.fail(signature, cause, Some(attempt.sent_at), now, jitter);
        // Cancellations are too common to gossip. Peers learn of the ejection that follows a proof.
        if cause != Cause::Incomplete {
            self.scoped.outbox.push(Event::Failed(cause), signature);
        }
        let is_proven = self.scoped.prove(signature, |_| true, now);
        let is_failed_probe =
            !self.breaker.is_closed() && matches!(cause, Cause::Error | Cause::Silent);
        if is_failed_probe || (is_proven && cause.is_fault()) {
            self.breaker.record(BreakerEvent::Failure, now, jitter);
        }
    }

    /// Records the outcome of `attempt` at another endpoint, for comparison with this one.
    pub fn record_elsewhere(
        &self,
        attempt: &Attempt,
        failure: Option<Cause>,
        now: Instant,
        jitter: u8,
    ) {
        let signature = &attempt.signature;
        let compares = ScopedBreaker::is_comparing;
        let compare = |breaker: &mut ScopedBreaker| {
            // A response that has begun was served, except in comparison with its like.
            let is_served = failure.is_none_or(|it| it == Cause::Incomplete && it != breaker.cause);
            breaker.compare(attempt, is_served, now);
        };
        // An endpoint that lacks a model is probed too rarely to wait for its next failure.
        let lacks_model = |breaker: &ScopedBreaker| breaker.lacks_model() && !breaker.is_proven;
        if self.scoped.change(signature, now, compares, compare)
            && self.scoped.prove(signature, lacks_model, now)
        {
            self.breaker.record(BreakerEvent::Failure, now, jitter);
        }
    }
}

impl EndpointState {
    /// The consecutive failures of requests like those that the endpoint served last.
    pub fn failure_streak(&self, now: Instant) -> u8 {
        let attributed = match self.breaker.state() {
            BreakerState::Open(failures) => failures,
            BreakerState::Closed | BreakerState::Unreachable => 0,
        };
        let table = self.scoped.table.load();
        let failing = table.iter().filter(|it| !it.is_expired(now) && it.cause.is_fault());
        failing
            .filter(|it| !it.is_dormant() && self.scoped.covers(it))
            .map(|it| it.failures)
            .fold(attributed, u8::max)
    }
}

impl ScopedBreakers {
    /// The strongest reason for a request to avoid the endpoint, if there is one.
    pub fn avoidance(
        &self,
        signature: &Signature,
        has_affinity: bool,
        now: Instant,
    ) -> Option<Avoidance> {
        if !self.is_in_use() {
            return None;
        }
        let table = self.table.load();
        let diverting = matching(&table, signature, now).filter(|it| it.diverts(has_affinity, now));
        diverting.map(ScopedBreaker::avoidance).max_by_key(Avoidance::strength)
    }

    /// Whether any request has failed here lately.
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Relaxed)
    }

    /// Whether a similar request has failed here, so that the outcome of this one matters.
    pub fn watches(&self, signature: &Signature, now: Instant) -> bool {
        self.any(signature, now, |breaker| !breaker.is_dormant())
    }

    /// Whether similar requests have failed here and at every other endpoint that got one.
    pub fn fails_everywhere(&self, signature: &Signature, now: Instant) -> bool {
        self.any(signature, now, ScopedBreaker::fails_everywhere)
    }

    /// The strongest reason for which more than single conversations avoid the endpoint.
    pub fn summary(&self, now: Instant) -> Option<Avoidance> {
        let table = self.table.load();
        let open = table.iter().filter(|breaker| breaker.is_reported(now));
        open.map(ScopedBreaker::avoidance).max_by_key(|it| (it.strength(), it.scope))
    }

    /// Whether nothing is known to work at the endpoint outside the breaker's scope.
    fn covers(&self, breaker: &ScopedBreaker) -> bool {
        let mut served = COVERING_SCOPES.into_iter().zip(&self.last_served);
        let is_in_scope = |(scope, last): (Scope, &AtomicU64)| {
            scope == breaker.scope && [0, breaker.key].contains(&last.load(Relaxed))
        };
        breaker.scope == Scope::Endpoint || served.any(is_in_scope)
    }

    /// Counts a failure in each scope. `sent_at` is `None` for a failure that a peer has observed.
    fn fail(
        &self,
        signature: &Signature,
        cause: Cause,
        sent_at: Option<Instant>,
        now: Instant,
        jitter: u8,
    ) {
        self.replace(now, |table| {
            for (scope, key) in signature.keys().filter(|(scope, _)| cause.reaches(*scope)) {
                if position(table, key).is_err() && table.len() >= BREAKERS_MAX {
                    let least = table.iter().enumerate().min_by_key(|(_, it)| it.importance());
                    table.remove(least.map_or(0, |(at, _)| at));
                }
                let at = position(table, key).unwrap_or_else(|at| {
                    table.insert(at, ScopedBreaker::new(scope, key, cause, now));
                    at
                });
                if let Some(breaker) = table.get_mut(at) {
                    breaker.fail(signature, cause, sent_at, now, jitter);
                }
            }
        });
    }

    /// Marks those breakers that `selects` as proven whose comparison is significant. Returns
    /// whether a proven one [covers](Self::covers) the endpoint.
    fn prove(
        &self,
        signature: &Signature,
        selects: impl Fn(&ScopedBreaker) -> bool,
        now: Instant,
    ) -> bool {
        let (table, mut covers) = (self.table.load_full(), false);
        for breaker in matching(&table, signature, now).filter(|breaker| selects(breaker)) {
            let is_new_proof = !breaker.is_proven && breaker.is_significant();
            if is_new_proof {
                self.set_proven(signature, breaker.scope, now);
                self.outbox.push(Event::Proven(breaker.scope), signature);
            }
            covers |= (is_new_proof || breaker.is_proven) && self.covers(breaker);
        }
        covers
    }

    fn set_proven(&self, signature: &Signature, scope: Scope, now: Instant) {
        self.change(signature, now, |it| it.scope == scope, |it| it.is_proven = true);
    }

    /// Restarts the backoff of the half-open breakers, and returns whether there were any.
    fn probe(&self, signature: &Signature, now: Instant, jitter: u8) -> bool {
        let is_probed = |breaker: &ScopedBreaker| breaker.is_probed_by(signature, now);
        self.change(signature, now, is_probed, |breaker| breaker.back_off(now, jitter))
    }

    /// Removes the selected breakers that a success refutes, and returns whether there were any.
    fn close(
        &self,
        signature: &Signature,
        selects: impl Fn(&ScopedBreaker) -> bool,
        sent_at: Instant,
        now: Instant,
    ) -> bool {
        if !self.is_in_use() {
            return false;
        }
        let is_refuted = |it: &ScopedBreaker| selects(it) && it.is_refuted_by(signature, sent_at);
        let closes = self.any(signature, now, is_refuted);
        if closes || self.table.load().iter().all(|breaker| breaker.is_expired(now)) {
            self.replace(now, |table| table.retain(|breaker| !is_refuted(breaker)));
        }
        closes
    }

    fn any(
        &self,
        signature: &Signature,
        now: Instant,
        selects: impl Fn(&ScopedBreaker) -> bool,
    ) -> bool {
        self.is_in_use() && matching(&self.table.load(), signature, now).any(selects)
    }

    /// Applies `change` to the request's breakers that `selects`. Returns whether there were any.
    fn change(
        &self,
        signature: &Signature,
        now: Instant,
        selects: impl Fn(&ScopedBreaker) -> bool,
        change: impl Fn(&mut ScopedBreaker),
    ) -> bool {
        if !self.any(signature, now, &selects) {
            return false;
        }
        self.replace(now, |table| {
            for (_, key) in signature.keys() {
                let breaker = position(table, key).ok().and_then(|at| table.get_mut(at));
                if let Some(breaker) = breaker.filter(|breaker| selects(breaker)) {
                    change(breaker);
                }
            }
        });
        true
    }

    /// Read-copy-update of the table, which also drops the expired breakers.
    fn replace(&self, now: Instant, edit: impl Fn(&mut Vec<ScopedBreaker>)) {
        self.table.rcu(|table| {
            let mut table: Vec<_> =
                table.iter().filter(|it| !it.is_expired(now)).copied().collect();
            edit(&mut table);
            table
        });
        self.is_in_use.store(!self.table.load().is_empty(), SeqCst);
        // Another thread may have added a breaker between that load and the store.
        if !self.table.load().is_empty() {
            self.is_in_use.store(true, SeqCst);
        }
    }
}

fn position(table: &[ScopedBreaker], key: u64) -> Result<usize, usize> {
    table.binary_search_by_key(&key, |breaker| breaker.key)
}

/// The breakers whose scopes include the request.
fn matching<'a>(
    table: &'a [ScopedBreaker],
    signature: &'a Signature,
    now: Instant,
) -> impl Iterator<Item = &'a ScopedBreaker> {
    let found = signature.keys().filter_map(move |(_, key)| table.get(position(table, key).ok()?));
    found.filter(move |breaker| !breaker.is_expired(now))
}

#[cfg(test)]
mod tests;
