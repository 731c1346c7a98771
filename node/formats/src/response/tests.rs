//! Tests of the response scanner. Each body is also scanned in chunks of several sizes.

use std::io::Write as _;

use flate2::{Compression, write::GzEncoder};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

mod tokens;
mod usage;

/// Everything that the scan of one body has found.
#[derive(Debug, Default, PartialEq)]
struct Scanned {
    /// The sum of all chunks.
    chunks: ScannedChunk,
    totals: ResponseTotals,
    text: Option<Vec<u8>>,
}

fn scan_chunks<'a>(
    format: ResponseFormat<'_>,
    chunks: impl IntoIterator<Item = &'a [u8]>,
) -> Scanned {
    let mut scanner = ResponseScanner::new(ResponseFormat { keeps_text: true, ..format });
    let (mut sum, mut text) = (ScannedChunk::default(), Vec::new());
    for chunk in chunks {
        let found = scanner.feed(chunk);
        sum.tokens += found.tokens;
        sum.sequence_tokens += found.sequence_tokens;
        sum.is_end |= found.is_end;
        if sum.error.is_none() {
            (sum.error, sum.error_status) = (found.error, found.error_status);
        }
        text.extend_from_slice(scanner.text().unwrap_or_default());
    }
    Scanned { chunks: sum, text: scanner.text().map(|_| text), totals: scanner.finish() }
}

#[track_caller]
fn scan_as(format: ResponseFormat<'_>, body: &[u8]) -> Scanned {
    let whole = scan_chunks(format, [body]);
    for size in [1, 7] {
        let shown = String::from_utf8_lossy(body);
        assert_eq!(scan_chunks(format, body.chunks(size)), whole, "chunks of {size}: {shown}");
    }
    whole
}

#[track_caller]
fn scan(api: Api, body: &str) -> Scanned {
    let format =
        ResponseFormat { is_streamed: body.contains("data:"), ..ResponseFormat::plain(api) };
    scan_as(format, body.as_bytes())
}

fn data(json: impl fmt::Display) -> String {
    format!("data: {json}\n\n")
}

fn delta(delta: &Value) -> String {
    data(json!({"id": "c", "choices": [{"index": 0, "delta": delta, "finish_reason": null}]}))
}

fn content(text: &str) -> String {
    delta(&json!({"content": text}))
}

#[test]
fn errors_are_distinguished_from_text_that_mentions_errors() {
    let server_errors = [
        r#"data: {"error": {"message": "x", "type": "InternalServerError", "code": 500}}"#,
        r#"{"object": "error", "message": "engine is dead"}"#,
        "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\"}}",
        "event: error\ndata: the engine is dead\n\n",
        "error: {\"code\":500,\"message\":\"x y\"}\n\n",
        r#"data: {"choices":[{"index":0,"finish_reason":"error"}]}"#,
        r#"data: {"type":"response.failed","response":{"id":"}","error":{"code":"server_error"}}}"#,
        "data: {\"choices\":[]}\n\ndata: {\"error\":\"the engine is dead\"}\n\n",
        "{\n  \"error\": {\n    \"code\": 500\n  }\n}",
    ];
    let client_errors = [
        r#"data: {"error":{"message":"too long","type":"BadRequestError","code":400}}"#,
        r#"data: {"type":"error","error":{"type":"invalid_request_error"}}"#,
        r#"data: {"error": {"message": "x", "code": 422}}"#,
    ];
    let not_errors = [
        r#"data: {"type":"response.created","response":{"error":null}}"#,
        r#"data: {"choices":[],"error":""}"#,
        r#"data: {"choices":[{"delta":{"content":"{\"error\": {\"code\": 500}}"}}]}"#,
        r#"data: {"choices":[{"logprobs":{"content":[{"token":"error","logprob":-1}]}}]}"#,
        r#"data: {"choices":[{"delta":{"content":"error"}}]}"#,
        r#"data: {"response":{"tools":[{"parameters":{"properties":{"error":{"type":"string"}}}}]}}"#,
        r#"{"content":[{"type":"tool_use","input":{"error":"disk full","type":"error"}}]}"#,
        r#"{"metadata":{"error":"none"}}"#,
        "data: [DONE]",
    ];
    for (bodies, error) in
        [(&server_errors[..], ResponseError::Server), (&client_errors, ResponseError::Request)]
    {
        for body in bodies {
            let Scanned { chunks, totals, .. } = scan(Api::Chat, body);
            assert_eq!((chunks.error, totals.tokens), (Some(error), 0), "{body}");
        }
    }
    for body in not_errors {
        assert_eq!(scan(Api::Chat, body).chunks.error, None, "{body}");
    }
    assert_eq!(scan(Api::Chat, client_errors[2]).chunks.error_status, Some(422));
}

#[test]
fn each_apis_end_marker_ends_the_response() {
    let rows = [
        ("data: [DONE]", true),
        ("data:[DONE]\r\n\r\n", true),
        ("event: message_stop\ndata: {\"type\":\"message_stop\"}\n\n", true),
        (r#"data: {"response":{},"type":"response.completed"}"#, true),
        (r#"data: {"type":"response.incomplete"}"#, true),
        ("{\"response\":\"\",\"done\":true}\n", true),
        ("{\"response\":\"a\",\"done\":false}\n", false),
        ("event: response.completed\ndata: {\"response\":{\"usage\":", false),
        (r#"data: {"type":"response.output_text.done"}"#, false),
        (r#"data: {"choices":[{"text":"\n\ndata: [DONE]\n\n","finish_reason":"stop"}]}"#, false),
        (": [DONE]\n\n", false),
    ];
    for (body, is_end) in rows {
        assert_eq!(scan(Api::Chat, body).chunks.is_end, is_end, "{body}");
    }
}

#[test]
fn the_text_is_what_the_next_prompt_repeats() {
    let stream =
        [content(""), content("a\n"), delta(&json!({"content": null})), content("b")].concat();
    let rows = [
        (Api::Completions, r#"{"choices":[{"text": "a\\"},{"text":"b"}]}"#, Some("a\\")),
        (
            Api::Chat,
            r#"{"choices":[{"message":{"content":"\"content\":\u00e9","reasoning":null},"logprobs":{"content":[]}}]}"#,
            Some("assistant\"content\":é"),
        ),
        (Api::Chat, &stream, Some("assistanta\nb")),
        (Api::Messages, r#"{"content":[{"type":"text","text":"<a"}]}"#, Some("assistant<a")),
        (
            Api::Responses,
            r#"{"output":[{"content":[{"text":"a"}]}],"text":null}"#,
            Some("assistanta"),
        ),
        (
            Api::Responses,
            "data: {\"delta\":\"a\"}\n\ndata: {\"text\":\"a\"}\n\n",
            Some("assistanta"),
        ),
        (Api::Responses, r#"data: {"item":{"type":"reasoning"}}"#, None),
        (Api::Chat, r#"{"choices":[{"message":{"content":"a","reasoning":"hm"}}]}"#, None),
        (Api::Chat, &content("<think>hm</think>a"), None),
        (Api::Generate, r#"{"text":"a"}"#, None),
    ];
    for (api, body, expected) in rows {
        assert_eq!(scan(api, body).text.as_deref(), expected.map(str::as_bytes), "{body}");
    }
}

#[test]
fn a_compressed_stream_is_counted_event_by_event() {
    let format = ResponseFormat { content_encoding: "gzip", ..ResponseFormat::plain(Api::Chat) };
    let (mut scanner, mut encoder) =
        (ResponseScanner::new(format), GzEncoder::new(Vec::new(), Compression::fast()));
    let mut body = Vec::new();
    let usage = data(json!({"choices": [], "usage": {"completion_tokens": 600}}));
    for (event, tokens) in
        [(": ping\n\n".to_owned(), 0), (content(&" word".repeat(500)), 500), (usage, 0)]
    {
        encoder.write_all(event.as_bytes()).unwrap();
        encoder.flush().unwrap();
        assert_eq!(scanner.feed(encoder.get_ref()).tokens, tokens);
        body.append(encoder.get_mut());
    }
    body.extend(encoder.finish().unwrap());
    assert_eq!(scan_as(format, &body).totals.tokens, 600);
}

#[test]
fn a_body_that_cannot_be_read_still_counts() {
    let plain = ResponseFormat::plain(Api::Chat);
    let rows = [
        (ResponseFormat { content_encoding: "br", ..plain }, 200),
        (ResponseFormat { content_encoding: "gzip", ..plain }, 200),
        (ResponseFormat { content_encoding: "br", is_streamed: true, ..plain }, 2),
        (ResponseFormat { content_type: "audio/wav", ..plain }, 2),
        (ResponseFormat { is_upgraded: true, ..plain }, 2),
    ];
    for (format, tokens) in rows {
        assert_eq!(scan_chunks(format, [&[7; 400][..]; 2]).totals.tokens, tokens, "{format:?}");
    }
}

/// Whole events and fragments of them.
const PIECES: [&str; 34] = [
    "data: {\"choices\":[{\"index\":1,\"delta\":{\"content\":\"a b\"}}]}\n\n",
    "data: {\"choices\":[{\"delta\":{\"content\":\"",
    "\"}}]}",
    "data: {\"text\":\"a b\"}\r\n\r\n",
    "\"usage\":{\"prompt_tokens\":7,\"completion_tokens\":12}",
    "\"error\":",
    "\"arguments\":",
    "\"token_ids\":[1,22]",
    "\"reasoning\":",
    "\"x\":",
    "event: ",
    "message_stop",
    "data: ",
    "[DONE]",
    ": ping",
    "<think>",
    "word",
    "да",
    "\\u0434",
    "\\ud83d",
    "\\ude00",
    "\"",
    "\\",
    ":",
    " ",
    ",",
    "{",
    "}",
    "[",
    "]",
    "null",
    "\n",
    "\r",
    "\n\n",
];

/// Events in which each `T` stands for a text, and each `V` for another value.
const SHAPES: [&str; 7] = [
    "data: {\"choices\":[{\"index\":V,\"delta\":{\"content\":\"T\"},\"finish_reason\":\"T\"}],\"a\":V}\n\n",
    "data: {\"choices\":[{\"delta\":{\"reasoning\":\"T\",\"reasoning_content\":\"T\"},\"logprobs\":{\"a\":V}}]}\n\n",
    "data: {\"choices\":[{\"text\":\"T\",\"token_ids\":[V]}],\"usage\":{\"completion_tokens\":V}}\r\n\r\n",
    "event: T\ndata: {\"index\":V,\"delta\":{\"text\":\"T\"},\"type\":\"content_block_delta\"}\n\n",
    "data: {\"text\":\"T\",\"meta_info\":{\"prompt_tokens\":V,\"completion_tokens\":V}}\n\n",
    "{\"message\":{\"content\":\"T\"},\"eval_count\":V,\"done\":V}\n",
    "[{\"generated_text\":\"T\",\"usage\":{\"completion_tokens\":V}}]\n",
];

fn cut<'a>(body: &'a [u8], cuts: &[prop::sample::Index]) -> Vec<&'a [u8]> {
    let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(body.len() + 1)).collect();
    cuts.extend([0, body.len()]);
    cuts.sort_unstable();
    cuts.windows(2).map(|pair| &body[pair[0]..pair[1]]).collect()
}

proptest! {
    #[test]
    fn chunk_boundaries_change_nothing(
        pieces in prop::collection::vec(prop::sample::select(&PIECES[..]), 0..40),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..12),
    ) {
        // The comment marks the body as SSE: in plain text, each chunk is an event.
        let body = format!(":\n{}", pieces.concat());
        let format = ResponseFormat::plain(Api::Chat);
        let whole = scan_as(format, body.as_bytes());
        prop_assert_eq!(scan_chunks(format, cut(body.as_bytes(), &cuts)), whole, "{:?}", body);
    }

    /// Events that arrive bytewise are always parsed, so this compares the two paths.
    #[test]
    fn templates_change_nothing(
        shape in prop::sample::select(&SHAPES[..]),
        events in prop::collection::vec(prop::collection::vec(0..24_usize, 4), 2..6),
    ) {
        let texts = ["", "\\n\\\"", "\\u0434 да", "error", "<think>", "a\",\"content\":\"b", "a\n", "\\"];
        let values = ["0", "1", "null", "-1", "\"2\"", "[]", "{\"a\":\"}\"}", "3,\"error\":{}"];
        let mut body = ":\n".to_owned();
        for choices in events {
            let mut event = shape.to_owned();
            for pair in choices.chunks(2) {
                event = event.replacen('T', texts.get(pair[0]).unwrap_or(&"a b"), 1);
                event = event.replacen('V', values.get(pair[1]).unwrap_or(&"7"), 1);
            }
            body.push_str(&event);
        }
        for api in [Api::Chat, Api::Messages] {
            scan(api, &body);
        }
    }

    #[test]
    fn chunk_boundaries_change_nothing_in_grpc(
        messages in prop::collection::vec(
            prop::collection::vec(prop_oneof![0..40_u8, any::<u8>()], 0..24),
            0..6,
        ),
        api in prop::sample::select(&[Api::VllmGrpc, Api::VllmInference][..]),
    ) {
        let body: Vec<u8> = messages.iter().flat_map(|message| frame(message)).collect();
        scan_as(ResponseFormat::plain(api), &body);
    }
}

fn frame(message: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}
