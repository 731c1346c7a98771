//! Tests of the traces, the agents' behaviour and the autoscaler.

use std::{fs, path::PathBuf};

use super::{autoscaler::Autoscaler, *};

/// Two sub-agents overlap, from 3 to 9 s and from 4 to 30 s. Only the first ends before the parent's
/// second request.
const COMPACT: &str = r#"{"id": "a", "tool_tokens": 100, "system_tokens": 28, "requests": [
    [0, 200, 5, 2, 0, [1, 3]],
    {"t": 9, "requests": [[0, 70, 5, 6, 0, [50, 1]]]},
    [10, 330, 5, 1, 8, [1, 3, 7, 2]],
    {"t": 30, "requests": [[0, 70, 5, 26, 0, [60, 1]]]},
    [15, 400, 5, null, null, [1, 3, 7, 3]],
    [90, 900, 5, 1, 70, [1, 3, 7, 11]]]}"#;

/// One batch slot per server, and a queue in which requests wait for a second.
const FLOW_CONTROL: &str = "apiVersion: llm-d.ai/v1alpha1
kind: EndpointPickerConfig
featureGates: [flowControl]
plugins:
- type: queue-scorer
- {type: concurrency-detector, parameters: {maxConcurrency: 1}}
flowControl:
  saturationDetector: {pluginRef: concurrency-detector}
  defaultRequestTTL: 1s
";

const CONVERSATION: SyntheticConversation = SyntheticConversation {
    turns: 100,
    opening_tokens: 128,
    first_prompt_tokens: 4096,
    new_tokens_per_turn: 64,
    output_tokens: 100,
    pause: Duration::from_secs(1),
};

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn small_pool() -> Settings {
    Settings { duration: seconds(24), servers: 1, replicas: 1, ..Settings::default() }
}

#[test]
fn a_directory_in_the_original_format_equals_the_compact_format() {
    let directory = tempfile::tempdir().unwrap();
    let original = r#"{"block_size": 64, "tool_tokens": 64, "system_tokens": 0, "requests": [
        {"t": 0.5, "type": "n", "in": 200, "out": 5, "hash_ids": [1, 2, 7], "api_time": 2},
        {"t": 9, "type": "subagent", "requests": [{"t": 0, "in": 70, "out": 1, "hash_ids": [9]}]}]}"#;
    fs::write(directory.path().join("trace_1.json"), original).unwrap();
    fs::write(directory.path().join("notes.txt"), "no trace").unwrap();
    let compact = r#"{"tool_tokens": 64, "requests": [[0.5, 200, 5, 2, null, [1, 2, 7, 1]],
        {"t": 9, "requests": [[0, 70, 1, null, null, [9, 1]]]}]}"#;
    let paths: [PathBuf; 1] = [directory.path().into()];
    assert_eq!(Trace::read(&paths).unwrap(), Trace::parse(compact).unwrap());
}

#[test]
fn an_invalid_trace_is_reported_with_its_line() {
    for (line, expected) in [
        (r#"{"requests": [[-1, 9, 9, 1, 1, []]]}"#, "t is -1"),
        (r#"{"requests": [[0, 9, 9, 1, 1, [1]]]}"#, "pairs"),
        (r#"{"requests": [{"t": 0, "in": 9}]}"#, "`out`"),
        (r#"{"requests": [[0, 99999999, 9, 1, 1, []]]}"#, "99999999 tokens"),
        (r#"{"timestamp": 0, "input_length": 9}"#, "`requests`"),
    ] {
        let error = Trace::parse(&format!("{{\"requests\": []}}\n{line}")).unwrap_err();
        assert!(error.line() == 2 && error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn a_parent_waits_for_the_sub_agents_that_ended_before_its_request() {
    let trace = Trace::parse(COMPACT).unwrap();
    let graph = |settings| {
        let turns = Plan::new(&trace.conversations[0], &settings).unwrap().turns;
        turns.into_iter().map(|turn| (turn.pause.as_secs(), turn.successors)).collect::<Vec<_>>()
    };
    assert_eq!(
        graph(Settings::default()),
        [(0, vec![1, 2, 3]), (1, vec![3]), (2, vec![5]), (1, vec![4]), (4, vec![5]), (10, vec![])]
    );
    assert_eq!(
        graph(Settings { no_subagents: true, prompt_tokens_max: 400, ..Settings::default() }),
        [(0, vec![1]), (8, vec![2]), (4, vec![])]
    );
}

#[test]
fn two_replays_of_a_conversation_share_only_its_opening() {
    let trace = Trace::parse(COMPACT).unwrap();
    let plan = Plan::new(&trace.conversations[0], &Settings::default()).unwrap();
    let body = |turn: usize, replay| prompt::request(&plan.turns[turn], turn, replay, 0).body;
    let common_blocks =
        |a: &[u8], b: &[u8]| a.iter().zip(b).take_while(|(a, b)| a == b).count() / 256;
    assert_eq!(common_blocks(&body(3, 1 << 40), &body(4, 1 << 40)), 5);
    assert_eq!(common_blocks(&body(3, 1 << 40), &body(3, 1 << 50)), 2);
    let parsed: serde_json::Value = serde_json::from_slice(&body(3, u64::MAX)).unwrap();
    assert_eq!(parsed["prompt"].as_str().unwrap().len(), 4 * 330);
}

#[test]
fn a_slow_pool_slows_agents_down_only_in_a_closed_loop() {
    let run = |output_tokens, open_loop| {
        let trace = Trace::synthetic(&[SyntheticConversation { output_tokens, ..CONVERSATION }]);
        Run::new(&trace, &Settings { open_loop, ..small_pool() }, 1).simulate().unwrap()
    };
    // A token takes 9 ms, so with the pause a turn takes 1.9 or 5.5 s of the measured 18.
    let (fast, slow) = (run(100, false), run(500, false));
    assert!((9..=10).contains(&fast.turns) && (3..=4).contains(&slow.turns), "{fast:?} {slow:?}");
    assert!((17..=18).contains(&run(500, true).turns));
    assert_eq!(fast, run(100, false));
}

#[test]
fn a_rejected_turn_is_retried_and_its_ttft_counts_from_the_first_attempt() {
    let trace = Trace::synthetic(&[SyntheticConversation { output_tokens: 600, ..CONVERSATION }]);
    let run = |retries| {
        let settings = Settings { retries, ..small_pool() };
        let run = Run { configuration: Some(FLOW_CONTROL), ..Run::new(&trace, &settings, 3) };
        run.simulate().unwrap()
    };
    let patient = run(100);
    assert!(patient.rejected_429 > 0 && patient.abandoned == 0, "{patient:?}");
    assert!(patient.queued_turns > 0 && (2.0..24.0).contains(&patient.ttft_s[2]), "{patient:?}");
    let impatient = run(0);
    assert!(impatient.abandoned > 0 && impatient.ttft_s[2].is_infinite(), "{impatient:?}");
}

#[test]
fn turns_that_never_get_a_token_stay_in_the_percentiles() {
    let trace = Trace::synthetic(&[CONVERSATION]);
    let settings = Settings { client_timeout: Duration::from_millis(1), ..small_pool() };
    let report = Run::new(&trace, &settings, 1).simulate().unwrap();
    assert!(report.timeouts > 0 && report.turns == 1, "{report:?}");
    assert!(report.ttft_s[0] >= 18.0 && report.longest_wait_s >= 18.0, "{report:?}");
}

#[test]
fn agents_keep_their_caches_through_a_rolling_restart() {
    let trace = Trace::synthetic(&[SyntheticConversation { turns: 500, ..CONVERSATION }]);
    let settings =
        Settings { duration: seconds(80), servers: 2, replicas: 2, restarts: true, ..small_pool() };
    let report = Run::new(&trace, &settings, 2).simulate().unwrap();
    assert!(report.hit_rate > 0.9 && report.fairness > 0.9, "{report:?}");
    assert!(report.turns > 40 && report.abandoned == 0, "{report:?}");
}

#[test]
fn the_autoscaler_grows_at_once_and_shrinks_after_five_minutes() {
    let mut autoscaler = Autoscaler::new(4);
    assert!(autoscaler.sync("", seconds(0)).unwrap_err().contains("convoy_pool_demand_servers"));
    let mut ready_after = |at, demand: f64, backlog: f64| {
        let metrics = format!(
            "convoy_pool_demand_servers{{pool=\"a\"}} {demand}\n\
             convoy_pool_prefill_backlog_seconds {backlog}\n"
        );
        autoscaler.sync(&metrics, seconds(at)).unwrap();
        [at, at + 180].map(|at| autoscaler.ready_servers(seconds(at)))
    };
    assert_eq!(ready_after(15, 3.0, 0.0), [4, 4], "within the tolerance");
    assert_eq!(ready_after(30, 4.0, 0.0), [4, 6]);
    assert_eq!(ready_after(45, 4.0, 75.0), [4, 8]);
    assert_eq!(ready_after(330, 1.0, 0.0), [8, 8]);
    assert_eq!(ready_after(345, 1.0, 0.0), [2, 2]);
}

/// An agent whose miss takes half a second of prefill, and whose hit takes almost none.
const LONG_CONTEXT: SyntheticConversation = SyntheticConversation {
    turns: 300,
    first_prompt_tokens: 16_384,
    new_tokens_per_turn: 2,
    output_tokens: 5,
    ..CONVERSATION
};

/// One server whose cache has room for four such agents.
fn small_cache() -> Settings {
    let (preset, cache_tokens) = (EnginePreset::Dense8b, Some(80_000));
    Settings { duration: seconds(120), preset, cache_tokens, ..small_pool() }
}

/// Compares the built-in configuration and the cost alone, with twice as many agents as fit.
fn check_that_admission_prevents_thrashing(settings: &Settings) {
    let trace = Trace::synthetic(&[LONG_CONTEXT]);
    let configuration = Some(
        "{apiVersion: llm-d.ai/v1alpha1, kind: EndpointPickerConfig, plugins: [{type: cost-scorer}]}",
    );
    let without = Run { configuration, ..Run::new(&trace, &small_cache(), 8) }.simulate().unwrap();
    let with = Run::new(&trace, settings, 8).simulate().unwrap();
    assert!(with.hit_rate > without.hit_rate + 0.4, "{with:?} {without:?}");
    assert!(with.turns_per_s > 1.3 * without.turns_per_s, "{with:?} {without:?}");
    assert_eq!(with.abandoned, 0);
}

#[test]
fn admission_keeps_an_overloaded_pool_from_thrashing() {
    check_that_admission_prevents_thrashing(&small_cache());
}

#[test]
fn admission_holds_across_replicas_and_their_restarts() {
    check_that_admission_prevents_thrashing(&Settings {
        replicas: 3,
        restarts: true,
        ..small_cache()
    });
}

#[test]
fn nothing_is_held_while_agents_hit_in_a_cache_that_is_larger_than_reported() {
    let trace = Trace::synthetic(&[SyntheticConversation { pause: seconds(3), ..LONG_CONTEXT }]);
    let (cache_tokens, claimed_tokens) = (Some(200_000), Some(40_000));
    let settings =
        Settings { duration: seconds(60), cache_tokens, claimed_tokens, ..small_cache() };
    let report = Run::new(&trace, &settings, 8).simulate().unwrap();
    assert!(report.queued_turns == 0 && report.hit_rate > 0.9, "{report:?}");
}

#[test]
fn prompts_without_reuse_are_never_held() {
    let trace = Trace::synthetic(&[SyntheticConversation { turns: 1, ..LONG_CONTEXT }]);
    let settings = Settings { duration: seconds(60), ..small_cache() };
    let report = Run::new(&trace, &settings, 8).simulate().unwrap();
    assert!(report.queued_turns == 0 && report.prefill_utilization > 0.8, "{report:?}");
}
