//! Tests of what is extracted from OpenAI-style bodies: fields, and the prompt's canonical text,
//! the bytes that are hashed for prefix matching. The text is built from pieces (byte ranges of the
//! body). An image, video or audio clip becomes four placeholder bytes per estimated token.

use std::fmt::Debug;

use super::*;
use crate::PIECES_MAX;

/// Checks one field of the parsed request, for each (body, expected value) row.
#[track_caller]
fn check_field<T: PartialEq<E> + Debug, E: Debug>(
    api: Api,
    field: fn(ScannedRequest) -> T,
    rows: &[(&str, E)],
) {
    for (body, expected) in rows {
        assert_eq!(field(scan(api, body.as_bytes()).expect(body)), *expected, "{body}");
    }
}

#[test]
fn the_model_is_the_last_model_key_if_that_is_a_string() {
    let rows = [
        (r#"{"model":"m","prompt":"x"}"#, "m"),
        (r#"{"prompt":"x","model":"m"}"#, "m"),
        (r#"{ "prompt" : "x" , "model" : "m" }"#, "m"),
        (r#"{"model":"a","prompt":"x","model":"b"}"#, "b"),
        (r#"{"model":"a","prompt":"x","model":5}"#, ""),
        (r#"{"model":{"model":"a"},"prompt":"x"}"#, ""),
        (r#"{"prompt":"x"}"#, ""),
        (r#"{"Model":"a","prompt":"x"}"#, ""),
        (r#"{"mod\u0065l":"a","prompt":"x"}"#, "a"),
        (r#"{"x":{"model":"a"},"y":[{"model":"b"}],"prompt":"\"model\":\"c\""}"#, ""),
        (r#"{"model":"a\n\u00e9\ud83d\ude00\/","prompt":"x"}"#, "a\né😀/"),
        (
            r#"{"model":"\ud800x\udc00\ud800\ud800\udc00","prompt":"x"}"#,
            "\u{fffd}x\u{fffd}\u{fffd}\u{10000}",
        ),
    ];
    check_field(Api::Completions, |request| request.model.name, &rows);
}

#[test]
fn each_byte_of_a_model_that_is_not_utf8_becomes_a_replacement_character() {
    let body = b"{\"model\":\"a\xe2\x82b\xed\xa0\x80\",\"prompt\":\"x\"}";
    let request = scan(Api::Completions, body).expect("accepted");
    assert_eq!(request.model.name, "a\u{fffd}\u{fffd}b\u{fffd}\u{fffd}\u{fffd}");
}

#[test]
fn stream_is_set_only_by_a_literal_true() {
    let rows = [
        (r#"{"stream":true,"prompt":"x"}"#, true),
        (r#"{"stream":false,"prompt":"x"}"#, false),
        (r#"{"stream":"true","prompt":"x"}"#, false),
        (r#"{"stream":true,"prompt":"x","stream":null}"#, false),
        (r#"{"stream":[true],"prompt":"x"}"#, false),
        (r#"{"Stream":true,"prompt":"x"}"#, false),
    ];
    check_field(Api::Completions, |request| request.stream, &rows);
}

#[test]
fn include_usage_is_read_from_stream_options() {
    let rows = [
        (r#"{"prompt":"x","stream_options":{"include_usage":true}}"#, true),
        (
            r#"{"prompt":"x","stream_options":{"include_usage":true,"a":{"include_usage":false}}}"#,
            true,
        ),
        (r#"{"prompt":"x","stream_options":{"include_usage":true},"stream_options":{}}"#, false),
        (r#"{"prompt":"x","include_usage":true}"#, false),
        (r#"{"prompt":"x","stream_options":[{"include_usage":true}]}"#, false),
        (r#"{"prompt":"x","stream_options":null}"#, false),
    ];
    check_field(Api::Completions, |request| request.include_usage, &rows);
}

#[test]
fn the_cache_salt_is_decoded() {
    let rows = [
        (r#"{"prompt":"x","cache_salt":"a\u0062"}"#, "ab"),
        (r#"{"prompt":"x","cache_salt":"a","cache_salt":null}"#, "a"),
        (r#"{"prompt":"x","Cache_Salt":"a"}"#, "a"),
        (r#"{"prompt":"x"}"#, ""),
    ];
    check_field(Api::Completions, |request| request.cache_salt, &rows);
}

#[test]
fn previous_response_id_is_read() {
    let rows = [
        (r#"{"input":"x","previous_response_id":"resp_1"}"#, "resp_1"),
        (r#"{"input":[{"previous_response_id":"resp_1"}]}"#, ""),
        (r#"{"input":"x","previous_response_id":null}"#, ""),
    ];
    check_field(Api::Responses, |request| request.previous_response, &rows);
}

#[test]
fn a_prompt_is_its_text() {
    let check = |body, expected: &[&str]| assert_eq!(prompts(Api::Completions, body), expected);
    check(r#"{"prompt":"hello"}"#, &["hello"]);
    check(
        r#"{"prompt":"a\"b\\c\/d\b\f\n\r\te\u00e9\ud83d\ude00"}"#,
        &["a\"b\\c/d\u{8}\u{c}\n\r\teé😀"],
    );
    check(r#"{"prompt":["a","","b\n"]}"#, &["a", "", "b\n"]);
    check(r#"{"prompt":"a","prompt":["b","c"]}"#, &["b", "c"]);
    check(r#"{"prompt":["b","c"],"prompt":"a"}"#, &["a"]);
}

#[test]
fn token_ids_are_little_endian_words() {
    let body = br#"{"prompt":[ 1, 258 ,4294967295,2e0 , 65536.0,-0]}"#;
    let ids = [1_u32, 258, u32::MAX, 2, 65536, 0];
    let expected: Vec<u8> = ids.iter().flat_map(|id| id.to_le_bytes()).collect();
    assert_eq!(parse(Api::Completions, body, usize::MAX).0, [expected]);
}

#[test]
fn each_list_of_token_ids_is_its_own_prompt() {
    let (texts, _) = parse(Api::Completions, r#"{"prompt":[[1],[],[2,3]]}"#, usize::MAX);
    let expected = [vec![1, 0, 0, 0], vec![], vec![2, 0, 0, 0, 3, 0, 0, 0]];
    assert_eq!(texts, expected);
}

#[test]
fn a_chat_is_its_tools_then_its_roles_and_texts_concatenated() {
    let check = |body, expected: &str| assert_eq!(prompts(Api::Chat, body), [expected], "{body}");
    check(
        r#"{"messages":[{"role":"system","content":"S"},{"role":"user","content":"U\n"}]}"#,
        "systemSuserU\n",
    );
    check(r#"{"messages":[{"content":"late","role":"user"}]}"#, "userlate");
    check(r#"{"messages":[{"role":"user","content":"a"}],"tools":[]}"#, "usera");
    check(
        r#"{"messages":[{"role":"user","content":"a"}],"tools":[ {"a b" : "c\" d", "e":[1 , 2]} ]}"#,
        r#"[{"a b":"c\" d","e":[1,2]}]usera"#,
    );
    check(
        r#"{"messages":[{"role":"user","content":[{"type":"text","text":"a"},{"text":"b","type":"text"}]}]}"#,
        "userab",
    );
    check(
        r#"{"messages":[{"role":"user","content":[{"type":"input_text","text":"a"},{"text":"b"},null,
            {"type":"refusal","refusal":"c"},{"type":"thinking","thinking":"d"}]}]}"#,
        "userabcd",
    );
    check(r#"{"messages":[{"content":"a","content":"b","role":"x","role":"y"}]}"#, "yb");
    check(r#"{"messages":[{"content":"a"}],"messages":[{"content":"b"}]}"#, "b");
    check(
        r#"{"messages":[{"tool_calls":[ {"id":"1"} ],"role":"a","content":"x"},{"role":"b","tool_calls":[]}]}"#,
        "axb",
    );
    check(r#"{"messages":[{"role":"q","content":""}]}"#, "q");
    check(r#"{"messages":[{"role":"q","content":["a",{"type":"text","text":"b"}]}]}"#, "qab");
}

#[test]
fn a_tool_call_is_its_name_and_arguments_in_any_key_order() {
    for call in [
        r#"{"id":"1","type":"function","function":{"name":"read","arguments":"{\"a\": 1}"}}"#,
        r#"{"function":{"arguments":"{\"a\": 1}","name":"read"},"id":"2"}"#,
        r#"{"function":{"arguments":{"a": 1},"name":"read"}}"#,
    ] {
        let body =
            format!(r#"{{"messages":[{{"tool_calls":[{call},{call}],"role":"assistant"}}]}}"#);
        let text = prompts(Api::Chat, &body).remove(0).replace(' ', "");
        assert_eq!(text, r#"assistantread{"a":1}read{"a":1}"#, "{call}");
    }
}

#[test]
fn template_arguments_are_part_of_the_prompt() {
    let text = |more: &str| {
        let body = format!(r#"{{"messages":[{{"role":"user","content":"a"}}]{more}}}"#);
        prompts(Api::Chat, &body).remove(0)
    };
    for more in [
        "",
        r#","reasoning_effort":null,"documents":[],"chat_template_kwargs":{}"#,
        r#","temperature":0.5,"max_tokens":7"#,
    ] {
        assert_eq!(text(more), "usera", "{more}");
    }
    assert_eq!(text(r#","reasoning_effort":"high""#), r#"reasoning_effort"high"usera"#);
    let both = r#"reasoning_effort"low"chat_template_kwargs{"x":1}documents["d"]usera"#;
    for more in [
        r#","reasoning_effort":"low","chat_template_kwargs":{"x":1},"documents":["d"]"#,
        r#","documents":["d"],"chat_template_kwargs":{"x": 1},"reasoning_effort":"low""#,
    ] {
        assert_eq!(text(more), both, "{more}");
    }
}

#[test]
fn an_adapter_is_part_of_the_cache_salt() {
    for (api, prompt) in [(Api::Generate, r#""text":"a""#), (Api::Chat, r#""messages":[{}]"#)] {
        let salt = |more: &str| {
            let body = format!("{{{prompt}{more}}}");
            scan(api, body.as_bytes()).expect(&body).cache_salt
        };
        assert_eq!(salt(r#","lora_path":null"#), "");
        assert_eq!(salt(r#","lora_path":"a","cache_salt":"s""#), "s\0a");
    }
}

#[test]
fn every_field_that_partitions_the_cache_is_hashed_in_any_order() {
    let salt = |fields: &[String]| {
        let body = format!(r#"{{"prompt":"x",{}}}"#, fields.join(","));
        parse(Api::Completions, body, 3).1.cache_salt
    };
    let names = ["cache_salt", "extra_key", "lora_path", "lora", "chat_template"];
    let mut fields = names.map(|name| format!(r#""{name}":"a""#));
    let mut salts = std::collections::BTreeSet::from([salt(&fields)]);
    for (at, name) in names.into_iter().enumerate() {
        for value in ["null", r#""b""#, r#"["a","b"]"#, r#"[{"id":1}]"#] {
            let mut changed = fields.clone();
            changed[at] = format!(r#""{name}":{value}"#);
            // A salt and an extra key mean the same as long as a request has only one of them.
            let is_known = (name, value) == ("extra_key", "null");
            assert_eq!(salts.insert(salt(&changed)), !is_known, "{changed:?}");
        }
    }
    let forwards = salt(&fields);
    fields.reverse();
    assert_eq!(salt(&fields), forwards);
}

#[test]
fn unicode_escapes_count_and_match_as_the_text_that_they_encode() {
    let body = |text: &str| {
        let text = text.repeat(100);
        format!(r#"{{"tools":[{{"description":"{text}"}}],"messages":[{{"content":"{text}"}}]}}"#)
    };
    let (plain_text, plain) = parse(Api::Chat, body(r#"Ж 中😀<\n\\u\""#), usize::MAX);
    for size in [1, 5, usize::MAX] {
        let escaped = body(r#"\u0416 \u4e2d\ud83d\ude00\u003c\n\\u\""#);
        let (text, request) = parse(Api::Chat, escaped, size);
        assert_eq!((&text, request.prompts.tokens()), (&plain_text, plain.prompts.tokens()));
    }
}

#[test]
fn images_differ_by_url_and_are_as_long_as_their_tokens() {
    let body = |url: &str| {
        format!(
            r#"{{"messages":[{{"role":"user","content":[{{"type":"text","text":"see"}},
            {{"type":"image_url","image_url":{{"url":"{url}"}}}}]}}]}}"#
        )
    };
    let text = |url: &str| canonical(Api::Chat, body(url));
    let (one, same, other) =
        (text("http://a/1.png"), text("http://a/1.png"), text("http://a/2.png"));
    assert_eq!(one, same);
    assert_ne!(one, other);
    assert_eq!(one.len(), "usersee".len() + 225 * 4);
}

/// The canonical text of a chat with one content part.
fn part_text(part: &str) -> Vec<u8> {
    canonical(Api::Chat, format!(r#"{{"messages":[{{"content":[{part}]}}]}}"#))
}

#[test]
fn equivalent_image_parts_have_the_same_text() {
    let text = part_text;
    let plain = text(r#"{"type":"image_url","image_url":{"url":"a"}}"#);
    for same in [
        r#"{"image_url":"a"}"#,
        r#"{"type":"input_image","image_url":"a"}"#,
        r#"{"type":"image_url","image_url":null,"uuid":"a"}"#,
        r#"{"type":"image_url","image_url":{"url":"a"},"uuid":"b"}"#,
        r#"{"type":"image_embeds","image_embeds":"a"}"#,
    ] {
        assert_eq!(text(same), plain, "{same}");
    }
}

#[test]
fn videos_and_audio_are_as_long_as_their_tokens() {
    let length = |part: &str| part_text(part).len();
    assert_eq!(length(r#"{"type":"video_url","video_url":{"url":"u"}}"#), 4500 * 4);
    assert_eq!(length(r#"{"type":"audio_url","audio_url":{"url":"http://a/b.mp3"}}"#), 250 * 4);
    let audio = |data: &str| {
        length(&format!(
            r#"{{"type":"input_audio","input_audio":{{"data":"{data}","format":"wav"}}}}"#
        ))
    };
    // Three seconds of 16 kHz 16-bit WAV, and then the same number of bytes as MP3.
    let wav = "UklGRiSAAQBXQVZFZm10IBAAAAABAAEAgD4AAAB9AAACABAAZGF0YQCAAQ";
    assert_eq!(audio(&format!("{wav}{}", "A".repeat(128_000 - wav.len()))), 75 * 4);
    assert_eq!(audio(&"A".repeat(128_000)), 150 * 4);
    // Eleven minutes, which exceeds the limit.
    assert_eq!(audio(&"A".repeat(14_100_000)), 16_384 * 4);
}

#[test]
fn a_responses_request_has_the_text_of_the_equivalent_chat() {
    let chat = r#"{"messages":[{"role":"system","content":"S"},{"role":"user","content":"a b"}]}"#;
    let expected = prompts(Api::Chat, chat);
    for same in [
        r#"{"input":"a b","instructions":"S"}"#,
        r#"{"instructions":"S","input":[{"role":"user","content":"a b"}]}"#,
        r#"{"instructions":"S","input":[{"type":"message","role":"user","content":[{"type":"input_text","text":"a b"}]}]}"#,
    ] {
        assert_eq!(prompts(Api::Responses, same), expected, "{same}");
    }
    let check = |body, expected: &str| assert_eq!(prompts(Api::Responses, body), [expected]);
    check(
        r#"{"reasoning":{"effort":"low"},"input":"a","tools":[ 1 ],"instructions":"i","instructions":null}"#,
        r#"reasoning_effort"low"[1]usera"#,
    );
    check(
        r#"{"input":[{"type":"function_call","arguments":"{}","call_id":"1","name":"read"},
            {"type":"function_call_output","call_id":"1","output":"found"},
            {"type":"function_call_output","output":[{"type":"input_text","text":"more"}]}]}"#,
        "read{}foundmore",
    );
}

#[test]
fn a_conversation_is_its_items_as_json() {
    let body = r#"{"metadata":{},"items":[ {"role" : "user"} ]}"#;
    assert_eq!(prompts(Api::Conversations, body), [r#"[{"role":"user"}]"#]);
}

#[test]
fn an_image_generation_has_no_prompt_to_match() {
    assert_eq!(prompts(Api::Images, r#"{"prompt":"x"}"#), [""; 0]);
}

#[test]
fn a_sink_that_breaks_skips_to_the_next_prompt() {
    let chunks = [Bytes::from_static(br#"{"prompt":["a\nb","c\nd"]}"#)];
    let request = scan_split(Api::Completions, &chunks).expect("accepted");
    let mut pieces = Vec::new();
    request.prompts.read(&chunks, |source, piece| {
        pieces.push((source.prompt, piece.to_vec()));
        ControlFlow::Break(())
    });
    assert_eq!(pieces, [(0, b"a".to_vec()), (1, b"c".to_vec())]);
}

#[test]
fn pieces_beyond_the_limit_are_left_out_of_the_text() {
    let message = r#"{"role":"u","content":"c"}"#;
    let body = format!(r#"{{"messages":[{}]}}"#, vec![message; PIECES_MAX].join(","));
    let text = prompts(Api::Chat, &body).remove(0);
    assert_eq!(text, "uc".repeat(PIECES_MAX / 2));
}

#[test]
fn rewriting_the_model_changes_no_other_byte() {
    let rows = [
        (r#"{"model":"a","prompt":"x"}"#, r#"{"model":"new","prompt":"x"}"#),
        (r#"{ "prompt" : "x" , "model" : "a\"" }"#, r#"{ "prompt" : "x" , "model" : "new" }"#),
        (r#"{"prompt":"x"}"#, r#"{"model":"new","prompt":"x"}"#),
        (r#" {"prompt":"x","model":[1, {}]}"#, r#" {"prompt":"x","model":"new"}"#),
        (r#"{"prompt":"x","model":null}"#, r#"{"prompt":"x","model":"new"}"#),
        (
            r#"{"model":"a","prompt":"x","model":"b"}"#,
            r#"{"model":"a","prompt":"x","model":"new"}"#,
        ),
    ];
    for (body, expected) in rows {
        for size in 1..=body.len() {
            assert_eq!(rewrite(Api::Completions, body, size, "new"), expected, "{size}");
        }
    }
}

#[test]
fn a_rewritten_model_is_escaped() {
    let rewritten =
        rewrite(Api::Completions, r#"{"model":"a","prompt":"x"}"#, usize::MAX, "a\"\\\n");
    assert_eq!(rewritten, r#"{"model":"a\"\\\n","prompt":"x"}"#);
}

#[test]
fn a_model_is_inserted_into_an_empty_object() {
    for (body, expected) in [("{}", r#"{"model":"m"}"#), ("{ \n}", "{\"model\":\"m\" \n}")] {
        assert_eq!(rewrite(Api::Conversations, body, 1, "m"), expected);
    }
}
