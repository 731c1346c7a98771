//! Tests that rate limits, metrics and in-flight counts follow a response's tokens.

use std::{num::NonZeroU64, time::Duration};

use convoy_fake_envoy::{messages::*, replies};
use convoy_picking::{
    config::ConfigSource,
    settings::{MeterLimits, TenantLimits, TenantSettings},
};
use convoy_proto::ext_proc::{ProcessingRequest, ProcessingResponse};
use prometheus_client::registry::Registry;
use prost::Message as _;

use super::*;
use crate::{extproc::Exchange, fixture, metrics::RequestMetrics, rate_limit::RateLimiter};

const LIMIT: u64 = 6000;
const PROMPT_TOKENS: u64 = 1000;
const ERROR: &str = "data: {\"error\":{\"message\":\"x\",\"code\":500}}\n\n";

/// One streamed request of a tenant with a rate limit, on a simulated clock.
struct Stream {
    context: ThreadContext,
    registry: Registry,
    exchange: Option<Exchange>,
    endpoint: Arc<PoolEndpoint>,
    now: Instant,
    /// Lies in the future, so that the limiter's clock stands still.
    limiter_start: Instant,
    forwarded_body: Vec<u8>,
}

impl Stream {
    fn start() -> Self {
        Self::with_config(&ConfigSource::BuiltIn)
    }

    fn with_config(source: &ConfigSource) -> Self {
        let (now, endpoint) = (clock::now(), fixture::endpoint("pod", 0));
        let tokens = MeterLimits { per_minute: NonZeroU64::new(LIMIT), concurrent: None };
        let default = TenantLimits { requests: MeterLimits::default(), tokens };
        let limiter_start = now + Duration::from_hours(1);
        let limiter =
            RateLimiter::new(TenantSettings { default, listed: [].into() }, limiter_start);
        let mut registry = Registry::default();
        let service = PoolService {
            rate_limiter: Some(limiter),
            requests: RequestMetrics::register(&mut registry),
            ..fixture::pool_service(fixture::config(source), fixture::view(&[&endpoint]))
        };
        let context = ThreadContext::new(Arc::new(service), fastrand::Rng::with_seed(7));
        let exchange = Some(Exchange::open(&context, now));
        let forwarded_body = Vec::new();
        let mut stream =
            Self { context, registry, exchange, endpoint, now, limiter_start, forwarded_body };
        let body = format!(r#"{{"model":"m","prompt":"{}","stream":true}}"#, "abcd".repeat(1000));
        stream.send(&request_headers(&[(":path", "/v1/completions")], MORE));
        let replies = stream.send(&request_body(body, END));
        stream.forwarded_body = replies
            .iter()
            .filter_map(replies::chunk)
            .flat_map(|chunk| chunk.body.to_vec())
            .collect();
        stream.send(&response_headers(&[(":status", "200")], MORE));
        stream
    }

    fn send(&mut self, message: &ProcessingRequest) -> Vec<ProcessingResponse> {
        let exchange = self.exchange.as_mut().unwrap();
        exchange.on_message(message.encode_to_vec().into(), &mut self.context, self.now).unwrap();
        let replies = replies::decode(self.context.outbox.messages()).unwrap();
        self.context.outbox.clear();
        replies
    }

    /// Sends a chunk one second after the last.
    fn chunk(&mut self, chunk: &str) {
        self.now += Duration::from_secs(1);
        self.send(&response_body(chunk.to_owned(), MORE));
    }

    /// Disconnects the client, and returns the tokens that its tenant has paid.
    fn close(&mut self) -> u64 {
        self.exchange.take().unwrap().close(&self.context);
        let limiter = self.context.service.rate_limiter.as_ref().unwrap();
        let charge = limiter.admit(crate::metrics::DEFAULT_TENANT, 0, self.limiter_start);
        let mut headers = charge.unwrap().unwrap().quota.headers();
        let (_, left) = headers.find(|(name, _)| name == "x-ratelimit-remaining-tokens").unwrap();
        LIMIT - left.parse::<u64>().unwrap()
    }

    /// The sum of the series of `llm_d_epp_request_<name>`, to the nearest thousandth.
    fn metric(&self, name: &str) -> String {
        let (text, name) = (fixture::scrape(&self.registry), format!("llm_d_epp_request_{name}{{"));
        let series = text.lines().filter(|line| line.starts_with(&name));
        let values = series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
        ((values.fold(0.0, |sum, value| sum + value) * 1e3).round() / 1e3).to_string()
    }
}

/// An event with `tokens` tokens of the sequence `index`.
fn event(index: u32, tokens: usize) -> String {
    format!(
        "data: {{\"choices\":[{{\"index\":{index},\"text\":\"{}\"}}]}}\n\n",
        " word".repeat(tokens)
    )
}

#[test]
fn a_stream_without_usage_pays_for_its_text_even_if_the_client_disconnects() {
    let sixteen: String = (0..16).map(|index| event(index, 1)).collect();
    for chunks in [vec![sixteen; 10], vec![event(0, 1).repeat(80); 2], vec![event(0, 160)]] {
        let mut stream = Stream::start();
        for chunk in chunks {
            stream.chunk(&chunk);
        }
        assert_eq!(stream.close(), PROMPT_TOKENS + 160);
        assert_eq!(stream.metric("duration_seconds_count"), "0");
    }
}

#[test]
fn an_error_event_costs_nothing_unless_output_preceded_it() {
    let opening =
        "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":1000,\"completion_tokens\":1}}\n\n";
    for (before, paid) in [("", 0), (opening, 0), (&event(0, 30), PROMPT_TOKENS + 30)] {
        let mut stream = Stream::start();
        for chunk in [before, ERROR, ERROR, "data: [DONE]\n\n"] {
            stream.chunk(chunk);
        }
        assert_eq!(stream.close(), paid, "{before}");
        assert_eq!(stream.metric("error_total"), "1");
    }
}

#[test]
fn a_response_is_complete_at_its_end_marker_and_counted_once() {
    for marker in ["[DONE]", r#"{"type":"message_stop"}"#, r#"{"type":"response.completed"}"#] {
        for client_waits in [false, true] {
            let mut stream = Stream::start();
            stream.chunk(&event(0, 5));
            stream.chunk(&format!("data: {marker}\n\n"));
            assert_eq!(stream.endpoint.state.load.local_in_flight().requests, 0);
            if client_waits {
                stream.send(&response_body("", END));
            }
            assert_eq!(stream.close(), PROMPT_TOKENS + 5);
            let counted =
                ["duration_seconds_count", "output_tokens_sum"].map(|name| stream.metric(name));
            assert_eq!(counted, ["1", "5"], "{marker}");
        }
    }
}

#[test]
fn only_a_token_ends_the_prefill() {
    let mut stream = Stream::start();
    let role = "data: {\"choices\":[{\"delta\":{\"role\":\"assistant\",\"content\":\"\"}}]}\n\n";
    for chunk in [": keep-alive\n\n", role, "event: ping\ndata: {}\n\n", "\n"] {
        stream.chunk(chunk);
        assert!(stream.endpoint.state.load.local_in_flight().prompt_tokens > 0, "{chunk}");
    }
    stream.chunk(&event(0, 1));
    assert_eq!(stream.endpoint.state.load.local_in_flight().prompt_tokens, 0);
    stream.chunk("data: [DONE]\n\n");
    assert_eq!(stream.metric("ttft_seconds_sum"), "5");
}

#[test]
fn decode_is_timed_per_token_of_one_sequence() {
    let mut stream = Stream::start();
    let step: String = (0..16).map(|index| event(index, 4)).collect();
    for chunk in [&step, &step, &(step.clone() + "data: [DONE]\n\n")] {
        stream.chunk(chunk);
    }
    let names = ["output_tokens_sum", "streaming_tpot_seconds_sum", "streaming_itl_seconds_count"];
    assert_eq!(names.map(|name| stream.metric(name)), ["192", "0.25", "8"]);
}

#[test]
fn a_stream_asks_for_its_usage_if_the_configuration_says_so() {
    let config = "apiVersion: llm-d.ai/v1\nkind: EndpointPickerConfig\n\
                  plugins: [{type: queue-scorer}]\nrequestHandler: {requestStreamUsage: true}";
    let asks = |source| {
        let body = Stream::with_config(&source).forwarded_body;
        serde_json::from_slice::<serde_json::Value>(&body).unwrap()["stream_options"]["include_usage"]
            == true
    };
    assert!(asks(ConfigSource::Text(config.to_owned())) && !asks(ConfigSource::BuiltIn));
}
