//! Provokes each kind of finding, checks its message, and keeps `docs/diagnostics.md` up to date. A
//! finding is one problem that an operator should know about, derived from a status report and
//! further inputs (`Facts`). "Declared" replicas are those that the cluster is configured to have.

use std::{collections::BTreeSet, env, fmt::Write as _, fs};

use convoy_proto::admin::{
    ActorStatus, ClusterStatus, EjectionReason, EndpointStatus, LimitStatus, ReplicaStatus, Role,
    StatusReport,
};

use super::{Facts, FindingKind, find_all, group_by_cause, kinds};
use convoy_discovery::WatchProblem;

fn endpoint(number: u8) -> EndpointStatus {
    EndpointStatus {
        address: std::net::SocketAddr::from(([10, 0, 0, number], 80)),
        name: String::new(),
        ready: true,
        owner: None,
        age_ms: Some(1),
        waiting: Some(0),
        running: Some(0),
        kv_used: Some(0.0),
        working_set_tokens: 0,
        capacity_tokens: None,
        in_flight: 0,
        ejected: None,
        avoided: None,
        failures: 0,
        traffic: <_>::default(),
        finding: None,
    }
}

fn voter(name: &str, alive: bool, digest: &str) -> ReplicaStatus {
    ReplicaStatus {
        name: name.to_owned(),
        address: None,
        id: None,
        voter: true,
        alive,
        last: None,
        digest: Some(digest.to_owned()),
    }
}

fn healthy() -> StatusReport {
    let cluster =
        ClusterStatus { leader: Some("a".to_owned()), declared: 1, ..ClusterStatus::default() };
    let limit = LimitStatus {
        name: "open requests".to_owned(),
        used: 1,
        max: Some(8),
        flag: Some("streams-max".to_owned()),
        beyond: String::new(),
    };
    StatusReport {
        replica: "a".to_owned(),
        ready: true,
        limits: vec![limit],
        cluster,
        endpoints: [1, 2, 3].map(endpoint).into(),
        actors: vec![ActorStatus { name: "book".to_owned(), restarts: 0 }],
        ..StatusReport::default()
    }
}

/// A change to a healthy status, and the kind and message of the finding that it causes.
type TestCase = (fn(&mut StatusReport, &mut Facts), &'static FindingKind, &'static str);

fn lose_load(endpoint: &mut EndpointStatus) {
    (endpoint.waiting, endpoint.running, endpoint.kv_used) = (None, None, None);
}

fn with_replicas(status: &mut StatusReport, declared: u16, replicas: &[ReplicaStatus]) {
    status.cluster.declared = declared;
    status.cluster.replicas = replicas.to_vec();
}

const POOL: [TestCase; 15] = [
    (
        |s, _| s.ready = false,
        &kinds::NOT_READY,
        "this replica is not ready: it is starting or stopping",
    ),
    (
        |s, _| s.endpoints.clear(),
        &kinds::POOL_EMPTY,
        "the pool has no endpoints, so every request is rejected",
    ),
    (
        |s, _| s.endpoints.iter_mut().for_each(|endpoint| endpoint.ready = false),
        &kinds::NONE_READY,
        "no endpoint is ready, so every request is rejected",
    ),
    (
        |s, _| s.limits[0].used = 8,
        &kinds::LIMIT_REACHED,
        "open requests are at their limit of 8, which --streams-max sets",
    ),
    (
        |s, _| s.list_rejected = true,
        &kinds::LIST_REJECTED,
        "the list of endpoints is invalid; the last valid one stays in effect, and the log says why",
    ),
    (
        |_, facts| facts.failing_watches.push(("pods".to_owned(), WatchProblem::Failing)),
        &kinds::WATCH_FAILING,
        "watching pods at the API server fails",
    ),
    (
        |_, facts| {
            let resource = "inferenceobjectives.llm-d.ai".to_owned();
            facts.failing_watches.push((resource, WatchProblem::Denied));
        },
        &kinds::PERMISSION_MISSING,
        "the service account may not get, list and watch inferenceobjectives.llm-d.ai",
    ),
    (
        |s, _| s.endpoints[1].ready = false,
        &kinds::ENDPOINTS_UNREADY,
        "10.0.0.2:80 is not ready, and not picked",
    ),
    (
        |s, _| {
            s.endpoints[1].ejected = Some(EjectionReason::Gone);
            lose_load(&mut s.endpoints[1]);
        },
        &kinds::ENDPOINTS_FAILING,
        "10.0.0.2:80 is gone: connections are refused",
    ),
    (
        |s, _| s.endpoints.iter_mut().skip(1).for_each(lose_load),
        &kinds::LOADS_UNKNOWN,
        "2 endpoints, 10.0.0.2:80 among them, are of unknown load: check /metrics",
    ),
    (
        |_, facts| facts.scrapes_max = Some(43),
        &kinds::SCRAPES_THROTTLED,
        "scrapes share 43 connections: the limit on open files is too low",
    ),
    (
        |_, facts| facts.objectives.push(("chat".to_owned(), "urgent".to_owned())),
        &kinds::OBJECTIVE_UNKNOWN,
        "modelObjectives gives chat the objective urgent, which does not exist",
    ),
    (
        |_, facts| facts.unreachable = Some("there are no pools".into()),
        &kinds::POOL_UNREACHABLE,
        "there are no pools",
    ),
    (
        |_, facts| facts.configuration_error = Some("epp.yaml is empty".into()),
        &kinds::CONFIGURATION_REJECTED,
        "the configuration is rejected: epp.yaml is empty",
    ),
    (
        |_, facts| facts.merged = 7,
        &kinds::SERIES_MERGED,
        "metrics count 7 combinations of model and tenant as \"other\"",
    ),
];

const CLUSTER: [TestCase; 16] = [
    (
        |s, facts| (s.cluster.declared, facts.has_no_peers) = (3, true),
        &kinds::REPLICAS_MISSING,
        "this replica runs without --cluster-peers, on the data of a cluster of 3",
    ),
    (|s, _| s.cluster.declared = 3, &kinds::CUT_OFF, "this replica reaches none of the others"),
    (
        |_, facts| {
            facts.configurations = [("a".into(), 1), ("b".into(), 2), ("c".into(), 1)].into();
        },
        &kinds::CONFIGURATIONS_DIFFER,
        "the configuration of b differs from that of a, c",
    ),
    (
        |s, _| s.cluster.role = Role::Outside,
        &kinds::NOT_IN_RAFT_GROUP,
        "this replica is not in a Raft group, and picks from its last index",
    ),
    (
        |s, _| s.cluster.waiting_for = Some("waits for b".to_owned()),
        &kinds::NO_LEADER,
        "there is no leader; picks continue, and this replica waits for b",
    ),
    (
        |s, _| s.cluster.storage_error = Some("the log cannot be kept: no space".to_owned()),
        &kinds::RAFT_STORAGE,
        "the log cannot be kept: no space",
    ),
    (
        |_, facts| facts.is_state_machine_stopped = true,
        &kinds::STATE_MACHINE_STOPPED,
        "this replica cannot apply an entry of the Raft log; the process log says which",
    ),
    (
        |s, _| with_replicas(s, 1, &[voter("b", true, "0"), voter("c", false, "0")]),
        &kinds::REPLICA_UNRESPONSIVE,
        "replica c does not respond",
    ),
    (
        |s, _| with_replicas(s, 4, &[voter("a", true, "0"), voter("b", true, "0")]),
        &kinds::REPLICAS_MISSING,
        "2 of 4 declared replicas are live members of the cluster",
    ),
    (
        |_, facts| {
            facts.unresponsive.push(("b:9010".to_owned(), "no process listens there".to_owned()));
        },
        &kinds::ADDRESS_UNRESPONSIVE,
        "b:9010 in --cluster-peers leads to no other replica: no process listens there",
    ),
    (
        |_, facts| facts.rejections.push(("10.0.0.9".to_owned(), "it serves pool x".to_owned())),
        &kinds::PEER_REJECTED,
        "no link with the replica at 10.0.0.9: it serves pool x",
    ),
    (
        |s, _| with_replicas(s, 3, &[voter("a", true, "0"), voter("b", true, "0")]),
        &kinds::QUORUM_AT_RISK,
        "if one more replica fails, there may be no leader until one is back",
    ),
    (
        |s, _| with_replicas(s, 2, &[voter("b", true, "0"), voter("c", true, "1")]),
        &kinds::DIGESTS_DIFFER,
        "replicas have different indexes; the one that differs rejoins by itself",
    ),
    (
        |s, _| s.cluster.committed = 101,
        &kinds::LAGGING,
        "this replica's index is 101 Raft log entries behind",
    ),
    (
        |_, facts| facts.siblings = 2,
        &kinds::UNCLUSTERED,
        "2 replicas run beside this one, and each has an index of its own; to share one, give them certificates and \
         --cluster-peers kubernetes:9010, as docs/kubernetes.md shows",
    ),
    (
        |s, _| s.actors[0].restarts = 1,
        &kinds::ACTOR_RESTARTED,
        "book failed and was restarted (1x); the log says why",
    ),
];

#[test]
fn each_finding_has_its_kind_and_message() {
    for (change, kind, message) in POOL.into_iter().chain(CLUSTER) {
        let (mut status, mut facts) = (healthy(), Facts::default());
        change(&mut status, &mut facts);
        let found = find_all(&status, &facts);
        let is_found =
            found.iter().any(|finding| finding.kind == kind && finding.message == message);
        assert!(is_found, "{}: {found:?}", kind.id);
    }
}

#[test]
fn every_kind_of_finding_is_provoked() {
    let provoked: BTreeSet<_> =
        POOL.into_iter().chain(CLUSTER).map(|(_, kind, _)| kind.id).collect();
    let traffic_findings =
        concat!(include_str!("../outliers/tests.rs"), include_str!("../overload/tests.rs"));
    for FindingKind { id, .. } in kinds::ALL {
        assert!(provoked.contains(id) || traffic_findings.contains(&format!("\"{id}")), "{id}");
    }
}

#[test]
fn a_healthy_replica_has_no_findings() {
    assert_eq!(find_all(&healthy(), &Facts::default()), []);
}

#[test]
fn an_endpoint_that_is_gone_is_not_also_of_unknown_load() {
    let mut status = healthy();
    lose_load(&mut status.endpoints[1]);
    status.endpoints[1].ejected = Some(EjectionReason::Gone);
    let found = find_all(&status, &Facts::default());
    assert_eq!(
        found.iter().map(|finding| finding.kind).collect::<Vec<_>>(),
        [&kinds::ENDPOINTS_FAILING]
    );
}

#[test]
fn two_of_three_declared_replicas_are_reported_from_the_start() {
    let mut status = healthy();
    with_replicas(&mut status, 3, &[voter("a", true, "0"), voter("b", true, "0")]);
    let why = "its certificate has expired".to_owned();
    let facts = Facts { unresponsive: vec![("c:9010".to_owned(), why)], ..Facts::default() };
    let found: Vec<_> = find_all(&status, &facts).into_iter().map(|found| found.message).collect();
    let expected = [
        "c:9010 in --cluster-peers leads to no other replica: its certificate has expired",
        "2 of 3 declared replicas are live members of the cluster",
        "if one more replica fails, there may be no leader until one is back",
    ];
    assert_eq!(found, expected);
}

#[test]
fn replicas_that_respond_from_another_raft_group_are_not_a_network_partition() {
    let mut status = healthy();
    let members = [voter("a", true, "0"), voter("b", false, "0"), voter("c", false, "0")];
    with_replicas(&mut status, 3, &members);
    let facts = Facts { responding: vec!["b".to_owned(), "c".to_owned()], ..Facts::default() };
    let found = find_all(&status, &facts);
    assert!(found.iter().all(|found| found.kind != &kinds::CUT_OFF));
    assert!(
        found.iter().any(|found| found.message.starts_with("replica b responds, but is not in"))
    );
}

#[test]
fn a_peer_that_rejects_the_handshake_is_not_reported_as_unresponsive() {
    let why = "it serves pool x".to_owned();
    let facts = Facts {
        unresponsive: vec![("10.0.0.9:9010".to_owned(), why.clone())],
        rejections: vec![("10.0.0.9".to_owned(), why)],
        ..Facts::default()
    };
    let found: Vec<_> = find_all(&healthy(), &facts).into_iter().map(|found| found.kind).collect();
    assert_eq!(found, [&kinds::PEER_REJECTED]);
}

#[test]
fn the_most_urgent_finding_comes_first() {
    let mut status = healthy();
    status.actors[0].restarts = 1;
    status.endpoints.clear();
    let found = find_all(&status, &Facts::default());
    assert_eq!(found[0].kind, &kinds::POOL_EMPTY);
}

/// The grouped findings when replica c does not respond, each with its number of consequences.
fn findings_without_replica_c(mut facts: Facts) -> Vec<(String, usize)> {
    let mut status = healthy();
    let gone = ReplicaStatus { address: Some("c:9010".into()), ..voter("c", false, "0") };
    with_replicas(&mut status, 3, &[voter("a", true, "0"), voter("b", true, "0"), gone]);
    facts.unresponsive.push(("c:9010".into(), "no response".into()));
    let found = group_by_cause(find_all(&status, &facts), false).into_iter();
    found.map(|entry| (entry.what, entry.consequences.len())).collect()
}

#[test]
fn a_missing_replica_is_one_entry_that_names_the_cause() {
    assert_eq!(
        findings_without_replica_c(Facts::default()),
        [("replica c does not respond at c:9010: no response".into(), 3)]
    );
    let rejections = ["c", "c:9010"].map(|peer| (peer.into(), "expired".into())).into();
    assert_eq!(
        findings_without_replica_c(Facts { rejections, ..Facts::default() }),
        [("no link with the replica c: expired".into(), 3)]
    );
    let storage_errors = vec![("c".into(), "no space".into())];
    assert_eq!(
        findings_without_replica_c(Facts { storage_errors, ..Facts::default() }),
        [("replica c says: no space".into(), 4)]
    );
}

#[test]
fn a_replica_that_just_went_missing_is_not_reported_yet() {
    assert_eq!(findings_without_replica_c(Facts { was_healthy: true, ..Facts::default() }), []);
}

#[test]
fn a_late_scrape_is_not_reported_yet() {
    let mut status = healthy();
    lose_load(&mut status.endpoints[1]);
    assert_eq!(find_all(&status, &Facts { late_scrape_ms: 1..4, ..Facts::default() }), []);
}

#[test]
fn a_replica_rejected_since_its_start_gets_a_single_entry() {
    let mut status = healthy();
    with_replicas(&mut status, 3, &[voter("a", true, "0"), voter("b", false, "0")]);
    let facts = Facts { rejections: vec![("b:9010".into(), "expired".into())], ..Facts::default() };
    assert_eq!(group_by_cause(find_all(&status, &facts), false).len(), 1);
}

#[test]
fn a_finding_about_one_replica_does_not_hide_one_about_another() {
    let storage_errors = vec![("b".into(), "no space".into())];
    assert_eq!(findings_without_replica_c(Facts { storage_errors, ..Facts::default() }).len(), 2);
}

#[test]
fn fixes_mention_kubectl_only_in_kubernetes() {
    for kind in kinds::ALL {
        let next =
            |in_kubernetes| group_by_cause(vec![kind.finding("")], in_kubernetes).remove(0).next;
        assert!(!next(false).contains("kubectl") && next(true) == kind.fix, "{}", kind.id);
    }
}

/// The text that precedes the generated table in the document.
const MARK: &str = "cargo test -p convoy-diagnostics --lib problems_are_documented -->\n\n";

#[test]
fn problems_are_documented() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/diagnostics.md");
    let document = fs::read_to_string(path).unwrap();
    let (above, found) = document.split_once(MARK).expect("the mark before the table");
    let mut table = "| kind | symptom | effect on requests | fix |\n|---|---|---|---|\n".to_owned();
    for FindingKind { id, symptom, effect, fix } in kinds::ALL {
        writeln!(table, "| `{id}` | {symptom} | {effect} | {} |", fix.replace('|', "\\|")).unwrap();
    }
    if env::var_os("CONVOY_WRITE").is_some() {
        fs::write(path, format!("{above}{MARK}{table}")).unwrap();
    } else {
        assert!(found == table, "{path} is out of date; it says how to regenerate it");
    }
}
