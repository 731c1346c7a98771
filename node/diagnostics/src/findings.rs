//! Derives findings from a status report, and groups them by cause.
//!
//! A finding is one problem that an operator should know about. Released names call findings
//! "attention" or "problems". The "index" is the replicated prefix index. "Declared" replicas are
//! those that the cluster is configured to have, and `Role::Outside` means in no Raft group.

pub(crate) mod kinds;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use convoy_proto::admin::{
    ActorStatus, ClusterStatus, EjectionReason, EndpointStatus, FindingStatus, LimitStatus,
    ReplicaStatus, Role, StatusReport,
};

use convoy_discovery::WatchProblem;

pub(crate) use kinds::FindingKind;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) kind: &'static FindingKind,
    pub(crate) message: String,
    /// The replicas or endpoints concerned. Empty if the finding concerns all of them.
    pub(crate) subjects: Vec<String>,
    /// Whether findings of other kinds may be listed as consequences of this one.
    has_consequences: bool,
}

/// The inputs that findings need in addition to the status report.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "any of them can be true beside any other")]
pub(crate) struct Facts {
    /// The status covers several pools. Findings about endpoints are then made per pool instead.
    pub(crate) covers_all_pools: bool,
    /// Why the pool's latest configuration was rejected.
    pub(crate) configuration_error: Option<String>,
    /// Why gateways do not reach the pool.
    pub(crate) unreachable: Option<String>,
    /// The number of other replicas of this workload that are not configured as its peers.
    pub(crate) siblings: usize,
    /// This replica runs without `--cluster-peers`.
    pub(crate) has_no_peers: bool,
    /// Addresses in `--cluster-peers` that lead to no other replica, and why.
    pub(crate) unresponsive: Vec<(String, String)>,
    /// The other replicas that respond, whether or not they are in this Raft group.
    pub(crate) responding: Vec<String>,
    /// Peer addresses with which the handshake was rejected, by either side, and why.
    pub(crate) rejections: Vec<(String, String)>,
    /// The reasons for which responding replicas are ignored.
    pub(crate) ignored: Vec<String>,
    /// The state machine has stopped at a Raft log entry that it could not apply.
    pub(crate) is_state_machine_stopped: bool,
    /// Resources that cannot be watched at the API server.
    pub(crate) failing_watches: Vec<(String, WatchProblem)>,
    /// Pairs of a model and its objective, where the objective does not exist.
    pub(crate) objectives: Vec<(String, String)>,
    /// The limit on scrape connections, if there are more endpoints than that.
    pub(crate) scrapes_max: Option<usize>,
    /// The number of label sets that metrics count as "other".
    pub(crate) merged: u64,
    /// The cluster had a leader and all its replicas a few seconds ago, so their absence is not
    /// reported yet.
    pub(crate) was_healthy: bool,
    /// Load ages that are stale for picks, but that one or two late scrapes explain.
    pub(crate) late_scrape_ms: Range<u128>,
    /// The findings of outlier and overload detection.
    pub(crate) traffic_findings: Vec<Finding>,
    /// Other replicas that cannot store their Raft log, and why.
    pub(crate) storage_errors: Vec<(String, String)>,
    /// The digest of each replica's configuration, by its name.
    pub(crate) configurations: BTreeMap<String, u64>,
}

/// Lists all findings, the most urgent first.
pub(crate) fn find_all(status: &StatusReport, facts: &Facts) -> Vec<Finding> {
    let mut found = find_in_pool(&status.endpoints, status.queue.is_some(), facts);
    if !status.ready {
        found.push(
            kinds::NOT_READY.finding("this replica is not ready: it is starting or stopping"),
        );
    }
    found.extend(status.limits.iter().filter_map(check_limit));
    find_in_sources(status, facts, &mut found);
    find_in_cluster(status, facts, &mut found);
    let failed = status.actors.iter().filter(|actor| actor.restarts > 0);
    found.extend(failed.map(|ActorStatus { name, restarts }| {
        let message = format!("{name} failed and was restarted ({restarts}x); the log says why");
        kinds::ACTOR_RESTARTED.finding(message)
    }));
    found.sort_by_key(Finding::urgency);
    found
}

/// Lists the findings about one pool. With `has_queue`, the pool uses flow control.
pub(crate) fn find_in_pool(
    endpoints: &[EndpointStatus],
    has_queue: bool,
    facts: &Facts,
) -> Vec<Finding> {
    let mut found = facts.traffic_findings.clone();
    if !facts.covers_all_pools {
        find_in_endpoints(endpoints, has_queue, facts, &mut found);
        found.extend(facts.objectives.iter().map(|(model, objective)| {
            kinds::OBJECTIVE_UNKNOWN.finding(format!(
                "modelObjectives gives {model} the objective {objective}, which does not exist"
            ))
        }));
    }
    found.extend(facts.unreachable.iter().map(|message| kinds::POOL_UNREACHABLE.finding(message)));
    found.extend(facts.configuration_error.iter().map(|why| {
        kinds::CONFIGURATION_REJECTED.finding(format!("the configuration is rejected: {why}"))
    }));
    found.extend(check_configurations(&facts.configurations));
    if facts.merged > 0 {
        let merged = facts.merged;
        found.push(kinds::SERIES_MERGED.finding(format!(
            "metrics count {merged} combinations of model and tenant as \"other\""
        )));
    }
    found.sort_by_key(Finding::urgency);
    found
}

/// The limits beyond which requests are rejected. The others are reached in normal operation.
const REJECTING_LIMITS: [&str; 4] =
    ["connections-max", "streams-max", "bodies-bytes-max", "transit-bytes-max"];

fn check_limit(LimitStatus { name, used, max, flag, .. }: &LimitStatus) -> Option<Finding> {
    let flag = flag.as_ref().filter(|flag| REJECTING_LIMITS.contains(&flag.as_str()))?;
    let is_reached = max.is_some_and(|max| *used >= max);
    is_reached.then(|| {
        kinds::LIMIT_REACHED
            .finding(format!("{name} are at their limit of {used}, which --{flag} sets"))
    })
}

/// The most consequences listed under one cause. A large pool can have a thousand.
const CONSEQUENCES_MAX: usize = 8;

/// Groups `findings`, which must be sorted by urgency, into one entry per root cause.
pub(crate) fn group_by_cause(findings: Vec<Finding>, in_kubernetes: bool) -> Vec<FindingStatus> {
    let mut causes: Vec<(Finding, Vec<String>)> = Vec::new();
    for finding in findings {
        match causes.iter_mut().find(|(cause, _)| cause.explains(&finding)) {
            Some((cause, consequences)) => {
                if cause.kind == finding.kind {
                    cause.subjects.extend(finding.subjects);
                }
                consequences.push(finding.message);
            }
            None => causes.push((finding, Vec::new())),
        }
    }
    let entry = |(Finding { kind, message, .. }, mut consequences): (Finding, Vec<String>)| {
        if let more @ 1.. = consequences.len().saturating_sub(CONSEQUENCES_MAX) {
            consequences.truncate(CONSEQUENCES_MAX);
            consequences.push(format!("{more} more"));
        }
        let fix = match kind.fix.split_once(": kubectl") {
            Some((without_kubectl, _)) if !in_kubernetes => without_kubectl,
            _ => kind.fix,
        };
        let [kind, effect, next] = [kind.id, kind.effect, fix].map(str::to_owned);
        FindingStatus { kind, what: message, effect, next, consequences }
    };
    causes.into_iter().map(entry).collect()
}

impl FindingKind {
    pub(crate) fn finding(&'static self, message: impl Into<String>) -> Finding {
        Finding {
            kind: self,
            message: message.into(),
            subjects: Vec::new(),
            has_consequences: true,
        }
    }
}

impl Finding {
    fn urgency(&self) -> Option<usize> {
        kinds::ALL.iter().position(|kind| *kind == self.kind)
    }

    pub(crate) fn about(self, names: impl IntoIterator<Item = String>) -> Self {
        Self { subjects: names.into_iter().collect(), ..self }
    }

    fn without_consequences(self) -> Self {
        Self { has_consequences: false, ..self }
    }

    /// Whether `other` is a consequence of this finding, or the same finding about another replica
    /// or endpoint.
    fn explains(&self, other: &Self) -> bool {
        if self.kind == other.kind {
            return !self.subjects.is_empty();
        }
        let mut rules = kinds::CONSEQUENCES.iter();
        let follows = rules
            .any(|(causes, effects)| causes.contains(&self.kind) && effects.contains(&other.kind));
        self.has_consequences
            && follows
            && (self.subjects.is_empty()
                || other.subjects.iter().all(|name| self.subjects.contains(name)))
    }
}

/// Adds the findings about discovery and scraping.
fn find_in_sources(status: &StatusReport, facts: &Facts, found: &mut Vec<Finding>) {
    if status.list_rejected {
        found.push(kinds::LIST_REJECTED.finding(
            "the list of endpoints is invalid; the last valid one stays in effect, and the log says why",
        ));
    }
    if let Some(connections) = facts.scrapes_max {
        found.push(kinds::SCRAPES_THROTTLED.finding(format!(
            "scrapes share {connections} connections: the limit on open files is too low"
        )));
    }
    found.extend(facts.failing_watches.iter().map(|(resource, reason)| {
        match reason {
            WatchProblem::Denied => kinds::PERMISSION_MISSING
                .finding(format!("the service account may not get, list and watch {resource}")),
            WatchProblem::Failing => {
                kinds::WATCH_FAILING.finding(format!("watching {resource} at the API server fails"))
            }
        }
    }));
}

fn find_in_endpoints(
    endpoints: &[EndpointStatus],
    has_queue: bool,
    facts: &Facts,
    found: &mut Vec<Finding>,
) {
    let consequence = if has_queue { "requests wait for one" } else { "every request is rejected" };
    if endpoints.is_empty() {
        found.push(
            kinds::POOL_EMPTY.finding(format!("the pool has no endpoints, so {consequence}")),
        );
        return;
    }
    let unready: Vec<_> = endpoints.iter().filter(|endpoint| !endpoint.ready).collect();
    if unready.len() == endpoints.len() {
        found.push(kinds::NONE_READY.finding(format!("no endpoint is ready, so {consequence}")));
    } else if let Some(first) = unready.first() {
        let message = format!("{} not ready, and not picked", subject(unready.len(), first));
        found.push(kinds::ENDPOINTS_UNREADY.finding(message));
    }
    found.extend(endpoints.iter().filter(|endpoint| is_gone(endpoint)).map(
        |EndpointStatus { address, .. }| {
            let message = format!("{address} is gone: connections are refused");
            kinds::ENDPOINTS_FAILING.finding(message).about([address.to_string()])
        },
    ));
    let is_unknown = |endpoint: &&EndpointStatus| {
        let EndpointStatus { waiting, running, kv_used, .. } = endpoint;
        let is_unknown = waiting.is_none() && running.is_none() && kv_used.is_none();
        let hangs = endpoint.finding.as_deref() == Some(kinds::ENDPOINT_HANGS.id);
        let is_late = endpoint.age_ms.is_some_and(|age| facts.late_scrape_ms.contains(&age.into()));
        endpoint.ready && is_unknown && !is_late && !is_gone(endpoint) && !hangs
    };
    let unknown: Vec<_> = endpoints.iter().filter(is_unknown).collect();
    if let Some(first) = unknown.first() {
        let subject = subject(unknown.len(), first);
        let message = format!("{subject} of unknown load: check /metrics");
        found.push(kinds::LOADS_UNKNOWN.finding(message));
    }
}

fn is_gone(endpoint: &EndpointStatus) -> bool {
    endpoint.ejected == Some(EjectionReason::Gone)
}

/// The subject and verb of a sentence about `count` endpoints.
fn subject(count: usize, first: &EndpointStatus) -> String {
    match count {
        1 => format!("{} is", first.address),
        _ => format!("{count} endpoints, {} among them, are", first.address),
    }
}

/// How many committed entries may be unapplied before that is reported: a few seconds' worth under
/// load.
const LAG_MAX: u64 = 100;

/// The most rejected peers that are listed.
const REJECTIONS_MAX: usize = 4;

fn find_in_cluster(status: &StatusReport, facts: &Facts, found: &mut Vec<Finding>) {
    let cluster = &status.cluster;
    if !facts.was_healthy {
        check_leader(cluster, found);
        check_replicas(cluster, facts, found);
    }
    // A replica that stores its Raft log in a temporary directory is still a member, so this
    // explains no other finding.
    let own = cluster.storage_error.clone().map(|message| kinds::RAFT_STORAGE.finding(message));
    found.extend(own.map(|own| {
        if cluster.role == Role::Outside {
            own
        } else {
            own.about([status.replica.clone()]).without_consequences()
        }
    }));
    found.extend(facts.storage_errors.iter().map(|(name, message)| {
        kinds::RAFT_STORAGE.finding(format!("replica {name} says: {message}")).about([name.clone()])
    }));
    if facts.is_state_machine_stopped {
        let message =
            "this replica cannot apply an entry of the Raft log; the process log says which";
        found.push(kinds::STATE_MACHINE_STOPPED.finding(message));
    }
    check_peers(cluster, facts, found);
    let digests: BTreeSet<_> =
        cluster.replicas.iter().filter_map(|replica| replica.digest.as_ref()).collect();
    if digests.len() > 1 {
        let message = "replicas have different indexes; the one that differs rejoins by itself";
        found.push(kinds::DIGESTS_DIFFER.finding(message));
    }
    let lag = cluster.committed.saturating_sub(cluster.applied);
    if lag > LAG_MAX {
        let message = format!("this replica's index is {lag} Raft log entries behind");
        found.push(kinds::LAGGING.finding(message));
    }
    found.extend(check_siblings(facts.siblings));
}

fn check_leader(cluster: &ClusterStatus, found: &mut Vec<Finding>) {
    let finding = match (&cluster.waiting_for, cluster.role, &cluster.leader) {
        (message, Role::Outside, _) => {
            let message =
                message.as_ref().map(|message| format!("; it {message}")).unwrap_or_default();
            kinds::NOT_IN_RAFT_GROUP.finding(format!(
                "this replica is not in a Raft group, and picks from its last index{message}"
            ))
        }
        (Some(message), _, _) => kinds::NO_LEADER
            .finding(format!("there is no leader; picks continue, and this replica {message}")),
        (None, _, None) => kinds::NO_LEADER.finding("there is no leader; picks continue"),
        (None, _, Some(_)) => return,
    };
    found.push(finding);
}

fn check_replicas(cluster: &ClusterStatus, facts: &Facts, found: &mut Vec<Finding>) {
    if facts.has_no_peers && cluster.declared > 1 {
        let declared = cluster.declared;
        return found.push(kinds::REPLICAS_MISSING.finding(format!(
            "this replica runs without --cluster-peers, on the data of a cluster of {declared}"
        )));
    }
    for ReplicaStatus { name, address, .. } in
        cluster.replicas.iter().filter(|replica| !replica.alive)
    {
        let dial_error =
            facts.unresponsive.iter().find(|(dialed, _)| Some(dialed) == address.as_ref());
        let why =
            dial_error.map(|(address, why)| format!(" at {address}: {why}")).unwrap_or_default();
        let message = if facts.responding.contains(name) {
            format!("replica {name} responds, but is not in this Raft group")
        } else {
            format!("replica {name} does not respond{why}")
        };
        found.push(kinds::REPLICA_UNRESPONSIVE.finding(message).about([name.clone()]));
    }
    let declared = usize::from(cluster.declared);
    let alive = |replica: &&ReplicaStatus| replica.alive;
    let live = cluster.replicas.iter().filter(alive).count().max(1);
    if live == 1 && declared > 2 && facts.responding.is_empty() {
        found.push(kinds::CUT_OFF.finding("this replica reaches none of the others"));
    }
    if live < declared {
        let message =
            format!("{live} of {declared} declared replicas are live members of the cluster");
        found.push(kinds::REPLICAS_MISSING.finding(message));
    }
    let voters: Vec<_> = cluster.replicas.iter().filter(|replica| replica.voter).collect();
    let voting = voters.iter().copied().filter(alive).count();
    let is_last_vote = voting < voters.len() && voting == voters.len() / 2 + 1;
    // Quorum recovery needs a majority of the declared replicas.
    let is_last_majority = declared > 2 && live < declared && live == declared / 2 + 1;
    if cluster.leader.is_some() && (is_last_vote || is_last_majority) {
        let message = "if one more replica fails, there may be no leader until one is back";
        found.push(kinds::QUORUM_AT_RISK.finding(message));
    }
}

fn check_peers(cluster: &ClusterStatus, facts: &Facts, found: &mut Vec<Finding>) {
    // The peer of an inbound connection is known only by its host, without a port.
    let has_host = |address: &str, peer: &str| {
        address.strip_prefix(peer).is_some_and(|port| port.is_empty() || port.starts_with(':'))
    };
    let name_at = |peer: &str| {
        let mut missing = cluster.replicas.iter().filter(|replica| !replica.alive);
        let replica =
            missing.find(|replica| replica.address.as_ref().is_some_and(|at| has_host(at, peer)));
        replica.map_or_else(|| format!("at {peer}"), |replica| replica.name.clone())
    };
    let is_live_member = |address: &str| {
        cluster
            .replicas
            .iter()
            .any(|replica| replica.alive && replica.address.as_deref() == Some(address))
    };
    // A peer that is a live member, or whose handshake was rejected, does respond.
    let responds = |address: &str| {
        is_live_member(address) || facts.rejections.iter().any(|(peer, _)| has_host(address, peer))
    };
    for (address, why) in
        facts.unresponsive.iter().filter(|(address, _)| !facts.was_healthy && !responds(address))
    {
        let message = format!("{address} in --cluster-peers leads to no other replica: {why}");
        found.push(kinds::ADDRESS_UNRESPONSIVE.finding(message).about([name_at(address)]));
    }
    // If a missing replica is among the rejected peers, the other entries are its connections from
    // other addresses. This replica also dials its own address.
    let is_replica =
        |peer: &str| cluster.replicas.iter().any(|replica| replica.name == name_at(peer));
    let has_replica = facts.rejections.iter().any(|(peer, _)| is_replica(peer));
    let mut rejected = BTreeMap::<_, BTreeSet<_>>::new();
    for (peer, why) in facts
        .rejections
        .iter()
        .filter(|(peer, _)| is_replica(peer) == has_replica && !is_live_member(peer))
    {
        rejected.entry(why).or_default().insert(name_at(peer));
    }
    let rejected = rejected.into_iter().map(|(why, names)| {
        let shown: Vec<_> = names.iter().take(REJECTIONS_MAX).map(String::as_str).collect();
        let message = format!("no link with the replica {}: {why}", shown.join(" and "));
        // A replica's address is known only once it has responded.
        let without_address =
            cluster.replicas.iter().filter(|replica| !replica.alive && replica.address.is_none());
        kinds::PEER_REJECTED
            .finding(message)
            .about(names.into_iter().chain(without_address.map(|replica| replica.name.clone())))
    });
    let ignored = facts.ignored.iter().map(|message| kinds::PEER_REJECTED.finding(message));
    found.extend(ignored.chain(rejected).take(REJECTIONS_MAX));
}

/// Reports the replicas whose configuration differs from the most common one.
fn check_configurations(digests: &BTreeMap<String, u64>) -> Option<Finding> {
    let count = |digest: &&u64| digests.values().filter(|other| other == digest).count();
    let majority = digests.values().max_by_key(count)?;
    let [differing, most] = [false, true].map(|is_majority| {
        let replicas = digests.iter().filter(|(_, digest)| (*digest == majority) == is_majority);
        replicas.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
    });
    let message = format!("the configuration of {differing} differs from that of {most}");
    (!differing.is_empty()).then(|| kinds::CONFIGURATIONS_DIFFER.finding(message))
}

/// Reports that a replica without peers has `siblings` running beside it.
fn check_siblings(siblings: usize) -> Option<Finding> {
    let situation = match siblings {
        0 => return None,
        1 => "another replica runs beside this one, and each has an index of its own".to_owned(),
        _ => format!("{siblings} replicas run beside this one, and each has an index of its own"),
    };
    Some(kinds::UNCLUSTERED.finding(format!(
        "{situation}; to share one, give them certificates and --cluster-peers kubernetes:9010, \
         as docs/kubernetes.md shows"
    )))
}

#[cfg(test)]
mod tests;
