//! Scopes reports to one pool or to all, for a replica that serves several pools. The common pool
//! holds all endpoints and stands for all pools; `named` lists the individual ones. A pool's
//! `picker` is the Kubernetes Service that gateways call for it. A finding is one problem for the
//! operator.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_proto::admin::{FindingStatus, MemberStatus, PoolStatus};
use convoy_serving::pools::ServedPool;

use super::Reporter;
use crate::findings::{Finding, find_in_pool, group_by_cause, kinds};

/// A request for an unknown pool is reported for as long as a failed request is.
const UNROUTED_AGE_MAX: Duration = Duration::from_secs(20);

/// A finding about one of several pools begins with `pool NAME: `.
const PREFIX: &str = "pool ";

/// The findings about a replica and its pools.
#[derive(Debug)]
pub(crate) struct AllFindings {
    pub(crate) findings: Vec<Finding>,
    /// The findings grouped by cause, the most urgent first.
    pub(crate) entries: Vec<FindingStatus>,
    /// A summary of each pool, if the report covers several.
    pub(crate) pools: Option<Vec<PoolStatus>>,
}

impl Reporter {
    /// A reporter on all pools, as they are currently configured.
    pub(crate) fn current(&self) -> Self {
        self.with_pool(&self.pools.load().default_pool)
    }

    /// A current reporter on the named pool, or on all pools. The error lists the pools that exist.
    pub fn for_pool(&self, name: Option<&str>) -> Result<Self, String> {
        let Some(name) = name else { return Ok(self.current()) };
        let pools = self.pools.load();
        match (pools.get(name), &pools.named) {
            (Some(pool), _) => Ok(self.with_pool(pool)),
            (None, Some(_)) => Err(format!("there is no pool {name:?}; {}", pools.listing())),
            (None, None) => Err(format!(
                "there is no pool {name:?}; this replica serves one pool, so name none"
            )),
        }
    }

    pub(crate) fn with_pool(&self, pool: &Arc<ServedPool>) -> Self {
        Self { pool: Arc::clone(pool), ..self.clone() }
    }

    /// The name of the reported pool, if it is one of several.
    pub(crate) fn name(&self) -> Option<&str> {
        self.pool.service.share.as_ref().map(|_| self.pool.service.name.as_str())
    }

    /// Whether reports cover several pools.
    pub fn covers_all_pools(&self) -> bool {
        self.name().is_none() && self.pools.load().named.is_some()
    }

    /// Why gateways cannot reach the reported pool, or any pool.
    pub(crate) fn unreachable(&self, now: Instant) -> Option<String> {
        let (pools, own) = (self.pools.load(), &self.pool);
        if self.name().is_some() {
            let mut before =
                pools.served().iter().take_while(|pool| pool.service.name != own.service.name);
            let first = &before.find(|pool| pool.picker == own.picker)?.service.name;
            return Some(format!(
                "its Service {} is that of {first}, which gets the requests of both",
                own.picker
            ));
        }
        let last = own.service.process.last_unrouted.load_full();
        let last = last.filter(|last| now.saturating_duration_since(last.0) < UNROUTED_AGE_MAX);
        let none = pools
            .served()
            .is_empty()
            .then(|| "there are no pools, so every request is rejected".to_owned());
        last.map(|last| format!("requests are rejected: {}", last.1)).or(none)
    }

    /// Adds each pool's findings to `own`, if the report covers several pools.
    pub(crate) fn add_pool_findings(&self, own: Vec<Finding>, now: Instant) -> AllFindings {
        let mut all = AllFindings {
            entries: group_by_cause(own.clone(), self.in_kubernetes),
            findings: own,
            pools: None,
        };
        if !self.covers_all_pools() {
            return all;
        }
        let mut statuses = Vec::new();
        for pool in self.pools.load_full().served() {
            let (mut status, findings) = self.with_pool(pool).summary(now);
            // Findings are grouped per pool, since a cause in one pool explains nothing in another.
            for entry in group_by_cause(findings.clone(), self.in_kubernetes) {
                status.kinds.push(entry.kind.clone());
                all.entries.push(FindingStatus {
                    what: format!("{PREFIX}{}: {}", status.name, entry.what),
                    ..entry
                });
            }
            all.findings.extend(findings);
            statuses.push(status);
        }
        all.entries.sort_by_key(|entry| kinds::ALL.iter().position(|kind| kind.id == entry.kind));
        AllFindings { pools: Some(statuses), ..all }
    }

    /// Removes the findings about other pools from a peer's report.
    pub(crate) fn without_other_pools(&self, other: &MemberStatus) -> MemberStatus {
        let Some(name) = self.name() else { return other.clone() };
        let own = format!("{PREFIX}{name}: ");
        let (finding_summaries, kinds) = other
            .finding_summaries
            .iter()
            .zip(&other.kinds)
            .filter(|(message, _)| message.starts_with(&own) || !message.starts_with(PREFIX))
            .map(|(message, kind)| (message.trim_start_matches(&own).to_owned(), kind.clone()))
            .unzip();
        MemberStatus { finding_summaries, kinds, ..other.clone() }
    }

    /// The summary of the reported pool, and its own findings.
    fn summary(&self, now: Instant) -> (PoolStatus, Vec<Finding>) {
        let evaluation = self.evaluation.0.load();
        let traffic = evaluation.traffic(self.name());
        let (endpoints, queue) = (self.endpoints(traffic, now), self.queue_status(now));
        let status = PoolStatus {
            name: self.pool.service.name.clone(),
            service: self.pool.picker.to_string(),
            configuration: self.pool.configuration.origin.clone(),
            endpoints: endpoints.len() as u64,
            endpoints_ready: endpoints.iter().filter(|endpoint| endpoint.ready).count() as u64,
            waiting: queue
                .iter()
                .flat_map(|queue| &queue.priorities)
                .map(|band| band.requests)
                .sum(),
            working_set: self.working_set_status(now),
            traffic: traffic.pool,
            kinds: Vec::new(),
        };
        (status, find_in_pool(&endpoints, queue.is_some(), &self.facts(&endpoints, 0, now)))
    }
}
