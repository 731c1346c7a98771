//! How failed requests affect an endpoint's circuit breaker and its predicted cache hits. `connect`
//! (in `picker.rs`) starts `epp` and a fake Envoy. `HITS` is the metric that sums the predicted hit
//! ratios of all picks.

use convoy_proto::admin::PicksReport;

use super::*;

const OTHER: &str = "192.168.1.3:8000";

/// Sends a request with a prompt of several blocks, followed by the messages of its `response`.
async fn exchange(gateway: &FakeEnvoy, prompt: &str, response: Vec<ProcessingRequest>) {
    let body = format!(r#"{{"model":"m","prompt":"{}","stream":true}}"#, prompt.repeat(1024));
    let mut stream = gateway.forward(&[], body).await;
    for message in response {
        stream.send(message);
    }
    stream.drain().await;
}

fn status(code: &str) -> Vec<ProcessingRequest> {
    vec![response_headers(&[(":status", code)], END)]
}

fn served_by_other() -> ProcessingRequest {
    let served = "x-gateway-destination-endpoint-served";
    with_metadata(response_headers(&[OK], END), "envoy.lb", served, string_value(OTHER))
}

fn streamed(event: &str) -> Vec<ProcessingRequest> {
    let headers = response_headers(&[OK, SSE], MORE);
    vec![headers, response_body(event.to_owned(), END)]
}

#[tokio::test]
async fn errors_of_any_kind_count_as_failures_until_a_success() {
    let (picker, gateway) = connect(&[]).await;
    let error =
        |code: u16| format!("data: {{\"error\": {{\"message\": \"x\", \"code\": {code}}}}}\n\n");
    let rows = [
        (status("500"), 1),
        (status("404"), 2),
        (streamed(&error(500)), 3),
        (streamed(&error(400)), 4),
        (status("204"), 0),
        // The engine is full.
        (status("503"), 0),
        (streamed("data: {\"choices\":[]}\n\n"), 0),
    ];
    for (row, (response, failures)) in rows.into_iter().enumerate() {
        // The only endpoint is picked even while requests would avoid it.
        exchange(&gateway, &row.to_string(), response).await;
        assert_eq!(picker.status().await.endpoints[0].failures, failures, "row {row}");
    }
}

#[tokio::test]
async fn the_pick_of_a_failed_endpoint_is_explained_as_a_probe() {
    let (picker, gateway) = connect(&[]).await;
    // An endpoint that the gateway cannot reach is ejected without a comparison.
    for response in [vec![served_by_other()], status("200")] {
        exchange(&gateway, "a", response).await;
    }
    let picks = picker.admin::<PicksReport>("/v1/picks").await.picks;
    let reasons: Vec<_> = picks.iter().map(|pick| &pick.why).collect();
    let only = "it was the only candidate";
    assert_eq!(
        reasons,
        [&format!("a half-open probe of an endpoint that failed recently; {only}"), only]
    );
}

#[tokio::test]
async fn an_explanation_names_the_ejected_endpoint() {
    let (picker, gateway) =
        connect_with(Setup { endpoints: &[ENDPOINT, OTHER], ..Setup::default() }).await;
    // A retry avoids the endpoint for only some seconds.
    let pick = wait_for("a pick while an endpoint is ejected", async || {
        exchange(&gateway, "a", status("500")).await;
        let picks = picker.admin::<PicksReport>("/v1/picks").await.picks;
        picks.into_iter().find(|pick| pick.stats.ejected == 1)
    })
    .await;
    let other = [ENDPOINT, OTHER].map(|endpoint| endpoint.parse().unwrap());
    let other: Vec<_> =
        other.into_iter().filter(|&endpoint| Some(endpoint) != pick.endpoint).collect();
    assert_eq!(pick.ejected_endpoints, other);
    assert!(pick.why.ends_with(&format!("it avoided {}, which has failed this request", other[0])));
}

#[tokio::test]
async fn a_failed_request_is_not_predicted_to_be_cached() {
    let (picker, gateway) = connect(&[]).await;
    for code in ["500", "400"] {
        exchange(&gateway, "a", status(code)).await;
        picker.metric_becomes(HITS, &[], 0.0).await;
        // The overlay withdraws the sighting asynchronously.
        wait_for("an empty overlay", async || {
            (picker.status().await.overlay.entries == 0).then_some(())
        })
        .await;
    }
    for (response, hits) in [("200", 0.0), ("200", 1.0), ("503", 2.0), ("200", 3.0)] {
        exchange(&gateway, "a", status(response)).await;
        picker.metric_becomes(HITS, &[], hits).await;
    }
}

#[tokio::test]
async fn an_endpoint_that_the_gateway_could_not_reach_is_avoided_and_has_nothing_cached() {
    let endpoints = &[ENDPOINT, OTHER];
    let plugins = &["prefix-cache-scorer"];
    let (picker, gateway) = connect_with(Setup { endpoints, plugins, ..Setup::default() }).await;
    // Whichever endpoint is picked, the gateway reports that `OTHER` served the request.
    for _ in 0..8 {
        exchange(&gateway, "a", vec![served_by_other()]).await;
    }
    let failures: Vec<_> =
        picker.status().await.endpoints.iter().map(|endpoint| endpoint.failures).collect();
    assert!(failures[0] <= 1 && failures[1] == 0, "{failures:?}");
    // Every request after the first was routed to the endpoint that had served the prompt.
    picker.metric_becomes(HITS, &[], 7.0).await;
}

#[tokio::test]
async fn a_response_is_predicted_to_be_cached_with_its_prompt_unless_it_failed() {
    let (picker, gateway) = connect(&[]).await;
    let failure = "data: {\"error\": {\"message\": \"x\", \"code\": 500}}\n\n";
    for (letter, last_event, hits) in [("a", "data: [DONE]\n\n", 1.0), ("b", failure, 1.5)] {
        let event = format!("data: {{\"choices\":[{{\"text\":\"{}\"}}]}}\n\n", letter.repeat(1024));
        let mut response = streamed(last_event);
        response.insert(1, response_body(event, MORE));
        exchange(&gateway, letter, response).await;
        exchange(&gateway, &letter.repeat(2), status("200")).await;
        picker.metric_becomes(HITS, &[], hits).await;
    }
}

#[tokio::test]
async fn a_prompt_enters_the_raft_log_behind_a_gateway_that_sends_no_responses() {
    let picker = Picker::with_flags(&[]).await;
    let gateway = picker.gateway().await.other_than_envoy();
    wait_for("a prompt in the index", async || {
        let body = format!(r#"{{"model":"m","prompt":"{}"}}"#, "a".repeat(1024));
        let mut stream = gateway.request(&[], body);
        stream.half_close();
        stream.drain().await;
        let status: serde_json::Value = picker.admin("/v1/status").await;
        // Memberships are (block, endpoint) pairs, and this prompt has four blocks.
        (status["index"]["memberships"] == 4).then_some(())
    })
    .await;
}
