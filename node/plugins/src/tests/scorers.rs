//! The scores of each scorer.
//!
//! A `PickFixture` is a test pool with one request, built from one `EndpointSpec` per endpoint,
//! such as `unsampled()` for one that was never scraped (see
//! `convoy_picking::scheduling::fixture`).

use proptest::prelude::*;

use super::*;

#[track_caller]
fn check_in(world: &PickFixture, plugin_type: &str, parameters: &str, expected: &[f64]) {
    let scores = scores(world, plugin_type, parameters);
    assert_eq!(scores.len(), expected.len());
    let close = |(score, expected): (&f64, &f64)| (score - expected).abs() < 1e-12;
    assert!(scores.iter().zip(expected).all(close), "{scores:?}, not {expected:?}");
}

#[track_caller]
fn check(plugin_type: &str, rows: &[EndpointSpec], expected: &[f64]) {
    check_in(&PickFixture::of(rows), plugin_type, "", expected);
}

#[test]
fn a_shorter_queue_scores_higher_in_proportion() {
    check("queue-scorer", &[waiting(0), waiting(5), waiting(10)], &[1.0, 0.5, 0.0]);
    check("queue-scorer", &[waiting(3), waiting(u32::MAX)], &[1.0, 0.0]);
}

#[test]
fn queues_of_one_length_all_score_one() {
    check("queue-scorer", &[waiting(7), waiting(7)], &[1.0, 1.0]);
    check("queue-scorer", &[waiting(0)], &[1.0]);
}

#[test]
fn an_unknown_queue_scores_zero_and_does_not_affect_the_range() {
    check("queue-scorer", &[waiting(2), unscraped(), waiting(4)], &[1.0, 0.0, 0.0]);
    check("queue-scorer", &[waiting(2), waiting(0).stale(), waiting(4)], &[1.0, 0.0, 0.0]);
    check("queue-scorer", &[waiting(6), waiting(9).stale()], &[1.0, 0.0]);
    check("queue-scorer", &[waiting(6), running(0)], &[1.0, 0.0]);
}

#[test]
fn if_no_queue_is_known_all_score_zero() {
    check("queue-scorer", &[unscraped(), unscraped()], &[0.0, 0.0]);
    check("queue-scorer", &[], &[]);
}

#[test]
fn fewer_running_requests_score_higher_in_proportion() {
    let rows = [running(1), running(2), running(5), unscraped()];
    check("running-requests-size-scorer", &rows, &[1.0, 0.75, 0.0, 0.0]);
}

#[test]
fn a_free_cache_scores_by_its_free_share() {
    let rows = [kv_used(0.0), kv_used(0.8), kv_used(1.0), unscraped(), kv_used(0.0).stale()];
    check("kv-cache-utilization-scorer", &rows, &[1.0, 0.2, 0.0, 0.0, 0.0]);
}

#[test]
fn an_adapter_scores_by_how_near_it_is_to_running() {
    let mut world = PickFixture::of(&[
        lora(&["a", "x"], &[], 2),
        lora(&["x"], &["a"], 4),
        lora(&["x"], &["y"], 4),
        lora(&["x"], &["a"], 2),
        lora(&["x"], &["y"], 2),
        lora(&[], &[], 0),
        unscraped(),
        lora(&["a"], &[], 2).stale(),
        loaded(Load::default()),
    ]);
    world.model = "a".to_owned();
    let expected = [1.0, 0.8, 0.8, 0.6, 0.0, 0.0, 0.0, 0.0, 0.0];
    check_in(&world, "lora-affinity-scorer", "", &expected);
}

#[test]
fn an_adapter_with_running_and_waiting_requests_takes_one_slot() {
    let mut world = PickFixture::of(&[lora(&["x"], &["x"], 2), lora(&["x", "y"], &["y", "x"], 2)]);
    world.model = "a".to_owned();
    check_in(&world, "lora-affinity-scorer", "", &[0.8, 0.0]);
}

#[test]
fn an_adapter_stays_loaded_until_others_evict_it() {
    let mut world =
        PickFixture::of(&[lora(&[], &[], 2), lora(&[], &[], 2), lora(&["x"], &["y"], 2)]);
    let plugin = role!("lora-affinity-scorer", "", Scorer);
    let mut send = |model: &str, candidate: u32| {
        model.clone_into(&mut world.model);
        plugin.picked(&world.context(), Candidate(candidate));
        world.model = "a".to_owned();
        format!("{:?}", scores(&world, "lora-affinity-scorer", ""))
    };
    assert_eq!(send("a", 1), "[0.8, 1.0, 0.0]");
    assert_eq!(send("base", 1), "[0.8, 1.0, 0.0]", "the base model takes no slot");
    assert_eq!(send("b", 1), "[0.8, 1.0, 0.0]");
    assert_eq!(send("c", 1), "[0.8, 0.8, 0.0]");
    assert_eq!(send("a", 2), "[0.8, 0.8, 0.0]", "other adapters fill all slots");
}

/// A pool, and a prompt of `blocks` blocks of 64 tokens.
fn prompt(rows: &[EndpointSpec], blocks: u32) -> PickFixture {
    PickFixture { prompt: Some((blocks, 64)), ..PickFixture::of(rows) }
}

#[test]
fn a_match_scores_by_its_share_of_the_prompt() {
    let world = prompt(&[matched(0), matched(5), matched(20)], 20);
    check_in(&world, "prefix-cache-scorer", "", &[0.0, 0.25, 1.0]);
}

#[test]
fn without_a_prompt_nothing_matches() {
    check("prefix-cache-scorer", &[matched(5)], &[0.0]);
    check_in(&prompt(&[matched(5)], 0), "prefix-cache-scorer", "", &[0.0]);
}

#[test]
fn the_length_of_a_match_counts_by_its_weight_and_squared() {
    // 64 blocks of 64 tokens are half the scale, which squares to 0.25. The share is 64 / 80 = 0.8.
    let world = prompt(&[matched(64)], 80);
    let weight = |weight: &str| format!("matchLengthWeight: {weight}");
    check_in(&world, "prefix-cache-scorer", &weight("1.0"), &[0.25]);
    check_in(&world, "prefix-cache-scorer", &weight("0.5"), &[0.525]);
    let small_scale = "{matchLengthWeight: 1, matchLengthScaleTokens: 64}";
    check_in(&world, "prefix-cache-scorer", small_scale, &[1.0]);
}

proptest! {
    #[test]
    fn every_score_is_from_zero_to_one(
        rows in prop::collection::vec(
            (any::<Option<u32>>(), any::<Option<u32>>(), prop::option::of(0.0..=1.0), 0..=50_u32), 1..30,
        ),
        weight in 0.0..=1.0_f64,
    ) {
        let row = |&(waiting_requests, running_requests, kv_used_ratio, blocks): &_| {
            let load = Load { waiting_requests, running_requests, kv_used_ratio, ..Load::default() };
            loaded(load).with_match(blocks)
        };
        let rows: Vec<_> = rows.iter().map(row).collect();
        let world = prompt(&rows, 50);
        for (plugin_type, parameters) in [
            ("queue-scorer", ""),
            ("running-requests-size-scorer", ""),
            ("kv-cache-utilization-scorer", ""),
            ("lora-affinity-scorer", ""),
            ("prefix-cache-scorer", &format!("matchLengthWeight: {weight}")),
        ] {
            let scores = scores(&world, plugin_type, parameters);
            prop_assert!(scores.iter().all(|score| (0.0..=1.0).contains(score)), "{plugin_type}");
        }
    }
}

#[test]
fn the_load_aware_score_is_at_most_one_half() {
    let rows = [waiting(0), waiting(64), waiting(500), unscraped()];
    check("load-aware-scorer", &rows, &[0.5, 0.25, 0.0, 0.0]);
}

#[test]
fn fewer_requests_in_flight_score_higher() {
    let busy = |requests| unscraped().with_requests(requests, 10);
    check("active-request-scorer", &[unscraped(), busy(1), busy(4)], &[1.0, 0.75, 0.0]);
    let world = PickFixture::of(&[busy(1), busy(2), busy(4)]);
    let parameters = "{idleThreshold: 1, maxBusyScore: 0.5}";
    check_in(&world, "active-request-scorer", parameters, &[1.0, 0.25, 0.0]);
}

#[test]
fn uncached_tokens_add_to_the_pending_prefill() {
    let rows = [unscraped().with_match(10), unscraped().with_requests(1, 360), unscraped()];
    check_in(
        &prompt(&rows, 10),
        "token-load-scorer",
        "queueThresholdTokens: 1000",
        &[1.0, 0.0, 0.36],
    );
}

/// A prompt of 1,000 tokens that is matched up to 640: wholly, all but a block, and not at all.
fn truncated_prompt() -> PickFixture {
    let rows = [unscraped().with_match(10), unscraped().with_match(9), unscraped()];
    PickFixture { prompt_tokens: Some(1000), is_truncated: true, ..prompt(&rows, 10) }
}

#[test]
fn text_beyond_the_match_limit_is_work_only_after_a_miss() {
    let mut world = truncated_prompt();
    let work = |world: &PickFixture| {
        [0, 1, 2].map(|position| world.context().work(Candidate(position)).tokens)
    };
    assert_eq!(work(&world), [0, 424, 1000]);
    world.is_truncated = false;
    assert_eq!(work(&world), [360, 424, 1000]);
}

#[test]
fn token_load_counts_text_beyond_the_match_limit_alike_for_all() {
    let parameters = "queueThresholdTokens: 1000";
    check_in(&truncated_prompt(), "token-load-scorer", parameters, &[0.64, 0.576, 0.0]);
}

#[test]
fn the_lowest_ttft_scores_one() {
    let rows = [unscraped(), unscraped().with_requests(1, 15_000), unscraped().with_match(10)];
    let mut world = PickFixture { prompt: Some((10, 1500)), ..PickFixture::of(&rows) };
    world.latency = prefill_rate(15_000.0);
    // With the 20 ms floor, the TTFTs are 1.02 s, 2.02 s and 0.02 s.
    check_in(&world, "first-token-scorer", "", &[0.02 / 1.02, 0.02 / 2.02, 1.0]);
    world.latency = prefill_rate(1500.0);
    check_in(&world, "first-token-scorer", "", &[0.02 / 10.02, 0.02 / 20.02, 1.0]);
}

/// A latency model with this prefill throughput in tokens per second, and no fixed cost per prompt.
fn prefill_rate(tokens: f64) -> PoolLatency {
    PoolLatency { per_prompt_s: 0.0, per_token_s: 1.0 / tokens, ..PoolLatency::PRIOR }
}

/// The prompt takes 0.5 s to prefill. The first engine has not cached it. The second has, but with
/// a backlog of 1 s. The third has, with a half-full KV cache.
#[test]
fn the_lowest_sum_of_backlog_prefill_and_kv_pressure_scores_one() {
    let engine = || unscraped().with_kv_cache(1000, 0.0);
    let warm = || engine().with_match(10);
    let rows = [engine(), warm().with_requests(1, 10_000), warm()];
    let mut world = PickFixture { prompt: Some((10, 500)), ..PickFixture::of(&rows) };
    world.latency = prefill_rate(10_000.0);
    world.view.members[2].endpoint.state.latency.add_kv_tokens(8000);
    check_in(&world, "cost-scorer", "", &[1.0, 0.5, 0.5 / 0.75]);
    world.latency.decode_slowdown = 2.0;
    check_in(&world, "cost-scorer", "", &[0.75, 0.75, 1.0]);
    world.latency = PoolLatency { arrival_rate: 2.0, ..prefill_rate(10_000.0) };
    check_in(&world, "cost-scorer", "", &[1.0, 0.75, 1.0]);
}

#[test]
fn an_unknown_load_without_a_sign_of_life_costs_a_second_more() {
    let rows = [kv_used(0.0), loaded(Load::default()), unscraped()];
    let mut world = PickFixture { prompt: Some((10, 500)), ..PickFixture::of(&rows) };
    world.latency = prefill_rate(10_000.0);
    check_in(&world, "cost-scorer", "", &[1.0, 0.5 / 1.55, 0.5 / 1.55]);
    check_in(&world, "first-token-scorer", "", &[1.0, 0.52 / 1.57, 0.52 / 1.57]);
}

#[test]
fn a_full_kv_cache_or_a_large_batch_raises_ttft() {
    let engine = |kv_used, running| decoding(running, 0).with_kv_cache(1000, kv_used);
    // The prompt needs a tenth of the KV cache and 0.1 s of prefill.
    let rows = [engine(0.5, 0), engine(0.95, 0), engine(0.5, 200)];
    let mut world = PickFixture { latency: prefill_rate(16_000.0), ..prompt(&rows, 25) };
    check_in(&world, "first-token-scorer", "", &[1.0, 0.12 / 0.37, 0.12 / 0.15]);
    world.prompt = Some((10, 64));
    check_in(&world, "first-token-scorer", "", &[1.0, 1.0, 0.06 / 0.09]);
}

#[test]
fn cold_prompts_go_round_robin() {
    let world = prompt(&[matched(0), matched(0), matched(0)], 10);
    let (plugin, candidates) = (role!("no-hit-lru-scorer", "", Scorer), world.candidates());
    let mut order = Vec::new();
    for _ in 0..6 {
        let scores = scores(&world, "no-hit-lru-scorer", "");
        let best = (0..3).max_by(|&a: &usize, &b| scores[a].total_cmp(&scores[b])).unwrap();
        plugin.picked(&world.context(), candidates[best]);
        order.push(best);
    }
    assert_eq!(order[..3], order[3..]);
    order[..3].sort_unstable();
    assert_eq!(order[..3], [0, 1, 2]);
}

#[test]
fn a_cached_prompt_is_not_spread() {
    check_in(&prompt(&[matched(1), matched(0)], 10), "no-hit-lru-scorer", "", &[0.5, 0.5]);
}

#[test]
fn a_label_that_the_request_names_scores_one() {
    let mut world = PickFixture::of(&[unscraped().labelled("tier", "gold"), unscraped()]);
    let parameters = "{headerName: X-Tier, labelKey: tier}";
    check_in(&world, "header-label-affinity-scorer", parameters, &[0.0, 0.0]);
    set_header(&mut world, "x-tier", "gold");
    check_in(&world, "header-label-affinity-scorer", parameters, &[1.0, 0.0]);
}

#[test]
fn a_prompt_suits_the_endpoints_for_its_length() {
    let range = |range| unscraped().labelled("llm-d.ai/context-length-range", range);
    let mut world =
        PickFixture::of(&[range("0-10000"), range("0-1000"), unscraped(), range("many")]);
    world.prompt_tokens = Some(2000);
    let within = 0.3 + 0.7 * (0.7 * 0.5 + 0.3 * 0.8);
    check_in(&world, "context-length-aware", "", &[within, 0.15, 0.5, 0.0]);
}
