//! What a replica's part in its cluster needs of the machine below it. A simulation has machines of its own.

use std::{net::SocketAddr, sync::Arc};

use convoy_credentials::Credentials;
use convoy_raft::{
    cluster::LogStorage,
    machine::Threads,
    peers::{Address, Resolve},
};
use convoy_serving::accept::bind;
use convoy_supervision::ChildSpec;
use convoy_system::clock;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

use super::{ClusterError, PeersResolver, PeersSecurity, Reach, Settings, SiblingReplicas};
use crate::links::{self, Dns, LinkIdentity, Receivers, ReplicaLinks, ReplicaNetwork, Security};

/// A machine, as the cluster uses it.
pub struct ReplicaHost {
    /// The storage of logs.
    pub storage: LogStorage,
    pub threads: Threads,
    /// `None` in a cluster of one.
    pub network: Option<HostNetwork>,
}

/// The way to the other replicas.
pub struct HostNetwork {
    pub links: Arc<dyn ReplicaNetwork>,
    /// Passes on what the others send, and returns the actors that do so.
    pub receive: Receive,
    /// The address at which others reach this replica.
    pub advertised: Address,
    pub resolve: Arc<dyn Resolve>,
}

/// Begins to receive.
pub type Receive =
    Box<dyn FnOnce(Receivers, convoy_supervision::ActorMetrics) -> Vec<ChildSpec> + Send>;

impl ReplicaHost {
    /// This machine. Binds the port for other replicas, if there are any. `pool` is the pool's name with its namespace.
    pub fn of_process(
        settings: &Settings,
        pool: &str,
        registry: &mut Registry,
    ) -> Result<Self, ClusterError> {
        let network = settings.reach.as_ref();
        let network = network.map(|reach| HostNetwork::of_process(settings, reach, pool, registry));
        let storage = LogStorage::on_disk(clock::now);
        Ok(Self { storage, threads: Threads::Own, network: network.transpose()? })
    }
}

impl HostNetwork {
    fn of_process(
        settings: &Settings,
        reach: &Reach,
        pool: &str,
        registry: &mut Registry,
    ) -> Result<Self, ClusterError> {
        let (listener, port) = bind(reach.listen)
            .and_then(|bound| bound.local_addr().map(|address| (bound, address.port())))
            .map_err(|source| ClusterError::Bind { address: reach.listen, source })?;
        let advertised = match reach.advertised.port() {
            0 => reach.advertised.at_port(port),
            _ => reach.advertised.clone(),
        };
        let links = links(settings, reach, (pool, &advertised), registry)?;
        Ok(Self {
            links: Arc::new(links.clone()),
            receive: receive(links, listener),
            advertised,
            resolve: match reach.resolver {
                PeersResolver::Kubernetes => {
                    let pod = settings.pod.clone().unwrap_or_default();
                    Arc::new(SiblingReplicas::new(pod, settings.kubeconfig.clone()))
                }
                PeersResolver::Dns => Arc::new(Dns),
            },
        })
    }
}

fn receive(links: ReplicaLinks, listener: TcpListener) -> Receive {
    Box::new(move |receivers, metrics| links.children(listener, receivers, metrics))
}

fn links(
    settings: &Settings,
    reach: &Reach,
    (pool, advertised): (&str, &Address),
    registry: &mut Registry,
) -> Result<ReplicaLinks, ClusterError> {
    let name = settings.name.clone();
    let security = match &reach.security {
        PeersSecurity::Insecure => {
            tracing::warn!("--cluster-insecure: every connection to the cluster's port is trusted");
            Security::Insecure
        }
        PeersSecurity::Mutual(files) => Security::Mutual(Arc::new(Credentials::load(
            files.clone(),
            name.as_str(),
            links::unix_time(),
        )?)),
    };
    let metrics = links::LinkMetrics::default();
    metrics.register(registry);
    let (pool, advertised) = (pool.to_owned(), advertised.clone());
    let me = LinkIdentity { name, pool, advertised, start: fastrand::u64(..) };
    Ok(ReplicaLinks::new(me, security, links::LinkTiming::default(), metrics))
}

/// The address of a replica that no other one asks for.
pub(super) fn nowhere() -> Address {
    SocketAddr::from(([127, 0, 0, 1], 1)).into()
}
