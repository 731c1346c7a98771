//! Estimates a request's time to first token (TTFT) on an endpoint, and reads its TTFT SLO.
//!
//! ```text
//! TTFT = W + X + 0.25 s * (waiting + full) + 0.15 ms * running
//!
//! W     prefill backlog that all replicas have sent ahead, plus any wait for a batch slot
//! X     prefill time of this prompt's uncached tokens, from the learned latency model
//! full  1 if the prompt does not fit into the free KV cache, else 0
//! ```
//!
//! The last term is one decode step (TPOT): the step that produces the first token also produces a
//! token for every running request.

use convoy_picking::scheduling::CandidateLoads;

use crate::prelude::*;

/// The queueing delay that each waiting request adds when the engine is full.
const WAITING_S: f64 = 0.25;

/// The time that each running request adds to a decode step.
const RUNNING_S: f64 = 0.000_15;

/// The request headers with the TTFT SLO in milliseconds, the newer name first.
const SLO_HEADERS: [&str; 2] = ["x-llm-d-slo-ttft-ms", "x-slo-ttft-ms"];

/// The notice for plugins and parameters that need a latency predictor in llm-d-router.
pub(crate) const NO_PREDICTOR: &str =
    "the picker estimates TTFT itself, without an external predictor";

/// The request's TTFT SLO in seconds, if it has one.
pub(crate) fn slo_s(context: &PickContext<'_>) -> Option<f64> {
    let value = SLO_HEADERS.iter().find_map(|name| context.header(name))?;
    let milliseconds: f64 = value.trim().parse().ok()?;
    (milliseconds > 0.0).then_some(milliseconds / 1000.0)
}

/// The prompt tokens whose prefill is pending on `candidate`.
#[expect(clippy::cast_precision_loss, reason = "tokens are below 2^40")]
pub(crate) fn pending_prefill_tokens(context: &PickContext<'_>, candidate: Candidate) -> f64 {
    context.in_flight(candidate).prompt_tokens as f64
}

/// The estimated TTFT in seconds.
pub(crate) fn estimate_s(context: &PickContext<'_>, candidate: Candidate) -> f64 {
    // The oversized-batch term of the cost is about other requests' TPOT, so it is left out.
    let Some(cost) = context.cost(candidate, CandidateLoads::default()) else {
        return f64::INFINITY;
    };
    let prefill_s = cost.wait_s + cost.prefill_s;
    let Some(load) = context.load(candidate) else { return prefill_s };
    let is_full = load.has_headroom_for(context.uncached_tokens(candidate)) == Some(false);
    let waiting = f64::from(load.waiting_requests().unwrap_or(0)) + f64::from(u8::from(is_full));
    let running = f64::from(load.running_requests().unwrap_or(0));
    prefill_s + waiting * WAITING_S + running * RUNNING_S
}
