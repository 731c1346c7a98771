//! The view: an immutable snapshot of the pool that every pick reads.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_endpoint_state::latency::ObservedEndpoint;

use super::{EndpointState, ProjectedLoad, Sample};

/// The identity of an endpoint over time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndpointKey {
    pub namespace: String,
    pub name: String,
    pub address: SocketAddr,
}

/// One `ip:port` of one pod that can take a request.
#[derive(Clone, Debug)]
pub struct PoolEndpoint {
    pub key: EndpointKey,
    /// The address as it is sent to Envoy; IPv6 is bracketed.
    pub address_text: String,
    /// The `host:port` of the endpoint's metrics.
    pub metrics_host: String,
    pub labels: BTreeMap<String, String>,
    /// The incarnation of the engine's process, as named by the endpoint source. If that names
    /// none, it is `restart-1` and so on once the metrics have shown a restart.
    pub incarnation: Option<String>,
    /// How often this replica has seen the engine empty its KV cache without a restart. Like a
    /// restart, that gives the endpoint a new slot and state.
    pub cache_resets: u32,
    /// The small number by which the prefix index refers to this incarnation (see `slots.rs`).
    pub slot: u32,
    pub state: Arc<EndpointState>,
}

impl PoolEndpoint {
    /// An endpoint without labels or history, whose metrics are at its own address.
    pub fn new(key: EndpointKey, slot: u32) -> Self {
        Self {
            address_text: key.address.to_string(),
            metrics_host: key.address.to_string(),
            key,
            labels: BTreeMap::new(),
            incarnation: None,
            cache_resets: 0,
            slot,
            state: Arc::default(),
        }
    }
}

/// One endpoint in a view.
#[derive(Clone, Debug)]
pub struct Member {
    pub endpoint: Arc<PoolEndpoint>,
    pub ready: bool,
    /// The latest scrape, however old it is.
    pub sample: Option<Arc<Sample>>,
}

impl Member {
    /// The projected load; `None` if the last scrape is older than `age_max`.
    pub fn load(&self, now: Instant, age_max: Duration) -> Option<ProjectedLoad<'_>> {
        let sample = self.sample.as_deref()?;
        let is_fresh = now.saturating_duration_since(sample.sampled_at) <= age_max;
        is_fresh.then(|| self.endpoint.state.load.project(sample))
    }

    /// Whether a recent scrape shows that the engine is in sleep mode.
    pub fn is_asleep(&self, now: Instant, age_max: Duration) -> bool {
        let sample = self.sample.as_deref().filter(|sample| sample.load.is_asleep);
        sample.is_some_and(|sample| now.saturating_duration_since(sample.sampled_at) <= age_max)
    }
}

/// The pool at one moment, ordered by [`EndpointKey`].
#[derive(Clone, Debug, Default)]
pub struct View {
    pub members: Vec<Member>,
}

impl View {
    /// The number of ready endpoints.
    pub fn ready(&self) -> usize {
        self.members.iter().filter(|member| member.ready).count()
    }

    /// The members as input of a [`LatencyEstimator`](super::LatencyEstimator).
    pub fn observed(&self) -> impl Iterator<Item = ObservedEndpoint<'_>> {
        self.members.iter().map(|member| ObservedEndpoint {
            slot: member.endpoint.slot,
            ready: member.ready,
            state: &member.endpoint.state,
            sample: member.sample.as_deref(),
        })
    }
}
