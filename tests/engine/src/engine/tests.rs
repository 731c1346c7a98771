//! Tests of scheduling, step durations and outputs.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::super::tokens::{TokenChain, Tokens, chain_root, output_token};
use super::*;
use convoy_harness::property::check;

/// Blocks have four tokens. Prefill takes 100 ms plus 1 ms per token, a decode step 10 ms plus 1 ms
/// per further sequence, and loading an adapter 1,000 ms.
fn settings() -> EngineSettings {
    EngineSettings {
        block_tokens: 4,
        blocks: 101,
        running_max: 8,
        step_tokens_max: 1000,
        sequence_tokens_max: 400,
        max_loras: 2,
        timing: EngineTiming {
            prefill_overhead: Duration::from_millis(100),
            prefill_per_token: Duration::from_millis(1),
            inter_token_latency: Duration::from_millis(10),
            decode_per_sequence: Duration::from_millis(1),
            adapter_load: Duration::from_secs(1),
            ..EngineTiming::default()
        },
        ..EngineSettings::default()
    }
}

/// A request for `output_tokens` tokens after a prompt of `tokens`, whose text depends on `name`.
fn request(name: &str, tokens: usize, output_tokens: usize) -> SequenceRequest {
    let text: String = name.chars().cycle().take(tokens * 4).collect();
    SequenceRequest {
        chain: TokenChain::new(&Tokens::of_text(&text), 4, 0),
        prompt_tokens: tokens,
        output_tokens,
        finish: Finish::Length,
        adapter: None,
        choices_requested: 1,
        max_tokens_requested: None,
    }
}

fn with_adapter(adapter: &str, tokens: usize, output_tokens: usize) -> SequenceRequest {
    let mut request = request("p", tokens, output_tokens);
    let text = "p".repeat(tokens * 4);
    request.chain = TokenChain::new(&Tokens::of_text(&text), 4, chain_root(Some(adapter), None));
    request.adapter = Some(adapter.into());
    request
}

/// An engine with a simulated clock.
struct Fixture {
    engine: SimulatedEngine,
    now: Duration,
    progress: BTreeMap<SequenceId, SequenceProgress>,
}

impl Fixture {
    fn new(settings: EngineSettings) -> Self {
        Self {
            engine: SimulatedEngine::new(settings),
            now: Duration::ZERO,
            progress: BTreeMap::new(),
        }
    }

    fn submit(&mut self, request: SequenceRequest) -> SequenceId {
        self.engine.submit(request, self.now)
    }

    /// Runs one step and returns its duration in milliseconds, or `None` if the engine is idle.
    fn step(&mut self) -> Option<u128> {
        let duration = self.engine.begin_step(self.now)?;
        self.now += duration;
        let mut progress = Vec::new();
        self.engine.end_step(self.now, &mut progress);
        self.progress.extend(progress);
        Some(duration.as_millis())
    }

    fn run_until_idle(&mut self) {
        while self.step().is_some() {}
    }

    fn run(&mut self, request: SequenceRequest) -> SequenceProgress {
        let id = self.submit(request);
        self.run_until_idle();
        self.progress[&id]
    }
}

#[test]
fn prefill_takes_overhead_plus_token_time_and_yields_the_first_token() {
    let mut fixture = Fixture::new(settings());
    let id = fixture.submit(request("a", 20, 3));
    assert_eq!(fixture.step(), Some(120));
    let first = SequenceProgress { cached_tokens: 0, output_tokens: 1, finish: None };
    assert_eq!(fixture.progress[&id], first);
    assert_eq!(fixture.step(), Some(10));
    assert_eq!(fixture.step(), Some(10));
    let last = SequenceProgress { output_tokens: 3, finish: Some(Finish::Length), ..first };
    assert_eq!(fixture.progress[&id], last);
    assert_eq!(fixture.step(), None);
    assert_eq!(fixture.engine.cache().used(), 0);
}

#[test]
fn cached_tokens_take_no_time_and_the_last_token_is_always_computed() {
    let mut fixture = Fixture::new(settings());
    assert_eq!(fixture.run(request("a", 20, 1)).cached_tokens, 0);
    fixture.submit(request("a", 20, 1));
    // All five blocks are cached; the last is computed again.
    assert_eq!(fixture.step(), Some(104));
    assert_eq!(fixture.run(request("a", 20, 1)).cached_tokens, 16);
    assert_eq!(fixture.run(request("a", 21, 1)).cached_tokens, 20);
    assert_eq!(fixture.run(request("a", 19, 1)).cached_tokens, 16);
}

#[test]
fn the_output_is_cached_except_for_its_last_token() {
    let mut fixture = Fixture::new(settings());
    let submitted = request("a", 8, 5);
    let mut continued = submitted.chain.clone();
    let fingerprint = submitted.chain.fingerprint();
    fixture.run(submitted.clone());
    for index in 0..9 {
        continued.push(output_token(fingerprint, index));
    }
    // Eight prompt tokens and four output tokens fill three blocks. The fifth output token never
    // entered the cache.
    let next = SequenceRequest { chain: continued, prompt_tokens: 17, ..submitted };
    assert_eq!(fixture.run(next).cached_tokens, 12);
}

#[test]
fn sequences_that_start_together_share_a_step_and_their_prefix() {
    let mut fixture = Fixture::new(settings());
    let ids = [0; 4].map(|_| fixture.submit(request("a", 20, 2)));
    // The first sequence prefills 20 tokens, and each of the others 4.
    assert_eq!(fixture.step(), Some(132));
    assert_eq!(ids.map(|id| fixture.progress[&id].cached_tokens), [0, 16, 16, 16]);
    assert_eq!(fixture.step(), Some(13));
    assert_eq!(fixture.step(), None);
}

#[test]
fn chunked_prefill_shares_steps_with_decode() {
    let mut fixture = Fixture::new(EngineSettings { step_tokens_max: 10, ..settings() });
    let early = fixture.submit(request("a", 4, 9));
    assert_eq!(fixture.step(), Some(104));
    let late = fixture.submit(request("b", 20, 1));
    // The prefill chunks have 9, 9 and 2 tokens, because the decoding sequence uses 1 of the budget
    // of 10.
    assert_eq!(fixture.step(), Some(119));
    assert_eq!(fixture.step(), Some(19));
    assert!(!fixture.progress.contains_key(&late));
    assert_eq!(fixture.step(), Some(12));
    assert_eq!(fixture.progress[&late].output_tokens, 1);
    assert_eq!(fixture.progress[&early].output_tokens, 4);
}

#[test]
fn requests_wait_for_a_batch_slot_in_arrival_order() {
    let mut fixture = Fixture::new(EngineSettings { running_max: 2, ..settings() });
    let ids = [3, 1, 1].map(|output| fixture.submit(request("a", 4, output)));
    fixture.step();
    assert_eq!((fixture.engine.running(), fixture.engine.waiting()), (1, 1));
    assert!(!fixture.progress.contains_key(&ids[2]));
    fixture.step();
    assert_eq!(fixture.progress[&ids[2]].output_tokens, 1);
    assert_eq!(fixture.engine.counters().running_peak, 2);
}

#[test]
fn a_full_cache_preempts_the_latest_request_which_later_continues() {
    let mut fixture =
        Fixture::new(EngineSettings { blocks: 11, sequence_tokens_max: 40, ..settings() });
    // Each sequence grows to six blocks, but the cache has only ten.
    let ids = ["a", "b"].map(|name| fixture.submit(request(name, 16, 8)));
    fixture.run_until_idle();
    for id in ids {
        let done =
            SequenceProgress { cached_tokens: 0, output_tokens: 8, finish: Some(Finish::Length) };
        assert_eq!(fixture.progress[&id], done);
    }
    assert_eq!(fixture.engine.counters().preemptions, 1);
    assert_eq!(fixture.engine.counters().generation_tokens, 16);
    assert_eq!(fixture.engine.cache().used(), 0);
}

#[test]
fn a_preempted_request_waits_for_the_next_step_and_goes_before_others() {
    let mut fixture = Fixture::new(EngineSettings {
        blocks: 11,
        sequence_tokens_max: 40,
        step_tokens_max: 16,
        ..settings()
    });
    let ids = ["a", "b"].map(|name| fixture.submit(request(name, 16, 8)));
    while fixture.engine.counters().preemptions == 0 {
        fixture.submit(request("c", 20, 1));
        fixture.step();
    }
    assert_eq!(fixture.engine.running(), 1);
    let so_far = fixture.progress[&ids[1]];
    while fixture.progress[&ids[1]] == so_far {
        assert_eq!(fixture.progress.len(), 2, "no later request overtakes it");
        fixture.step();
    }
    fixture.run_until_idle();
    assert_eq!(fixture.progress[&ids[1]].output_tokens, 8);
}

#[test]
fn a_prompt_that_must_fit_whole_waits_instead_of_being_preempted() {
    let preemptions = |requires_whole_prompt| {
        let mut fixture = Fixture::new(EngineSettings {
            blocks: 11,
            step_tokens_max: 8,
            requires_whole_prompt,
            ..settings()
        });
        fixture.submit(request("a", 16, 8));
        fixture.submit(request("b", 32, 1));
        fixture.run_until_idle();
        assert_eq!(fixture.engine.counters().generation_tokens, 9);
        fixture.engine.counters().preemptions
    };
    assert!(preemptions(false) > 0);
    assert_eq!(preemptions(true), 0);
}

#[test]
fn the_cpu_tier_serves_evicted_blocks_at_the_cost_of_their_transfer() {
    let mut settings = EngineSettings { blocks: 11, cpu_cache_tokens: 80, ..settings() };
    settings.timing.cpu_transfer_per_token = Duration::from_micros(250);
    let mut fixture = Fixture::new(settings);
    fixture.run(request("a", 37, 1));
    fixture.run(request("b", 37, 1));
    let id = fixture.submit(request("a", 37, 1));
    // The transfer of 36 tokens takes 9 ms, and the last token is computed.
    assert_eq!(fixture.step(), Some(110));
    assert_eq!(fixture.progress[&id].cached_tokens, 36);
    // The blocks are on the GPU again.
    fixture.submit(request("a", 37, 1));
    assert_eq!(fixture.step(), Some(101));
    // The tier holds 20 blocks, so a third prompt leaves two of the least recently used one.
    fixture.run(request("c", 37, 1));
    assert_eq!(fixture.run(request("b", 37, 1)).cached_tokens, 8);
}

#[test]
fn no_response_starts_or_ends_in_uneventful_steps() {
    let requests = prop::collection::vec((1..20_usize, 1..20_usize), 1..8);
    check(&(11..30_u32, any::<bool>(), requests), |(blocks, requires_whole_prompt, requests)| {
        let mut engine =
            SimulatedEngine::new(EngineSettings { blocks, requires_whole_prompt, ..settings() });
        for (name, (tokens, output_tokens)) in ('a'..).zip(requests) {
            engine.submit(request(&name.to_string(), tokens, output_tokens), Duration::ZERO);
        }
        let (mut promised, mut shortest) = (0_usize, Duration::ZERO);
        while let Some(duration) = engine.begin_step(Duration::ZERO) {
            assert!(duration >= shortest);
            promised = promised.saturating_sub(1).max(engine.uneventful_steps());
            shortest = if promised > 0 { duration } else { Duration::ZERO };
            let mut progress = Vec::new();
            engine.end_step(Duration::ZERO, &mut progress);
            let is_event = |it: &SequenceProgress| it.output_tokens == 1 || it.finish.is_some();
            assert!(promised == 0 || !progress.iter().any(|(_, it)| is_event(it)));
        }
        Ok(())
    });
}

#[test]
fn a_cancelled_sequence_frees_its_blocks_immediately() {
    let mut fixture = Fixture::new(EngineSettings { running_max: 1, ..settings() });
    let runs = fixture.submit(request("a", 20, 50));
    let waits = fixture.submit(request("b", 20, 50));
    fixture.step();
    fixture.engine.cancel(waits, fixture.now);
    fixture.engine.begin_step(fixture.now).unwrap();
    fixture.engine.cancel(runs, fixture.now);
    assert_eq!(fixture.engine.cache().used(), 0);
    let mut progress = Vec::new();
    fixture.engine.end_step(fixture.now, &mut progress);
    assert!(progress.is_empty());
    assert_eq!(fixture.step(), None);
    assert_eq!(fixture.engine.counters().aborted, 2);
    assert_eq!(fixture.run(request("a", 20, 1)).cached_tokens, 16);
}

#[test]
fn an_adapter_is_loaded_on_use_and_keeps_its_own_cache() {
    let mut fixture = Fixture::new(settings());
    fixture.submit(with_adapter("x", 20, 1));
    assert_eq!(fixture.step(), Some(1120));
    assert_eq!(fixture.engine.loaded_adapters().collect::<Vec<_>>(), ["x"]);
    assert_eq!(fixture.run(with_adapter("x", 20, 1)).cached_tokens, 16);
    assert_eq!(fixture.run(with_adapter("y", 20, 1)).cached_tokens, 0);
    assert_eq!(fixture.run(request("p", 20, 1)).cached_tokens, 0);
}

#[test]
fn a_request_that_waits_for_an_adapter_slot_is_overtaken() {
    let mut fixture = Fixture::new(settings());
    let ids = ["x", "y", "z"].map(|name| fixture.submit(with_adapter(name, 4, 3)));
    let plain = fixture.submit(request("a", 4, 1));
    fixture.step();
    let usages: Vec<_> = fixture.engine.usages().iter().collect();
    let (usage, _) = usages.into_iter().max_by_key(|(_, at)| *at).unwrap();
    assert_eq!((usage.running.as_str(), usage.waiting.as_str()), ("x,y", "z"));
    assert!(!fixture.progress.contains_key(&ids[2]));
    assert_eq!(fixture.progress[&plain].finish, Some(Finish::Length));
    fixture.run_until_idle();
    assert_eq!(fixture.progress[&ids[2]].output_tokens, 3);
    assert_eq!(fixture.engine.loaded_adapters().collect::<Vec<_>>(), ["y", "z"]);
}

#[derive(Clone, Debug)]
enum Event {
    Submit { name: usize, tokens: usize, output_tokens: usize, adapter: usize },
    Cancel(prop::sample::Index),
    Step,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => (0..3_usize, 1..30_usize, 1..12_usize, 0..5_usize).prop_map(
            |(name, tokens, output_tokens, adapter)| Event::Submit {
                name, tokens, output_tokens, adapter
            }
        ),
        1 => any::<prop::sample::Index>().prop_map(Event::Cancel),
        6 => Just(Event::Step),
    ]
}

#[test]
fn every_sequence_finishes_and_every_block_is_freed() {
    let limits = (11..40_u32, 1..6_usize, 1..60_usize);
    let inputs = (limits, prop::collection::vec(event(), 0..80));
    check(&inputs, |((blocks, running_max, step_tokens_max), events)| {
        let mut fixture = Fixture::new(EngineSettings {
            blocks,
            running_max,
            step_tokens_max,
            sequence_tokens_max: 40,
            ..settings()
        });
        let mut submitted: BTreeMap<SequenceId, usize> = BTreeMap::new();
        for event in events {
            match event {
                Event::Submit { name, tokens, output_tokens, adapter } => {
                    let request = match ["x", "y", "z"].get(adapter) {
                        Some(adapter) => with_adapter(adapter, tokens, output_tokens.min(10)),
                        None => request(["a", "b", "ab"][name], tokens, output_tokens.min(10)),
                    };
                    let output_tokens = request.output_tokens;
                    submitted.insert(fixture.submit(request), output_tokens);
                }
                Event::Cancel(which) if !submitted.is_empty() => {
                    let id = *which.get(&submitted.keys().copied().collect::<Vec<_>>());
                    submitted.remove(&id);
                    fixture.engine.cancel(id, fixture.now);
                }
                Event::Cancel(_) => {}
                Event::Step => {
                    fixture.step();
                }
            }
            assert!(fixture.engine.running() <= running_max);
        }
        fixture.run_until_idle();
        for (id, output_tokens) in submitted {
            let progress = fixture.progress[&id];
            assert_eq!(
                (progress.output_tokens, progress.finish),
                (output_tokens, Some(Finish::Length))
            );
        }
        assert_eq!((fixture.engine.running(), fixture.engine.waiting()), (0, 0));
        assert_eq!(fixture.engine.cache().used(), 0);
        Ok(())
    });
}
