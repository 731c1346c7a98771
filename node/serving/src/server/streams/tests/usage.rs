//! Tests of reporting token usage to the gateway.

use std::fmt::Write as _;

use prost_types::{Struct, value::Kind};

use super::*;

const CONFIGURATION: &str = "\
apiVersion: inference.networking.x-k8s.io/v1alpha1
kind: EndpointPickerConfig
plugins:
- type: queue-scorer
- type: request-attribute-reporter
  parameters:
    attributes:
    - key: {namespace: envoy.lb, name: cost}
      expression: |
        usage.completion_tokens
      condition: has(usage.completion_tokens)
    - key: {namespace: limits, name: all}
      expression: usage.prompt_tokens + usage.completion_tokens
";

const USAGE: &str = r#""usage":{"completion_tokens":10,"prompt_tokens":32,"total_tokens":42}"#;

/// Formats each number in `metadata` with its namespace and name.
pub(super) fn numbers(metadata: Option<&Struct>) -> String {
    let mut found = String::new();
    for (namespace, value) in metadata.iter().flat_map(|metadata| &metadata.fields) {
        let Some(Kind::StructValue(named)) = &value.kind else { panic!("{value:?}") };
        for (name, value) in &named.fields {
            if let Some(Kind::NumberValue(number)) = value.kind {
                write!(found, ", {namespace} {name}={number}").unwrap();
            }
        }
    }
    found
}

fn gateway() -> Gateway {
    let mut gateway = Gateway::with_service(service(&ConfigSource::Text(CONFIGURATION.to_owned())));
    gateway.send_request(1);
    gateway
}

const REPLY_WITH_USAGE: &str = "1 response body, envoy.lb cost=10, limits all=42";

#[test]
fn the_usage_of_a_non_streamed_response_is_reported() {
    let mut gateway = gateway();
    gateway.start_response(1, "application/json");
    let text = format!(r#"{{"object":"chat.completion",{USAGE}}}"#);
    gateway.send(1, &response_body(text, END));
    assert_eq!(gateway.replies()[0], REPLY_WITH_USAGE);
}

#[test]
fn the_usage_of_a_streamed_response_is_reported_at_its_end() {
    let mut gateway = gateway();
    gateway.start_response(1, EVENTS);
    let chunk = "data: {\"object\":\"chat.completion.chunk\"}\n\n";
    gateway.send(1, &response_body(chunk, MORE));
    let last = format!("data: {{\"object\":\"chat.completion.chunk\",{USAGE}}}\n\n");
    gateway.send(1, &response_body(last, MORE));
    assert_eq!(gateway.replies(), ["1 response body", "1 response body"]);
    gateway.send(1, &response_body("data: [DONE]\n\n", MORE));
    assert_eq!(gateway.replies(), [REPLY_WITH_USAGE]);
    gateway.send(1, &response_body("", END));
    assert_eq!(gateway.replies()[0], REPLY_WITH_USAGE);
}
