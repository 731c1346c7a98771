//! Requests that wait while the pool is full, as gateways see them.

use convoy_proto::{
    admin::{PicksReport, QueuedBehind, StatusReport},
    filter::processing_mode::BodySendMode::Streamed,
};

use tonic::Code;

use super::{
    admin::get,
    gateway::{Gateway, Stream},
    messages::{
        END, Headers, MORE, list, refused, request_body, request_body_as_is, request_headers,
        request_piece, response_headers, with_metadata, with_modes,
    },
    picker::{ENDPOINT, Picker, Setup},
};

const PROMPT: &str = r#"{"model":"m","prompt":"a"}"#;

const QUEUED: &str = "llm_d_epp_flow_control_queue_size";
const ENDED: &str = "llm_d_epp_flow_control_requests_total";

/// A pool that takes one request at a time.
fn full_with_one(flow_control: &'static str) -> Setup<'static> {
    Setup {
        plugins: &["queue-scorer", "concurrency-detector"],
        parameters: &[("concurrency-detector", r#"{"maxConcurrency":1}"#)],
        flow_control,
        ..Setup::default()
    }
}

const ONE: &str = r#"{"saturationDetector":{"pluginRef":"concurrency-detector"},"maxRequests":1}"#;

fn ask(gateway: &Gateway, headers: Headers<'_>) -> Stream {
    gateway.ask([request_headers(headers, MORE), request_body(PROMPT, END)])
}

/// A picker whose pool is full, with the request that fills it.
async fn full() -> (Picker, Gateway, Stream) {
    let picker = Picker::start(full_with_one(ONE)).await;
    let gateway = picker.gateway().await;
    let mut running = ask(&gateway, &[]);
    running.answer().await;
    running.answer().await;
    (picker, gateway, running)
}

/// Checks that the next answer contains `expected`.
async fn answers(stream: &mut Stream, expected: &str) {
    let answer = format!("{:?}", stream.answer().await);
    assert!(answer.contains(expected), "{answer}");
}

#[tokio::test]
async fn a_request_waits_until_another_ends() {
    let (picker, gateway, running) = full().await;
    let mut waiting = ask(&gateway, &[("x-llm-d-inference-fairness-id", "team-a")]);
    picker.metric_becomes(QUEUED, &["fairness_id=\"team-a\""], 1.0).await;
    assert!(waiting.is_silent());

    running.send(response_headers(&[], END));
    answers(&mut waiting, ENDPOINT).await;
    picker.metric_becomes(QUEUED, &[], 0.0).await;
    picker.metric_becomes(ENDED, &["outcome=\"Dispatched\""], 2.0).await;
    waiting.answer().await;
    waiting.send(response_headers(&[], END));
    answers(&mut waiting, "x-llm-d-flow-queue-duration-ms").await;
}

#[tokio::test]
async fn a_request_that_finds_no_place_or_waits_too_long_is_refused() {
    let (picker, gateway, _running) = full().await;
    let mut short = ask(&gateway, &[("x-llm-d-inference-ttl", "300ms")]);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    let text = "inference error: ResourceExhausted - request rejected pre-queue: queue at capacity";
    let expected = refused(429, text, Some("rejected-saturated"));
    assert_eq!(ask(&gateway, &[]).answer().await, expected);
    let text = "inference error: ResourceExhausted - request timed out in queue: request evicted \
                from queue: request TTL expired";
    assert_eq!(short.answer().await, refused(429, text, Some("rejected-ttl-expired")));
    short.ended_well().await;
}

#[tokio::test]
async fn a_client_that_goes_away_leaves_the_queue() {
    let (picker, gateway, _running) = full().await;
    let waiting = ask(&gateway, &[]);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    drop(waiting);
    picker.metric_becomes(QUEUED, &[], 0.0).await;
    picker.metric_becomes(ENDED, &["outcome=\"EvictedContextCancelled\""], 1.0).await;
}

/// Envoy says no more when the client has gone. NGINX Gateway Fabric does so after each request, and awaits the answer.
#[tokio::test]
async fn a_gateway_that_says_no_more_is_answered_after_the_wait_unless_it_is_envoy() {
    let (picker, gateway, running) = full().await;
    let other = picker.gateway().await.other_than_envoy();
    for (gateway, is_envoy) in [(&gateway, true), (&other, false)] {
        let mut waiting = ask(gateway, &[]);
        picker.metric_becomes(QUEUED, &[], 1.0).await;
        waiting.half_close();
        if is_envoy {
            assert_eq!(waiting.ended().await.code(), Code::Cancelled);
            picker.metric_becomes(QUEUED, &[], 0.0).await;
        } else {
            running.send(response_headers(&[], END));
            answers(&mut waiting, ENDPOINT).await;
            waiting.answer().await;
            waiting.ended_well().await;
        }
    }
}

#[tokio::test]
async fn requests_wait_for_the_first_endpoint() {
    let setup = Setup { ready: false, ..full_with_one(ONE) };
    let picker = Picker::start(setup).await;
    let gateway = picker.gateway().await;
    let mut waiting = ask(&gateway, &[]);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    let mut refused = ask(&gateway, &[]);
    answers(&mut refused, "rejected-no-endpoints").await;
    picker.list(ENDPOINT, "1");
    answers(&mut waiting, ENDPOINT).await;
}

/// A gateway names the endpoints that there are when it asks, and in an empty pool that is none.
#[tokio::test]
async fn a_subset_that_leaves_out_nothing_does_not_outlast_a_wait() {
    let setup = Setup { ready: false, ..full_with_one(ONE) };
    let picker = Picker::start(setup).await;
    let gateway = picker.gateway().await;
    let (namespace, key) = ("envoy.lb.subset_hint", "x-gateway-destination-endpoint-subset");
    let asked = [request_headers(&[], MORE), request_body(PROMPT, END)];
    let hinted = asked.map(|message| with_metadata(message, namespace, key, list([])));
    let mut waiting = gateway.ask(hinted);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    picker.list(ENDPOINT, "1");
    answers(&mut waiting, ENDPOINT).await;
}

/// Envoy sends a body before the headers were answered if `send_body_without_waiting_for_header_response` says so.
#[tokio::test]
async fn a_body_that_comes_while_its_request_waits_is_answered_when_that_goes() {
    let (picker, gateway, running) = full().await;
    let headers = with_modes(request_headers(&[], MORE), Streamed, Streamed);
    let mut waiting = gateway.ask([headers, request_body("{", MORE), request_body("}", END)]);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    let socket = [("connection", "upgrade"), ("upgrade", "websocket")];
    running.send(response_headers(&[], END));
    answers(&mut waiting, ENDPOINT).await;
    assert_eq!(waiting.answer().await, request_body_as_is());
    assert_eq!(waiting.answer().await, request_body_as_is());

    let mut upgraded = gateway.ask([request_headers(&socket, MORE), request_body("ping", MORE)]);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    waiting.send(response_headers(&[], END));
    answers(&mut upgraded, ENDPOINT).await;
    assert_eq!(upgraded.answer().await, request_piece("ping", MORE));
}

#[tokio::test]
async fn a_stopping_picker_refuses_what_still_waits() {
    let flags = ["--termination-grace-period=4s", "--drain-timeout=0s"];
    let mut picker = Picker::start(Setup { flags: &flags, ..full_with_one(ONE) }).await;
    let gateway = picker.gateway().await;
    let mut running = ask(&gateway, &[]);
    running.answer().await;
    let mut waiting = ask(&gateway, &[]);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    picker.terminate();
    answers(&mut waiting, "rejected-shutting-down").await;
}

#[tokio::test]
async fn a_running_request_ends_for_a_more_important_one() {
    let flow_control =
        r#"{"saturationDetector":{"pluginRef":"concurrency-detector"},"enableEviction":true}"#;
    let objectives = r#"[{"name":"batch","priority":-1}]"#;
    let picker = Picker::start(Setup { objectives, ..full_with_one(flow_control) }).await;
    let gateway = picker.gateway().await;
    let mut batch = ask(&gateway, &[("x-llm-d-inference-objective", "batch")]);
    batch.answer().await;
    batch.answer().await;
    let mut waiting = ask(&gateway, &[]);
    let expected = refused(429, "request evicted by flow control", Some("evicted"));
    assert_eq!(batch.answer().await, expected);
    batch.ended_well().await;
    answers(&mut waiting, ENDPOINT).await;
    picker.metric_becomes("convoy_requests_evicted_total", &["priority=\"-1\""], 1.0).await;
}

#[tokio::test]
async fn the_status_and_a_pick_tell_who_waits_and_behind_whom() {
    let flow_control = r#"{"saturationDetector":{"pluginRef":"concurrency-detector"}}"#;
    let picker = Picker::start(full_with_one(flow_control)).await;
    let gateway = picker.gateway().await;
    let mut running = ask(&gateway, &[]);
    running.answer().await;
    running.answer().await;
    let mut first = ask(&gateway, &[]);
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    let mut second = ask(&gateway, &[("x-request-id", "second")]);
    picker.metric_becomes(QUEUED, &[], 2.0).await;

    let status: StatusReport =
        serde_json::from_slice(&get(&picker, "/v1/status").await.body).unwrap();
    let [waiting] = &status.queue.unwrap().priorities[..] else { panic!("one priority waits") };
    assert_eq!((waiting.priority, waiting.tenants, waiting.requests), (0, 1, 2));

    running.send(response_headers(&[], END));
    answers(&mut first, ENDPOINT).await;
    first.answer().await;
    first.send(response_headers(&[], END));
    answers(&mut second, ENDPOINT).await;
    let found: PicksReport =
        serde_json::from_slice(&get(&picker, "/v1/picks/second").await.body).unwrap();
    let behind = QueuedBehind { higher_priority: 0, same_priority: 1 };
    assert_eq!(found.picks[0].figures.queued_behind, Some(behind));
}

#[tokio::test]
async fn a_cached_prompt_passes_a_new_one_when_the_endpoint_has_read_all() {
    let picker = Picker::start(Setup {
        plugins: &["cost-scorer", "reading-detector", "shortest-prompt-ordering-policy"],
        flow_control: r#"{"saturationDetector":{"pluginRef":"reading-detector"},
            "defaultPriorityBand":{"orderingPolicyRef":"shortest-prompt-ordering-policy"}}"#,
        parameters: &[("reading-detector", r#"{"maxBacklog":"0s"}"#)],
        ..Setup::default()
    })
    .await;
    let gateway = picker.gateway().await;
    let ask = |letter: &str| {
        let body =
            format!(r#"{{"model":"m","prompt":"{}","stream":true}}"#, letter.repeat(200_000));
        gateway.ask([request_headers(&[], MORE), request_body(body, END)])
    };
    let mut running = ask("a");
    answers(&mut running, ENDPOINT).await;
    let new = ask("b");
    picker.metric_becomes(QUEUED, &[], 1.0).await;
    let mut cached = ask("a");
    picker.metric_becomes(QUEUED, &[], 2.0).await;

    running.send(response_headers(&[], END));
    answers(&mut cached, ENDPOINT).await;
    assert!(new.is_silent());
}
