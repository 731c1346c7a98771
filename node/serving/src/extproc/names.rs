//! Names of headers and metadata keys that gateways, clients and pickers agree on.

/// The pick, as a request header and in metadata; the endpoint to which Envoy sent the request; the
/// addresses among which to pick.
pub(super) use convoy_proto::hot::{
    DESTINATION, DESTINATION_SERVED as SERVED, DESTINATION_SUBSET as SUBSET,
};

/// Why a refused request was dropped.
pub(super) const DROPPED_REASON: &str = "x-llm-d-request-dropped-reason";
/// Marks responses that passed through the picker.
pub(super) const WENT_INTO_RESPONSE: &str = "x-went-into-resp-headers";
/// The endpoint that served, as a response header for conformance tests.
pub(super) const CONFORMANCE_SERVED: &str = "x-conformance-test-served-endpoint";
pub(super) const REQUEST_ID: &str = "x-request-id";
pub(super) const CONTENT_LENGTH: &str = "content-length";
/// The client's fairness id, newest name first.
pub(super) const FAIRNESS_ID: [&str; 2] =
    ["x-llm-d-inference-fairness-id", "x-gateway-inference-fairness-id"];
/// The model to send the request to, newest name first.
pub(super) const MODEL_REWRITE: [&str; 2] =
    ["x-llm-d-model-name-rewrite", "x-gateway-model-name-rewrite"];

/// The objective that says how important a request is, newest name first.
pub(super) const OBJECTIVE: [&str; 2] =
    ["x-llm-d-inference-objective", "x-gateway-inference-objective"];

/// When the client wants the first token, in milliseconds after its request, newest name first.
pub(super) const WANTED_WITHIN_MS: [&str; 2] = ["x-llm-d-slo-ttft-ms", "x-slo-ttft-ms"];
/// How long the client lets its request wait in the queue, as a Go duration.
pub(super) const WAIT_MAX: &str = "x-llm-d-inference-ttl";
/// How long the request waited in the queue, as a response header.
pub(super) const QUEUED_MS: &str = "x-llm-d-flow-queue-duration-ms";

/// The client's preferences (RFC 7240), and the one that is honoured: an endpoint that holds a part of
/// the prompt, or none.
pub(super) const PREFER: &str = "prefer";
pub(super) const IF_AVAILABLE: &str = "if-available";

/// The endpoint that reads the prompt for the one that answers, and those that encode its images: the newer
/// name of each, and the one that older sidecars read.
pub(super) const PREFILLER: [&str; 2] = ["x-llm-d-prefiller-host-port", "x-prefiller-host-port"];
pub(super) const ENCODERS: [&str; 2] = ["x-llm-d-encoder-hosts-ports", "x-encoder-hosts-ports"];

/// Headers that tell sidecars and model servers which hosts to talk to. A client must not set them.
pub(super) const ROUTING: [&str; 8] = [
    PREFILLER[0],
    PREFILLER[1],
    ENCODERS[0],
    ENCODERS[1],
    "x-data-parallel-host-port",
    "x-kv-cache-source-host-port",
    "x-llm-d-kv-cache-source-host-port",
    "x-llm-d-pin-host-port",
];

/// Headers that steer the picker, that it sets itself, or that belong to one connection. They are never set
/// again from what the client sent.
const SYSTEM_OWNED: [&str; 23] = [
    "connection",
    "host",
    "transfer-encoding",
    CONTENT_LENGTH,
    DESTINATION,
    SERVED,
    SUBSET,
    DROPPED_REASON,
    FAIRNESS_ID[0],
    FAIRNESS_ID[1],
    MODEL_REWRITE[0],
    MODEL_REWRITE[1],
    OBJECTIVE[0],
    OBJECTIVE[1],
    WANTED_WITHIN_MS[0],
    WANTED_WITHIN_MS[1],
    WAIT_MAX,
    QUEUED_MS,
    "x-llm-d-slo-tpot-ms",
    "x-slo-tpot-ms",
    "x-llm-d-video-fps",
    "x-llm-d-video-duration-seconds",
    "x-llm-d-video-resolution",
];

/// The beginning of Envoy's own headers.
const ENVOY: &[u8] = b"x-envoy-";

/// True for a header that is not set again. Envoy takes neither its own ones nor those that begin with a
/// colon, and counts each as rejected.
pub(super) fn is_system_owned(name: &[u8]) -> bool {
    match name {
        [b':', ..] => true,
        // The first byte rules out most names; the list is only read for the rest.
        [b'x' | b'X' | b'c' | b'C' | b'h' | b'H' | b't' | b'T', ..] => {
            let mut owned = SYSTEM_OWNED.iter().chain(&ROUTING);
            name.get(..ENVOY.len()).is_some_and(|start| start.eq_ignore_ascii_case(ENVOY))
                || owned.any(|owned| owned.as_bytes().eq_ignore_ascii_case(name))
        }
        _ => false,
    }
}
