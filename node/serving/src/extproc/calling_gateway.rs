//! The gateway that opened a stream, as far as the stream's headers tell.

use convoy_http2::RequestHead;

use crate::spans::TraceParent;

/// A header that Envoy sends to every gRPC service, unless its configuration says `skip_envoy_headers`.
const ENVOY: &str = "x-envoy-internal";

/// The gateway that opened a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallingGateway {
    /// Its own span, if requests are traced.
    pub(super) span: Option<TraceParent>,
    /// Whether a stream may end with OK before the response has passed. Envoy then lets the rest pass by itself; others,
    /// such as agentgateway, answer 500 or cut the response.
    pub(super) lets_streams_end: bool,
}

impl CallingGateway {
    /// Reads the headers of a stream. Its span is only read if requests `are_traced`.
    pub(super) fn of(head: &RequestHead, are_traced: bool) -> Self {
        let span = head.metadata(TraceParent::HEADER).filter(|_| are_traced);
        Self {
            span: span.and_then(TraceParent::read),
            lets_streams_end: head.metadata(ENVOY).is_some(),
        }
    }
}
