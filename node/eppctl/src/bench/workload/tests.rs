//! What the requests and responses of `eppctl bench` look like to a picker. A conversation is a
//! group of requests that share a prompt prefix, and recorded requests come from a trace.

use std::collections::BTreeSet;

use clap::ValueEnum as _;
use prost::Message as _;

use super::{super::grpc::PREFIX_BYTES, *};
use crate::parse_bench_settings;

fn settings(flags: &str) -> BenchSettings {
    let common = "--target a:1 --rate 1 --seed 5 --conversations 2 --output-tokens 20";
    parse_bench_settings(&format!("{common} {flags}")).unwrap()
}

fn workload(tokens: usize, shared: f64, chunk_bytes: usize) -> BenchWorkload {
    let flags =
        format!("--input-tokens {tokens} --shared-prefix {shared} --chunk-bytes {chunk_bytes}");
    BenchWorkload::new(&settings(&flags))
}

fn decoded(message: &Bytes) -> ProcessingRequest {
    let (prefix, body) = message.split_at(PREFIX_BYTES);
    assert_eq!(prefix[0], 0);
    assert_eq!(prefix[1..], u32::try_from(body.len()).unwrap().to_be_bytes());
    ProcessingRequest::decode(body).unwrap()
}

fn request_headers(request: &RequestMessages<'_>) -> HttpHeaders {
    let Some(Part::RequestHeaders(headers)) = decoded(&request.headers).request else { panic!() };
    headers
}

fn prompt(body: &[u8]) -> String {
    let request: serde_json::Value = serde_json::from_slice(body).unwrap();
    assert_eq!(request["stream"], true);
    request["messages"][1]["content"].as_str().unwrap().to_owned()
}

#[test]
fn a_body_is_a_chunked_chat_request_of_the_configured_length() {
    for (tokens, chunk_bytes) in [(1, 1024), (200, 16_384), (10_000, 1024), (10_000, 16_384)] {
        let workload = workload(tokens, 0.9, chunk_bytes);
        for nth in 0..20 {
            let request = workload.request(nth);
            let bytes = request.body.to_vec();
            let escapes = prompt(&bytes).matches('\n').count();
            assert_eq!(prompt(&bytes).len() + escapes, tokens * BYTES_PER_TOKEN);
            let chunks = &request.body;
            assert_eq!(chunks.len(), bytes.len().div_ceil(chunk_bytes));
            for (nth, chunk) in chunks.iter().enumerate() {
                let Some(Part::RequestBody(sent)) = decoded(&chunk.message).request else {
                    panic!("{chunk:?}")
                };
                assert_eq!(sent.body, chunk.body);
                assert_eq!(sent.end_of_stream, nth + 1 == chunks.len());
            }
        }
    }
}

#[test]
fn a_request_of_any_api_has_the_same_prompt() {
    let request = |api| {
        let (before, after) = payloads::request(api, "m", 5, 3);
        let text = [&before[..], b"words", &after].concat();
        serde_json::from_slice::<serde_json::Value>(&text).unwrap()
    };
    assert_eq!(request(BenchApi::Chat)["messages"][1]["content"], "words");
    assert_eq!(request(BenchApi::Completions)["prompt"], "words");
    assert_eq!(request(BenchApi::Messages)["messages"][0]["content"][0]["text"], "words");
    assert_eq!(request(BenchApi::Responses)["input"], "words");
    assert_eq!(request(BenchApi::Generate)["text"], "words");
    for &api in BenchApi::value_variants().iter().filter(|api| **api != BenchApi::Grpc) {
        let request = request(api);
        let tokens = [
            &request["max_tokens"],
            &request["max_output_tokens"],
            &request["sampling_params"]["max_new_tokens"],
        ];
        assert!(tokens.iter().any(|tokens| **tokens == 3), "{request}");
        let tokens = [0, 1].map(|nth| payloads::token(api, nth, "m"));
        for event in tokens.into_iter().chain([payloads::usage(api, 3, 2, "m")]) {
            let text = String::from_utf8(event).unwrap();
            let data = text.lines().filter_map(|line| line.strip_prefix("data: "));
            for data in data.filter(|data| *data != "[DONE]") {
                serde_json::from_str::<serde_json::Value>(data).unwrap();
            }
        }
    }
}

#[test]
fn the_picker_parses_the_grpc_messages() {
    let (before, after) = payloads::request(BenchApi::Grpc, "m", 300, 3);
    let chunks = [[before, vec![b'w'; 300], after].concat().into()];
    let scanner = convoy_formats::Scanner::new(convoy_formats::Api::VllmGrpc);
    let read = scanner.finish(&chunks).unwrap();
    assert_eq!((read.unparsed, read.stream, read.prompts.tokens()), (None, true, 75));
    let format = convoy_formats::ResponseFormat::plain(convoy_formats::Api::VllmGrpc);
    let mut response = convoy_formats::ResponseScanner::new(format);
    for nth in 0..3 {
        assert_eq!(response.feed(&payloads::token(BenchApi::Grpc, nth, "m")).tokens, 1);
    }
    response.feed(&payloads::usage(BenchApi::Grpc, 75, 3, "m"));
    let usage = response.finish().usage;
    assert_eq!((usage.prompt_tokens, usage.completion_tokens), (Some(75), Some(3)));
}

#[test]
fn path_headers_and_body_can_be_overridden() {
    let mut settings =
        settings("--path /v1/rerank --header user-agent:mine --header x-request-id:7");
    settings.request.body = Some(b"{\"query\":\"a\"}".to_vec());
    let workload = BenchWorkload::new(&settings);
    let messages = workload.request(9);
    assert_eq!(messages.body.to_vec(), b"{\"query\":\"a\"}");
    let sent = request_headers(&messages).headers.unwrap().headers;
    let values = |name: &str| {
        let values = sent.iter().filter(|header| header.key == name);
        values.map(|header| String::from_utf8_lossy(&header.raw_value)).collect::<Vec<_>>()
    };
    assert_eq!(values(":path"), ["/v1/rerank"]);
    assert_eq!(values("user-agent"), ["mine"]);
    assert_eq!(values("x-request-id"), ["7"]);
    assert_eq!(values("content-length"), ["13"]);
}

#[test]
fn recorded_requests_have_their_own_lengths() {
    let trace = r#"{"timestamp": 0, "input_length": 600, "output_length": 2, "hash_ids": [1, 2]}
        {"timestamp": 9, "input_length": 700, "output_length": 5, "hash_ids": [1, 3]}"#;
    let traffic = Arc::new(RecordedTraffic::read(trace, 7).unwrap());
    let recorded = RecordedBodies::new(traffic, &settings("--chunk-bytes 1024").request);
    let messages = [0, 1].map(|nth| recorded.messages(nth, "7"));
    let prompts = messages.each_ref().map(|messages| prompt(&messages.body.to_vec()));
    assert_eq!(prompts.each_ref().map(String::len), [2400, 2800]);
    assert_eq!(prompts[0][..2048], prompts[1][..2048]);
    for (messages, tokens) in messages.iter().zip([2, 5]) {
        // Two more chunks carry the usage and the end of the stream.
        assert_eq!((messages.output_tokens, messages.response.len()), (tokens, tokens + 2));
        let response = String::from_utf8(messages.response.to_vec()).unwrap();
        assert!(response.contains(&format!("\"completion_tokens\":{tokens}")), "{response}");
    }
}

#[test]
fn an_http1_body_is_one_chunk_and_an_empty_final_one() {
    let workload = BenchWorkload::new(&settings("--input-tokens 10000 --client http1"));
    let request = workload.request(0);
    let lengths: Vec<_> = request.body.iter().map(|chunk| chunk.body.len()).collect();
    assert_eq!(lengths.len(), 2);
    assert!(lengths[0] > 40_000 && lengths[1] == 0, "{lengths:?}");
}

#[test]
fn requests_of_a_conversation_share_the_configured_prefix() {
    for chunk_bytes in [1024, 1037, 16_384] {
        let workload = workload(10_000, 0.75, chunk_bytes);
        let prompts: Vec<_> =
            (0..40).map(|nth| prompt(&workload.request(nth).body.to_vec())).collect();
        let mut conversations = BTreeSet::new();
        for one in &prompts {
            let common = |other: &String| {
                one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count()
            };
            let longest = prompts.iter().filter(|other| *other != one).map(common).max().unwrap();
            assert!((29_000..31_000).contains(&longest), "{longest} bytes with {chunk_bytes}");
            conversations.insert(&one[..1000]);
        }
        assert_eq!(conversations.len(), 2);
    }
}

#[test]
fn nothing_or_all_of_a_prompt_can_be_shared() {
    let same = workload(1000, 1.0, 1024);
    let prompts: BTreeSet<_> = (0..20).map(|nth| same.request(nth).body.to_vec()).collect();
    assert_eq!(prompts.len(), 2, "one for each conversation");
    let distinct = workload(1000, 0.0, 1024);
    let starts: BTreeSet<_> =
        (0..20).map(|nth| prompt(&distinct.request(nth).body.to_vec())[..16].to_owned()).collect();
    assert_eq!(starts.len(), 20);
}

#[test]
fn request_ids_differ_and_equal_seeds_give_equal_requests() {
    let (one, other) = (workload(100, 0.5, 1024), workload(100, 0.5, 1024));
    let mut ids = BTreeSet::new();
    for nth in 0..100 {
        let (request, same) = (one.request(nth), other.request(nth));
        assert_ne!(request.headers, same.headers, "request ids differ between runs");
        assert_eq!(request.body.to_vec(), same.body.to_vec());
        let headers = request_headers(&request);
        assert!(!headers.end_of_stream);
        let headers = headers.headers.unwrap().headers;
        assert!((20..30).contains(&headers.len()));
        let length = headers.iter().find(|header| header.key == "content-length").unwrap();
        assert_eq!(length.raw_value, request.body.to_vec().len().to_string());
        let id = headers.iter().find(|header| header.key == "x-request-id").unwrap();
        assert_eq!((id.raw_value[14], id.raw_value.len()), (b'4', 36), "version 4");
        ids.insert(id.raw_value.clone());
    }
    assert_eq!(ids.len(), 100);
}

#[test]
fn a_request_without_body_ends_with_its_headers() {
    let workload = BenchWorkload::new(&settings("--profile bodyless"));
    let request = workload.request(3);
    assert_eq!(request.body.len(), 0);
    let headers = request_headers(&request);
    assert!(headers.end_of_stream);
    assert_eq!(workload.request(0).response.len(), 2, "the body and its end");
}

#[test]
fn only_the_first_message_carries_the_body_modes() {
    let workload = workload(10, 0.9, 1024);
    let request = workload.request(0);
    let config = decoded(&request.headers).protocol_config.unwrap();
    let full_duplex = i32::from(BodySendMode::FullDuplexStreamed);
    assert_eq!((config.request_body_mode, config.response_body_mode), (full_duplex, full_duplex));
    assert!(decoded(&request.body.get(0).unwrap().message).protocol_config.is_none());
}

#[test]
fn a_response_has_token_events_a_usage_event_and_an_empty_final_chunk() {
    let workload = workload(10, 0.9, 1024);
    let chunks = workload.request(0).response;
    assert_eq!(chunks.len(), 22);
    for (nth, chunk) in chunks.iter().enumerate() {
        let Some(Part::ResponseBody(sent)) = decoded(&chunk.message).request else {
            panic!("{chunk:?}")
        };
        assert_eq!(sent.end_of_stream, nth == 21);
        if sent.end_of_stream {
            assert!(sent.body.is_empty());
            continue;
        }
        let text = String::from_utf8(sent.body.to_vec()).unwrap();
        let event = text.strip_prefix("data: ").unwrap().split("\n\n").next().unwrap();
        let event: serde_json::Value = serde_json::from_str(event).unwrap();
        assert_eq!(event["usage"]["completion_tokens"].is_number(), nth == 20);
    }
}

#[test]
fn response_headers_name_the_endpoint_that_served() {
    let workload = workload(10, 0.9, 1024);
    let message = decoded(&workload.response_headers("10.0.0.1:8000,10.0.0.2:8000"));
    let metadata = message.metadata_context.unwrap().filter_metadata;
    let Some(Kind::StringValue(served)) = &metadata[LB_NAMESPACE].fields[DESTINATION_SERVED].kind
    else {
        panic!("{metadata:?}")
    };
    assert_eq!(served, "10.0.0.1:8000");
}
