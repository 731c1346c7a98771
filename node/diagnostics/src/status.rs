//! Builds the status and queue reports from published snapshots.
//!
//! A finding is one problem for the operator, and the watcher (`crate::watcher`) looks for them in
//! rounds, every four seconds. The common pool has all endpoints and the default configuration;
//! `named` lists the pools if there are several. A `Member` is an endpoint in a pool's snapshot
//! (its view), whereas a `MemberStatus` describes a replica. The index is the prefix index, whose
//! `memberships` are (block, endpoint) pairs, and `links` are the connections to other replicas.

mod limits;
mod picks;
mod pools;
mod working_sets;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use convoy_discovery::{SourceMetrics, ejection_reason};
use convoy_picking::{
    endpoints::Member,
    flow_control::{DemandKey, TenantDemand},
};
use convoy_proto::admin::{
    ActorStatus, ClusterStatus, EjectionReason, EndpointStatus, IndexStatus, MemberStatus,
    OverlayStatus, PriorityStatus, QueueReport, QueueStatus, ReplicaStatus, Role, StatusReport,
    TenantReport, WaitingReport,
};
use convoy_raft::{
    cluster::{ReplicaView, RoleView},
    state_machine::StateDigest,
};
use convoy_replication::{
    cluster::{RaftLog, SiblingReplicas},
    gossip,
};
use convoy_runtime::version;
use convoy_scrape::ScrapeConnections;
use convoy_serving::{
    extproc::ResponseObservation,
    pools::{PublishedPools, ServedPool},
    prefix::Prefixes,
    readiness::{LifePhase, Readiness},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    elapsed_ms,
    findings::{Facts, find_all},
    history::History,
    outliers::{TrafficAnalysis, TrafficWindow},
};

/// Builds reports from handles to the replica's published state. [`Self::for_pool`] gives a current
/// reporter for one pool.
#[derive(Clone, Debug)]
pub struct Reporter {
    /// This replica's name.
    pub replica: String,
    /// The name of the only pool, if it has one.
    pub pool_name: String,
    pub pools: PublishedPools,
    pub started_at: Instant,
    pub readiness: Readiness,
    /// The pool to report on. The common pool stands for all pools.
    pub pool: Arc<ServedPool>,
    pub log: RaftLog,
    /// Counts the other replicas of this workload. Set only if this replica has no peers.
    pub siblings: Option<SiblingReplicas>,
    pub gossip: gossip::GossipHandle,
    pub history: History,
    pub actors: convoy_supervision::ActorMetrics,
    pub discovery_metrics: SourceMetrics,
    pub limits: ProcessLimits,
    pub evaluation: LatestEvaluation,
    /// The process runs in a pod.
    pub in_kubernetes: bool,
}

/// Process limits that the other fields of [`Reporter`] do not cover.
#[derive(Clone, Debug)]
pub struct ProcessLimits {
    /// The limit on open files.
    pub descriptors: u64,
    pub scrapes: ScrapeConnections,
    pub index_bytes_max: u64,
}

/// The parts of a status that have to be fetched from the state machine, from peers and from the
/// API server.
#[derive(Clone, Debug, Default)]
pub struct RemoteStatus {
    digested: Option<IndexDigest>,
    /// The number of other replicas of this workload that are not configured as its peers.
    siblings: usize,
    others: Vec<MemberStatus>,
}

/// A digest of the index, and the last Raft log index that it covers.
#[derive(Clone, Copy, Debug)]
struct IndexDigest {
    applied: u64,
    digest: StateDigest,
}

/// The topic for fetching a request's picks from peers. The request id is appended.
pub const PICKS_TOPIC: &str = "/picks/";

/// The names of the limits whose usage is also reported to peers.
pub(crate) const OPEN_REQUESTS: &str = "open requests";
pub(crate) const PROCESS_MEMORY: &str = "process memory bytes";

/// Computing the digest takes a millisecond, unless a snapshot is being installed.
const DIGEST_TIMEOUT: Duration = Duration::from_millis(500);

impl Reporter {
    pub async fn fetch_remote(&self, now: Instant) -> RemoteStatus {
        let (digested, siblings, others) =
            tokio::join!(self.digest(), self.count_siblings(now), self.fetch_from_peers(b""));
        RemoteStatus { digested, siblings, others }
    }

    /// Fetches each peer's report on `topic`.
    pub async fn fetch_from_peers<T: DeserializeOwned>(&self, topic: &[u8]) -> Vec<T> {
        let reports = self.log.reports(topic).await;
        reports.iter().filter_map(|report| serde_json::from_slice(report).ok()).collect()
    }

    pub(crate) async fn count_siblings(&self, now: Instant) -> usize {
        let Some(siblings) = &self.siblings else { return 0 };
        siblings.count(now).await.unwrap_or(0)
    }

    pub fn status(&self, remote: &RemoteStatus, now: Instant) -> StatusReport {
        let status = self.report_without_findings(remote.digested, now);
        let found = self.findings_in(&status, remote.siblings, now);
        let finding_summaries = found.entries.iter().map(|entry| entry.what.clone()).collect();
        let (findings, pools) = (found.entries, found.pools);
        let mut status = StatusReport { pools, finding_summaries, findings, ..status };
        let others = remote.others.iter().map(|other| self.without_other_pools(other));
        // Replicas are compared by all their endpoints, even in a report on one pool.
        let all = self.pools.load().default_pool.service.view.load_full();
        let (endpoints, endpoints_ready) = (all.members.len() as u64, all.ready() as u64);
        let own = MemberStatus { endpoints, endpoints_ready, ..member(&status) };
        status.members = [own].into_iter().chain(others).collect();
        status.members.sort_by(|a, b| a.replica.cmp(&b.replica));
        status
    }

    /// This replica's reply to a peer that requests a report on `topic`.
    pub(crate) fn report_on(&self, topic: &[u8], now: Instant) -> Option<Bytes> {
        let report = match topic {
            b"" => serde_json::to_vec(&member(&self.status(&RemoteStatus::default(), now))),
            STATS_TOPIC => serde_json::to_vec(self.evaluation.0.load().replicas.first()?),
            _ => {
                let request_id = str::from_utf8(topic).ok()?.strip_prefix(PICKS_TOPIC)?;
                serde_json::to_vec(&self.picks(
                    |picks| picks.for_request(request_id),
                    Vec::new(),
                    now,
                ))
            }
        };
        report.ok().map(Bytes::from)
    }

    /// The findings without the rest of the status, for the watcher.
    pub(crate) fn findings(&self, siblings: usize, now: Instant) -> pools::AllFindings {
        self.findings_in(&self.report_without_findings(None, now), siblings, now)
    }

    fn findings_in(
        &self,
        status: &StatusReport,
        siblings: usize,
        now: Instant,
    ) -> pools::AllFindings {
        let own = find_all(status, &self.facts(&status.endpoints, siblings, now));
        self.add_pool_findings(own, now)
    }

    fn report_without_findings(&self, digested: Option<IndexDigest>, now: Instant) -> StatusReport {
        let pools = self.pools.load();
        let prefixes = pools.served().iter().find_map(|pool| pool.service.prefixes.as_ref());
        let index = prefixes.map(Prefixes::statistics).unwrap_or_default();
        let entries = prefixes.map_or(0, |prefixes| prefixes.overlay().memberships);
        let pending = prefixes.map_or(0, Prefixes::pending) as u64;
        let evaluation = self.evaluation.0.load();
        let traffic = evaluation.traffic(self.name());
        let actors = self.actors.all().into_iter();
        StatusReport {
            replica: self.replica.clone(),
            version: version::VERSION.to_owned(),
            pool: self
                .name()
                .or(pools.named.is_none().then_some(&self.pool_name))
                .unwrap_or_default()
                .to_owned(),
            pools: None,
            uptime_s: now.saturating_duration_since(self.started_at).as_secs(),
            ready: self.readiness.phase() == LifePhase::Serving,
            finding_summaries: Vec::new(),
            findings: Vec::new(),
            blind_spots: self.blind_spots(traffic),
            traffic: traffic.pool,
            limits: self.resource_limits(index.bytes),
            members: Vec::new(),
            cluster: self.cluster(digested),
            index: IndexStatus {
                memberships: index.memberships,
                blocks: index.blocks,
                bytes: index.bytes,
            },
            overlay: OverlayStatus { entries, pending },
            queue: self.queue_status(now),
            working_set: (!self.covers_all_pools()).then(|| self.working_set_status(now)),
            list_rejected: self.discovery_metrics.is_rejected(),
            endpoints: self.endpoints(traffic, now),
            actors: actors
                .map(|(name, restarts)| ActorStatus { name: name.to_owned(), restarts })
                .collect(),
        }
    }

    fn blind_spots(&self, traffic: &TrafficAnalysis) -> Vec<String> {
        let unobserved = match self.pool.service.options.observation {
            ResponseObservation::Full => None,
            ResponseObservation::Some(_) => {
                Some("errors and latencies of the responses that --response-observation leaves out")
            }
            ResponseObservation::Off => {
                Some("errors and latencies of responses: --response-observation is off")
            }
        };
        let unconfirmed =
            "whether the gateway follows picks: it does not say which endpoint served";
        let unconfirmed = traffic.is_unconfirmed.then_some(unconfirmed);
        unobserved.into_iter().chain(unconfirmed).map(str::to_owned).collect()
    }

    /// The digest of this replica's state machine, computed between two log entries.
    async fn digest(&self) -> Option<IndexDigest> {
        let applier = self.log.applier()?;
        let digested = tokio::time::timeout(DIGEST_TIMEOUT, applier.digest()).await;
        let (position, digest) = digested.ok()?.ok()?;
        Some(IndexDigest { applied: position?.index, digest })
    }

    fn cluster(&self, digested: Option<IndexDigest>) -> ClusterStatus {
        let (view, published) = (self.log.view(), self.log.published());
        let applied = published.and_then(|published| published.applied);
        let applied = digested.map(|digested| digested.applied).or(applied.map(|at| at.index));
        let applied = applied.unwrap_or(0);
        ClusterStatus {
            id: view.id,
            generation: view.generation.map(|generation| generation.to_string()),
            role: match view.role {
                RoleView::Outside => Role::Outside,
                RoleView::Learner => Role::Learner,
                RoleView::Follower => Role::Follower,
                RoleView::Leader => Role::Leader,
                RoleView::Alone => Role::Alone,
            },
            leader: if view.has_leader {
                view.leader.as_ref().map(ToString::to_string)
            } else {
                None
            },
            term: view.term,
            // The view is updated a few times per second, so it may lag behind the applied index.
            committed: view.committed.max(applied),
            applied,
            digest: digested.map(|digested| hex(digested.digest)),
            waiting_for: view.waiting.clone(),
            storage_error: self.log.location().problem(),
            compared: view.compared,
            replicas: view.replicas.iter().map(|replica| self.replica(replica)).collect(),
            declared: view.declared,
        }
    }

    fn replica(&self, replica: &ReplicaView) -> ReplicaStatus {
        // Without peers, a replica has no advertised address.
        let address = if self.log.links().is_some() { replica.address.as_ref() } else { None };
        ReplicaStatus {
            name: replica.name.to_string(),
            address: address.map(ToString::to_string),
            id: replica.id,
            voter: replica.voter,
            alive: replica.alive,
            last: replica.last,
            digest: replica.digest.map(hex),
        }
    }

    pub(crate) fn endpoints(&self, traffic: &TrafficAnalysis, now: Instant) -> Vec<EndpointStatus> {
        let (view, gossiped) = (self.pool.service.view.load_full(), self.gossip.status());
        view.members.iter().map(|member| self.endpoint(member, &gossiped, traffic, now)).collect()
    }

    fn endpoint(
        &self,
        member: &Member,
        gossiped: &gossip::GossipStatus,
        traffic: &TrafficAnalysis,
        now: Instant,
    ) -> EndpointStatus {
        let load = member.load(now, self.pool.service.options.load_age_max);
        // A replica that gossips with no peer scrapes all endpoints itself.
        let owner = if gossiped.replicas.is_empty() {
            member.ready.then(|| self.replica.clone())
        } else {
            let gossiped = gossiped.endpoints.get(&member.endpoint.key.address);
            gossiped.and_then(|gossiped| gossiped.owner.as_ref()).map(ToString::to_string)
        };
        let address = member.endpoint.key.address;
        let ejected = ejection_reason(member, now, self.pool.service.options.load_age_max);
        // Being unready or gone says more about an endpoint than its recent requests do.
        let is_reachable = member.ready && ejected != Some(EjectionReason::Gone);
        let finding = if is_reachable { traffic.endpoint_findings.get(&address) } else { None };
        EndpointStatus {
            address,
            name: member.endpoint.key.name.clone(),
            ready: member.ready,
            owner,
            age_ms: member.sample.as_ref().map(|sample| elapsed_ms(sample.sampled_at, now)),
            waiting: load.and_then(|load| load.waiting_requests()),
            running: load.and_then(|load| load.running_requests()),
            kv_used: load.and_then(|load| load.kv_used_ratio()),
            working_set_tokens: member.endpoint.state.working_set.tokens(),
            capacity_tokens: member.endpoint.state.working_set.capacity_tokens(),
            in_flight: member.endpoint.state.load.local_in_flight().requests,
            ejected,
            traffic: traffic.endpoints.get(&address).copied().unwrap_or_default(),
            finding: finding.map(|finding| finding.kind.id.to_owned()),
            failures: member.endpoint.state.failure_streak(now),
            avoided: if member.endpoint.state.stall.is_stalled() {
                Some("has requests, but shows no sign of life".to_owned())
            } else {
                member.endpoint.state.scoped.summary(now).map(|avoidance| avoidance.to_string())
            },
        }
    }
}

/// Summarizes a status for the list of cluster members.
fn member(status: &StatusReport) -> MemberStatus {
    let used = |name: &str| status.limits.iter().find(|limit| limit.name == name);
    let used = |name: &str| used(name).map_or(0, |limit| limit.used);
    MemberStatus {
        replica: status.replica.clone(),
        version: status.version.clone(),
        uptime_s: status.uptime_s,
        ready: status.ready,
        applied: status.cluster.applied,
        endpoints: status.endpoints.len() as u64,
        endpoints_ready: status.endpoints.iter().filter(|endpoint| endpoint.ready).count() as u64,
        requests: used(OPEN_REQUESTS),
        memory_bytes: used(PROCESS_MEMORY),
        finding_summaries: status.finding_summaries.clone(),
        kinds: status.findings.iter().map(|finding| finding.kind.clone()).collect(),
    }
}

fn hex(digest: StateDigest) -> String {
    format!("{:016x}", digest.0)
}

impl Reporter {
    pub(crate) fn facts(
        &self,
        endpoints: &[EndpointStatus],
        siblings: usize,
        now: Instant,
    ) -> Facts {
        let (view, published) = (self.log.view(), self.log.published());
        let unresponsive =
            view.unreachable.iter().map(|peer| (peer.address.to_string(), peer.why.clone()));
        let rejections = self.log.links().map(|links| links.rejections(now));
        let scrapes = &self.limits.scrapes;
        let age_max_ms = self.pool.service.options.load_age_max.as_millis();
        let evaluation = self.evaluation.0.load();
        let traffic = evaluation.traffic(self.name());
        let with_finding = endpoints.iter().filter(|endpoint| endpoint.finding.is_some());
        let endpoint_findings =
            with_finding.filter_map(|endpoint| traffic.endpoint_findings.get(&endpoint.address));
        let (all, others) = (evaluation.replicas.iter(), evaluation.replicas.iter().skip(1));
        Facts {
            siblings,
            has_no_peers: self.log.links().is_none(),
            covers_all_pools: self.covers_all_pools(),
            configuration_error: self.pool.configuration.error.clone(),
            unreachable: self.unreachable(now),
            late_scrape_ms: age_max_ms..4 * age_max_ms,
            was_healthy: evaluation.grace_rounds > 0,
            unresponsive: unresponsive.collect(),
            responding: view.responding.iter().map(ToString::to_string).collect(),
            rejections: rejections.unwrap_or_default(),
            ignored: view.ignored.clone(),
            is_state_machine_stopped: published
                .is_some_and(|published| published.stopped.is_some()),
            failing_watches: self.discovery_metrics.failing_watches(),
            objectives: self.unknown_objectives(),
            scrapes_max: scrapes.is_oversubscribed().then(|| scrapes.connections_max()),
            merged: self.pool.service.requests.merged(),
            traffic_findings: endpoint_findings.chain(&traffic.pool_findings).cloned().collect(),
            storage_errors: others
                .filter_map(|peer| Some((peer.name.clone(), peer.storage_error.clone()?)))
                .collect(),
            configurations: all
                .filter_map(|peer| {
                    Some((peer.name.clone(), peer.pool(self.name())?.configuration?))
                })
                .collect(),
        }
    }

    /// Pairs of a model and its configured objective, where the objective does not exist.
    fn unknown_objectives(&self) -> Vec<(String, String)> {
        let policies = self.pool.service.policies.load();
        let named = self.pool.service.config.model_objectives.iter();
        let unknown = named.filter(|(_, objective)| !policies.has_objective(objective));
        unknown.map(|(model, objective)| (model.clone(), objective.clone())).collect()
    }
}

/// The topic for fetching a peer's [`ReplicaStats`].
pub(crate) const STATS_TOPIC: &[u8] = b"/look";

/// The result of the watcher's latest round. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LatestEvaluation(pub(crate) Arc<ArcSwap<Evaluation>>);

#[derive(Debug, Default)]
pub(crate) struct Evaluation {
    /// This replica first, then the peers that replied. Empty before the first round.
    pub(crate) replicas: Vec<ReplicaStats>,
    /// The analysis of the only pool or, with several pools, of traffic that belongs to none.
    pub(crate) traffic: TrafficAnalysis,
    /// By pool name, if there are several pools.
    pub(crate) pools: BTreeMap<String, TrafficAnalysis>,
    /// Rounds left until a missing leader or replica is reported. 0 if the cluster has not been
    /// healthy lately.
    pub(crate) grace_rounds: u8,
}

/// The input to diagnostics that only one replica has. Peers exchange it as JSON, so the field
/// names are part of the wire format.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReplicaStats {
    pub(crate) name: String,
    /// Why the replica cannot store its Raft log.
    #[serde(rename = "log_trouble")]
    pub(crate) storage_error: Option<String>,
    pub(crate) common: PoolStats,
    /// By pool name, if there are several pools.
    pub(crate) pools: BTreeMap<String, PoolStats>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PoolStats {
    /// The digest of the pool's configuration.
    pub(crate) configuration: Option<u64>,
    pub(crate) window: TrafficWindow,
}

impl Evaluation {
    /// The analysis of the named pool, or of the common pool.
    pub(crate) fn traffic(&self, pool: Option<&str>) -> &TrafficAnalysis {
        static EMPTY: LazyLock<TrafficAnalysis> = LazyLock::new(TrafficAnalysis::default);
        pool.map_or(&self.traffic, |pool| self.pools.get(pool).unwrap_or(&EMPTY))
    }
}

impl ReplicaStats {
    /// The statistics of the named pool, or of the common pool.
    pub(crate) fn pool(&self, pool: Option<&str>) -> Option<&PoolStats> {
        pool.map_or(Some(&self.common), |pool| self.pools.get(pool))
    }
}

/// The most tenants in one queue report.
const TENANTS_MAX: usize = 1000;

impl Reporter {
    /// The response to `GET /v1/queue`: the requests that wait in flow control, or are held.
    pub fn queue(&self, now: Instant) -> QueueReport {
        let held = self.working_set_status(now).held;
        let Some(queue) = &self.pool.service.queue else {
            return QueueReport { held, ..QueueReport::default() };
        };
        let mut demands = queue.demands(now);
        demands.retain(|(_, [_, all])| all.requests + all.released > 0);
        let more_tenants = demands.len().saturating_sub(TENANTS_MAX) as u64;
        // Tenants with queued requests come before idle ones. The stable sort keeps the order of
        // priorities.
        demands.sort_by_key(|(_, [_, all])| all.requests == 0);
        let rows = demands.into_iter().take(TENANTS_MAX);
        QueueReport {
            enabled: true,
            saturation: queue.saturation(now),
            tenants: rows.map(|(key, [here, all])| tenant(&key, &here, &all, now)).collect(),
            more_tenants,
            held,
        }
    }

    pub(crate) fn queue_status(&self, now: Instant) -> Option<QueueStatus> {
        let queue = self.pool.service.queue.as_ref()?;
        let priorities = queue.priorities(now).into_iter().map(|demand| PriorityStatus {
            priority: demand.priority,
            tenants: demand.tenants,
            requests: demand.requests,
            bytes: demand.bytes,
            oldest_ms: elapsed_ms(demand.oldest_at, now),
        });
        Some(QueueStatus { saturation: queue.saturation(now), priorities: priorities.collect() })
    }
}

fn tenant(key: &DemandKey, here: &TenantDemand, all: &TenantDemand, now: Instant) -> TenantReport {
    let waiting = |demand: &TenantDemand| WaitingReport {
        requests: demand.requests,
        bytes: demand.bytes,
        oldest_ms: (demand.requests > 0).then(|| elapsed_ms(demand.oldest_at, now)),
        released: demand.released,
    };
    TenantReport {
        priority: key.priority,
        tenant: key.tenant.to_string(),
        here: waiting(here),
        all: waiting(all),
    }
}
