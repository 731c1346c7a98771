//! Tests of the count of output tokens.

use super::*;

/// Checks the tokens of each event of a stream, with each kind of line ending.
#[track_caller]
fn check_events(api: Api, events: &[(&str, u64)]) {
    for line_end in ["\n", "\r\n", "\r"] {
        let mut scanner = ResponseScanner::new(ResponseFormat::plain(api));
        let mut body = String::new();
        for (event, tokens) in events {
            let event = format!("{event}\n\n").replace('\n', line_end);
            assert_eq!(scanner.feed(event.as_bytes()).tokens, *tokens, "{event}");
            body.push_str(&event);
        }
        assert_eq!(scan(api, &body).chunks.tokens, events.iter().map(|event| event.1).sum::<u64>());
    }
}

/// The output tokens of all sequences, and of the longest.
#[track_caller]
fn totals(api: Api, body: &str) -> (u64, u64) {
    let totals = scan(api, body).totals;
    (totals.tokens, totals.sequence_tokens)
}

fn usage_event(completion_tokens: impl fmt::Display) -> String {
    data(format!(r#"{{"choices":[],"usage":{{"completion_tokens":{completion_tokens}}}}}"#))
}

#[test]
fn only_output_counts_in_a_chat() {
    let logprobs = json!({"content": [{"token": "a", "top_logprobs": [{"token": "b } c"}]}]});
    let with_logprobs =
        data(json!({"choices": [{"logprobs": logprobs, "delta": {"content": "a"}}]}));
    let call = |function| {
        delta(&json!({"tool_calls": [{"id": "call 1", "index": 3, "function": function}]}))
    };
    check_events(
        Api::Chat,
        &[
            (": keep-alive", 0),
            ("retry: 3000\nid: 1", 0),
            ("data:", 0),
            ("event: ping\ndata: {\"at\":\"12:00 UTC\"}", 0),
            (&delta(&json!({"role": "assistant", "content": ""})), 0),
            (&delta(&json!({"reasoning": "a b c", "reasoning_content": "a b c"})), 3),
            (&content(" information"), 1),
            (&content("\");\n"), 1),
            (&content(" "), 1),
            (&content(" one, two"), 3),
            (&with_logprobs, 1),
            (&call(json!({"name": "search"})), 1),
            (&call(json!({"arguments": "a b"})), 2),
            ("data: {\"choices\":\ndata: [{\"text\":\"a\"}]}", 1),
            ("data: {\"choices\":[{\"text\":\"a\",\"token_ids\":[1, 22,3]}]}", 3),
            ("data: {\"choices\":[{\"text\":\"cut", 1),
            (&delta(&json!({})), 0),
            (&usage_event(30), 0),
            ("data: [DONE]", 0),
        ],
    );
}

#[test]
fn only_deltas_count_in_anthropics_messages() {
    let delta = |delta| data(json!({"index": 1, "delta": delta, "type": "content_block_delta"}));
    check_events(
        Api::Messages,
        &[
            (
                r#"data: {"type":"message_start","message":{"content":[],"usage":{"output_tokens":1}}}"#,
                0,
            ),
            (
                r#"data: {"type":"content_block_start","content_block":{"type":"text","text":""}}"#,
                0,
            ),
            ("event: ping\ndata: {\"type\": \"ping\"}", 0),
            (&delta(json!({"type": "thinking_delta", "thinking": "a b"})), 2),
            (&delta(json!({"type": "signature_delta", "signature": "a b"})), 0),
            (&delta(json!({"type": "text_delta", "text": "a"})), 1),
            (&delta(json!({"type": "input_json_delta", "partial_json": "a b c"})), 3),
            (r#"data: {"type":"content_block_stop","index":0}"#, 0),
            (r#"data: {"type":"message_delta","delta":{},"usage":{"output_tokens":7}}"#, 0),
            (r#"data: {"type":"message_stop"}"#, 0),
        ],
    );
}

#[test]
fn repeated_text_does_not_count_in_the_responses_api() {
    check_events(
        Api::Responses,
        &[
            (r#"data: {"response":{"instructions":"a b"},"type":"response.created"}"#, 0),
            (r#"data: {"delta":"a b","type":"response.reasoning_text.delta"}"#, 2),
            (r#"data: {"delta":"a","logprobs":[],"type":"response.output_text.delta"}"#, 1),
            (r#"data: {"type":"response.function_call_arguments.delta","delta":"a"}"#, 1),
            (r#"data: {"text":"a","type":"response.output_text.done"}"#, 0),
            (r#"data: {"item":{"content":[{"text":"a"}]},"type":"response.output_item.done"}"#, 0),
            (
                r#"data: {"response":{"output":[{"content":[{"text":"a"}]}]},"type":"response.completed"}"#,
                0,
            ),
        ],
    );
}

#[test]
fn the_native_apis_of_engines_are_counted() {
    let sglang =
        |text, tokens| data(json!({"text": text, "meta_info": {"completion_tokens": tokens}}));
    check_events(
        Api::Generate,
        &[(&sglang("a", 1), 1), (&sglang("a b", 4), 3), (&sglang("a b", 4), 0)],
    );
    let cumulative =
        [(r#"{"text":["a b"]}"#, 2), (r#"{"text":["a b c"]}"#, 1), (r#"{"text":["a b c"]}"#, 0)];
    check_events(Api::Generate, &cumulative);
    let tgi = r#"data:{"token":{"id":5,"text":" c"},"generated_text":"a b c"}"#;
    check_events(Api::Generate, &[(tgi, 1), (r#"data: {"text_output":"a b"}"#, 2)]);
    let ollama =
        "{\"message\":{\"content\":\"a\"},\"done\":false}\n{\"done\":true,\"eval_count\":9}\n";
    assert_eq!(
        (scan(Api::Passthrough, ollama).chunks.tokens, totals(Api::Passthrough, ollama).0),
        (1, 9)
    );
    let batch = json!([{"text": "a", "meta_info": {"completion_tokens": 5}}, {"text": "a", "meta_info": {"completion_tokens": 5}}]);
    assert_eq!(totals(Api::Generate, &batch.to_string()).0, 10);
}

#[test]
fn an_unknown_format_counts_as_output() {
    let nested = data(json!({"candidates": [{"parts": [{"said": "abc ".repeat(50)}]}]}));
    let image = data(json!({"b64": "abcd".repeat(50)}));
    check_events(
        Api::Chat,
        &[("data: {}", 1), ("data: a", 1), ("data: a b", 2), (&nested, 50), (&image, 1)],
    );
    let plain = scan_chunks(ResponseFormat::plain(Api::Generate), [&b"Some plain"[..], b" text"]);
    assert_eq!(plain.totals.tokens, 3);
}

#[test]
fn an_event_with_many_tokens_is_counted_from_its_text() {
    // Each of these 20 words and marks is common enough to be one token.
    let sentence = " The gateway sends each request to the server that has its prompt cached, unless that is very busy.";
    for (text, expected) in
        [(sentence.repeat(25), 500), ("abcd".repeat(500), 500), ("语言".repeat(200), 300)]
    {
        let (tokens, _) = totals(Api::Chat, &content(&text));
        assert!(tokens.abs_diff(expected) <= expected / 10, "{tokens} for {text}");
    }
}

#[test]
fn non_latin_text_counts_by_the_models_rate_whether_or_not_it_is_escaped() {
    let escaped = |text: &str| -> String {
        text.encode_utf16()
            .flat_map(|unit| format!("\\u{unit:04x}").into_bytes())
            .map(char::from)
            .collect()
    };
    let event = |text: &str| data(format!(r#"{{"choices":[{{"text":"{text}"}}]}}"#));
    for (text, events, expected) in [(" да", 100, 100), (" мир", 100, 100), (" да да да😀", 20, 80)]
    {
        for text in [text, &escaped(text)] {
            assert_eq!(totals(Api::Completions, &event(text).repeat(events)).0, expected, "{text}");
        }
    }
    let dense =
        ResponseFormat { non_ascii_tokens_per_kib: 512, ..ResponseFormat::plain(Api::Chat) };
    assert_eq!(scan_as(dense, content(&"да".repeat(100)).as_bytes()).totals.tokens, 200);
}

#[test]
fn sequences_add_up_and_are_timed_by_the_longest() {
    let event = |index: u64, usage: Value| {
        data(json!({"choices": [{"index": index, "text": "a"}], "usage": usage}))
    };
    let steps = || (1..=3).flat_map(|step| (0..16).map(move |index| (step, index)));
    let plain: String = steps().map(|(_, index)| event(index, Value::Null)).collect();
    assert_eq!(scan(Api::Completions, &plain).chunks.sequence_tokens, 3);
    assert_eq!(totals(Api::Completions, &plain), (48, 3));
    assert_eq!(totals(Api::Completions, &(plain.clone() + &usage_event(96))), (96, 6));
    let total_on_last_choice = event(15, json!({"completion_tokens": 49}));
    assert_eq!(totals(Api::Completions, &(plain.clone() + &total_on_last_choice)), (49, 4));
    assert_eq!(totals(Api::Completions, &(plain + &event(u64::MAX >> 8, Value::Null))).0, 49);

    // With `continuous_usage_stats`, each event has the count of its own sequence.
    let continuous: String =
        steps().map(|(step, index)| event(index, json!({"completion_tokens": 2 * step}))).collect();
    let Scanned { chunks, totals: sums, .. } = scan(Api::Completions, &continuous);
    assert_eq!(
        (chunks.tokens, chunks.sequence_tokens, sums.usage.completion_tokens),
        (96, 6, Some(96))
    );
    assert_eq!(totals(Api::Completions, &(continuous + &usage_event(96))), (96, 6));
}

#[test]
fn a_body_without_usage_is_counted_from_its_text() {
    let text = " word".repeat(50);
    let choice = json!({"message": {"role": "assistant", "content": text}});
    let rows = [
        (Api::Chat, json!({"choices": [choice, choice]}), (100, 50)),
        (Api::Messages, json!({"content": [{"thinking": text}, {"text": text}]}), (100, 100)),
        // The key, the punctuation and the indentation of the input count too.
        (Api::Messages, json!({"content": [{"input": {"a": text}}]}), (59, 59)),
        (
            Api::Responses,
            json!({"instructions": text, "output": [{"content": [{"text": text}]}]}),
            (50, 50),
        ),
        (Api::Generate, json!([{"generated_text": text}]), (50, 50)),
        (Api::Embeddings, json!({"data": [{"embedding": [0.5, 0.25]}]}), (0, 0)),
        (Api::Scoring, json!([{"text": text}]), (0, 0)),
    ];
    for (api, body, expected) in rows {
        assert_eq!(totals(api, &format!("\n\n{body:#}")), expected, "{body}");
    }
}

#[test]
fn a_response_that_is_cut_short_counts_what_has_arrived() {
    let start = r#"data: {"type":"message_start","message":{"usage":{"output_tokens":1}}}"#;
    let delta = data(json!({"type": "content_block_delta", "delta": {"text": "a"}}));
    assert_eq!(totals(Api::Messages, &format!("{start}\n\n{}", delta.repeat(20))).0, 21);
    assert_eq!(totals(Api::Completions, r#"{"choices":[{"text":"a b c"#).0, 3);
    assert_eq!(totals(Api::Completions, r#"data: {"id":"a b"#).0, 0);
}

#[test]
fn absurd_usage_is_ignored() {
    let text = content("a").repeat(10);
    for absurd in ["0", "-1", "1e9", "4294967295", "18446744073709551615", "1e999", "\"many\""] {
        assert_eq!(totals(Api::Chat, &(text.clone() + &usage_event(absurd))), (10, 10), "{absurd}");
    }
    let usage = |usage: Value| scan(Api::Chat, &json!({"usage": usage}).to_string()).totals.usage;
    assert_eq!(usage(json!({"prompt_tokens": 1e12, "total_tokens": 1e12})), Usage::default());
    assert_eq!(usage(json!({"prompt_tokens": 5, "cached_tokens": 9})).cached_tokens, Some(5));
}

#[test]
fn grpc_messages_count_by_their_token_ids() {
    let tokens = |api, messages: &[&[u8]]| {
        let body: Vec<u8> = messages.iter().flat_map(|message| frame(message)).collect();
        scan_as(ResponseFormat::plain(api), &body).chunks.tokens
    };
    // A chunk with the ids 1, 300 and 2; a complete response; and an embedding.
    let chunk: &[u8] = &[0x0a, 6, 0x0a, 4, 1, 0xac, 2, 2];
    assert_eq!(tokens(Api::VllmGrpc, &[chunk, chunk, &[0x12, 2, 0x20, 6]]), 6);
    assert_eq!(tokens(Api::VllmGrpc, &[&[0x0a, 4, 0x0a, 2, 1, 1, 0x10, 7]]), 0);
    // The prompt's information, and an output of five tokens.
    assert_eq!(tokens(Api::VllmInference, &[&[0x0a, 2, 8, 7], &[0x12, 2, 0x18, 5]]), 5);
    let json = br#"{"choices":[{"text":"a b"}]}"#;
    let wrapped = [&[0x12, u8::try_from(json.len()).unwrap()][..], json].concat();
    assert_eq!(tokens(Api::VertexChat, &[&wrapped, &wrapped]), 4);
}
