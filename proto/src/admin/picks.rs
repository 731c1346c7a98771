//! The response of `GET /v1/picks`: recent picks and their reasons.

use std::{collections::BTreeMap, net::SocketAddr};

use serde::{Deserialize, Serialize};

use super::QueuedBehind;

/// Recent picks, newest first, and the scorers that made them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PicksReport {
    /// The scorers in configuration order.
    pub scorers: Vec<ScorerReport>,
    pub picks: Vec<PickReport>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScorerReport {
    pub name: String,
    pub weight: f64,
}

/// One pick. It includes the prompt's length but never its text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PickReport {
    /// The replica that made the pick. Empty if its version predates this field.
    #[serde(default)]
    pub replica: String,
    /// The request's pool, if the replica serves several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The pick's sequence number on that replica.
    pub number: u64,
    pub request_id: String,
    pub age_ms: u64,
    pub took_us: u64,
    /// The model after rewrite; empty if the request names none.
    pub model: String,
    pub endpoint: Option<SocketAddr>,
    /// Why the request was rejected, in the words sent to the client.
    #[serde(rename = "refusal")]
    pub rejection: Option<String>,
    /// The decisive reason, as a sentence.
    pub why: String,
    #[serde(flatten)]
    pub stats: PickStats,
    /// The first few of the endpoints that [`PickStats::ejected`] counts.
    #[serde(rename = "set_aside_endpoints", default)]
    pub ejected_endpoints: Vec<SocketAddr>,
    /// The highest-scoring candidates.
    pub candidates: Vec<CandidateReport>,
    /// The prefill pick, if prefill and decode are disaggregated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefill: Option<StageReport>,
}

/// The pick for one stage of a disaggregated request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StageReport {
    pub why: String,
    /// The scorers of the stage's scheduling profile.
    pub scorers: Vec<ScorerReport>,
    pub candidates: Vec<CandidateReport>,
}

/// The statistics that are recorded for every pick and reported unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PickStats {
    /// The prompt's number of full blocks. This and `block_tokens` are 0 if no plugin needs them.
    pub prompt_blocks: u32,
    pub block_tokens: u32,
    pub candidates_total: u32,
    /// The number of endpoints that filters left out.
    pub filtered_out: u32,
    /// The number of endpoints that admission by working set left out.
    pub not_admitted: u32,
    /// The number of endpoints excluded because they are ejected by their circuit breaker, in the
    /// engine's sleep mode, or in slow start.
    #[serde(rename = "set_aside")]
    pub ejected: u32,
    /// Why the pick was made without the prompt, if it was.
    #[serde(rename = "unread", skip_serializing_if = "Option::is_none")]
    pub unparsed: Option<UnparsedPrompt>,
    /// The time spent in the flow control queue. `None` without flow control.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued_ms: Option<u64>,
    /// The requests that were queued ahead of it. `None` if it was not queued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_behind: Option<QueuedBehind>,
    /// `None` unless admission by working set held the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<HeldStats>,
}

/// How a request waited for KV cache capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeldStats {
    pub waited_ms: u64,
    /// The time since the same prompt was first held, which includes earlier tries of the client.
    pub total_ms: u64,
    /// The requests that all replicas held when this one came.
    pub behind: u64,
}

/// Why a request's prompt was not parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UnparsedPrompt {
    /// The request's path belongs to no known API.
    Path,
    /// The body is compressed or is not UTF-8.
    Encoding,
    /// The body is malformed for its API.
    Syntax,
    /// The body lacks its API's prompt field.
    Prompt,
    /// The gateway does not send the body before the pick.
    Body,
}

/// An endpoint as the pick saw it. The picked endpoint is listed first, then the rest by score.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CandidateReport {
    pub endpoint: SocketAddr,
    /// The weighted sum of `scores`.
    pub score: f32,
    /// The unweighted scores from 0 to 1, by scorer name.
    pub scores: BTreeMap<String, f32>,
    /// The prompt's blocks that were predicted to be cached there.
    pub matched_blocks: u32,
    /// This and the next two fields are scraped: queued and running requests, and KV cache usage.
    pub waiting: Option<u32>,
    pub running: Option<u32>,
    pub kv_used: Option<f32>,
    pub in_flight: u32,
    /// The endpoint's working set over its capacity. `None` if it does not report its cache size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_set: Option<f32>,
    /// The routing cost of this endpoint. `None` if no scorer uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<RequestCostReport>,
}

/// The terms of the routing cost: seconds of waiting that the request adds to the pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestCostReport {
    /// The prefill backlog ahead of the request.
    pub wait_s: f32,
    /// The request's own prefill time, for uncached tokens only.
    #[serde(rename = "read_s")]
    pub prefill_s: f32,
    /// The decode slowdown that this prefill causes for other requests in a busy pool.
    #[serde(rename = "busy_s")]
    pub decode_slowdown_s: f32,
    /// The queueing delay that the request imposes on later arrivals.
    pub delay_s: f32,
    /// The penalty for KV cache utilization.
    #[serde(rename = "full_s")]
    pub kv_pressure_s: f32,
    /// The prefill that other conversations must repeat, because the request evicts their context.
    pub eviction_s: f32,
    /// How much longer a typical response takes to decode there than on the fastest engine.
    pub decode_s: f32,
    /// The surcharge for an endpoint whose load is not known.
    pub unknown_load_s: f32,
}
