//! The text of `eppctl status`: problems first, then replicas and endpoints. A finding is a problem
//! that a replica has diagnosed, `members` are the replicas' reports about themselves, and a digest
//! is a hash of the Raft state machine. Actors are a replica's supervised background tasks, and a
//! bypassed request was sent to another endpoint than the picked one. `convoy_proto::admin`
//! documents all fields.

use std::collections::BTreeMap;

use convoy_proto::admin::{
    EndpointStatus, FindingStatus, LimitStatus, MemberStatus, PoolStatus, Role, StatusReport,
    TrafficStats,
};

use super::{
    table::{TextTable, duration, line, or_dash, percent, size},
    working_sets,
};

/// Limit on the endpoints shown. Those with problems come first, then the busiest.
const ENDPOINTS_SHOWN: usize = 20;

pub(super) fn to_text(status: &StatusReport, width: Option<usize>) -> String {
    let mut text = String::new();
    problems(status, &mut text);
    problems_of_others(status, &mut text);
    if !text.is_empty() {
        text.push('\n');
    }
    text.push_str(&summary(status));
    for what in &status.blind_spots {
        line(&mut text, &format!("not monitored: {what}"));
    }
    if status.cluster.role != Role::Alone {
        text.push('\n');
        replicas(status).write(&mut text, width);
    }
    if let Some(served) = &status.pools {
        text.push('\n');
        pools(served).write(&mut text, width);
        line(&mut text, "--pool NAME shows the endpoints of one");
    } else if !status.endpoints.is_empty() {
        text.push('\n');
        endpoints(status, &mut text, width);
    }
    if !status.limits.is_empty() {
        text.push('\n');
        limits(&status.limits).write(&mut text, width);
    }
    text
}

/// Writes each problem with its impact and the next step. Older pickers report only a summary.
fn problems(status: &StatusReport, text: &mut String) {
    for FindingStatus { what, effect, next, consequences, .. } in &status.findings {
        line(text, &format!("! {what}"));
        line(text, &format!("    impact: {effect}"));
        line(text, &format!("    next: {next}"));
        for what in consequences {
            line(text, &format!("    also: {what}"));
        }
    }
    if status.findings.is_empty() {
        for what in &status.finding_summaries {
            line(text, &format!("! {what}"));
        }
    }
}

fn pools(pools: &[PoolStatus]) -> TextTable {
    let heading = [
        "POOL",
        "SERVICE",
        "READY",
        "WORKING SET",
        "WAITING",
        "HELD",
        "REQUESTS",
        "ERRORS",
        "TTFT",
        "CONFIGURATION",
    ];
    let mut table = TextTable::new(&heading);
    for pool in pools {
        table.row([
            pool.name.clone(),
            pool.service.clone(),
            format!("{} of {}", pool.endpoints_ready, pool.endpoints),
            or_dash(pool.working_set.fill.map(percent)),
            pool.waiting.to_string(),
            pool.working_set.held.requests.to_string(),
            pool.traffic.requests.to_string(),
            pool.traffic.errors.to_string(),
            or_dash(pool.traffic.ttft_ms.map(duration)),
            pool.configuration.clone(),
        ]);
    }
    table
}

fn limits(limits: &[LimitStatus]) -> TextTable {
    let mut table = TextTable::new(&["LIMIT", "USED", "MAX", "FLAG", "WHEN EXCEEDED"]);
    for LimitStatus { name, used, max, flag, beyond } in limits {
        let (name, unit): (_, fn(u64) -> String) = match name.strip_suffix(" bytes") {
            Some(name) => (name, size),
            None => (name, |count| count.to_string()),
        };
        let flag = flag.as_ref().map(|flag| format!("--{flag}"));
        table.row([
            name.to_owned(),
            unit(*used),
            or_dash(max.map(unit)),
            flag.unwrap_or_default(),
            beyond.clone(),
        ]);
    }
    table
}

fn summary(status: &StatusReport) -> String {
    let StatusReport { replica, version, pool, uptime_s, cluster, index, .. } = status;
    let mut text = String::new();
    let role = match (cluster.role, &cluster.leader) {
        (Role::Alone, _) => "alone".to_owned(),
        (Role::Leader, _) => "the Raft leader".to_owned(),
        (Role::Follower, Some(leader)) => format!("a Raft follower of {leader}"),
        (Role::Learner, Some(leader)) => format!("a Raft learner of {leader}"),
        (Role::Follower | Role::Learner, None) => "without a Raft leader".to_owned(),
        (Role::Outside, _) => "not in a Raft group".to_owned(),
    };
    let ready = if status.ready { "ready" } else { "not ready" };
    let up = duration(uptime_s.saturating_mul(1000));
    let pool = if pool.is_empty() { String::new() } else { format!(", pool {pool}") };
    line(&mut text, &format!("{replica} is {role} and {ready}{pool}, version {version}, up {up}"));
    if let Some(generation) = &cluster.generation {
        let (committed, applied, term) = (cluster.committed, cluster.applied, cluster.term);
        let digest = or_dash(cluster.digest.as_ref());
        let log = format!("{applied} of {committed} entries applied, digest {digest}");
        line(&mut text, &format!("Raft generation {generation}, term {term}: {log}"));
    }
    let (blocks, bytes) = (index.blocks, size(index.bytes));
    let copies = index.memberships;
    let index = format!("prefix index: {blocks} blocks, {copies} (block, endpoint) pairs, {bytes}");
    line(&mut text, &index);
    if let Some(queue) = &status.queue {
        let waiting: u64 = queue.priorities.iter().map(|priority| priority.requests).sum();
        let oldest = queue.priorities.iter().map(|priority| priority.oldest_ms).max();
        let oldest = oldest.map(|oldest| format!(", the oldest for {}", duration(oldest)));
        let (oldest, saturation) = (oldest.unwrap_or_default(), percent(queue.saturation));
        let queue =
            format!("queue: {waiting} requests waiting{oldest}; pool saturation {saturation}");
        line(&mut text, &queue);
    }
    if let Some(working_set) = &status.working_set {
        working_sets::write_summary(working_set, &mut text);
    }
    let restarted = status.actors.iter().filter(|actor| actor.restarts > 0);
    let restarted: Vec<_> =
        restarted.map(|actor| format!("{} {}x", actor.name, actor.restarts)).collect();
    let restarted = if restarted.is_empty() { "none".to_owned() } else { restarted.join(", ") };
    let actors = status.actors.len();
    line(&mut text, &format!("actors: {actors}; restarted: {restarted}"));
    text
}

/// One row per replica, which combines the queried replica's view of it with its own report. An
/// asterisk marks values that differ from the majority.
fn replicas(status: &StatusReport) -> TextTable {
    let digest = status.cluster.compared.map(|entry| format!("DIGEST AT {entry}"));
    let digest = digest.as_deref().unwrap_or("DIGEST");
    let heading = ["REPLICA", "ROLE", "STATE", "VERSION", "ENDPOINTS", "REQUESTS", "MEMORY"];
    let heading = heading.into_iter().chain(["PROBLEMS", "LAST ENTRY", digest, "ADDRESS"]);
    let mut table = TextTable::new(&heading.collect::<Vec<_>>());
    let member = |name: &str| status.members.iter().find(|member| member.replica == name);
    let version = |member: &MemberStatus| member.version.clone();
    let endpoints =
        |member: &MemberStatus| format!("{}/{}", member.endpoints_ready, member.endpoints);
    let common_version = most_common(status.members.iter().map(version));
    let common_endpoints = most_common(status.members.iter().map(endpoints));
    let digests = status.cluster.replicas.iter().filter_map(|replica| replica.digest.clone());
    let common_digest = most_common(digests);
    for replica in &status.cluster.replicas {
        let role = match (status.cluster.leader.as_ref() == Some(&replica.name), replica.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let member = member(&replica.name);
        table.row([
            replica.name.clone(),
            role.to_owned(),
            if replica.alive { "alive" } else { "unreachable*" }.to_owned(),
            marked(member.map(version), common_version.as_ref()),
            marked(member.map(endpoints), common_endpoints.as_ref()),
            or_dash(member.map(|member| member.requests)),
            or_dash(member.map(|member| size(member.memory_bytes))),
            or_dash(member.map(|member| member.finding_summaries.len())),
            or_dash(replica.last),
            marked(replica.digest.clone(), common_digest.as_ref()),
            or_dash(replica.address.as_ref()),
        ]);
    }
    table
}

fn most_common(values: impl Iterator<Item = String>) -> Option<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(value, _)| value)
}

/// The value, with an asterisk if it differs from the most common one.
fn marked(value: Option<String>, most_common: Option<&String>) -> String {
    let star = if value.is_some() && value.as_ref() != most_common { "*" } else { "" };
    or_dash(value) + star
}

/// Writes the problems that only other replicas report.
fn problems_of_others(status: &StatusReport, text: &mut String) {
    for MemberStatus { replica, finding_summaries, kinds, .. } in &status.members {
        for (position, what) in finding_summaries.iter().enumerate() {
            let is_same = |own: &FindingStatus| {
                kinds.get(position) == Some(&own.kind) || own.consequences.contains(what)
            };
            if !status.finding_summaries.contains(what) && !status.findings.iter().any(is_same) {
                line(text, &format!("! {replica} reports: {what}"));
            }
        }
    }
}

fn endpoints(status: &StatusReport, text: &mut String, width: Option<usize>) {
    let heading = [
        "ENDPOINT",
        "NAME",
        "READY",
        "WAITING",
        "RUNNING",
        "KV",
        "WORKING SET",
        "IN FLIGHT",
        "AGE",
        "SCRAPED BY",
    ];
    let mut table = TextTable::new(&heading);
    let mut shown: Vec<&EndpointStatus> = status.endpoints.iter().collect();
    if shown.len() > ENDPOINTS_SHOWN {
        shown.sort_by_key(|endpoint| {
            let requests = endpoint.waiting.unwrap_or(0) + endpoint.running.unwrap_or(0);
            let has_problem = endpoint.finding.is_some()
                || endpoint.ejected.is_some()
                || endpoint.avoided.is_some();
            std::cmp::Reverse((has_problem, requests.max(endpoint.in_flight)))
        });
        shown.truncate(ENDPOINTS_SHOWN);
    }
    for endpoint in &shown {
        table.row([
            endpoint.address.to_string(),
            endpoint.name.clone(),
            match (endpoint.ready, endpoint.ejected) {
                (false, _) => "no",
                (true, None) => "yes",
                (true, Some(reason)) => reason.name(),
            }
            .to_owned(),
            or_dash(endpoint.waiting),
            or_dash(endpoint.running),
            or_dash(endpoint.kv_used.map(percent)),
            or_dash(working_set_fill(endpoint).map(percent)),
            endpoint.in_flight.to_string(),
            or_dash(endpoint.age_ms.map(duration)),
            or_dash(endpoint.owner.as_ref()),
        ]);
    }
    table.write(text, width);
    if status.traffic.requests > 0 {
        text.push('\n');
        traffic(&status.traffic, &shown).write(text, width);
    }
    for endpoint in &shown {
        if let Some(why) = &endpoint.avoided {
            line(text, &format!("{} is avoided: it {why}", endpoint.address));
        }
    }
    let rest = status.endpoints.len() - shown.len();
    if rest > 0 {
        line(text, &format!("and {rest} less busy ones; --output json lists all"));
    }
}

#[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
fn working_set_fill(endpoint: &EndpointStatus) -> Option<f64> {
    Some(endpoint.working_set_tokens as f64 / endpoint.capacity_tokens? as f64)
}

/// Recent request statistics for the pool and for each of `endpoints`.
fn traffic(pool: &TrafficStats, endpoints: &[&EndpointStatus]) -> TextTable {
    let mut table = TextTable::new(&[
        "LAST 20 S",
        "REQUESTS",
        "ERRORS",
        "BYPASSED",
        "TTFT",
        "TOKENS/S",
        "CACHED",
        "PROBLEM",
    ]);
    let each = endpoints.iter().map(|endpoint| {
        (endpoint.address.to_string(), &endpoint.traffic, endpoint.finding.clone())
    });
    for (name, stats, problem) in [("the pool".to_owned(), pool, None)].into_iter().chain(each) {
        table.row([
            name,
            stats.requests.to_string(),
            stats.errors.to_string(),
            stats.bypassed.to_string(),
            or_dash(stats.ttft_ms.map(|ms| format!("{ms}ms"))),
            or_dash(stats.tokens_per_s.map(f64::round)),
            or_dash(stats.cached.map(percent)),
            problem.unwrap_or_default(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_comes_first_and_is_not_repeated_for_other_replicas() {
        let problem =
            FindingStatus { kind: "slow".into(), what: "x takes 7 s".into(), ..<_>::default() };
        let other = MemberStatus {
            replica: "b".into(),
            finding_summaries: vec!["x takes 8 s".into(), "it lags".into()],
            kinds: vec!["slow".into(), "lagging".into()],
            ..<_>::default()
        };
        let status =
            StatusReport { findings: vec![problem], members: vec![other], ..<_>::default() };
        let text = to_text(&status, None);
        assert!(text.starts_with("! x takes 7 s\n") && !text.contains("8 s"), "{text}");
        assert!(text.contains("! b reports: it lags"), "{text}");
    }

    #[test]
    fn values_that_differ_from_the_majority_are_marked() {
        let versions = ["0.2.0", "0.1.0", "0.2.0"].map(str::to_owned);
        let most = most_common(versions.clone().into_iter());
        let shown = versions.map(|version| marked(Some(version), most.as_ref()));
        assert_eq!(shown, ["0.2.0", "0.1.0*", "0.2.0"]);
        assert_eq!(marked(None, most.as_ref()), "-");
    }
}
