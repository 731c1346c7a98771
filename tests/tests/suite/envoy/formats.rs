//! Sends a request of every API format twice, and checks that the second one is routed by its
//! prefix. A `Route` is the fixture: an Envoy, endpoint pickers and scripted servers.

use bytes::Bytes;
use convoy_fake_envoy::frames::length_prefixed;
use convoy_harness::{
    body::ScriptedBody,
    client::Protocol,
    envoy::Bootstrap,
    epp::{Epp, metric},
};
use http::Request;
use serde_json::{Value, json};

use super::{route::Route, upstream::UpstreamAction};

/// Returns the path, content type and body of each request. All prompts are distinct.
fn requests() -> Vec<(&'static str, &'static str, Bytes)> {
    let text = |name: &str| format!("{name} ").repeat(400);
    let chat = |name: &str| json!([{"role": "user", "content": text(name)}]);
    let json = |path, body: Value| (path, "application/json", Bytes::from(body.to_string()));
    let grpc = |path, message: &[u8]| (path, "application/grpc", length_prefixed(message).into());
    let vertex = json!({"model": "m", "messages": chat("vertex")}).to_string();
    let tokens: Vec<u32> = (0..2000).map(|token| token * 7).collect();
    vec![
        json("/v1/chat/completions", json!({"model": "m", "messages": chat("chat")})),
        json("/v1/completions", json!({"model": "m", "prompt": text("completion")})),
        json("/v1/responses", json!({"model": "m", "input": text("response")})),
        json("/v1/conversations", json!({"model": "m", "items": chat("conversation")})),
        json("/v1/embeddings", json!({"model": "m", "input": text("embedding")})),
        json("/pooling", json!({"model": "m", "input": text("pooling")})),
        json("/rerank", json!({"model": "m", "query": text("rerank"), "documents": ["a", "b"]})),
        json("/score", json!({"model": "m", "text_1": text("score"), "text_2": "a"})),
        json("/v1/messages", json!({"model": "m", "max_tokens": 9, "messages": chat("message")})),
        json("/inference/v1/generate", json!({"model": "m", "token_ids": tokens})),
        json("/generate", json!({"text": text("generate")})),
        grpc("/vllm.grpc.engine.VllmEngine/Generate", &field(3, text("grpc").as_bytes())),
        grpc(
            "/google.cloud.aiplatform.v1.PredictionService/ChatCompletions",
            &field(2, &field(2, vertex.as_bytes())),
        ),
    ]
}

/// Encodes a length-delimited protobuf field.
fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    prost::encoding::bytes::encode(number, &bytes.to_vec(), &mut message);
    message
}

/// Returns the predicted cache hit ratio, summed over all picks.
async fn predicted_hits(picker: &Epp) -> f64 {
    metric(&picker.scrape_metrics().await.unwrap(), "llm_d_epp_prefix_indexer_hit_ratio_sum")
}

#[tokio::test]
async fn a_prompt_of_any_format_goes_where_it_went_before() {
    let route = Route::start(Bootstrap::default(), 1, 4, &[]).await;
    // An endpoint that has not been scraped yet loses to the others, whatever it has cached.
    let all_known = |ready| ready >= 4.0;
    route.pickers[0].wait_for_metric("llm_d_epp_ready_endpoints", all_known).await.unwrap();
    let mut sent = 0;
    for (path, content_type, body) in requests() {
        let mut before = predicted_hits(&route.pickers[0]).await;
        for share in [0.0, 1.0] {
            let request = Request::post(path)
                .header("x-do", UpstreamAction::Echo.header())
                .header("content-type", content_type)
                .body(ScriptedBody::full(body.clone()))
                .unwrap();
            let response = route.send(Protocol::Http2, request).await.unwrap();
            assert_eq!(response.status.as_u16(), 200, "{path}: {:?}", response.body);
            let after = predicted_hits(&route.pickers[0]).await;
            assert!((after - before - share).abs() < 0.1, "{path}: {}", after - before);
            (before, sent) = (after, sent + 1);
        }
    }
    let log = route.envoy.logged(sent).await.unwrap();
    for pair in log.chunks(2) {
        assert_eq!(pair[0].served, pair[1].served, "{pair:?}");
    }
}
