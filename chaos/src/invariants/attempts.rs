//! What the clients and the engines of a routing run have seen. It holds no state of a replica.

use std::{ops::Range, time::Duration};

/// A run so far. Servers are identified by their number.
#[derive(Clone, Debug, Default)]
pub struct RoutingObservation {
    pub at: Duration,
    pub replicas: usize,
    pub servers: usize,
    /// How many sequences each server runs at once.
    pub batch_slots: usize,
    /// When a server or a client became odd.
    pub odd_since: Duration,
    pub fault: Option<FaultObservation>,
    /// In the order in which they were sent.
    pub attempts: Vec<Attempt>,
}

#[derive(Clone, Copy, Debug)]
pub struct FaultObservation {
    pub server: usize,
    pub effect: FaultEffect,
    pub heals_at: Duration,
}

/// What a server's fault means for its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultEffect {
    Fails,
    Hangs,
    Slow,
    /// Responses end as soon as those of other servers.
    Harmless,
}

/// One try of a request.
#[derive(Clone, Debug, Default)]
pub struct Attempt {
    pub sent_at: Duration,
    /// `None` if it is the odd client's.
    pub history: Option<History>,
    /// The batch slots that it takes.
    pub sequences: usize,
    /// Its prefill time at a server that has cached nothing.
    pub uncached_prefill: Duration,
    /// `None` as long as it has no pick.
    pub server: Option<usize>,
    /// When the engine generated its first token.
    pub first_token_at: Option<Duration>,
    pub ended_at: Option<Duration>,
}

/// Where the earlier requests of an ordinary conversation went.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The server of each earlier turn that got tokens.
    pub served_by: Vec<usize>,
    /// The server of each earlier try of this turn, if it had one.
    pub failed_at: Vec<Option<usize>>,
}

impl RoutingObservation {
    /// The ordinary requests that each server got during `period`.
    pub fn requests_by_server(&self, period: &Range<Duration>) -> Vec<u32> {
        let count = |server| {
            let sent = self.sent_during(period).filter(|it| it.server == Some(server));
            sent.map(|attempt| u32::from(attempt.history.is_some())).sum()
        };
        (0..self.servers).map(count).collect()
    }

    pub(super) fn sent_during(&self, period: &Range<Duration>) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(|attempt| period.contains(&attempt.sent_at))
    }

    /// When the wait for the first token of `attempt` ended, or the present if it has not.
    pub(super) fn waited_until(&self, attempt: &Attempt) -> Duration {
        attempt.first_token_at.or(attempt.ended_at).unwrap_or(self.at)
    }

    /// The sequences that ran or waited at `server` at the time `at`.
    pub(super) fn sequences(&self, server: usize, at: Duration) -> usize {
        self.in_flight(server, at).map(|attempt| attempt.sequences).sum()
    }

    /// How long after `at` the requests that were then at `server` all had their first token.
    pub(super) fn backlog(&self, server: usize, at: Duration) -> Duration {
        let ends = self.in_flight(server, at).map(|attempt| self.waited_until(attempt));
        ends.max().unwrap_or_default().saturating_sub(at)
    }

    fn in_flight(&self, server: usize, at: Duration) -> impl Iterator<Item = &Attempt> {
        let sent = self.attempts.iter().take_while(move |attempt| attempt.sent_at <= at);
        sent.filter(move |it| it.server == Some(server) && it.ended_at.is_none_or(|end| end > at))
    }
}
