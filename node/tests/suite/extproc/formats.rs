//! Requests in every format, as docs/requests.md lists them.

use std::collections::BTreeSet;

use bytes::Bytes;
use convoy_formats::Api;
use convoy_proto::ext_proc::{ProcessingResponse, processing_response::Response};

use super::{
    messages::{
        DESTINATION, END, MORE, joined, refused_with, request_body, request_headers, response_body,
        response_headers,
    },
    picker::{Picker, Setup},
};

const DOCUMENT: &str = include_str!("../../../../docs/requests.md");

/// The sum of the shares of prompts that picked endpoints were believed to hold.
const HITS: &str = "llm_d_epp_prefix_indexer_hit_ratio_sum";

/// One row of the document's table.
struct Row {
    paths: Vec<&'static str>,
    by_prefix: bool,
    errors: &'static str,
}

fn rows() -> Vec<Row> {
    let table = DOCUMENT.split("\n\n").find(|part| part.starts_with("| path ends in")).unwrap();
    let row = |line: &'static str| {
        let cells: Vec<_> = line.split(" | ").collect();
        let [paths, _, picked_by, _, errors] = cells[..] else { unreachable!("{line}") };
        let paths = paths.split('`').skip(1).step_by(2).collect();
        Row { paths, by_prefix: picked_by == "prefix", errors: errors.trim_end_matches(" |") }
    };
    table.lines().skip(2).map(row).collect()
}

/// A gRPC message with these bytes in a field within fields, all with these tags.
fn grpc(tags: &[u8], bytes: &[u8]) -> Bytes {
    let message = tags.iter().fold(bytes.to_vec(), |bytes, &tag| {
        let (low, high) = (bytes.len() & 0x7f | 0x80, bytes.len() >> 7);
        let length = [u8::try_from(low).unwrap(), u8::try_from(high).unwrap()];
        [&[tag], &length[..], &bytes].concat()
    });
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], &message].concat().into()
}

/// The body of a request for `path` with this text.
fn body(path: &str, text: &str) -> Bytes {
    let member = match path {
        "/vllm.grpc.engine.VllmEngine/Generate" | "/vllm.grpc.engine.VllmEngine/Embed" => {
            // Packed token ids.
            return grpc(&[0x12, 0x12], text.as_bytes());
        }
        "/vllm.Inference/Generate" | "/vllm.Inference/GenerateStream" => {
            return grpc(&[0x1a], text.as_bytes());
        }
        "PredictionService/ChatCompletions" => {
            return grpc(&[0x12, 0x12], &body("chat/completions", text));
        }
        "PredictionService/RawPredict" | "PredictionService/StreamRawPredict" => {
            return grpc(&[0x12, 0x12], &body("responses", text));
        }
        "/audio/transcriptions" | "/audio/translations" => {
            let part = |name, value| {
                format!("--x\r\nContent-Disposition: form-data; name={name}\r\n\r\n{value}\r\n")
            };
            return (part("model", "m") + &part("file", text) + "--x--\r\n").into();
        }
        "chat/completions" | "chat/completions/render" | "/messages" | "/messages/count_tokens" => {
            format!(r#""messages":[{{"role":"user","content":"{text}"}}]"#)
        }
        "conversations" => format!(r#""items":[{{"role":"user","content":"{text}"}}]"#),
        "responses" | "embeddings" | "/pooling" | "/classify" => format!(r#""input":"{text}""#),
        "/score" => format!(r#""text_1":"{text}","text_2":["a"]"#),
        "/rerank" => format!(r#""query":"a","documents":["{text}"]"#),
        "/inference/v1/generate" => format!(r#""token_ids":{:?}"#, text.as_bytes()),
        "/generate" => format!(r#""input_ids":{:?}"#, text.as_bytes()),
        "/generate_stream" => format!(r#""inputs":"{text}""#),
        _ => format!(r#""prompt":"{text}""#),
    };
    format!(r#"{{"model":"m",{member}}}"#).into()
}

fn content_type(path: &str) -> &'static str {
    match path {
        path if path.starts_with("/audio") => "multipart/form-data; boundary=x",
        path if path.starts_with("/vllm.") || path.starts_with("PredictionService") => {
            "application/grpc"
        }
        _ => "application/json",
    }
}

/// The endpoint that was picked.
fn destination(answer: &ProcessingResponse) -> String {
    let Some(Response::RequestHeaders(headers)) = &answer.response else {
        unreachable!("no pick: {answer:?}");
    };
    let set = headers.response.as_ref().and_then(|common| common.header_mutation.as_ref());
    let mut set = set.unwrap().set_headers.iter().filter_map(|set| set.header.as_ref());
    let picked = set.find(|header| header.key == DESTINATION).unwrap();
    String::from_utf8(picked.raw_value.to_vec()).unwrap()
}

#[test]
fn every_path_is_documented() {
    let documented: Vec<_> = rows().into_iter().flat_map(|row| row.paths).collect();
    let known: BTreeSet<_> = Api::paths().map(|(path, _)| path).collect();
    assert_eq!(documented.iter().copied().collect::<BTreeSet<_>>(), known);
    assert_eq!(documented.len(), known.len(), "a path is documented twice");
}

#[tokio::test]
async fn a_prompt_of_any_format_goes_where_it_went_before() {
    let endpoints = &["192.168.1.1:8000", "192.168.1.2:8000", "192.168.1.3:8000"];
    let picker = Picker::start(Setup { endpoints, ..Setup::default() }).await;
    let gateway = picker.gateway().await;
    let mut hits = 0.0;
    for row in rows() {
        for path in row.paths {
            let text = format!("{path} has a text of its own. ").repeat(100);
            let text = text.get(..2048).unwrap();
            let headers = [(":path", path), ("content-type", content_type(path))];
            let mut endpoints = Vec::new();
            for _ in 0..2 {
                let asked = [request_headers(&headers, MORE), request_body(body(path, text), END)];
                endpoints.push(destination(&gateway.ask(asked).answer().await));
            }
            if row.by_prefix {
                hits += 1.0;
                assert_eq!(endpoints[0], endpoints[1], "{path}");
            }
            picker.metric_becomes(HITS, &[], hits).await;
        }
    }
    assert!(picker.metric("convoy_unread_prompts_total", &[]).await.abs() < 0.5);
}

#[tokio::test]
async fn errors_are_written_in_the_format_of_the_request() {
    let picker = Picker::start(Setup { endpoints: &[], ..Setup::default() }).await;
    let gateway = picker.gateway().await;
    let text = "inference error: ServiceUnavailable - failed to find endpoint candidates for serving the \
                request";
    let openai = format!(r#"{{"error":{{"message":"{text}","type":"server_error","code":503}}}}"#);
    let anthropic =
        format!(r#"{{"type":"error","error":{{"type":"overloaded_error","message":"{text}"}}}}"#);
    for row in rows().into_iter().filter(|row| row.errors != "gRPC") {
        let expected = if row.errors == "Anthropic" { &anthropic } else { &openai };
        for path in row.paths {
            let headers = [(":path", path), ("content-type", content_type(path))];
            let asked = [request_headers(&headers, MORE), request_body(body(path, "a"), END)];
            let expected = refused_with(503, expected, Some("rejected-no-endpoints"));
            assert_eq!(gateway.ask(asked).answer().await, expected, "{path}");
        }
    }
}

#[tokio::test]
async fn what_cannot_be_read_is_picked_for_and_counted() {
    let picker = Picker::with_flags(&[]).await;
    let gateway = picker.gateway().await;
    let rows = [
        ("path", "/v1/audio/speech", ("accept", "*"), "x"),
        ("encoding", "/v1/chat/completions", ("content-encoding", "gzip"), "\u{1f}"),
        ("encoding", "/v1/chat/completions", ("x-body-compressed", "zstd"), "("),
        ("encoding", "/v1/completions", ("content-type", "application/json; charset=utf-16"), "x"),
        ("syntax", "/v1/completions", ("content-type", "text/plain"), "x"),
        ("syntax", "/v1/messages", ("content-type", "application/json"), "x"),
        ("prompt", "/v1/completions", ("accept", "*"), r#"{"prompt":"","prompt_embeds":"AAAA"}"#),
    ];
    for (_, path, header, body) in rows {
        let asked = [request_headers(&[(":path", path), header], MORE), request_body(body, END)];
        assert_eq!(destination(&gateway.ask(asked).answer().await), "192.168.1.2:8000", "{path}");
    }
    for reason in ["path", "encoding", "syntax", "prompt"] {
        let expected = rows.iter().filter(|row| row.0 == reason).map(|_| 1.0).sum();
        let label = format!("reason=\"{reason}\"");
        picker.metric_becomes("convoy_unread_prompts_total", &[&label], expected).await;
    }
}

#[tokio::test]
async fn a_websocket_is_picked_for_at_its_headers() {
    let picker = Picker::with_flags(&[]).await;
    let gateway = picker.gateway().await;
    let headers = [(":path", "/v1/realtime"), ("upgrade", "websocket")];
    let mut stream = gateway.ask([request_headers(&headers, MORE)]);
    assert_eq!(destination(&stream.answer().await), "192.168.1.2:8000");
    stream.send(request_body("ping", MORE));
    assert_eq!(joined(&[stream.answer().await]), (b"ping".to_vec(), false));
    stream.send(response_headers(&[(":status", "101")], MORE));
    stream.answer().await;
    stream.send(response_body("pong", MORE));
    assert_eq!(joined(&[stream.answer().await]), (b"pong".to_vec(), false));
}
