//! Tests of usage parsing.

use super::*;

fn parse<'a>(api: Api, chunks: impl IntoIterator<Item = &'a [u8]>) -> Option<Usage> {
    let usage = scan_chunks(ResponseFormat::plain(api), chunks).totals.usage;
    (usage != Usage::default()).then_some(usage)
}

fn usage(prompt: u64, completion: u64, total: u64, cached: Option<u64>) -> Usage {
    Usage {
        prompt_tokens: Some(prompt),
        completion_tokens: Some(completion),
        total_tokens: Some(total),
        cached_tokens: cached,
    }
}

#[track_caller]
fn check(rows: &[(&str, Option<Usage>)]) {
    for (body, expected) in rows {
        assert_eq!(parse(Api::Chat, [body.as_bytes()]), *expected, "{body}");
        assert_eq!(parse(Api::Chat, body.as_bytes().chunks(1)), *expected, "bytewise {body}");
        for cut in 0..body.len() {
            let (head, tail) = body.as_bytes().split_at(cut);
            assert_eq!(parse(Api::Chat, [head, tail]), *expected, "cut at {cut} {body}");
        }
    }
}

const STREAM: &str = "data: {\"id\":\"c\",\"choices\":[{\"delta\":{\"content\":\"hi\"}}],\"usage\":null}\n\n\
                      data: {\"id\":\"c\",\"choices\":[],\"usage\":{\"prompt_tokens\":7,\
                      \"total_tokens\":17,\"completion_tokens\":10,\
                      \"prompt_tokens_details\":{\"cached_tokens\":4}}}\n\ndata: [DONE]\n\n";

#[test]
fn the_usage_of_a_json_response_is_found() {
    check(&[
        (
            r#"{"choices":[{"text":"x"}],"usage":{"prompt_tokens":7,"total_tokens":17,"completion_tokens":10}}"#,
            Some(usage(7, 10, 17, None)),
        ),
        (
            r#"{"usage" : { "prompt_tokens" : 7 , "completion_tokens" : 1, "total_tokens" : 8,
                "prompt_tokens_details" : { "audio_tokens": 0, "cached_tokens" : 5 } } , "x":1}"#,
            Some(usage(7, 1, 8, Some(5))),
        ),
        (r#"{"choices":[]}"#, None),
        (r#"{"usage":null}"#, None),
        (r#"{"usage":5}"#, None),
        (r#"{"usage":"usage"}"#, None),
        (r#"{"a":["usage",{"usage":[1]}]}"#, None),
        ("", None),
    ]);
}

#[test]
fn the_usage_of_a_stream_is_found() {
    check(&[(STREAM, Some(usage(7, 10, 17, Some(4))))]);
}

#[test]
fn the_usage_of_the_responses_api_is_found_under_its_own_names() {
    let event = "event: response.completed\ndata: {\"response\":{\"usage\":{\"input_tokens\":31,\
                 \"input_tokens_details\":{\"cached_tokens\":16},\"output_tokens\":9,\
                 \"total_tokens\":40}},\"type\":\"response.completed\"}\n\n";
    check(&[(event, Some(usage(31, 9, 40, Some(16))))]);
}

#[test]
fn the_last_value_of_each_count_wins() {
    let both = "data: {\"usage\":{\"prompt_tokens\":7,\"completion_tokens\":1,\"total_tokens\":8}}\n\n\
                data: {\"usage\":{\"prompt_tokens\":7,\"completion_tokens\":2,\"total_tokens\":9}}\n\n";
    let halves = "data: {\"message\":{\"usage\":{\"input_tokens\":25,\"cache_read_input_tokens\":5}}}\n\n\
                  data: {\"usage\":{\"output_tokens\":15}}\n\n";
    let zero = "{\"usage\":{\"prompt_tokens\":7,\"completion_tokens\":0}}";
    check(&[
        (both, Some(usage(7, 2, 9, None))),
        (halves, Some(usage(30, 15, 45, Some(5)))),
        (zero, Some(usage(7, 0, 7, None))),
    ]);
}

#[test]
fn text_that_mentions_usage_is_ignored() {
    check(&[
        (r#"{"content":"\"usage\":{\"prompt_tokens\":7}"}"#, None),
        (r#"{"content":"say \"usage","x":{"prompt_tokens":7}}"#, None),
        (r#"{"content":"usage","x":{"prompt_tokens":7}}"#, None),
    ]);
}

#[test]
fn counts_are_parsed_in_any_notation_and_only_from_their_own_fields() {
    check(&[
        (
            r#"{"usage":{"prompt_tokens":7.0,"completion_tokens":"3","total_tokens":1e1}}"#,
            Some(usage(7, 3, 10, None)),
        ),
        (
            r#"{"usage":{"prompt_tokens":7,"completion_tokens":3,"total_tokens":10,"x":{"prompt_tokens":9,
                "cached_tokens":9},"completion_tokens_details":{"reasoning_tokens":2}}}"#,
            Some(usage(7, 3, 10, None)),
        ),
        (
            r#"{"usage":{"prompt_tokens":7,"completion_tokens":3,"total_tokens":10,
                "prompt_tokens_details":null,"input_tokens":null,"output_tokens":99}}"#,
            Some(usage(7, 3, 10, None)),
        ),
        (r#"{"usage":{"prompt_tokens":-7}}"#, None),
        (r#"{"usage":{"prompt_tokens":1e999}}"#, None),
    ]);
}

#[test]
fn a_malformed_usage_is_skipped() {
    check(&[
        (
            r#"{"usage":{"prompt_tokens":+7}} {"usage":{"prompt_tokens":1,"completion_tokens":1,"total_tokens":2}}"#,
            Some(usage(1, 1, 2, None)),
        ),
        (r#"{"usage":{"prompt_tokens":7"#, None),
    ]);
}

#[test]
fn the_usage_of_anthropic_events_is_merged() {
    let events = "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"usage\":\
                  {\"input_tokens\":5,\"cache_read_input_tokens\":90,\"output_tokens\":1}}}\n\n\
                  event: message_delta\ndata: {\"type\":\"message_delta\",\
                  \"usage\":{\"output_tokens\":7}}\n\n";
    check(&[(events, Some(usage(95, 7, 102, Some(90))))]);
}

#[test]
fn sglang_reports_its_usage_as_meta_info() {
    let body = br#"{"text":"\"usage\"","meta_info":{"prompt_tokens":9,"completion_tokens":2,"cached_tokens":4}}"#;
    assert_eq!(parse(Api::Generate, body.chunks(1)), Some(usage(9, 2, 11, Some(4))));
}

#[test]
fn vllms_frontend_reports_prompt_tokens_first_and_output_tokens_last() {
    let first = [0, 0, 0, 0, 8, 0x0a, 2, 8, 7, 0x12, 2, 0x18, 1];
    let last = [0, 0, 0, 0, 8, 0x12, 6, 0x42, 4, 8, 3, 0x48, 4];
    let body = [first, last].concat();
    for size in [1, 7, body.len()] {
        let found = parse(Api::VllmInference, body.chunks(size));
        assert_eq!(found, Some(usage(7, 3, 10, Some(4))), "{size}");
    }
}

#[test]
fn grpc_usage_is_found_for_any_chunk_size() {
    // A chunk with usage (7, 1, 4), a malformed message, and a complete response with (7, 3, 4).
    let mut body = vec![0, 0, 0, 0, 8, 0x0a, 6, 0x10, 7, 0x18, 1, 0x20, 4];
    let long = 3000_u32;
    body.push(0);
    body.extend(long.to_be_bytes());
    body.resize(body.len() + 3000, 0xff);
    body.extend([0, 0, 0, 0, 8, 0x12, 6, 0x18, 7, 0x20, 3, 0x28, 4]);
    for size in [1, 7, 4096, body.len()] {
        let found = parse(Api::VllmGrpc, body.chunks(size));
        assert_eq!(found, Some(usage(7, 3, 10, Some(4))), "{size}");
    }
}
