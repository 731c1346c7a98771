//! Problems of the cluster: its replicas, and the log that they share.

use std::collections::{BTreeMap, BTreeSet};

use convoy_proto::admin::{ClusterStatus, ReplicaStatus, Role, StatusReport};

use super::{Facts, Problem, kinds};

/// Log entries that picks may lag behind before it counts as a problem: some seconds under load.
const LAG_MAX: u64 = 100;

/// Refusals shown. More of them hardly say more.
const REFUSALS_MAX: usize = 4;

pub(super) fn find(status: &StatusReport, facts: &Facts, found: &mut Vec<Problem>) {
    let cluster = &status.cluster;
    if !facts.was_whole {
        leader(cluster, found);
        replicas(cluster, facts, found);
    }
    // A replica that keeps its log elsewhere takes part, so that explains nothing about others.
    let own = cluster.log_trouble.clone().map(|what| kinds::LOG_MISPLACED.problem(what));
    found.extend(own.map(|own| {
        if cluster.role == Role::Outside {
            own
        } else {
            own.about([status.replica.clone()]).without_consequences()
        }
    }));
    found.extend(facts.log_troubles.iter().map(|(name, what)| {
        kinds::LOG_MISPLACED.problem(format!("replica {name} says: {what}")).about([name.clone()])
    }));
    if facts.is_stopped {
        let what =
            "this replica cannot apply an entry of the log; the log of the process says which";
        found.push(kinds::LOG_STOPPED.problem(what));
    }
    peers(cluster, facts, found);
    found.extend(configurations(&facts.configurations));
    let digests: BTreeSet<_> =
        cluster.replicas.iter().filter_map(|one| one.digest.as_ref()).collect();
    if 1 < digests.len() {
        let what = "replicas have different indexes; the one that differs rejoins by itself";
        found.push(kinds::DIGESTS_DIFFER.problem(what));
    }
    let lag = cluster.committed.saturating_sub(cluster.applied);
    if LAG_MAX < lag {
        let what = format!("picks of this replica are {lag} log entries behind");
        found.push(kinds::LAGGING.problem(what));
    }
    found.extend(alone(facts.siblings));
}

fn leader(cluster: &ClusterStatus, found: &mut Vec<Problem>) {
    let problem = match (&cluster.waiting_for, cluster.role, &cluster.leader) {
        (what, Role::Outside, _) => {
            let what = what.as_ref().map(|what| format!("; it {what}")).unwrap_or_default();
            kinds::OUTSIDE.problem(format!(
                "this replica takes part in no log, and picks from the index that it has{what}"
            ))
        }
        (Some(what), _, _) => kinds::NO_LEADER
            .problem(format!("there is no leader; picks continue, and this replica {what}")),
        (None, _, None) => kinds::NO_LEADER.problem("there is no leader; picks continue"),
        (None, _, Some(_)) => return,
    };
    found.push(problem);
}

fn replicas(cluster: &ClusterStatus, facts: &Facts, found: &mut Vec<Problem>) {
    for ReplicaStatus { name, address, .. } in cluster.replicas.iter().filter(|one| !one.alive) {
        let silent = facts.silent.iter().find(|(silent, _)| Some(silent) == address.as_ref());
        let why = silent.map(|(address, why)| format!(" at {address}: {why}")).unwrap_or_default();
        let what = format!("replica {name} does not respond{why}");
        found.push(kinds::REPLICA_SILENT.problem(what).about([name.clone()]));
    }
    let declared = usize::from(cluster.declared);
    let alive = |replica: &&ReplicaStatus| replica.alive;
    let there = cluster.replicas.iter().filter(alive).count().max(1);
    if there == 1 && 2 < declared {
        found.push(kinds::CUT_OFF.problem("this replica reaches none of the others"));
    }
    if there < declared {
        let what = format!("{there} of {declared} declared replicas take part in the cluster");
        found.push(kinds::REPLICAS_MISSING.problem(what));
    }
    let voters: Vec<_> = cluster.replicas.iter().filter(|replica| replica.voter).collect();
    let voting = voters.iter().copied().filter(alive).count();
    let is_last_vote = voting < voters.len() && voting == voters.len() / 2 + 1;
    // Fewer than a majority of the declared replicas do not form the cluster again.
    let is_last_majority = 2 < declared && there < declared && there == declared / 2 + 1;
    if cluster.leader.is_some() && (is_last_vote || is_last_majority) {
        let what = "if one more replica fails, there may be no leader until one is back";
        found.push(kinds::LAST_MAJORITY.problem(what));
    }
}

fn peers(cluster: &ClusterStatus, facts: &Facts, found: &mut Vec<Problem>) {
    // A replica that calls is known by its host alone.
    let is_of = |address: &str, peer: &str| {
        address.strip_prefix(peer).is_some_and(|port| port.is_empty() || port.starts_with(':'))
    };
    let name_at = |peer: &str| {
        let mut silent = cluster.replicas.iter().filter(|replica| !replica.alive);
        let replica = silent.find(|one| one.address.as_ref().is_some_and(|at| is_of(at, peer)));
        replica.map_or_else(|| format!("at {peer}"), |replica| replica.name.clone())
    };
    let takes_part = |address: &str| {
        cluster.replicas.iter().any(|one| one.alive && one.address.as_deref() == Some(address))
    };
    // What refuses, is refused or takes part is not silent.
    let answers = |address: &str| {
        takes_part(address) || facts.refusals.iter().any(|(peer, _)| is_of(address, peer))
    };
    for (address, why) in
        facts.silent.iter().filter(|(address, _)| !facts.was_whole && !answers(address))
    {
        let what = format!("{address} in --cluster-peers leads to no other replica: {why}");
        found.push(kinds::ADDRESS_SILENT.problem(what).about([name_at(address)]));
    }
    // Where a missing replica is among them, the rest are its calls from elsewhere. This replica calls itself, too.
    let is_replica = |peer: &str| cluster.replicas.iter().any(|one| one.name == name_at(peer));
    let has_replica = facts.refusals.iter().any(|(peer, _)| is_replica(peer));
    let mut refused = BTreeMap::<_, BTreeSet<_>>::new();
    for (peer, why) in facts
        .refusals
        .iter()
        .filter(|(peer, _)| is_replica(peer) == has_replica && !takes_part(peer))
    {
        refused.entry(why).or_default().insert(name_at(peer));
    }
    let refused = refused.into_iter().map(|(why, names)| {
        let shown: Vec<_> = names.iter().take(REFUSALS_MAX).map(String::as_str).collect();
        let what = format!("no link with the replica {}: {why}", shown.join(" and "));
        // The address of a replica is known only once it has answered.
        let unplaced = cluster.replicas.iter().filter(|one| !one.alive && one.address.is_none());
        kinds::REPLICA_REFUSED
            .problem(what)
            .about(names.into_iter().chain(unplaced.map(|one| one.name.clone())))
    });
    let ignored = facts.ignored.iter().map(|what| kinds::REPLICA_REFUSED.problem(what));
    found.extend(ignored.chain(refused).take(REFUSALS_MAX));
}

/// Names the replicas whose configuration is not that of most.
fn configurations(digests: &BTreeMap<String, u64>) -> Option<Problem> {
    let count = |digest: &&u64| digests.values().filter(|other| other == digest).count();
    let usual = digests.values().max_by_key(count)?;
    let [odd, most] = [false, true].map(|is_usual| {
        let replicas = digests.iter().filter(|(_, digest)| (*digest == usual) == is_usual);
        replicas.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
    });
    let what = format!("the configuration of {odd} differs from that of {most}");
    (!odd.is_empty()).then(|| kinds::CONFIGURATIONS_DIFFER.problem(what))
}

/// The problem of a replica without peers that has `siblings` beside it.
fn alone(siblings: usize) -> Option<Problem> {
    let beside = match siblings {
        0 => return None,
        1 => "another replica runs beside this one, and each has an index of its own".to_owned(),
        _ => format!("{siblings} replicas run beside this one, and each has an index of its own"),
    };
    Some(kinds::ALONE.problem(format!(
        "{beside}; to share one, give them certificates and --cluster-peers kubernetes:9010, as docs/kubernetes.md shows"
    )))
}
