//! The wire form of a pool's held requests and working set estimates. A peer is identified by its
//! *origin*, the random id of its process.

use std::{
    cmp::Reverse,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use convoy_picking::working_set_admission::{HeldSummary, HoldRank, QueueChange, QueuePosition};
use convoy_proto::replica::{self, HoldPosition, PoolAdmission, TenantRound};

use super::{PoolWorkingSets, lock};

/// Gossiped times are limited to this, so that they cannot overflow.
const TIME_MAX: Duration = Duration::from_hours(24);

impl PoolWorkingSets {
    /// The number of the last change that peers need; 0 if there never was one.
    pub fn last_change(&self) -> u64 {
        self.0.last_change.load(Relaxed)
    }

    /// The message for a peer that has the changes up to `since`, or that needs the full state.
    /// Also returns the number of the last change in it. The pool's name is left empty.
    pub fn to_gossip(&self, since: Option<u64>, now: Instant) -> (PoolAdmission, u64) {
        let estimates = since.is_none().then(|| lock(&self.0.estimator).estimates());
        let millis = |from, to: Instant| {
            u64::try_from(to.saturating_duration_since(from).as_millis()).unwrap_or(u64::MAX)
        };
        let queue = &lock(&self.0.state).queue;
        let HeldSummary { requests, tokens, oldest_at, first } = queue.local();
        let mut message =
            PoolAdmission {
                held_requests: requests,
                held_tokens: tokens,
                longest_wait_ms: oldest_at.map_or(0, |at| millis(at, now)),
                first: first.map(|HoldRank { priority, tenant_round, position }| {
                    replica::HoldRank { priority: priority.0, tenant_round, position }
                }),
                estimates,
                ..PoolAdmission::default()
            };
        for change in queue.changes(since) {
            match change {
                QueueChange::Position { prompt, position } => {
                    message.positions.push(HoldPosition {
                        prompt,
                        position: position.number,
                        waited_ms: millis(position.since, now),
                        expires_in_ms: millis(now, position.expires_at),
                    });
                }
                QueueChange::Round { tenant, round } => {
                    message.rounds.push(TenantRound { tenant, round });
                }
            }
        }
        (message, queue.last_change())
    }

    /// Applies a message that the peer `origin` sent at `sent_at`.
    pub fn receive(&self, origin: u64, message: &PoolAdmission, sent_at: Instant) {
        if let Some(estimates) = message.estimates {
            lock(&self.0.estimator).adopt(estimates);
        }
        let time = |millis| Duration::from_millis(millis).min(TIME_MAX);
        let before = |millis| sent_at.checked_sub(time(millis)).unwrap_or(sent_at);
        let summary = HeldSummary {
            requests: message.held_requests,
            tokens: message.held_tokens,
            oldest_at: (message.held_requests > 0).then(|| before(message.longest_wait_ms)),
            first: message.first.map(|first| HoldRank {
                priority: Reverse(first.priority),
                tenant_round: first.tenant_round,
                position: first.position,
            }),
        };
        let positions = message.positions.iter().map(|it| QueueChange::Position {
            prompt: it.prompt,
            position: QueuePosition {
                number: it.position,
                since: before(it.waited_ms),
                expires_at: sent_at + time(it.expires_in_ms),
            },
        });
        let rounds = message
            .rounds
            .iter()
            .map(|it| QueueChange::Round { tenant: it.tenant, round: it.round });
        self.change(sent_at, |state| {
            state.queue.receive(origin, summary, positions.chain(rounds), sent_at);
        });
    }
}
