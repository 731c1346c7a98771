//! Tests that the parsers' allocations do not grow with the body.

use std::ops::ControlFlow;

use bytes::Bytes;
use convoy_formats::{Api, ResponseFormat, ResponseScanner, ScannedRequest, Scanner};
use convoy_measure::allocations::{Allocations, CountingAllocator, allocations_of};

#[global_allocator]
static COUNTING: CountingAllocator = CountingAllocator;

const MEGABYTE: usize = 1 << 20;

fn scan(api: Api, chunks: &[Bytes]) -> ScannedRequest {
    let mut scanner = Scanner::new(api);
    for chunk in chunks {
        scanner.feed(chunk);
    }
    scanner.finish(chunks).expect("the body is valid")
}

/// A body with `text_bytes` of partly escaped text, in chunks of the size that Envoy sends.
fn body(before: &str, text_bytes: usize, after: &str) -> Vec<Bytes> {
    let line =
        "plain words, a \\\"quotation\\\" and \\u00e9\\ud83d\\ude00 to the end of the line\\n";
    let body = format!("{before}{}{after}", line.repeat(text_bytes / line.len()));
    body.as_bytes().chunks(16 * 1024).map(Bytes::copy_from_slice).collect()
}

#[test]
fn a_prompt_of_a_megabyte_allocates_no_more_than_a_small_one() {
    let rows = [
        (Api::Completions, r#"{"model":"m","prompt":""#, r#"","stream":true}"#),
        (Api::Chat, r#"{"model":"m","messages":[{"role":"user","content":""#, r#""}]}"#),
        (Api::Chat, r#"{"model":"m","tools":[""#, r#""],"messages":[{"content":"x"}]}"#),
        (Api::Responses, r#"{"model":"m","input":[{"role":"user","content":""#, r#""}]}"#),
    ];
    for (api, before, after) in rows {
        let small = body(before, 100, after);
        let large = body(before, MEGABYTE, after);
        let (_, for_small) = allocations_of(|| scan(api, &small));
        let (request, for_large) = allocations_of(|| scan(api, &large));
        assert_eq!(for_large, for_small, "{before}");
        assert!(for_large.bytes < 1024, "{for_large:?} for {before}");
        let mut text = 0;
        let ((), for_text) = allocations_of(|| {
            request.prompts.read(&large, |_, piece| {
                text += piece.len();
                ControlFlow::Continue(())
            });
        });
        assert!(text > MEGABYTE / 2, "{text} for {before}");
        assert_eq!(for_text, Allocations { count: 0, bytes: 0 }, "{before}");
    }
}

#[test]
fn many_token_ids_allocate_no_more_than_one() {
    let body = |count: u32| {
        let ids: Vec<u32> = (0..count).collect();
        let body = format!(r#"{{"model":"m","prompt":[{ids:?},{ids:?}]}}"#);
        body.as_bytes().chunks(16 * 1024).map(Bytes::copy_from_slice).collect::<Vec<_>>()
    };
    let (small, large) = (body(1), body(70_000));
    let (_, for_small) = allocations_of(|| scan(Api::Completions, &small));
    let (request, for_large) = allocations_of(|| scan(Api::Completions, &large));
    assert_eq!(for_large, for_small);
    assert_eq!(request.prompts.count(), 2);
}

#[test]
fn rewriting_the_model_of_a_megabyte_shares_its_chunks() {
    let chunks = body(r#"{"model":"m","prompt":""#, MEGABYTE, r#""}"#);
    let request = scan(Api::Completions, &chunks);
    let (rewritten, allocated) = allocations_of(|| request.model.rewrite(&chunks, "other"));
    let rewritten = rewritten.expect("the body has a model");
    assert!(allocated.bytes < 8 * 1024, "{allocated:?}");
    let length = |chunks: &[Bytes]| chunks.iter().map(Bytes::len).sum::<usize>();
    assert_eq!(length(&rewritten), length(&chunks) + "other".len() - "m".len());
}

#[test]
fn a_response_of_a_megabyte_allocates_nothing() {
    let chunks = body(
        r#"{"choices":[{"text":""#,
        MEGABYTE,
        r#""}],"usage":{"prompt_tokens":3,"completion_tokens":4,"total_tokens":7}}"#,
    );
    let (usage, allocated) = allocations_of(|| {
        let mut scanner = ResponseScanner::new(ResponseFormat::plain(Api::Chat));
        for chunk in &chunks {
            scanner.feed(chunk);
        }
        scanner.finish().usage
    });
    assert_eq!((usage.total_tokens, allocated.count), (Some(7), 0));
}

#[test]
fn the_events_of_a_stream_allocate_nothing() {
    let event = br#"data: {"choices":[{"delta":{"content":"a"}}],"usage":{"completion_tokens":1}}"#;
    let format = ResponseFormat { keeps_text: true, ..ResponseFormat::plain(Api::Chat) };
    let mut scanner = ResponseScanner::new(format);
    // The first event becomes the template for the others.
    scanner.feed(event);
    let (tokens, allocated) =
        allocations_of(|| (0..100).map(|_| scanner.feed(event).tokens).sum::<u64>());
    assert_eq!((tokens, allocated.count), (100, 0));
}
