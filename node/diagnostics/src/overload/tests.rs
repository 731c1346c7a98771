//! Feeds the overload detector with rounds of a pool of four servers.

use convoy_picking::working_set_admission::HeldSummary;

use super::*;
use crate::findings::{Facts, find_in_pool, group_by_cause};

const AGENTS: WorkingSetModel = WorkingSetModel { reuse: 0.9, ..WorkingSetModel::PRIOR };
const THRASHING_AGENTS: WorkingSetModel = WorkingSetModel { is_thrashing: true, ..AGENTS };
const CHATS: WorkingSetModel = WorkingSetModel::PRIOR;

fn demand(servers: f64, held_requests: u64) -> PoolDemand {
    let held = HeldSummary { requests: held_requests, ..HeldSummary::default() };
    PoolDemand { servers, ready_servers: 4, held, ..PoolDemand::default() }
}

/// The findings once a condition has lasted long enough to be reported.
fn sustained(model: &WorkingSetModel, demand: &PoolDemand, has_admission: bool) -> Vec<Finding> {
    let mut detector = OverloadDetector::default();
    for _ in 1..ONSET_ROUNDS {
        assert_eq!(detector.evaluate(model, demand, has_admission), []);
    }
    detector.evaluate(model, demand, has_admission)
}

fn ids(findings: &[Finding]) -> Vec<&'static str> {
    findings.iter().map(|finding| finding.kind.id).collect()
}

/// A `!` for each round in which the pool is reported, given the demand in servers.
fn timeline(demands: &[f64]) -> String {
    let mut detector = OverloadDetector::default();
    let mut is_silent = |servers| detector.evaluate(&AGENTS, &demand(servers, 0), true).is_empty();
    demands.iter().map(|&servers| if is_silent(servers) { '.' } else { '!' }).collect()
}

#[test]
fn the_missing_servers_are_those_that_bring_demand_to_the_target() {
    for (servers, held, expected) in [
        (6.0, 9, "5 more servers; demand is 150% of the KV caches, and 9 requests are held"),
        (4.4, 0, "3 more servers; demand is 110% of the KV caches"),
        (2.0, 1, "1 more server; demand is 50% of the KV caches, and 1 request is held"),
    ] {
        let expected = kinds::OVERLOADED.finding(format!("overloaded: needs about {expected}"));
        assert_eq!(sustained(&AGENTS, &demand(servers, held), true), [expected]);
    }
}

#[test]
fn agents_that_fit_and_chats_are_not_reported() {
    for has_admission in [false, true] {
        assert_eq!(sustained(&AGENTS, &demand(3.9, 0), has_admission), []);
        assert_eq!(sustained(&CHATS, &demand(4.1, 0), has_admission), []);
    }
}

#[test]
fn a_pool_without_ready_servers_is_not_called_overloaded() {
    assert_eq!(sustained(&AGENTS, &PoolDemand { ready_servers: 0, ..demand(2.0, 3) }, true), []);
}

#[test]
fn a_burst_is_not_reported() {
    assert_eq!(timeline(&[5.0, 5.0, 3.0, 3.0, 3.0, 3.0, 3.0, 5.0, 5.0]), ".........");
}

#[test]
fn demand_that_hovers_around_the_capacity_is_reported_without_a_gap() {
    let demands = [4.1, 3.9, 4.1, 3.9, 4.1, 3.9, 3.9, 3.9, 3.9, 3.9, 3.9, 3.0, 4.1];
    assert_eq!(timeline(&demands), "....!!!!!!!!!");
}

#[test]
fn the_finding_ends_once_demand_has_stayed_low() {
    assert_eq!(timeline(&[5.0, 5.0, 5.0, 3.0, 3.0, 3.0, 3.0, 3.0, 3.9]), "..!!!!!..");
}

#[test]
fn a_pool_that_is_recovering_is_reported_with_its_current_demand() {
    let mut detector = OverloadDetector::default();
    let [.., last] =
        [6.0, 6.0, 6.0, 1.0].map(|it| detector.evaluate(&AGENTS, &demand(it, 0), true));
    let expected = "was overloaded seconds ago; demand is now 25% of the KV caches";
    assert_eq!(last, [kinds::OVERLOADED.finding(expected)]);
}

#[test]
fn the_plugin_is_recommended_only_where_it_is_missing() {
    assert_eq!(
        ids(&sustained(&THRASHING_AGENTS, &demand(6.0, 0), false)),
        ["thrashing", "overloaded"]
    );
    assert_eq!(ids(&sustained(&THRASHING_AGENTS, &demand(6.0, 0), true)), ["overloaded"]);
}

#[test]
fn overload_and_its_symptoms_are_one_entry() {
    for (has_admission, cause, consequences) in [(true, "overloaded", 3), (false, "thrashing", 4)] {
        let full = |name: &str| kinds::CACHE_FULL.finding(name).about([name.to_owned()]);
        let mut traffic_findings = vec![full("a"), full("b"), kinds::ERRORS_RISEN.finding("")];
        traffic_findings.extend(sustained(&THRASHING_AGENTS, &demand(6.0, 0), has_admission));
        let facts = Facts { traffic_findings, covers_all_pools: true, ..Facts::default() };
        let entries = group_by_cause(find_in_pool(&[], false, &facts), false);
        let entries: Vec<_> = entries.iter().map(|it| (&*it.kind, it.consequences.len())).collect();
        assert_eq!(entries, [(cause, consequences)]);
    }
}

#[test]
fn the_target_is_that_of_the_recipe() {
    let recipe = include_str!("../../../../deploy/recipes/keda/scaled-object.yaml");
    assert!(recipe.contains(&format!("threshold: \"{DEMAND_TARGET}\"")));
}
