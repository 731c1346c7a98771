//! What every source of endpoints has in common, whether it reads a file or asks the API server.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    fmt,
    pin::Pin,
};

use super::EndpointKey;
use crate::policies::Policies;

/// What a source reports.
#[derive(Clone, Debug, PartialEq)]
pub enum SourceUpdate {
    Pool(PoolEvent),
    /// The priorities and rewrites in force, whole.
    Policies(Policies),
    /// All pools, whole, from a source that [lists pools](EndpointSource::lists_pools). It sends neither of the above.
    Pools(Vec<ListedPool>),
    /// The pool has been read for the first time.
    Synced,
    /// What the source has is invalid. What it reported before stays in force until it reports the pool again.
    Refused,
}

/// One of several pools, as their source describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedPool {
    pub name: String,
    pub service: PickerService,
    /// `None`: the common one.
    pub configuration: Option<PoolConfiguration>,
    pub endpoints: Vec<ListedEndpoint>,
    pub policies: Policies,
}

/// The endpoints of all `pools`. One that several have is described as the first has it.
pub fn all_endpoints(pools: &[ListedPool]) -> Vec<ListedEndpoint> {
    let mut addresses = BTreeSet::new();
    let listed = pools.iter().flat_map(|pool| &pool.endpoints);
    listed.filter(|endpoint| addresses.insert(endpoint.key.address)).cloned().collect()
}

/// The Service that gateways call for the picks of a pool. What is `None` may be anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PickerService {
    pub name: String,
    pub namespace: Option<String>,
    pub port: Option<u16>,
}

impl fmt::Display for PickerService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.namespace.iter().try_for_each(|namespace| write!(f, ".{namespace}"))?;
        self.port.iter().try_for_each(|port| write!(f, ":{port}"))
    }
}

/// The `EndpointPickerConfig` that a pool should have, not checked yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PoolConfiguration {
    Text {
        /// Where it was read, for operators.
        origin: String,
        text: String,
    },
    /// Why there is no text.
    Unreadable(String),
}

/// Takes each update, in order.
pub type SourceListener = Box<dyn FnMut(SourceUpdate) + Send>;

/// Runs until it is dropped.
pub type SourceTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Reports the endpoints of the pool, and what operators decide about requests.
pub trait EndpointSource: Send + Sync + fmt::Debug {
    /// What is known before the replica serves: nothing, unless the source is always at hand. An error ends the process.
    /// Blocks.
    fn first(&self) -> Result<Vec<SourceUpdate>, SourceUnusable> {
        Ok(Vec::new())
    }

    /// Whether it reports several pools instead of one. That never changes. Blocks.
    fn lists_pools(&self) -> bool {
        false
    }

    /// Reports what is in force, as far as it is known, and then every change. It is called again if the task ends or its
    /// actor fails.
    fn follow(&self, report: SourceListener) -> SourceTask;
}

/// A replica cannot start with this source.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct SourceUnusable {
    pub what: String,
    #[source]
    pub cause: Option<Box<dyn Error + Send + Sync>>,
    pub remedy: String,
}

/// One endpoint as its source describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedEndpoint {
    pub key: EndpointKey,
    /// `host:port` of the metrics page with the endpoint's load; IPv6 is bracketed.
    pub metrics_host: String,
    pub labels: BTreeMap<String, String>,
    /// Whether it may take requests. An endpoint that is not ready stays in the pool, with its
    /// cached prefixes.
    pub ready: bool,
    /// The incarnation of the engine's process, if the source knows it.
    pub incarnation: Option<String>,
}

/// A change of the pool, reported by its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PoolEvent {
    /// The complete pool: these endpoints and no others.
    Listed(Vec<ListedEndpoint>),
    /// This endpoint was added or changed.
    Upserted(ListedEndpoint),
    /// This endpoint has left the pool.
    Removed(EndpointKey),
}
