//! Tests of how sightings reach the overlay, with the actor running. `memberships` counts (block,
//! endpoint) pairs, a *view* has the discovered endpoints, and a *slot* is an endpoint's small
//! number. `latest` has the sightings that are not indexed yet. A *publication* is a version of the
//! index's reader and slots that picks use.

use std::{collections::BTreeMap, sync::Arc};

use convoy_formats::{Api, Scanner};
use convoy_picking::endpoints::{
    DiscoveredEndpoint, EndpointKey, Load, PoolEndpoint, PoolEvent, PoolRecords, Sample,
    ScrapedLoad, View,
};
use convoy_serving::{
    fixture::{endpoint, parameters, settings, view},
    prefix::{Prefixes, PromptQuery, PromptScratch, ResponseChain, SightingLimits},
    published::PublishedView,
};
use convoy_supervision::{Supervisor, rewire};
use prometheus_client::{encoding::text::encode, registry::Registry};

use super::*;
use crate::cluster;

mod deltas;

mod random;

mod withdrawals;

/// A prompt with one block for each of `letters`.
fn prompt(letters: &str) -> String {
    letters.chars().map(|letter| letter.to_string().repeat(256)).collect()
}

struct Fixture {
    view: PublishedView,
    prefixes: Prefixes,
    paths: SightingPaths,
    registry: Registry,
}

impl Fixture {
    fn new(endpoints: &[&Arc<PoolEndpoint>]) -> Self {
        let (mut registry, published) = (Registry::default(), PublishedView::new());
        published.store(view(endpoints), true);
        let limits = SightingLimits {
            memberships_max: 1_000_000,
            sightings_waiting_max: 100,
            sightings_bytes_max: 64 << 20,
        };
        let params = parameters(0).hash;
        let log = cluster::RaftLog::default();
        let paths =
            SightingPaths::new(params, settings(), limits, published.clone(), log, &mut registry);
        Self { view: published, prefixes: paths.prefixes(), paths, registry }
    }

    /// The actor's state, for tests that drive it directly.
    fn state(&self) -> OverlayState {
        OverlayState::new(self.paths.clone(), clock::now())
    }

    async fn start(&self) -> ActorRef<OverlayMessage> {
        let (overlay, _) = Actor::spawn(None, OverlayActor, self.paths.clone()).await.unwrap();
        rewire(&self.prefixes.mailbox, overlay.clone(), OverlayMessage::Sighted);
        overlay
    }

    /// Looks up a prompt. The matches are in the order of the view.
    fn look_up(&self, text: &str) -> PromptScratch {
        let body = serde_json::json!({"model": "m", "prompt": text}).to_string();
        let chunks = [Bytes::from(body)];
        let mut scanner = Scanner::new(Api::Completions);
        scanner.feed(&chunks[0]);
        let request = scanner.finish(&chunks).unwrap();
        let query =
            PromptQuery { request: Some(&request), model: "m", chunks: &chunks, sessions: &[] };
        let mut scratch = PromptScratch::default();
        self.prefixes.look_up(&query, &self.view.load(), clock::now(), &mut scratch);
        scratch
    }

    fn matched(&self, text: &str) -> Vec<u32> {
        self.look_up(text).matched().unwrap().matched.to_vec()
    }

    fn send(&self, text: &str, endpoint: &Arc<PoolEndpoint>) -> Option<Sighting> {
        self.prefixes.sighted(endpoint, clock::now(), &self.look_up(text))
    }

    /// The value of the metric with this name and these labels.
    fn metric(&self, line: &str) -> Option<u64> {
        let mut metrics = String::new();
        encode(&mut metrics, &self.registry).unwrap();
        let value = metrics.lines().find_map(|found| found.strip_prefix(line)?.strip_prefix(' '));
        value.map(|value| value.parse().unwrap())
    }

    fn latest_are_indexed(&self) -> bool {
        let mut recent = Vec::new();
        let mut any = |text: &str| {
            let query = self.look_up(text);
            let view = self.view.load();
            let chains = query.chains();
            self.prefixes.latest.matches(chains, &view, clock::now(), &mut recent);
            !recent.is_empty()
        };
        !any(&prompt("a")) && !any(&prompt("b"))
    }
}

/// Yields and advances time until `condition` holds.
async fn eventually(condition: impl Fn() -> bool) {
    for _ in 0..10_000 {
        if condition() {
            return;
        }
        tokio::task::yield_now().await;
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    panic!("the condition never held");
}

#[tokio::test(start_paused = true)]
async fn a_sighting_matches_at_once_and_keeps_matching_from_the_index() {
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let fixture = Fixture::new(&[&a, &b]);
    fixture.start().await;
    fixture.send(&prompt("abc"), &b);
    assert!(!fixture.latest_are_indexed());
    assert_eq!(fixture.matched(&prompt("abcd")), [0, 3]);
    eventually(|| {
        // The match must be visible at every step of the handover.
        assert_eq!(fixture.matched(&prompt("abcd")), [0, 3]);
        fixture.latest_are_indexed()
    })
    .await;
    assert_eq!(fixture.matched(&prompt("abcd")), [0, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_response_is_indexed_even_if_no_request_follows() {
    let one = endpoint("a", 0);
    let fixture = Fixture::new(&[&one]);
    fixture.start().await;
    let mut response = ResponseChain::after(&mut fixture.look_up("a"), None).unwrap();
    response.feed(prompt("aa").as_bytes(), &fixture.prefixes);
    response.finish(&one, &fixture.prefixes, clock::now());
    assert_eq!(fixture.matched(&prompt("aab")), [2]);
    eventually(|| fixture.prefixes.overlay().memberships == 2).await;
}

#[tokio::test]
async fn new_blocks_of_a_sighting_are_counted_once() {
    let one = endpoint("a", 0);
    let fixture = Fixture::new(&[&one]);
    let mut state = fixture.state();
    for (text, new) in [("abcd", 4), ("abcd", 0), ("abcdef", 2)] {
        let sighting = fixture.send(&prompt(text), &one).unwrap();
        assert_eq!(state.sighted(&sighting).await, new, "{text}");
    }
}

#[tokio::test]
async fn chains_unused_for_ten_minutes_are_forgotten() {
    let one = endpoint("a", 0);
    let fixture = Fixture::new(&[&one]);
    let started_at = clock::now();
    let mut state = OverlayState::new(fixture.paths.clone(), started_at);
    for text in ["ab", "cdef"] {
        state.sighted(&fixture.send(&prompt(text), &one).unwrap()).await;
    }
    let mut left = |seconds| {
        state.check(started_at + Duration::from_secs(seconds));
        state.index.reader().statistics().memberships
    };
    assert_eq!([590, 620].map(&mut left), [6, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_new_endpoint_joins_at_its_first_sighting() {
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let fixture = Fixture::new(&[&a]);
    fixture.start().await;
    fixture.view.store(view(&[&a, &b]), true);
    fixture.send(&prompt("ab"), &b);
    eventually(|| fixture.latest_are_indexed()).await;
    assert_eq!(fixture.matched(&prompt("ab")), [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_sighting_at_an_endpoint_that_left_meanwhile_is_dropped_and_counted() {
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let fixture = Fixture::new(&[&a, &b]);
    fixture.start().await;
    fixture.send(&prompt("a"), &b);
    fixture.view.store(view(&[&a]), true);
    fixture.send(&prompt("a"), &a);
    let dropped = "convoy_sightings_dropped_total{reason=\"endpoint_left\"}";
    // The sighting is applied if the overlay has not yet noticed the removal, and dropped
    // otherwise.
    eventually(|| fixture.latest_are_indexed()).await;
    eventually(|| fixture.metric("convoy_overlay_memberships") == Some(1)).await;
    fixture.send(&prompt("a"), &b);
    eventually(|| fixture.metric(dropped) == Some(1)).await;
    assert_eq!(fixture.matched(&prompt("a")), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_overlay_is_empty_and_picks_never_stop() {
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let fixture = Fixture::new(&[&a, &b]);
    let children = fixture.paths.clone().children(RestartPolicy::ESSENTIAL);
    let metrics = convoy_supervision::ActorMetrics::default();
    let started = convoy_supervision::SupervisorArguments { children, metrics };
    let (parent, _) = Actor::spawn(None, Supervisor, started).await.unwrap();
    fixture.send(&prompt("ab"), &a);
    eventually(|| fixture.latest_are_indexed()).await;

    let reply = ractor::call!(parent, convoy_supervision::SupervisorMessage::Running).unwrap();
    let [_, ("overlay", overlay)] = &reply[..] else { panic!("{reply:?}") };
    overlay.kill_and_wait(None).await.unwrap();
    assert_eq!(fixture.matched(&prompt("ab")), [2, 0], "the last index is read meanwhile");
    fixture.send(&prompt("b"), &b);
    assert_eq!(fixture.matched(&prompt("b")), [0, 1], "by the overlay");
    let stopped = "convoy_sightings_dropped_total{reason=\"stopped\"}";
    assert_eq!(fixture.metric(stopped), Some(1));

    eventually(|| fixture.matched(&prompt("ab")) == [0, 0]).await;
    fixture.send(&prompt("ab"), &b);
    eventually(|| fixture.metric("convoy_overlay_memberships") == Some(2)).await;
    assert_eq!(fixture.matched(&prompt("ab")), [0, 2]);
}

#[test]
fn the_last_publication_keeps_its_slots_after_its_overlay_has_ended() {
    let a = endpoint("a", 0);
    let fixture = Fixture::new(&[&a]);
    let mut state = fixture.state();
    state.check(clock::now());
    drop(state);
    fixture.view.store(view(&[]), true);
    // One reference is the test's, and one the publication's.
    assert_eq!(Arc::strong_count(&a), 2);
    let mut next = fixture.state();
    next.check(clock::now());
    next.publish();
    assert_eq!(Arc::strong_count(&a), 1);
}

#[test]
fn an_index_slot_is_not_reused_while_a_pick_may_query_it() {
    let fixture = Fixture::new(&[]);
    let mut state = fixture.state();
    let mut slots = |name: &str| {
        fixture.view.store(view(&[&endpoint(name, 0)]), true);
        state.check(clock::now());
        fixture.view.store(view(&[]), true);
        state.check(clock::now());
        state.check(clock::now());
        state.index.reader().slots()
    };
    assert_eq!(slots("first"), 1);
    assert_eq!(slots("second"), 1);
    let pick = fixture.prefixes.published.load();
    assert_eq!(slots("third"), 1, "free before that pick began");
    assert_eq!(slots("fourth"), 2, "the pick may name the third's");
    drop(pick);
    assert_eq!(slots("fifth"), 2);
}

#[tokio::test(start_paused = true)]
async fn the_actor_yields_while_it_applies_long_chains() {
    const SIGHTINGS: u32 = 3;
    const BLOCKS: u32 = 13_000;
    let a = endpoint("a", 0);
    let fixture = Fixture::new(&[&a]);
    fixture.start().await;
    for number in 0..SIGHTINGS {
        let first = format!("{number:0256}");
        fixture.send(&(first + &"x".repeat(256 * (BLOCKS as usize - 1))), &a).unwrap();
    }
    let applied = || fixture.metric("convoy_overlay_commands_applied_total").unwrap();
    let (mut turns, mut longest_burst) = (0, 0);
    let (before, commands) = (applied(), u64::from(SIGHTINGS * BLOCKS.div_ceil(4096)));
    let mut last_count = before;
    while last_count < before + commands {
        tokio::task::yield_now().await;
        let done = applied();
        (turns, longest_burst, last_count) =
            (turns + 1, longest_burst.max(done - last_count), done);
        assert!(turns < 100_000, "{last_count} commands applied");
    }
    assert!(longest_burst <= 2, "{longest_burst} commands without a pause");
}

fn listed(ready: bool, incarnation: Option<&str>) -> PoolEvent {
    let address = ([10, 0, 0, 1], 8000).into();
    let key = EndpointKey { namespace: "default".into(), name: "a".into(), address };
    PoolEvent::Upserted(DiscoveredEndpoint {
        key,
        metrics_host: "10.0.0.1:8000".into(),
        labels: BTreeMap::new(),
        ready,
        incarnation: incarnation.map(str::to_owned),
    })
}

/// An endpoint store and an overlay that share a view, as in a replica.
struct Pair {
    fixture: Fixture,
    records: PoolRecords,
}

impl Pair {
    async fn start() -> Self {
        let fixture = Fixture::new(&[]);
        fixture.start().await;
        Self { fixture, records: PoolRecords::from_view(&View::default(), Arc::default()) }
    }

    /// Lists the one endpoint, and returns it.
    fn list(&mut self, ready: bool, incarnation: Option<&str>) -> Arc<PoolEndpoint> {
        self.records.apply(listed(ready, incarnation));
        self.publish()
    }

    /// Records a scrape of `endpoint`, and returns its current incarnation.
    fn scrape(&mut self, endpoint: &Arc<PoolEndpoint>, process_start_s: f64) -> Arc<PoolEndpoint> {
        let load = Load { process_start_s: Some(process_start_s), ..Load::default() };
        let endpoint = Arc::clone(endpoint);
        self.records.update_load(ScrapedLoad { endpoint, sample: Sample::new(load, clock::now()) });
        self.publish()
    }

    fn publish(&self) -> Arc<PoolEndpoint> {
        self.fixture.view.store(self.records.view(), true);
        Arc::clone(&self.fixture.view.load().members[0].endpoint)
    }

    async fn wait_for_memberships(&self, memberships: u64) {
        let size = "convoy_overlay_memberships";
        eventually(|| self.fixture.metric(size) == Some(memberships)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_engine_restart_clears_its_blocks_but_a_readiness_flap_does_not() {
    let mut pair = Pair::start().await;
    let first = pair.list(true, None);
    let first = pair.scrape(&first, 1000.0);
    pair.fixture.send(&prompt("ab"), &first);
    pair.wait_for_memberships(2).await;

    pair.list(false, None);
    tokio::time::advance(2 * CHECK_INTERVAL).await;
    pair.list(true, None);
    pair.wait_for_memberships(2).await;
    assert_eq!(pair.fixture.matched(&prompt("ab")), [2], "after a flap");

    let second = pair.scrape(&first, 2000.0);
    // The match is gone immediately, even before the overlay notices the restart.
    assert_eq!(pair.fixture.matched(&prompt("ab")), [0]);
    // A late sighting of the previous incarnation.
    pair.fixture.send(&prompt("ab"), &first);
    assert_eq!(pair.fixture.matched(&prompt("ab")), [0]);
    pair.wait_for_memberships(0).await;
    pair.fixture.send(&prompt("a"), &second);
    pair.wait_for_memberships(1).await;
    assert_eq!(pair.fixture.matched(&prompt("ab")), [1]);
}

#[tokio::test(start_paused = true)]
async fn an_incarnation_reported_by_discovery_starts_empty() {
    let mut pair = Pair::start().await;
    let first = pair.list(true, Some("one"));
    pair.fixture.send(&prompt("ab"), &first);
    pair.wait_for_memberships(2).await;
    pair.list(true, Some("two"));
    assert_eq!(pair.fixture.matched(&prompt("ab")), [0]);
    pair.wait_for_memberships(0).await;
}
