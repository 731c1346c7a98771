//! Computes the changes that bring the replicated pool in line with the discovered one. A replica
//! *lists* the endpoints that it has discovered: the `members` of its `View`. `logged` values come
//! from the Raft log, and `reported` ones from a model server's metrics.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use convoy_picking::{
    endpoints::{CacheHits, Member, View},
    settings::{CAPACITY_CHANGE_INTERVAL, PrefixSettings, TextSizes},
};
use convoy_prefix_index::{Endpoint, EndpointSlot, Incarnation};
use convoy_raft::{batch::EndpointChange, state_machine::IndexedEndpoints};

use super::learned_capacity::LearnedCapacity;
use crate::cluster::ObservedIncarnation;

/// An endpoint is removed after no replica has listed it for this long. Discovery is not
/// synchronized, and a brief absence must not erase a warm cache.
pub(super) const ABSENT_MAX: Duration = Duration::from_secs(10);

/// How long a join waits for the first scrape, which has the start time and the cache size.
const FIRST_SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

/// The leader's observations of the pool.
#[derive(Debug)]
pub(super) struct PoolDiff {
    settings: PrefixSettings,
    observed: BTreeMap<SocketAddr, EndpointObservation>,
    /// Predicted and actual cache hits, summed over all endpoints.
    cached: CacheHits,
}

/// The pool according to the Raft log.
#[derive(Clone, Copy)]
pub(super) struct IndexedPool<'a> {
    pub(super) endpoints: &'a IndexedEndpoints,
    pub(super) sizes: TextSizes,
    /// Whether the bytes per token in `sizes` have been learned, rather than assumed.
    pub(super) are_sizes_settled: bool,
    /// Whether the index has filled an endpoint's capacity.
    pub(super) is_full: &'a dyn Fn(EndpointSlot) -> bool,
    /// Per-endpoint limits in blocks, for pools that exceed their fair share of the index.
    pub(super) caps: &'a BTreeMap<SocketAddr, u32>,
}

#[derive(Clone, Copy, Debug)]
struct EndpointObservation {
    first_at: Instant,
    last_at: Instant,
    resized_at: Option<Instant>,
    /// The number of restarts observed at the last comparison.
    restarts: Option<u64>,
    /// The endpoint's cache resets when it joined, or when this leader first saw it.
    cache_resets: Option<u32>,
    learned: LearnedCapacity,
    /// Whether the logged capacity may be a cap, which must be lifted even if none is scraped.
    had_cap: bool,
    /// The endpoint's cache hit counters at the last comparison.
    cached: CacheHits,
}

impl PoolDiff {
    pub(super) fn new(settings: PrefixSettings) -> Self {
        Self { settings, observed: BTreeMap::new(), cached: CacheHits::default() }
    }

    /// Returns the changes that make the Raft log match `view`. An endpoint is kept as long as it
    /// is `listed_elsewhere`, by another replica.
    pub(super) fn find(
        &mut self,
        view: &View,
        listed_elsewhere: &dyn Fn(SocketAddr) -> bool,
        IndexedPool { endpoints, sizes, are_sizes_settled, is_full, caps }: IndexedPool<'_>,
        now: Instant,
    ) -> Vec<EndpointChange> {
        // An endpoint's absence counts from this leader's first comparison.
        for &address in endpoints.keys() {
            self.observed.entry(address).or_insert(EndpointObservation::at(now));
        }
        let mut changes = Vec::new();
        for member in &view.members {
            let address = member.endpoint.key.address;
            let observed = self.observed.entry(address).or_insert(EndpointObservation::at(now));
            observed.last_at = now;
            let sample = member.sample.as_deref();
            let cached = member.endpoint.state.cache.hits();
            let reported =
                sample.and_then(|sample| self.settings.reported_blocks(&sample.load, sizes));
            let assumed = self.settings.assumed_blocks(sizes);
            // Under a cap, neither the logged capacity nor the hit rate shows the real size.
            let cap = caps.get(&address).copied();
            if let (Some(reported), None) = (reported, cap) {
                let logged = endpoints.get(&address).map(|(_, logged)| logged.capacity_blocks);
                let logged = logged.filter(|&blocks| blocks != assumed);
                observed.learned.resume(logged, reported, are_sizes_settled);
            }
            let reported = reported.map(|blocks| observed.learned.scale(blocks));
            self.cached = self.cached.plus(cached.since(observed.cached));
            observed.cached = cached;
            let is_full = cap.is_none()
                && endpoints.get(&address).is_some_and(|(_, logged)| is_full(logged.slot));
            observed.learned.observe(cached, self.cached, is_full, now);
            let capacity = reported.unwrap_or(assumed).min(cap.unwrap_or(u32::MAX));
            observed.had_cap |= cap.is_some();
            let desired = (reported.is_some() || observed.had_cap).then_some(capacity);
            changes.extend(match endpoints.get(&address) {
                None => observed.join_change(member, capacity, now),
                // Replicas identify an incarnation by its name or start time, so an emptied cache
                // cannot get a new one. The endpoint leaves, and joins at the next comparison.
                Some(&(known, _)) if observed.was_emptied(member) => {
                    Some(EndpointChange::Left { endpoint: Endpoint::new(address, known) })
                }
                Some(&(known, logged)) => {
                    observed.restart_change(member, known, capacity).or_else(|| {
                        let differs = desired.filter(|&blocks| blocks != logged.capacity_blocks)?;
                        observed.resize_change(Endpoint::new(address, known), differs, now)
                    })
                }
            });
        }
        let is_absent = |observed: &EndpointObservation| {
            now.saturating_duration_since(observed.last_at) >= ABSENT_MAX
        };
        self.observed
            .retain(|address, observed| !is_absent(observed) || endpoints.contains_key(address));
        for (&address, &(incarnation, _)) in endpoints {
            if self.observed.get(&address).is_some_and(is_absent) && !listed_elsewhere(address) {
                changes
                    .push(EndpointChange::Left { endpoint: Endpoint::new(address, incarnation) });
            }
        }
        changes
    }
}

impl EndpointObservation {
    fn at(now: Instant) -> Self {
        Self {
            first_at: now,
            last_at: now,
            resized_at: None,
            restarts: None,
            cache_resets: None,
            learned: LearnedCapacity::default(),
            had_cap: false,
            cached: CacheHits::default(),
        }
    }

    /// Whether the engine has emptied its cache since it joined the index.
    fn was_emptied(&mut self, member: &Member) -> bool {
        let resets = member.endpoint.cache_resets;
        let known = self.cache_resets.get_or_insert(resets);
        // The count starts again with each incarnation that the source names.
        *known = resets.min(*known);
        resets > *known
    }

    fn join_change(
        &mut self,
        member: &Member,
        capacity_blocks: u32,
        now: Instant,
    ) -> Option<EndpointChange> {
        let waited = now.saturating_duration_since(self.first_at) >= FIRST_SCRAPE_TIMEOUT;
        if member.sample.is_none() && !waited {
            return None;
        }
        let observed = ObservedIncarnation::of(member);
        self.restarts = observed.restarts();
        self.cache_resets = Some(member.endpoint.cache_resets);
        let incarnation = observed.incarnation().unwrap_or(Incarnation(1));
        let endpoint = Endpoint::new(member.endpoint.key.address, incarnation);
        Some(EndpointChange::Joined { endpoint, replaces: None, capacity_blocks })
    }

    fn restart_change(
        &mut self,
        member: &Member,
        known: Incarnation,
        capacity_blocks: u32,
    ) -> Option<EndpointChange> {
        let observed = ObservedIncarnation::of(member);
        let restarts = observed.restarts();
        let before = std::mem::replace(&mut self.restarts, restarts);
        let restarted = before.zip(restarts).is_some_and(|(before, restarts)| before < restarts);
        if observed.may_be(known) && !restarted {
            return None;
        }
        self.learned.engine_restarted();
        let named = observed.incarnation().filter(|&incarnation| incarnation != known);
        let incarnation = named.unwrap_or(Incarnation(known.0.wrapping_add(1)));
        let endpoint = Endpoint::new(member.endpoint.key.address, incarnation);
        Some(EndpointChange::Joined { endpoint, replaces: Some(known), capacity_blocks })
    }

    fn resize_change(
        &mut self,
        endpoint: Endpoint,
        capacity_blocks: u32,
        now: Instant,
    ) -> Option<EndpointChange> {
        let recently = |at: Instant| now.saturating_duration_since(at) < CAPACITY_CHANGE_INTERVAL;
        if self.resized_at.is_some_and(recently) {
            return None;
        }
        self.resized_at = Some(now);
        Some(EndpointChange::CapacityChanged { endpoint, capacity_blocks })
    }
}

#[cfg(test)]
mod tests;
