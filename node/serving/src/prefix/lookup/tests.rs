//! Tests of prompt hashing and prefix lookup. `Prefixes` is the handle to the prefix index, and a
//! `View` is a snapshot of the pool's endpoints.

use convoy_formats::{Api, Scanner};
use convoy_picking::scheduling::Candidate;
use convoy_prefix_index::ChainBuilder;
use convoy_runtime::clock;
use prometheus_client::registry::Registry;

use super::*;
use crate::{
    fixture::{SIGHTING_LIMITS as LIMITS, endpoint, parameters, prefixes, settings, view},
    prefix::chains::PROMPTS_MAX,
    published::TextLength,
};

const BLOCK_BYTES: usize = 256;

fn scan(api: Api, body: &str, piece_bytes: usize) -> (ScannedRequest, Vec<Bytes>) {
    let pieces = body.as_bytes().chunks(piece_bytes).map(Bytes::copy_from_slice);
    let chunks: Vec<Bytes> = pieces.collect();
    let mut scanner = Scanner::new(api);
    for chunk in &chunks {
        scanner.feed(chunk);
    }
    (scanner.finish(&chunks).unwrap(), chunks)
}

/// The chains of a body's prompts. Asserts that they do not depend on how the body is chunked.
fn hashed(prefixes: &Prefixes, api: Api, body: &str, model: &str) -> Vec<Vec<BlockHash>> {
    let cuts = [1, 7, 1000, usize::MAX].map(|bytes| {
        let (request, chunks) = scan(api, body, bytes);
        let query = PromptQuery { request: Some(&request), model, chunks: &chunks, sessions: &[] };
        let mut scratch = PromptScratch::default();
        prefixes.look_up(&query, &View::default(), clock::now(), &mut scratch);
        scratch.chains.iter().map(<[_]>::to_vec).collect::<Vec<_>>()
    });
    assert!(cuts.iter().all(|chains| *chains == cuts[0]), "the chains depend on the chunking");
    cuts.into_iter().next().unwrap()
}

fn chain(text: &str, model: &str, salt: Option<&str>) -> Vec<BlockHash> {
    let params = parameters(1).hash;
    let mut builder = ChainBuilder::new(&params, model, salt);
    builder.update(text.as_bytes());
    builder.finish()
}

fn look_up(prefixes: &Prefixes, prompt: &serde_json::Value, pool: &View) -> PromptScratch {
    let (request, chunks) = scan(Api::Completions, &completion(prompt), usize::MAX);
    let query = PromptQuery { request: Some(&request), model: "m", chunks: &chunks, sessions: &[] };
    let mut scratch = PromptScratch::default();
    prefixes.look_up(&query, pool, clock::now(), &mut scratch);
    scratch
}

fn completion(prompt: &serde_json::Value) -> String {
    serde_json::json!({"model": "written", "prompt": prompt}).to_string()
}

#[test]
fn a_prompt_is_hashed_with_its_decoded_text_the_target_model_and_the_salt() {
    let prefixes = prefixes(settings(), LIMITS);
    let text = "A \"quoted\" line\n and umlauts äöü. ".repeat(40);
    let body = completion(&text.clone().into());
    let expected = chain(&text, "target", None);
    assert_eq!(expected.len(), text.len() / BLOCK_BYTES);
    assert_eq!(hashed(&prefixes, Api::Completions, &body, "target"), [expected]);

    let salted = serde_json::json!({"prompt": text, "model": "m", "cache_salt": "s"}).to_string();
    let expected = chain(&text, "target", Some("s"));
    assert_eq!(hashed(&prefixes, Api::Completions, &salted, "target"), [expected]);
}

#[test]
fn conversations_share_the_chain_of_what_they_have_in_common() {
    let prefixes = prefixes(settings(), LIMITS);
    let system = "You are thorough. ".repeat(100);
    let chain_of = |message: &str| {
        let messages = serde_json::json!([
            {"role": "system", "content": system},
            {"role": "user", "content": [{"type": "text", "text": message}]},
        ]);
        let body = serde_json::json!({"model": "m", "messages": messages}).to_string();
        hashed(&prefixes, Api::Chat, &body, "m").remove(0)
    };
    let (one, other) = (chain_of(&"one ".repeat(200)), chain_of(&"other ".repeat(200)));
    let common = super::super::chains::common_blocks(&one, &other) as usize;
    assert_eq!(common, ("system".len() + system.len()) / BLOCK_BYTES);
    assert!(common < one.len() && common < other.len());
}

#[test]
fn each_prompt_of_a_list_has_a_chain_unless_it_is_too_short() {
    let prefixes = prefixes(settings(), LIMITS);
    let texts = ["a".repeat(600), "short".into(), String::new(), "b".repeat(256)];
    let chains = hashed(&prefixes, Api::Completions, &completion(&texts.to_vec().into()), "m");
    assert_eq!(chains, [chain(&texts[0], "m", None), chain(&texts[3], "m", None)]);
}

#[test]
fn a_prompt_shorter_than_a_block_has_no_match_and_no_sighting() {
    let prefixes = prefixes(settings(), LIMITS);
    let (now, a) = (clock::now(), endpoint("a", 0));
    let scratch = look_up(&prefixes, &"x".repeat(255).into(), &view(&[&a]));
    assert!(scratch.matched().is_none());
    assert!(prefixes.sighted(&a, now, &scratch).is_none());
}

#[test]
fn chains_are_cut_at_the_limits_of_configuration_and_library() {
    let rows = [(Some(3), 10, 3), (Some(3), 3, 3), (Some(3), 2, 2), (None, 40, 40)];
    for (chain_blocks_max, blocks, expected) in rows {
        let prefixes = prefixes(PrefixSettings { chain_blocks_max, ..settings() }, LIMITS);
        for more in [0, 1, 255] {
            let text = "x".repeat(blocks * BLOCK_BYTES + more);
            let body = completion(&vec![text.clone(), text].into());
            let chains = hashed(&prefixes, Api::Completions, &body, "m");
            let lengths: Vec<usize> = chains.iter().map(Vec::len).collect();
            assert_eq!(lengths, [expected; 2], "{chain_blocks_max:?}, {blocks} blocks and {more}");
        }
    }
}

#[test]
fn only_the_first_of_very_many_prompts_are_looked_up() {
    let prefixes = prefixes(settings(), LIMITS);
    let texts: Vec<String> = (0..PROMPTS_MAX + 50).map(|n| format!("{n:0256}")).collect();
    let scratch = look_up(&prefixes, &texts.clone().into(), &View::default());
    assert_eq!(scratch.chains.iter().count(), PROMPTS_MAX);
    let last = scratch.chains.iter().last().unwrap();
    assert_eq!(last, chain(&texts[PROMPTS_MAX - 1], "m", None));
}

/// Looks up `texts` as prompts, and returns the matched blocks of each endpoint in `pool`.
fn matched(prefixes: &Prefixes, texts: &[String], pool: &View) -> (PromptScratch, Vec<u32>) {
    let scratch = look_up(prefixes, &texts.to_vec().into(), pool);
    let matched = scratch.matched().unwrap().matched.to_vec();
    (scratch, matched)
}

#[test]
fn the_next_pick_sees_a_sighting_before_any_index_has_it() {
    let prefixes = prefixes(settings(), LIMITS);
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let pool = view(&[&a, &b]);
    let texts = ["x".repeat(1000), "y".repeat(600)];
    let (scratch, before) = matched(&prefixes, &texts, &pool);
    assert_eq!(before, [0, 0]);
    let sighting = prefixes.sighted(&b, clock::now(), &scratch).unwrap();
    assert_eq!(matched(&prefixes, &texts, &pool).1, [0, 3 + 2]);
    assert_eq!(matched(&prefixes, &["x".repeat(5000)], &pool).1, [0, 3]);
    prefixes.moved(&sighting, &a);
    assert_eq!(matched(&prefixes, &texts, &pool).1, [3 + 2, 0]);
}

#[test]
fn the_block_size_is_that_of_the_clusters_hash_scheme() {
    let configured = PrefixSettings { block_tokens: 512, ..settings() };
    let prefixes = prefixes(configured, LIMITS);
    let endpoint = endpoint("a", 0);
    let (scratch, _) = matched(&prefixes, &["a".repeat(3 * 256)], &view(&[&endpoint]));
    let prompt = scratch.matched().unwrap();
    assert_eq!((prompt.blocks, prompt.block_tokens), (3, 64));
}

#[test]
fn waiting_sightings_are_bounded_in_number_and_memory_and_drops_are_counted() {
    let limits = SightingLimits { sightings_bytes_max: 4096, ..LIMITS };
    let mut registry = Registry::default();
    let metrics = PrefixMetrics::register(&mut registry);
    let prefixes =
        Prefixes::new(parameters(1).hash, settings(), limits, metrics, TokenLengths::default());
    let a = endpoint("a", 0);
    let (scratch, _) = matched(&prefixes, &["x".repeat(1000)], &view(&[&a]));
    let sightings: Vec<_> =
        (0..100).map(|_| prefixes.sighted(&a, clock::now(), &scratch)).collect();
    let made = sightings.iter().flatten().count();
    assert!((1..=4096 / 256).contains(&made), "{made} made");
    let metrics_text = crate::fixture::scrape(&registry);
    for (reason, dropped) in [("memory", 100 - made), ("stopped", made)] {
        let line = format!("convoy_sightings_dropped_total{{reason=\"{reason}\"}} {dropped}\n");
        assert!(metrics_text.contains(&line), "{line} is not in {metrics_text}");
    }
}

/// The uncached tokens of a turn that adds 1,000 bytes to a context of `bytes`, at the endpoint
/// that has the context and at another.
fn uncached_in_next_turn(prefixes: &Prefixes, bytes: usize) -> [u32; 2] {
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let pool = view(&[&a, &b]);
    let context = look_up(prefixes, &"x".repeat(bytes).into(), &pool);
    prefixes.sighted(&a, clock::now(), &context).unwrap();
    let turn = look_up(prefixes, &"x".repeat(bytes + 1000).into(), &pool);
    let (prompt, tokens) = (turn.matched().unwrap(), turn.length().tokens);
    [0, 1].map(|position| prompt.uncached_tokens(Candidate(position), tokens))
}

#[test]
fn only_the_new_tokens_of_a_million_token_prompt_are_uncached() {
    let limits = SightingLimits { sightings_bytes_max: 1 << 20, ..LIMITS };
    let prefixes = prefixes(PrefixSettings::default(), limits);
    // A block then has 64.45 tokens. Rounding that would leave 7,000 of them uncached.
    let text = TextLength { ascii_bytes: 4_000_000, ..TextLength::default() };
    prefixes.token_lengths.observe("m", text, 1_007_000, clock::now());
    let [warm, cold] = uncached_in_next_turn(&prefixes, 4_000_000);
    assert!((250..=254).contains(&warm), "{warm} tokens");
    assert!((1_006_000..=1_008_000).contains(&cold), "{cold} tokens");
}

#[test]
fn text_beyond_a_configured_limit_is_unknown_where_all_before_it_matches() {
    let prefixes = prefixes(PrefixSettings { chain_blocks_max: Some(4), ..settings() }, LIMITS);
    assert_eq!(uncached_in_next_turn(&prefixes, 7000), [0, 2000]);
}
