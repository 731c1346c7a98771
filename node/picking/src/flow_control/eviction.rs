//! How many running requests end to make room for others that wait.

use std::{
    cmp::Reverse,
    time::{Duration, Instant},
};

use super::{band::Band, queue::FlowQueue};

/// How many running requests may be ended: those of priorities below 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EvictableCounts {
    pub here: u64,
    /// On the replicas before this one, in an order that is the same for all.
    pub before: u64,
    /// On all replicas.
    pub all: u64,
}

/// Requests of priority 0 and above wait this long before others end for them: many find room sooner.
pub const EVICTION_GRACE: Duration = Duration::from_millis(200);

/// Between two looks for requests that have waited for so long.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

impl FlowQueue {
    /// How many requests that run here end at `now`. All replicas together end one for each request of priority 0 and
    /// above that has waited for [`EVICTION_GRACE`], as far as they know. `shows_after` is the time until the pool's room
    /// shows what that helped; nothing more ends before.
    pub fn evict(&mut self, running: EvictableCounts, shows_after: Duration, now: Instant) -> u64 {
        let is_due = self.evicts_at.is_none_or(|at| at <= now);
        if !self.settings.evicts || running.here == 0 || !is_due {
            return 0;
        }
        let urgent = self.urgent(running.all, now);
        let wait = if urgent == 0 { LOOK_INTERVAL } else { shows_after.max(EVICTION_GRACE) };
        self.evicts_at = Some(now + wait);
        let ended_up_to = |position: u64| urgent * position / running.all.max(1);
        ended_up_to(running.before + running.here) - ended_up_to(running.before)
    }

    /// Whether requests wait for which others may end.
    pub fn is_urgent(&self) -> bool {
        self.first_priority().is_some_and(|first| 0 <= first)
    }

    /// The requests of priority 0 and above that have waited for [`EVICTION_GRACE`], `most` of them at most.
    fn urgent(&self, most: u64, now: Instant) -> u64 {
        let mut urgent = 0;
        let bands = self.bands.range(..=Reverse(0)).map(|(_, band)| band);
        for tenant in bands.flat_map(Band::waiting) {
            urgent += tenant.waited_for(EVICTION_GRACE, most, now);
            if most <= urgent {
                return most;
            }
        }
        urgent
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use convoy_system::clock;

    use super::*;
    use crate::flow_control::{DemandKey, FlowSettings, TenantDemand, WaitingRequest};

    fn queue(now: Instant) -> FlowQueue {
        FlowQueue::new(FlowSettings { evicts: true, ..FlowSettings::default() }, now)
    }

    fn push(queue: &mut FlowQueue, priority: i32, arrived_at: Instant) {
        let tenant = Arc::from("a");
        let (reading, wanted_at, wait_max) = (Duration::ZERO, None, None);
        let request =
            WaitingRequest { priority, tenant, bytes: 1, arrived_at, reading, wanted_at, wait_max };
        queue.push(&request).unwrap();
    }

    const ALONE: EvictableCounts = EvictableCounts { here: 5, before: 0, all: 5 };
    const SHOWS_AFTER: Duration = Duration::from_secs(2);

    #[test]
    fn one_running_request_ends_for_each_that_has_waited_a_while() {
        let start = clock::now();
        let mut queue = queue(start);
        push(&mut queue, 0, start);
        push(&mut queue, 3, start);
        assert_eq!(queue.evict(ALONE, SHOWS_AFTER, start), 0);
        let later = start + EVICTION_GRACE;
        for _ in 0..9 {
            push(&mut queue, 0, later);
        }
        assert_eq!(queue.evict(ALONE, SHOWS_AFTER, later), 2, "the others have just come");
        assert_eq!(queue.evict(ALONE, SHOWS_AFTER, later + SHOWS_AFTER / 2), 0);
        assert_eq!(queue.evict(ALONE, SHOWS_AFTER, later + SHOWS_AFTER), 5);
    }

    #[test]
    fn nothing_ends_for_requests_that_might_end_themselves() {
        let start = clock::now();
        let mut queue = queue(start);
        push(&mut queue, -1, start);
        assert_eq!(queue.evict(ALONE, SHOWS_AFTER, start + SHOWS_AFTER), 0);
        assert!(!queue.is_urgent());
    }

    #[test]
    fn replicas_end_no_more_together_than_wait() {
        let start = clock::now();
        let running = [3, 0, 4, 1];
        let key = DemandKey { priority: 1, tenant: Arc::from("a") };
        for waiting in 1..10 {
            let mut ended = 0;
            for (position, here) in running.into_iter().enumerate() {
                let mut queue = queue(start);
                let demand = TenantDemand {
                    requests: waiting,
                    bytes: 1,
                    oldest_at: start,
                    next_at: start,
                    served: 0.0,
                    released: 0,
                    last_turn_at: None,
                };
                queue.hear(7, &key, &demand, start);
                let before = running.iter().take(position).sum();
                let share = EvictableCounts { here, before, all: 8 };
                ended += queue.evict(share, SHOWS_AFTER, start + Duration::from_hours(1));
            }
            assert_eq!(ended, waiting.min(8));
        }
    }
}
