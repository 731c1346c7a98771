//! Running requests that make room for those that wait.

use std::{collections::BTreeMap, time::Instant};

use convoy_picking::{
    endpoints::Member,
    flow_control::{EVICTION_GRACE, EvictableCounts, FlowQueue},
};

use super::{QueueArguments, RequestQueue};
use crate::queue::{
    eviction::EvictableRequest,
    reply::{QueueVerdict, ReplyAddress},
    tallies::QueueTallies,
};

impl RequestQueue {
    /// Whether a running request of `priority` may end for others.
    pub fn may_evict(&self, priority: i32) -> bool {
        priority < 0 && self.settings().evicts
    }

    /// Makes a running request one that may end. It learns so at `address`.
    pub fn register_evictable(&self, priority: i32, address: ReplyAddress) -> EvictableRequest {
        self.0.running.begin(priority, address)
    }

    /// Ends as many running requests as it takes. False if none will have to end soon.
    pub(super) fn evict(
        &self,
        queue: &mut FlowQueue,
        elsewhere: &BTreeMap<u64, QueueTallies>,
        now: Instant,
    ) -> bool {
        let here: u64 = self.0.running.count().into();
        if here == 0 || !queue.is_urgent() {
            return false;
        }
        let QueueArguments { detector, view, load_age_max, .. } = &self.0.arguments;
        let goes_by_metrics = detector.plugin.sees_all_requests();
        let is_known = |member: &Member| member.load(now, *load_age_max).is_some();
        if goes_by_metrics && !view.load().members.iter().any(is_known) {
            // Unknown loads count as full. Nobody ends for that.
            return true;
        }
        let shows_after = if goes_by_metrics { *load_age_max } else { EVICTION_GRACE };
        let sum = |others: &mut dyn Iterator<Item = &QueueTallies>| -> u64 {
            others.map(|other| u64::from(other.evictable)).sum()
        };
        let before = sum(&mut elsewhere.range(..self.0.arguments.start).map(|(_, other)| other));
        let all = sum(&mut elsewhere.values()) + here;
        for _ in 0..queue.evict(EvictableCounts { here, before, all }, shows_after, now) {
            let Some(address) = self.0.running.take_first() else { break };
            address.send(QueueVerdict::Evicted);
        }
        true
    }
}
