//! The endpoint store's records: the endpoints that the source lists, and the last load of each.
//!
//! A *view* is the immutable snapshot of the pool that picks read, with a `Member` per endpoint. A
//! *slot* is the small number that identifies one incarnation of an endpoint (see `slots.rs`).

use std::{collections::BTreeMap, sync::Arc};

use super::{
    BreakerEvent, DiscoveredEndpoint, EndpointKey, EndpointState, Load, Member, PoolEndpoint,
    PoolEvent, Sample, Slots, View,
};

/// The result of one scrape of an endpoint.
#[derive(Clone, Debug)]
pub struct ScrapedLoad {
    /// The endpoint as it was when the scrape began.
    pub endpoint: Arc<PoolEndpoint>,
    pub sample: Sample,
}

/// What an update has changed, in ascending order of importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PoolChange {
    Nothing,
    Loads,
    /// The endpoints in the pool, their descriptions, or their readiness.
    Members,
}

/// Every endpoint of the pool, by key.
#[derive(Debug)]
pub struct PoolRecords {
    records: BTreeMap<EndpointKey, PoolRecord>,
    slots: Arc<Slots>,
}

#[derive(Debug)]
struct PoolRecord {
    member: Member,
    /// Whether the source names incarnations. If so, signs of a restart in the metrics are ignored.
    has_incarnation: bool,
}

impl PoolRecords {
    /// Restores the records from the last published `view`.
    pub fn from_view(view: &View, slots: Arc<Slots>) -> Self {
        let record = |member: &Member| {
            let key = member.endpoint.key.clone();
            (key, PoolRecord { member: member.clone(), has_incarnation: true })
        };
        Self { records: view.members.iter().map(record).collect(), slots }
    }

    pub fn view(&self) -> View {
        View { members: self.records.values().map(|record| record.member.clone()).collect() }
    }

    pub fn apply(&mut self, event: PoolEvent) -> PoolChange {
        match event {
            PoolEvent::Listed(listed) => self.replace(listed),
            PoolEvent::Upserted(listed) => self.upsert(listed),
            PoolEvent::Removed(key) => match self.records.remove(&key) {
                Some(_) => PoolChange::Members,
                None => PoolChange::Nothing,
            },
        }
    }

    fn replace(&mut self, listed: Vec<DiscoveredEndpoint>) -> PoolChange {
        let mut before = std::mem::take(&mut self.records);
        let mut changed = PoolChange::Nothing;
        for listed in listed {
            if let Some(record) = before.remove(&listed.key) {
                self.records.insert(listed.key.clone(), record);
            }
            changed = changed.max(self.upsert(listed));
        }
        if before.is_empty() { changed } else { PoolChange::Members }
    }

    fn upsert(&mut self, listed: DiscoveredEndpoint) -> PoolChange {
        let has_incarnation = listed.incarnation.is_some();
        let Some(record) = self.records.get_mut(&listed.key) else {
            let (key, member) = (listed.key.clone(), new_member(listed, &self.slots));
            self.records.insert(key, PoolRecord { member, has_incarnation });
            return PoolChange::Members;
        };
        record.has_incarnation = has_incarnation;
        let member = &mut record.member;
        let endpoint = &member.endpoint;
        let has_restarted = has_incarnation && endpoint.incarnation != listed.incarnation;
        let has_same_metadata =
            endpoint.labels == listed.labels && endpoint.metrics_host == listed.metrics_host;
        if !has_restarted && has_same_metadata && member.ready == listed.ready {
            return PoolChange::Nothing;
        }
        member.ready = listed.ready;
        if has_restarted {
            *member = new_member(listed, &self.slots);
        } else if !has_same_metadata {
            member.endpoint = Arc::new(PoolEndpoint {
                labels: listed.labels,
                metrics_host: listed.metrics_host,
                ..PoolEndpoint::clone(endpoint)
            });
        }
        PoolChange::Members
    }

    /// Records the load of an endpoint. The load of another incarnation is dropped.
    pub fn update_load(&mut self, scraped: ScrapedLoad) -> PoolChange {
        let Some(record) = self.records.get_mut(&scraped.endpoint.key) else {
            return PoolChange::Nothing;
        };
        let member = &mut record.member;
        if !member.endpoint.state.is_same(&scraped.endpoint.state) {
            return PoolChange::Nothing;
        }
        let before = member.sample.as_ref();
        if before.is_some_and(|before| scraped.sample.sampled_at <= before.sampled_at) {
            return PoolChange::Nothing;
        }
        let restarted = !record.has_incarnation
            && before.is_some_and(|before| shows_restart(&before.load, &scraped.sample.load));
        // vLLM discards its KV cache when it goes to sleep. Waking counts as well, for a replica or
        // a Raft leader that was not there when the sleep began.
        let was_emptied =
            before.is_some_and(|it| it.load.is_asleep != scraped.sample.load.is_asleep);
        if !restarted && !was_emptied {
            member.endpoint.state.breaker.record(
                BreakerEvent::ScrapeSucceeded,
                scraped.sample.sampled_at,
                0,
            );
            member.endpoint.state.check_progress(&scraped.sample.load, scraped.sample.sampled_at);
            member.sample = Some(Arc::new(scraped.sample));
            return PoolChange::Loads;
        }
        let ended = &member.endpoint;
        let state = Arc::<EndpointState>::default();
        let sample = Sample { counted: state.load.counter(), ..scraped.sample };
        member.sample = Some(Arc::new(sample));
        let mut next =
            PoolEndpoint { slot: self.slots.claim(&state), state, ..PoolEndpoint::clone(ended) };
        if restarted {
            next.incarnation = Some(successor(ended.incarnation.as_deref()));
        } else {
            next.cache_resets = next.cache_resets.saturating_add(1);
        }
        member.endpoint = Arc::new(next);
        PoolChange::Members
    }
}

/// A new incarnation of an endpoint, with fresh state and its own slot.
fn new_member(listed: DiscoveredEndpoint, slots: &Slots) -> Member {
    let DiscoveredEndpoint { key, metrics_host, labels, ready, incarnation } = listed;
    let mut endpoint =
        PoolEndpoint { metrics_host, labels, incarnation, ..PoolEndpoint::new(key, 0) };
    endpoint.slot = slots.claim(&endpoint.state);
    Member { endpoint: Arc::new(endpoint), ready, sample: None }
}

/// Engines derive their start time from the boot time, which can jump when the clock is set.
const PROCESS_START_JITTER_S: f64 = 1.5;

/// Two replicas may scrape one endpoint for a while, and the older scrape may arrive last. Its
/// counters are then slightly lower, whereas after a restart they are close to zero.
const RESTART_COUNT_RATIO: f64 = 0.5;

/// Whether the engine restarted between two loads.
fn shows_restart(before: &Load, after: &Load) -> bool {
    let started = before.process_start_s.zip(after.process_start_s);
    let counted = before.lifetime_tokens.zip(after.lifetime_tokens);
    started.is_some_and(|(before, after)| (after - before).abs() > PROCESS_START_JITTER_S)
        || counted.is_some_and(|(before, after)| after < before * RESTART_COUNT_RATIO)
}

/// Names the incarnation after a restart that the source did not report.
fn successor(incarnation: Option<&str>) -> String {
    let restarts = incarnation.and_then(restarts_seen).unwrap_or(0);
    format!("{RESTART_PREFIX}{}", restarts.saturating_add(1))
}

const RESTART_PREFIX: &str = "restart-";

/// The number of restarts in an incarnation that this replica named; `None` if the source named it.
pub fn restarts_seen(incarnation: &str) -> Option<u64> {
    incarnation.strip_prefix(RESTART_PREFIX)?.parse().ok()
}

#[cfg(test)]
mod tests;
