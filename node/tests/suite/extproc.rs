//! Tests of the ext_proc protocol against `epp`, which must behave as gateways expect of
//! llm-d-router.
//!
//! The submodules share the imports and constants below. `epp` is Convoy's endpoint picker binary.

mod expected;
mod in_process;
mod picker;
mod raw;

mod admin;
mod admin_mtls;
mod certificate;
mod circuit_breaker;
mod copies;
mod dashboard;
mod drain;
mod flow_control;
mod formats;
mod headers;
mod index;
mod limits;
mod long_contexts;
mod memory;
mod metrics_formats;
mod metrics_reference;
mod modes;
mod observation;
mod order;
mod poll_budget;
mod pools;
mod rate_limits;
mod rejections;
mod requests;
mod responses;
mod subsets;

use convoy_fake_envoy::{FakeEnvoy, Stream, frames::PROCESS, messages::*, replies};
use convoy_proto::ext_proc::{ProcessingRequest, ProcessingResponse};
use prost::Message as _;

use self::{expected::*, picker::*, raw::RawConnection};

/// A minimal completion request, 26 bytes long.
const BODY: &str = r#"{"model":"m","prompt":"a"}"#;
const STREAMING_BODY: &str = r#"{"model":"m","prompt":"a","stream":true}"#;

const ID: (&str, &str) = ("x-request-id", "1");
const OK: (&str, &str) = (":status", "200");
const JSON: (&str, &str) = ("content-type", "application/json");
const SSE: (&str, &str) = ("content-type", "text/event-stream");
const REWRITE: &str = "x-llm-d-model-name-rewrite";

/// The sum, over all picks, of the predicted cache hit ratio at the picked endpoint.
const HITS: &str = "llm_d_epp_prefix_indexer_hit_ratio_sum";

/// The rejection of a request for which the pool has no ready endpoint.
const NO_CANDIDATES: &str = "inference error: ServiceUnavailable - failed to find endpoint \
                             candidates for serving the request";

/// Asserts that the debug output of the next reply contains all of `parts`.
async fn assert_reply_contains(stream: &mut Stream, parts: &[&str]) {
    let reply = format!("{:?}", stream.reply().await);
    assert!(parts.iter().all(|part| reply.contains(part)), "{parts:?} in {reply}");
}
