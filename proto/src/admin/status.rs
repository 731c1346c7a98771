//! The response of `GET /v1/status`. A finding is a problem that a replica has diagnosed.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{QueueStatus, WorkingSetStatus};

/// The state of a replica, and of the others as far as it knows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StatusReport {
    pub replica: String,
    pub version: String,
    /// The pool's name, which may be empty.
    pub pool: String,
    pub uptime_s: u64,
    /// Whether the replica accepts requests: it has started and is not shutting down.
    pub ready: bool,
    /// One sentence for each diagnostic finding, most urgent first.
    #[serde(rename = "attention")]
    pub finding_summaries: Vec<String>,
    /// The findings in the same order, each with its effect and its fix.
    #[serde(rename = "problems", default)]
    pub findings: Vec<FindingStatus>,
    /// What this replica cannot observe, and therefore cannot diagnose.
    #[serde(default)]
    pub blind_spots: Vec<String>,
    /// The traffic of the whole pool.
    #[serde(default)]
    pub traffic: TrafficStats,
    /// The process's resource limits and their usage.
    #[serde(rename = "bounds", default)]
    pub limits: Vec<LimitStatus>,
    /// The self-reported status of this replica and of the peers that replied to it.
    #[serde(default)]
    pub members: Vec<MemberStatus>,
    #[serde(flatten)]
    pub cluster: ClusterStatus,
    pub index: IndexStatus,
    pub overlay: OverlayStatus,
    /// The flow control queue. `None` without flow control.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueStatus>,
    /// The pool's working sets. `None` if the report covers several pools.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_set: Option<WorkingSetStatus>,
    /// Whether the current endpoint list is invalid, so that the last valid one is in use.
    #[serde(rename = "list_refused", default)]
    pub list_rejected: bool,
    /// The endpoints, sorted by name.
    pub endpoints: Vec<EndpointStatus>,
    /// The replica's supervised background tasks.
    pub actors: Vec<ActorStatus>,
    /// The pools, if the replica serves several and the request did not select one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pools: Option<Vec<PoolStatus>>,
}

/// A summary of one of several pools.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PoolStatus {
    pub name: String,
    /// The service name by which gateways address the pool.
    pub service: String,
    /// The source of the active configuration.
    pub configuration: String,
    pub endpoints: u64,
    pub endpoints_ready: u64,
    /// Requests in its queue, on all replicas.
    pub waiting: u64,
    #[serde(default)]
    pub working_set: WorkingSetStatus,
    pub traffic: TrafficStats,
    /// The kinds of the pool's findings.
    pub kinds: Vec<String>,
}

/// A replica's self-reported status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub replica: String,
    pub version: String,
    pub uptime_s: u64,
    pub ready: bool,
    /// The last Raft log index applied there.
    pub applied: u64,
    pub endpoints: u64,
    pub endpoints_ready: u64,
    /// The requests in flight there.
    pub requests: u64,
    pub memory_bytes: u64,
    /// One sentence for each of the replica's findings.
    #[serde(rename = "attention")]
    pub finding_summaries: Vec<String>,
    /// The findings' kinds, in the same order. Empty if the replica's version predates this field.
    #[serde(default)]
    pub kinds: Vec<String>,
}

/// A diagnostic finding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingStatus {
    /// The finding's stable id, as in the metric `convoy_attention`.
    pub kind: String,
    /// The symptom, as a sentence.
    pub what: String,
    /// The effect on requests.
    pub effect: String,
    /// The fix: a command to run or a setting to change.
    pub next: String,
    /// Other symptoms with the same cause, as sentences.
    #[serde(default)]
    pub consequences: Vec<String>,
}

/// A resource limit of the process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitStatus {
    /// The limited resource. Names that end in `bytes` count bytes.
    pub name: String,
    pub used: u64,
    /// `None` if unlimited.
    pub max: Option<u64>,
    /// The flag that sets the limit.
    pub flag: Option<String>,
    /// What happens when the limit is exceeded.
    pub beyond: String,
}

/// A replica's Raft status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The Raft node id. `None` while the replica is not a member of a Raft group.
    pub id: Option<u64>,
    /// The Raft group's generation: a number and a random part. Quorum recovery starts a new one.
    pub generation: Option<String>,
    pub role: Role,
    /// The Raft leader's name.
    pub leader: Option<String>,
    pub term: u64,
    /// The commit index, as far as this replica knows.
    pub committed: u64,
    /// The last log index applied here, which is what picks see.
    pub applied: u64,
    /// A hash of the Raft state machine. Replicas with equal `applied` have equal digests.
    pub digest: Option<String>,
    /// What keeps this replica from joining a Raft group that has a leader.
    pub waiting_for: Option<String>,
    /// Why the Raft log is not in the data directory, and where it is stored instead, if anywhere.
    #[serde(rename = "log_trouble")]
    pub storage_error: Option<String>,
    /// The log index at which the digests in `replicas` were taken.
    pub compared: Option<u64>,
    pub replicas: Vec<ReplicaStatus>,
    /// The configured number of replicas (`--cluster-size`). 0 if the replica's version predates
    /// this field.
    #[serde(default)]
    pub declared: u16,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Leader,
    Follower,
    Learner,
    /// The leader of a single-replica cluster.
    #[default]
    Alone,
    /// Not a member of a Raft group at present. Picks use the last applied state.
    Outside,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub name: String,
    pub address: Option<String>,
    pub id: Option<u64>,
    /// Whether the replica is a Raft voter.
    pub voter: bool,
    /// Whether the replica was reachable recently.
    pub alive: bool,
    /// The last log index that the replica is known to have.
    pub last: Option<u64>,
    /// The digest of its state at the log index [`ClusterStatus::compared`].
    pub digest: Option<String>,
}

/// The size of the replicated prefix index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexStatus {
    /// The number of (block, endpoint) pairs.
    pub memberships: u64,
    /// Distinct blocks.
    pub blocks: u64,
    pub bytes: u64,
}

/// The overlay: recent sightings, which picks use before the index has them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayStatus {
    pub entries: u64,
    /// This replica's sightings that are not yet replicated, including those of in-flight requests.
    pub pending: u64,
}

/// An endpoint, as the next pick will see it. Unknown values are `null`, never zero.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EndpointStatus {
    pub address: SocketAddr,
    pub name: String,
    pub ready: bool,
    /// The replica that is assigned to scrape it.
    pub owner: Option<String>,
    /// The age of its last scrape. Beyond `--metrics-staleness-threshold` the load is `null`.
    pub age_ms: Option<u64>,
    pub waiting: Option<u32>,
    pub running: Option<u32>,
    /// KV cache utilization, from 0 to 1.
    pub kv_used: Option<f64>,
    /// The tokens that its KV cache must keep for conversations that are likely to go on.
    #[serde(default)]
    pub working_set_tokens: u64,
    /// The tokens that its KV cache is found to keep.
    #[serde(default)]
    pub capacity_tokens: Option<u64>,
    /// Requests that this replica sent there and has not seen finish.
    pub in_flight: u32,
    /// Why the endpoint gets few or no requests although it is ready.
    #[serde(rename = "set_aside", default)]
    pub ejected: Option<EjectionReason>,
    /// Which requests avoid the endpoint and why, as a sentence without its subject.
    #[serde(default)]
    pub avoided: Option<String>,
    /// Consecutive failed requests over all replicas, capped at 10.
    #[serde(default)]
    pub failures: u8,
    #[serde(default)]
    pub traffic: TrafficStats,
    /// The kind of finding for which the endpoint is an outlier, if any.
    #[serde(rename = "problem", default)]
    pub finding: Option<String>,
}

/// Statistics of all replicas' requests in the last 20 seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficStats {
    pub requests: u64,
    /// Responses with a 4xx or 5xx status, or with an error in their stream.
    pub errors: u64,
    /// Requests that the gateway sent to another endpoint than the picked one.
    pub bypassed: u64,
    /// The mean TTFT, measured from the pick to the first byte of the response body.
    #[serde(rename = "first_token_ms")]
    pub ttft_ms: Option<u64>,
    /// The decode speed of a single response.
    pub tokens_per_s: Option<f64>,
    /// The fraction of prompt tokens that responses reported as cached, from 0 to 1.
    pub cached: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EjectionReason {
    /// Its circuit breaker has tripped.
    Failing,
    /// Its metrics port refuses connections, after having been reachable.
    Gone,
    /// Its engine is in sleep mode.
    Asleep,
}

impl EjectionReason {
    /// The JSON value of this reason.
    pub fn name(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Gone => "gone",
            Self::Asleep => "asleep",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorStatus {
    pub name: String,
    pub restarts: u64,
}
