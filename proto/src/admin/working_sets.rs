//! A pool's working sets, in the responses of `GET /v1/status` and `GET /v1/queue`. An endpoint's
//! working set is the prompts that its KV cache must keep for conversations that are likely to go on.

use serde::{Deserialize, Serialize};

/// How well a pool's conversations fit its KV caches. All replicas report the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkingSetStatus {
    /// The working sets over the capacities. `None` if no ready engine reports its cache size.
    pub fill: Option<f64>,
    /// The number of servers whose KV caches the traffic would fill, with the held requests.
    pub demand_servers: f64,
    /// That number over the ready servers.
    pub demand_ratio: f64,
    /// The prefill that engines have yet to do, summed over the pool.
    pub prefill_backlog_s: f64,
    /// The share of prompt tokens that are requested again soon; 0 if it is too low to matter.
    pub reuse: f64,
    pub thrashing: bool,
    /// Whether the configuration has admission by working set.
    pub has_admission: bool,
    /// Whether requests that do not fit are held.
    pub limiting: bool,
    pub held: HeldStatus,
}

/// The requests that admission by working set holds, on all replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeldStatus {
    pub requests: u64,
    /// Those of them that this replica holds.
    pub here: u64,
    /// The tokens that they would add to the working sets.
    pub tokens: u64,
    /// The longest wait, which includes earlier tries of the same request.
    pub oldest_ms: Option<u64>,
}
