//! Tests of which state an endpoint keeps when the pool changes.
//!
//! A *view* is the immutable snapshot of the pool that picks read, with a `Member` per endpoint. A
//! *slot* is the small number that identifies one incarnation of an endpoint (see `slots.rs`).

use std::time::{Duration, Instant};

use convoy_runtime::clock;

use super::*;

fn listed(name: &str) -> DiscoveredEndpoint {
    let address = ([10, 0, 0, 1], 8000).into();
    DiscoveredEndpoint {
        key: EndpointKey { namespace: "default".into(), name: name.into(), address },
        metrics_host: "10.0.0.1:8000".into(),
        labels: BTreeMap::new(),
        ready: true,
        incarnation: None,
    }
}

fn incarnation(name: &str, incarnation: &str) -> DiscoveredEndpoint {
    DiscoveredEndpoint { incarnation: Some(incarnation.into()), ..listed(name) }
}

fn pool(endpoints: &[DiscoveredEndpoint]) -> PoolRecords {
    let mut pool = PoolRecords::from_view(&View::default(), Arc::default());
    pool.apply(PoolEvent::Listed(endpoints.to_vec()));
    pool
}

fn endpoint(pool: &PoolRecords, name: &str) -> Arc<PoolEndpoint> {
    let view = pool.view();
    let member = view.members.iter().find(|member| member.endpoint.key.name == name);
    Arc::clone(&member.unwrap().endpoint)
}

fn names(pool: &PoolRecords) -> Vec<String> {
    pool.view().members.iter().map(|member| member.endpoint.key.name.clone()).collect()
}

/// Records a scrape of the endpoint `a`.
fn scrape(pool: &mut PoolRecords, at: Instant, load: Load) -> PoolChange {
    pool.update_load(ScrapedLoad { endpoint: endpoint(pool, "a"), sample: Sample::new(load, at) })
}

fn started(process_start_s: f64) -> Load {
    Load { process_start_s: Some(process_start_s), ..Load::default() }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_list_replaces_the_pool_and_the_view_is_ordered_by_key() {
    let mut pool = pool(&[listed("b"), listed("a")]);
    assert_eq!(names(&pool), ["a", "b"]);
    assert_eq!(pool.apply(PoolEvent::Listed(vec![listed("c"), listed("b")])), PoolChange::Members);
    assert_eq!(names(&pool), ["b", "c"]);
    assert_eq!(pool.apply(PoolEvent::Listed(vec![])), PoolChange::Members);
    assert_eq!(names(&pool), Vec::<String>::new());
}

#[test]
fn single_events_have_the_same_effect_as_a_list() {
    let mut pool = pool(&[listed("a")]);
    assert_eq!(pool.apply(PoolEvent::Upserted(listed("b"))), PoolChange::Members);
    assert_eq!(pool.apply(PoolEvent::Upserted(listed("b"))), PoolChange::Nothing);
    assert_eq!(pool.apply(PoolEvent::Removed(listed("a").key)), PoolChange::Members);
    assert_eq!(pool.apply(PoolEvent::Removed(listed("a").key)), PoolChange::Nothing);
    assert_eq!(names(&pool), ["b"]);
}

#[test]
fn an_identical_list_changes_nothing() {
    let mut pool = pool(&[listed("a"), incarnation("b", "1")]);
    let before = endpoint(&pool, "a");
    let again = PoolEvent::Listed(vec![incarnation("b", "1"), listed("a")]);
    assert_eq!(pool.apply(again), PoolChange::Nothing);
    assert!(Arc::ptr_eq(&before, &endpoint(&pool, "a")));
}

#[test]
fn a_readiness_flap_keeps_the_endpoint_and_its_sample() {
    let mut pool = pool(&[listed("a")]);
    let before = endpoint(&pool, "a");
    let now = clock::now();
    scrape(&mut pool, now, Load::default());
    let unready = DiscoveredEndpoint { ready: false, ..listed("a") };
    assert_eq!(pool.apply(PoolEvent::Upserted(unready)), PoolChange::Members);
    let member = pool.view().members[0].clone();
    assert!(!member.ready && member.sample.is_some());
    assert!(Arc::ptr_eq(&before, &member.endpoint));
}

#[test]
fn new_labels_keep_the_slot_and_the_counters() {
    let mut pool = pool(&[listed("a")]);
    let before = endpoint(&pool, "a");
    before.state.load.request_started(1, 0);
    let relabelled =
        DiscoveredEndpoint { labels: [("role".into(), "decode".into())].into(), ..listed("a") };
    assert_eq!(pool.apply(PoolEvent::Listed(vec![relabelled])), PoolChange::Members);
    let after = endpoint(&pool, "a");
    assert_eq!(after.labels["role"], "decode");
    assert_eq!((after.slot, after.state.load.local_in_flight().requests), (before.slot, 1));
}

#[test]
fn another_incarnation_has_another_slot() {
    let mut pool = pool(&[incarnation("a", "1")]);
    let before = endpoint(&pool, "a");
    before.state.load.request_started(1, 0);
    let now = clock::now();
    scrape(&mut pool, now, started(1.0));
    assert_eq!(pool.apply(PoolEvent::Upserted(incarnation("a", "2"))), PoolChange::Members);
    let after = endpoint(&pool, "a");
    assert_eq!((after.slot, after.state.load.local_in_flight().requests), (1, 0));
    assert!(pool.view().members[0].sample.is_none());
    let late = ScrapedLoad { endpoint: before, sample: Sample::new(started(1.0), now + SECOND) };
    assert_eq!(pool.update_load(late), PoolChange::Nothing);
}

#[test]
fn an_older_scrape_does_not_replace_a_newer_one() {
    let mut pool = pool(&[listed("a")]);
    let now = clock::now();
    assert_eq!(scrape(&mut pool, now + SECOND, started(1.0)), PoolChange::Loads);
    assert_eq!(scrape(&mut pool, now, started(1.0)), PoolChange::Nothing);
    let unlisted = ScrapedLoad {
        endpoint: new_member(listed("b"), &Slots::default()).endpoint,
        sample: Sample::new(Load::default(), now),
    };
    assert_eq!(pool.update_load(unlisted), PoolChange::Nothing);
}

#[test]
fn a_scrape_that_shows_a_restart_starts_a_new_incarnation() {
    let counted = |tokens| Load { lifetime_tokens: Some(tokens), ..Load::default() };
    let rows = [
        (started(100.0), started(100.0), false),
        (started(100.0), started(101.0), false),
        (started(100.0), started(103.0), true),
        (started(100.0), Load::default(), false),
        (Load::default(), started(100.0), false),
        (counted(5.0), counted(5.0), false),
        // Another replica's older scrape arrived last.
        (counted(5.0), counted(4.0), false),
        (counted(5.0), counted(1.0), true),
    ];
    for (before, after, restarted) in rows {
        let mut pool = pool(&[listed("a")]);
        let now = clock::now();
        let first = endpoint(&pool, "a");
        scrape(&mut pool, now, before.clone());
        scrape(&mut pool, now + SECOND, after.clone());
        let second = endpoint(&pool, "a");
        assert_eq!(!second.state.is_same(&first.state), restarted, "{before:?} {after:?}");
        assert_eq!(second.incarnation.is_some(), restarted);
        assert_eq!(pool.view().members[0].sample.as_ref().unwrap().load, after);
        // A list without incarnations does not undo a restart that the metrics showed.
        assert_eq!(pool.apply(PoolEvent::Listed(vec![listed("a")])), PoolChange::Nothing);
    }
}

#[test]
fn incarnations_from_the_source_override_restarts_in_the_metrics() {
    let mut pool = pool(&[incarnation("a", "1")]);
    let now = clock::now();
    scrape(&mut pool, now, started(100.0));
    assert_eq!(scrape(&mut pool, now + SECOND, started(900.0)), PoolChange::Loads);
}

#[test]
fn an_engine_that_sleeps_or_wakes_loses_its_state_but_keeps_its_incarnation() {
    for listed in [listed("a"), incarnation("a", "1")] {
        let (mut pool, mut now) = (pool(std::slice::from_ref(&listed)), clock::now());
        for (is_asleep, cache_resets) in [(false, 0), (true, 1), (true, 1), (false, 2), (false, 2)]
        {
            let before = endpoint(&pool, "a");
            now += SECOND;
            scrape(&mut pool, now, Load { is_asleep, ..started(100.0) });
            assert_eq!(pool.apply(PoolEvent::Upserted(listed.clone())), PoolChange::Nothing);
            let after = endpoint(&pool, "a");
            assert_eq!(
                (after.cache_resets, &after.incarnation),
                (cache_resets, &listed.incarnation)
            );
            let is_kept = before.cache_resets == cache_resets;
            assert_eq!(
                (after.state.is_same(&before.state), after.slot == before.slot),
                (is_kept, is_kept)
            );
        }
    }
}

#[test]
fn a_pool_restored_from_a_view_keeps_every_incarnation() {
    let slots = Arc::<Slots>::default();
    let mut first = PoolRecords::from_view(&View::default(), Arc::clone(&slots));
    first.apply(PoolEvent::Listed(vec![listed("a"), incarnation("b", "1")]));
    let view = first.view();
    drop(first);
    let mut second = PoolRecords::from_view(&view, slots);
    let again = PoolEvent::Listed(vec![listed("a"), incarnation("b", "1")]);
    assert_eq!(second.apply(again), PoolChange::Nothing);
    assert_eq!(second.apply(PoolEvent::Upserted(listed("c"))), PoolChange::Members);
    assert_eq!(endpoint(&second, "c").slot, 2);
}

#[test]
fn a_scrape_from_before_a_refused_one_is_ignored() {
    let (mut pool, now) = (pool(&[listed("a")]), clock::now());
    let state = endpoint(&pool, "a").state.clone();
    state.breaker.record(BreakerEvent::ScrapeRefused, now + SECOND, 0);
    scrape(&mut pool, now, Load::default());
    assert!(!state.breaker.allows(now + 2 * SECOND));
    scrape(&mut pool, now + 2 * SECOND, Load::default());
    assert!(state.breaker.allows(now + 2 * SECOND));
}
