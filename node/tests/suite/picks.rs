//! Picks made by schedulers that are built from the text of a configuration. A `View` is a snapshot
//! of a pool, and a `Member` is one endpoint in it with its latest load.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_measure::allocations::{Allocations, allocations_of};
use convoy_picking::{
    config::{ConfigSource, Overrides, load},
    endpoints::{Load, Member, Sample, View},
    scheduling::{PickContext, PickScratch, PromptMatch, candidates},
};
use convoy_plugins::PLUGINS;
use convoy_proto::hot::HeaderList;
use convoy_runtime::clock;

fn member(number: u8, waiting_requests: u32, kv_used_ratio: f64, now: Instant) -> Member {
    let load = Load {
        waiting_requests: Some(waiting_requests),
        running_requests: Some(waiting_requests),
        kv_used_ratio: Some(kv_used_ratio),
        cache_blocks: Some(10_000),
        cache_block_tokens: Some(16),
        ..Load::default()
    };
    let sample = Some(Arc::new(Sample::new(load, now)));
    Member { sample, ..crate::fixture::member(number) }
}

/// Returns the indexes of the endpoints chosen in 200 picks, and asserts that warm picks do not
/// allocate. Each row describes an endpoint: `(waiting requests, KV cache utilization, matched
/// blocks of 10)`.
fn chosen(configuration: &str, rows: &[(u32, f64, u32)]) -> Vec<u32> {
    let now = clock::now();
    let numbered = (1..).zip(rows);
    let members = numbered.map(|(n, &(waiting, kv, _))| member(n, waiting, kv, now)).collect();
    let view = View { members };
    let matched: Vec<u32> = rows.iter().map(|row| row.2).collect();
    let mut picks = Vec::new();
    with_scheduler(configuration, &view, &matched, now, |pick| {
        picks.extend((0..200).map(|_| pick()));
        let (_, allocated) = allocations_of(|| (0..200).map(|_| pick()).max());
        assert_eq!(allocated, Allocations { count: 0, bytes: 0 }, "a warm pick allocates");
    });
    picks.sort_unstable();
    picks.dedup();
    picks
}

/// Passes `test` a function that makes one pick and returns the endpoint's index. The prompt has 10
/// blocks, of which each endpoint has `matched` cached.
fn with_scheduler(
    configuration: &str,
    view: &View,
    matched: &[u32],
    now: Instant,
    test: impl FnOnce(&mut dyn FnMut() -> u32),
) {
    let source = ConfigSource::Text(configuration.to_owned());
    let scheduler = load(&source, &Overrides::default(), &PLUGINS).unwrap().scheduler;
    let headers = HeaderList::default();
    let mut context = PickContext::new(view, now, Duration::from_secs(2), &headers);
    context.prompt = Some(PromptMatch {
        blocks: 10,
        block_tokens: 64,
        tokens: 640,
        is_truncated: false,
        matched,
        hashes: &[],
    });
    let (mut eligible, mut scratch) = (Vec::new(), PickScratch::default());
    let mut random = fastrand::Rng::with_seed(5);
    candidates(view, None, &mut eligible);
    test(&mut || scheduler.pick(&context, &eligible, &mut random, &mut scratch).unwrap().first().0);
}

/// The default scorers of llm-d-router.
const DEFAULT_SCORERS: &str = "{apiVersion: llm-d.ai/v1alpha1, kind: EndpointPickerConfig, plugins: [{type: queue-scorer}, \
                     {type: kv-cache-utilization-scorer}, {type: prefix-cache-scorer}], schedulingProfiles: [{name: \
                     default, plugins: [{pluginRef: queue-scorer, weight: 2}, {pluginRef: kv-cache-utilization-scorer, \
                     weight: 2}, {pluginRef: prefix-cache-scorer, weight: 3}]}]}";

#[test]
fn a_long_match_outweighs_a_queue_but_not_a_queue_and_a_full_cache() {
    // The match scores 3 and the empty queue 2.
    assert_eq!(chosen(DEFAULT_SCORERS, &[(9, 0.5, 10), (0, 0.5, 0)]), [0]);
    // The match scores 3, and the other endpoint 2 + 2 * 0.9.
    assert_eq!(chosen(DEFAULT_SCORERS, &[(9, 0.9, 10), (0, 0.0, 0)]), [1]);
}

#[test]
fn tied_endpoints_are_all_chosen() {
    assert_eq!(
        chosen(DEFAULT_SCORERS, &[(1, 0.5, 2), (1, 0.5, 2), (1, 0.5, 2), (2, 0.5, 2)]),
        [0, 1, 2]
    );
}

#[test]
fn token_load_decides_even_far_below_its_maximum() {
    let configuration =
        "apiVersion: llm-d.ai/v1\nkind: EndpointPickerConfig\nplugins: [{type: token-load-scorer}]";
    let now = clock::now();
    let view = View { members: (1..=2).map(|n| member(n, 1, 0.5, now)).collect() };
    for (member, tokens) in view.members.iter().zip([60_000, 100]) {
        member.endpoint.state.load.request_started(1, tokens);
    }
    with_scheduler(configuration, &view, &[0; 2], now, |pick| {
        assert_eq!([(); 20].map(|()| pick()), [1; 20]);
    });
}

#[test]
fn a_burst_between_two_scrapes_spreads_evenly_over_equal_endpoints() {
    // All endpoints report the same waiting requests and KV cache utilization.
    for (waiting, kv) in [(0, 0.0), (3, 0.5)] {
        let now = clock::now();
        let view = View { members: (1..=16).map(|n| member(n, waiting, kv, now)).collect() };
        with_scheduler(DEFAULT_SCORERS, &view, &[0; 16], now, |pick| {
            for _ in 0..200 {
                view.members[pick() as usize].endpoint.state.load.request_started(1, 64);
            }
        });
        let sent =
            view.members.iter().map(|member| member.endpoint.state.load.local_in_flight().requests);
        let sent: Vec<_> = sent.collect();
        assert!(sent.iter().all(|sent| (12..=13).contains(sent)), "{sent:?}");
    }
}

#[test]
fn every_scorer_and_picker_picks_without_allocating() {
    for picker in ["max-score-picker", "random-picker", "weighted-random-picker"] {
        for endpoints_max in [1, 3] {
            let configuration = format!(
                "apiVersion: llm-d.ai/v1alpha1\nkind: EndpointPickerConfig\nplugins: \
                 [{{type: queue-scorer}}, {{type: kv-cache-utilization-scorer}}, {{type: \
                 running-requests-size-scorer}}, {{type: lora-affinity-scorer}}, {{type: \
                 prefix-cache-scorer, parameters: {{matchLengthWeight: 0.3}}}}, {{type: {picker}, \
                 parameters: {{maxNumOfEndpoints: {endpoints_max}}}}}]"
            );
            assert!(!chosen(&configuration, &[(0, 0.1, 3), (4, 0.2, 9), (2, 0.3, 0)]).is_empty());
        }
    }
}
