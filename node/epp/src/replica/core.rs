//! The core of a replica: everything that handles a request once it has arrived, and the actors
//! that keep its state current. It opens no port, so simulations run the same code.
//!
//! `Prefixes` is the picks' handle to the prefix index, and `SightingPaths` carries sightings to
//! the overlay and to Raft. The view is the snapshot of the endpoints and their loads. The
//! directory (`crate::directory`) sets up each pool, and links are the connections to other
//! replicas.

use std::{sync::Arc, time::Duration};

use convoy_discovery::{SourceMetrics, kubernetes::KubernetesSource};
use convoy_picking::{
    config::{Discovery, ValidConfig},
    registry as plugins,
    settings::MetricsSource,
};
use convoy_prefix_index::HOLDING_BYTES;
use convoy_replication::{
    cluster::{ClusterError, ClusterParts, RaftLog, ReplicaHost},
    gossip::GossipHandle,
    sightings::SightingPaths,
};
use convoy_scrape::models::{self, ListerArguments};
use convoy_scrape::{FetchConfig, FetchLimits, ScrapeConnections};
use convoy_serving::{
    extproc::{ExtProcOptions, PoolService, ProcessService},
    limits::ResourceLimiter,
    pools::PublishedPools,
    prefix::{Prefixes, SightingLimits},
    published::PublishedView,
    spans::Traces,
};
use convoy_supervision::{ActorMetrics, ChildSpec, RestartPolicy};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use super::{
    DiscoveryError, ReplicaError, Settings,
    tree::{self, ActorTree, DiscoverySettings, TreeError, TreeSettings},
};
use crate::{
    directory::{PoolDirectory, PoolFactory},
    dispatcher,
};

const SIGHTING_LIMITS: SightingLimits = SightingLimits {
    // 64 MiB for the overlay, which holds recent sightings in addition to the replicated index. A
    // membership is one (block, endpoint) pair, and takes at most `HOLDING_BYTES`.
    memberships_max: (64 << 20) / HOLDING_BYTES,
    // The index's writer applies far more in a millisecond than gateways send requests.
    sightings_waiting_max: 8192,
    // Enough for the chains of 1,000 open requests of a million tokens each, or of 200,000 requests
    // of 3,000 tokens each.
    sightings_bytes_max: 128 << 20,
};

/// The resources that the process or a simulation provides to a core.
pub struct CoreResources {
    pub host: ReplicaHost,
    pub limiter: ResourceLimiter,
    /// The connections to model servers.
    pub scrapes: ScrapeConnections,
    /// Whether picks are kept for the admin port.
    pub keeps_picks: bool,
    /// The plugins, for configurations that are loaded later.
    pub plugins: plugins::Registry,
    pub traces: Option<Traces>,
}

/// A core whose actors do not run yet.
pub struct ReplicaCore {
    pub pools: PublishedPools,
    pub prefixes: Prefixes,
    directory: PoolDirectory,
    pub log: RaftLog,
    pub gossip: GossipHandle,
    pub actors: ActorMetrics,
    pub discovery_metrics: SourceMetrics,
    scrapes: ScrapeConnections,
    /// The actors that start after those of [`tree`], in order.
    pub children: Vec<ChildSpec>,
}

impl ReplicaCore {
    /// Creates the parts that `settings` and the `validated` configuration require.
    pub fn new(
        settings: &Settings,
        validated: &ValidConfig,
        resources: CoreResources,
        registry: &mut Registry,
    ) -> Result<Self, ClusterError> {
        let CoreResources { host, limiter, scrapes, keeps_picks, plugins, traces } = resources;
        let process = Arc::new(ProcessService::new(limiter, traces, registry));
        let (view, actors) = (PublishedView::new(), ActorMetrics::default());
        let prefix = validated.prefix.as_ref().map(|index| index.settings).unwrap_or_default();
        let (pool, block_bytes) = (settings.pool.full_name(), prefix.block_bytes());
        let parts =
            ClusterParts::prepare(settings.cluster.clone(), pool, block_bytes, host, registry)?;
        let (log, hash) = (parts.log().clone(), parts.bootstrap_params().hash.clone());
        let paths =
            SightingPaths::new(hash, prefix, SIGHTING_LIMITS, view.clone(), log.clone(), registry);
        let prefixes = paths.prefixes();
        if let Some(index) = &validated.prefix {
            prefixes.metrics.register_size(registry, index);
        }
        let gossip = log.links().map_or_else(GossipHandle::default, GossipHandle::over);
        let mut children =
            parts.children(paths.subscribers(), view.clone(), gossip.clone(), prefix, &actors);
        children.extend(paths.children(RestartPolicy::ESSENTIAL));
        let factory = PoolFactory {
            process,
            view,
            prefixes: prefixes.clone(),
            plugins,
            overrides: settings.scraping.overrides.clone(),
            options: ExtProcOptions {
                load_age_max: settings.scraping.load_age_max,
                observation: settings.flags.response_observation,
                request_deadline: settings.flags.request_deadline,
                apply_subset: !settings.flags.disable_endpoint_subset_filter,
                emit_scores: settings.flags.emit_endpoint_scores,
                report_served: false,
            },
            tenants_in_metrics_max: settings.flags.fairness_id_metric_label_limit as usize,
            keeps_picks,
            start: gossip.origin().start,
        };
        let directory = PoolDirectory::new(
            factory,
            settings.pool.metrics_name(),
            &settings.configuration,
            validated,
        );
        let (pools, discovery_metrics) = (directory.pools.clone(), SourceMetrics::default());
        gossip.share(pools.clone());
        children.push(crate::latency_estimator::latency_estimator(pools.clone()));
        Ok(Self {
            pools,
            prefixes,
            directory,
            log,
            gossip,
            actors,
            discovery_metrics,
            scrapes,
            children,
        })
    }

    /// The pool of all endpoints. It is the pool being served, unless there are several.
    pub fn default_service(&self) -> Arc<PoolService> {
        Arc::clone(&self.pools.load().default_pool.service)
    }

    /// Loads the pools and starts the actors.
    pub async fn start(
        mut self,
        settings: &Settings,
        registry: &mut Registry,
    ) -> Result<ActorTree, ReplicaError> {
        let (discovery, common) = (self.discovery(settings).await?, self.default_service());
        let (listed, has_several) = (discovery.listed.subscribe(), discovery.source.lists_pools());
        if has_several {
            self.directory.list(Some(&[]));
            let help = "Streams that were rejected because no pool has the Service that the gateway called";
            registry.register("convoy_unrouted_streams", help, common.process.unrouted.clone());
        }
        // If configurations can change, a later one may need these actors.
        let can_change = has_several || settings.flags.watch_config_file;
        if can_change || common.queue.is_some() {
            self.children.push(dispatcher::child(self.pools.clone(), self.log.clone()));
        }
        if can_change || common.models.is_some() {
            self.children.push(self.lister(common.config.models.as_ref())?);
        }
        if can_change {
            let file = settings.flags.watch_config_file.then(|| settings.configuration.clone());
            self.children.push(self.directory.clone().child(listed.clone(), file));
        }
        let Self { pools, directory, gossip, actors, discovery_metrics, scrapes, children, .. } =
            self;
        let tree = TreeSettings {
            pools: has_several.then_some(pools),
            discovery,
            discovery_metrics,
            metrics: common.config.metrics.clone(),
            refresh_interval: settings.scraping.interval,
            limits: FetchLimits::default(),
            connections: scrapes,
            load_age_max: settings.scraping.load_age_max,
            gossip,
            actors,
        };
        let tree = tree::start(tree, common.view.clone(), children, registry).await?;
        // Publish the pools of an endpoints file before anything is served.
        directory.list(listed.borrow().as_deref());
        Ok(tree)
    }

    /// The worker that polls `/v1/models`, with the settings of `source` or the defaults.
    fn lister(&self, source: Option<&MetricsSource>) -> Result<ChildSpec, TreeError> {
        let default =
            MetricsSource { path: Some(MODELS_PATH.to_owned()), ..MetricsSource::default() };
        let source = source.unwrap_or(&default);
        let limits = FetchLimits { body_bytes_max: MODELS_BYTES_MAX, ..FetchLimits::default() };
        Ok(models::lister(ListerArguments {
            source: FetchConfig::try_new(source, limits).map_err(TreeError::Models)?,
            interval: source.interval.unwrap_or(MODELS_INTERVAL),
            connections: self.scrapes.clone(),
            pools: self.pools.clone(),
        }))
    }

    async fn discovery(&self, settings: &Settings) -> Result<DiscoverySettings, ReplicaError> {
        let common = self.default_service();
        let (policies, listed) = (common.policies.clone(), watch::Sender::new(None));
        Ok(match &common.config.discovery {
            Discovery::Plugin { plugin_type, source } => DiscoverySettings {
                name: plugin_type,
                source: Arc::clone(source),
                policies,
                listed,
            },
            Discovery::Kubernetes => {
                let watched = settings.pool.source().ok_or(DiscoveryError::NoPool)?;
                let client =
                    convoy_kubernetes::connect(settings.cluster.kubeconfig.as_deref()).await;
                let client = client.map_err(DiscoveryError::from)?;
                let metrics = self.discovery_metrics.clone();
                let source = KubernetesSource { client, settings: watched, metrics };
                let (name, source) = ("kubernetes-discovery", Arc::new(source));
                DiscoverySettings { name, source, policies, listed }
            }
        })
    }
}

/// The default polling interval for an endpoint's models, which change when an adapter is loaded.
const MODELS_INTERVAL: Duration = Duration::from_secs(10);

/// The largest `/v1/models` response that is accepted.
const MODELS_BYTES_MAX: usize = 1 << 20;

const MODELS_PATH: &str = "/v1/models";
