//! Tests of session affinity with disaggregated serving, without sockets. A session token is a
//! response header that names an endpoint, for the client to send back.

use std::sync::Arc;

use convoy_fake_envoy::{messages::*, replies};
use convoy_picking::{
    config::ConfigSource,
    endpoints::{Member, PoolEndpoint},
};
use convoy_proto::ext_proc::{ProcessingResponse, processing_response::Response};
use convoy_runtime::clock;

use prost::Message as _;

use crate::{
    extproc::{Exchange, PoolService, ThreadContext},
    fixture,
};

const RESPONSES: &str = "/v1/responses";

/// An in-process picker with two prefill and two decode endpoints.
struct Picker(ThreadContext);

/// What the gateway and the client see of one request.
#[derive(Debug, Default)]
struct Served {
    endpoint: Option<String>,
    rejection: Option<i32>,
    prefill: Option<String>,
    response_headers: ProcessingResponse,
}

impl Picker {
    fn new(config: &str) -> Self {
        let config = fixture::config(&ConfigSource::Text(config.to_owned()));

        let roles = ["decode", "decode", "prefill", "prefill"];
        let members = (0..).zip(roles).map(|(slot, role)| {
            let endpoint = fixture::endpoint(&format!("{role}-{slot}"), slot);
            let labels = [("llm-d.ai/role".to_owned(), role.to_owned())].into();
            Arc::new(PoolEndpoint { labels, ..PoolEndpoint::clone(&endpoint) })
        });
        let members: Vec<_> = members.collect();
        let service = PoolService {
            prefixes: Some(fixture::prefixes(fixture::settings(), fixture::SIGHTING_LIMITS)),
            ..fixture::pool_service(config, fixture::view(&members.iter().collect::<Vec<_>>()))
        };
        Self(ThreadContext::new(Arc::new(service), fastrand::Rng::with_seed(7)))
    }

    /// Serves a short prompt.
    fn serve(&mut self, headers: &[(&str, &str)]) -> Served {
        self.exchange(headers, "/v1/completions", r#"{"model": "m", "prompt": "Hello"}"#, "{}")
    }

    /// Serves a request with this body, to the end of its response.
    fn exchange(
        &mut self,
        headers: &[(&str, &str)],
        path: &str,
        body: &str,
        response: &str,
    ) -> Served {
        let messages = [
            request_headers(&[headers, &[(":path", path)]].concat(), MORE),
            request_body(body.to_owned(), END),
            response_headers(&[(":status", "200")], MORE),
            response_body(response.to_owned(), END),
        ];
        let mut exchange = Exchange::open(&self.0, clock::now());
        let mut served = Served::default();
        for message in messages {
            let message = message.encode_to_vec().into();
            exchange.on_message(message, &mut self.0, clock::now()).unwrap();
            for reply in replies::decode(self.0.outbox.messages()).unwrap() {
                served.record(reply);
            }
            self.0.outbox.clear();
            if served.rejection.is_some() {
                break;
            }
        }
        exchange.close(&self.0);
        served
    }
}

impl Served {
    fn response_header(&self, name: &str) -> Option<&str> {
        replies::header(&self.response_headers, name)
    }

    fn record(&mut self, reply: ProcessingResponse) {
        self.rejection = replies::immediate_status(&reply);
        if let Some(endpoint) = replies::destination(&reply) {
            self.endpoint = Some(endpoint.to_owned());
            self.prefill =
                replies::header(&reply, "x-llm-d-prefiller-host-port").map(str::to_owned);
        } else if let Some(Response::ResponseHeaders(_)) = reply.response {
            self.response_headers = reply;
        }
    }
}

/// A configuration that disaggregates every request. `sessions` lists extra plugins, and each
/// profile starts with the one named for it.
fn disaggregated(sessions: &str, [prefill, decode]: [&str; 2]) -> String {
    format!(
        "apiVersion: llm-d.ai/v1alpha1
kind: EndpointPickerConfig
plugins:
- type: always-disagg-pd-decider
- type: disagg-profile-handler
  parameters: {{deciders: {{prefill: always-disagg-pd-decider}}}}
- type: prefill-filter
- type: decode-filter
- type: random-picker
{sessions}
schedulingProfiles:
- name: prefill
  plugins: [{{pluginRef: {prefill}}}, {{pluginRef: prefill-filter}}]
- name: decode
  plugins: [{{pluginRef: {decode}}}, {{pluginRef: decode-filter}}]
"
    )
}

#[test]
fn a_disaggregated_session_returns_to_its_decode_endpoint() {
    let session = "- {type: session-affinity-filter, parameters: {strategy: session_id}}";
    let mut picker =
        Picker::new(&disaggregated(session, ["prefill-filter", "session-affinity-filter"]));
    let first = picker.serve(&[("x-session-id", "a")]);
    for _ in 0..20 {
        let next = picker.serve(&[("x-session-id", "a")]);
        assert_eq!((next.rejection, next.endpoint), (None, first.endpoint.clone()));
    }
}

/// A session with its own token for each profile.
const TOKENS: &str = "
- {type: session-affinity-filter, name: decode-session}
- type: session-affinity-filter
  name: prefill-session
  parameters: {profileName: prefill, encodedEndpointHeaderConfig: {header: x-session-token-prefill}}
";

#[test]
fn each_profile_has_a_token_that_leads_back_to_its_endpoint() {
    let mut picker = Picker::new(&disaggregated(TOKENS, ["prefill-session", "decode-session"]));
    let first = picker.serve(&[]);
    let names = ["x-session-token", "x-session-token-prefill"];
    let tokens = names.map(|name| first.response_header(name).unwrap());
    for _ in 0..20 {
        let next = picker.serve(&[(names[0], tokens[0]), (names[1], tokens[1])]);
        assert_eq!((&next.endpoint, &next.prefill), (&first.endpoint, &first.prefill));
        assert_eq!(names.map(|name| next.response_header(name).unwrap()), tokens);
    }
}

#[test]
fn a_profile_that_did_not_run_has_no_token() {
    let config = disaggregated(TOKENS, ["prefill-session", "decode-session"]);
    let config = config.replace("{deciders: {prefill: always-disagg-pd-decider}}", "{}");
    let served = Picker::new(&config).serve(&[]);
    assert_eq!(served.prefill, None);
    assert!(served.response_header("x-session-token").is_some());
    assert_eq!(served.response_header("x-session-token-prefill"), None);
}

#[test]
fn a_session_id_is_bound_to_an_endpoint_of_each_profile() {
    let sessions = "
- {type: session-affinity-filter, name: decode-session, parameters: {strategy: session_id}}
- {type: session-affinity-filter, name: prefill-session, parameters: {strategy: session_id, profileName: prefill}}
";
    let mut picker = Picker::new(&disaggregated(sessions, ["prefill-session", "decode-session"]));
    let session = [("x-session-id", "a")];
    let first = picker.serve(&session);
    for _ in 0..20 {
        let next = picker.serve(&session);
        assert_eq!((&next.endpoint, &next.prefill), (&first.endpoint, &first.prefill));
    }
}

#[test]
fn a_response_is_continued_at_the_endpoint_that_produced_it() {
    let sessions = "
- type: session-affinity-filter
  parameters: {strategy: session_id, sessionIdConfig: {sources: [{attribute: previous-response}]}}
";
    let mut picker =
        Picker::new(&disaggregated(sessions, ["prefill-filter", "session-affinity-filter"]));
    let first = picker.exchange(&[], RESPONSES, r#"{"input": "Hello"}"#, r#"{"id": "resp_1"}"#);
    let next = r#"{"input": "And?", "previous_response_id": "resp_1"}"#;
    for _ in 0..20 {
        let served = picker.exchange(&[], RESPONSES, next, r#"{"id": "resp_2"}"#);
        assert_eq!(served.endpoint, first.endpoint);
    }
}

#[test]
fn prefill_time_is_attributed_to_the_prefill_endpoint() {
    let mut picker = Picker::new(&disaggregated("", ["prefill-filter", "decode-filter"]));
    let prompt = format!(r#"{{"prompt": "{}", "stream": true}}"#, "word ".repeat(2000));
    let served = picker.exchange(&[], "/v1/completions", &prompt, "data: {}\n\n");
    let view = picker.0.service.view.load();
    let has_prefilled =
        |member: &&Member| member.endpoint.state.latency.observations().streamed.prompts > 0;
    let prefillers = view.members.iter().filter(has_prefilled);
    let prefillers: Vec<_> =
        prefillers.map(|member| Some(member.endpoint.address_text.clone())).collect();
    assert_eq!(prefillers, [served.prefill]);
}
