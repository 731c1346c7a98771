//! The core of a replica: what answers a request once it has arrived, and the actors that keep that up to date. It has no
//! port, so that a simulation runs the same.

use std::{sync::Arc, time::Duration};

use convoy_picking::config::{Checked, Discovery, PrefixIndex};
use convoy_prefix_index::HOLDING_BYTES;
use convoy_replication::{
    cluster::{ClusterError, ClusterParts, ReplicaHost, ReplicatedLog},
    gossip::GossipHandle,
    sightings,
};
use convoy_serving::{
    bounds::Bounds,
    extproc::{Behaviour, RecentPicks, ResponseObservation, Service},
    metrics::{PickMetrics, QueueMetrics, RequestMetrics, StreamMetrics},
    prefix::{self, Prefixes},
    published::{PublishedModels, PublishedPolicies, PublishedSpeeds, PublishedView},
    queue::{self, QueueArguments, RequestQueue},
    spans::Traces,
    tenants::TenantAccounts,
};
use convoy_supervision::{ActorMetrics, ChildSpec, Policy};
use convoy_system::clock;
use prometheus_client::registry::Registry;

use super::{
    DiscoveryRefused, ReplicaError, Settings,
    tree::{self, ActorTree, DiscoverySettings, TreeError},
};
use crate::{
    models::{self, ListerArguments},
    pool::{self, InFlightGauges, SourceMetrics, kubernetes::KubernetesSource},
    scrape::{PageLimits, PageSource, ScrapeConnections},
};

/// Memory of the overlay, which holds recent sightings beside the log's index.
const OVERLAY_BYTES_MAX: u64 = 64 << 20;

/// Sightings that may wait for the index's writer, which applies far more in a millisecond than gateways send requests.
const SIGHTINGS_WAITING_MAX: usize = 8192;

/// Memory of the chains of open requests: 8,192 requests of 131,072 tokens, or 200,000 of 3,000.
const SIGHTINGS_BYTES_MAX: usize = 128 << 20;

/// What a core gets from the process around it.
pub struct CoreResources {
    pub host: ReplicaHost,
    pub bounds: Bounds,
    /// To model servers.
    pub scrapes: ScrapeConnections,
    pub recent_picks: RecentPicks,
    pub traces: Option<Traces>,
}

/// A core whose actors do not run yet.
pub struct ReplicaCore {
    pub service: Arc<Service>,
    pub log: ReplicatedLog,
    pub gossip: GossipHandle,
    pub actors: ActorMetrics,
    pub listing: SourceMetrics,
    scrapes: ScrapeConnections,
    /// Those that start after the ones that keep the pool, in order.
    pub children: Vec<ChildSpec>,
}

impl ReplicaCore {
    /// Creates the parts that `settings` and the configuration in `checked` ask for.
    pub fn new(
        settings: &Settings,
        checked: &Checked,
        resources: CoreResources,
        registry: &mut Registry,
    ) -> Result<Self, ClusterError> {
        let CoreResources { host, bounds, scrapes, recent_picks, traces } = resources;
        let streams = StreamMetrics::register(registry);
        let picks = PickMetrics::register(registry);
        let requests = RequestMetrics::register(registry);
        requests.name_tenants(settings.tenants_in_metrics_max);
        bounds.register(registry);
        let (view, actors) = (PublishedView::new(), ActorMetrics::default());
        let behaviour = behaviour(settings, checked);
        // Unobserved responses are not seen to end, so nothing is known to be in flight.
        if behaviour.observation != ResponseObservation::Off {
            registry.register_collector(Box::new(InFlightGauges(view.clone())));
        }
        let index = checked.prefix.as_ref();
        let metrics = (&mut *registry, picks.clone());
        let shared = share((settings, index), host, &view, metrics, &actors)?;
        let SharedState { log, gossip, prefixes, mut children } = shared;
        let speeds = PublishedSpeeds::default();
        children.push(pool::speed_keeper(view.clone(), speeds.clone()));
        let queue =
            queue(settings, checked, &view, &speeds, &log, &gossip, registry, &mut children);
        let tenants =
            checked.tenants.clone().map(|limits| TenantAccounts::new(limits, clock::now()));
        if let Some(tenants) = &tenants {
            tenants.register(registry);
            gossip.share_tenants(tenants.clone());
        }
        let service = Arc::new(Service {
            view,
            speeds,
            prefixes,
            behaviour,
            config: checked.clone(),
            policies: PublishedPolicies::default(),
            queue,
            tenants,
            models: checked.models.as_ref().map(|_| PublishedModels::default()),
            bounds,
            streams,
            picks,
            recent_picks,
            requests,
            traces,
        });
        let listing = SourceMetrics::default();
        Ok(Self { service, log, gossip, actors, listing, scrapes, children })
    }

    /// Reads the pool, and starts the actors.
    pub async fn start(
        self,
        settings: &Settings,
        registry: &mut Registry,
    ) -> Result<ActorTree, ReplicaError> {
        let discovery = self.discovery(settings).await?;
        let lister = lister(&self.service, &self.scrapes)?;
        let Self { service, gossip, actors, listing, scrapes, mut children, .. } = self;
        children.extend(lister);
        let tree = tree::Settings {
            pool: settings.pool.metrics_name(),
            discovery,
            listing,
            metrics: service.config.metrics.clone(),
            refresh_interval: settings.scraping.interval,
            limits: PageLimits::default(),
            connections: scrapes,
            load_age_max: settings.scraping.load_age_max,
            gossip,
            actors,
        };
        Ok(tree::start(tree, service.view.clone(), children, registry).await?)
    }

    async fn discovery(&self, settings: &Settings) -> Result<DiscoverySettings, ReplicaError> {
        let policies = self.service.policies.clone();
        Ok(match &self.service.config.discovery {
            Discovery::Plugin { plugin_type, source } => {
                DiscoverySettings { name: plugin_type, source: Arc::clone(source), policies }
            }
            Discovery::Kubernetes => {
                let watched = settings.pool.source().ok_or(DiscoveryRefused::NoPool)?;
                let client =
                    convoy_kubernetes::connect(settings.cluster.kubeconfig.as_deref()).await;
                let client = client.map_err(DiscoveryRefused::from)?;
                let metrics = self.listing.clone();
                let source = KubernetesSource { client, settings: watched, metrics };
                let (name, source) = ("kubernetes-discovery", Arc::new(source));
                DiscoverySettings { name, source, policies }
            }
        })
    }
}

/// The state that replicas share, and the actors that maintain it.
struct SharedState {
    log: ReplicatedLog,
    gossip: GossipHandle,
    /// `None` if no plugin uses prefixes.
    prefixes: Option<Prefixes>,
    children: Vec<ChildSpec>,
}

fn share(
    (settings, index): (&Settings, Option<&PrefixIndex>),
    host: ReplicaHost,
    view: &PublishedView,
    (registry, picks): (&mut Registry, PickMetrics),
    supervision: &ActorMetrics,
) -> Result<SharedState, ClusterError> {
    if let Some(index) = index {
        picks.register_prefixes(registry, index.plugin_type, &index.plugin_name);
    }
    let prefix = index.map(|index| index.settings).unwrap_or_default();
    let (pool, block_bytes) = (settings.pool.full_name(), prefix.block_bytes());
    let parts = ClusterParts::prepare(settings.cluster.clone(), pool, block_bytes, host, registry)?;
    let log = parts.log().clone();
    let bounds = prefix::SightingLimits {
        memberships_max: OVERLAY_BYTES_MAX / HOLDING_BYTES,
        sightings_waiting_max: SIGHTINGS_WAITING_MAX,
        sightings_bytes_max: SIGHTINGS_BYTES_MAX,
    };
    let hash = parts.founding().hash.clone();
    let sighted = sightings::SightingRoads::new(
        hash,
        prefix,
        bounds,
        view.clone(),
        log.clone(),
        registry,
        picks,
    );
    let gossip = log.links().map_or_else(GossipHandle::default, GossipHandle::over);
    let mut children =
        parts.children(sighted.subscribers(), view.clone(), gossip.clone(), prefix, supervision);
    let prefixes = index.map(|_| sighted.prefixes());
    children.extend(sighted.children(Policy::ESSENTIAL));
    Ok(SharedState { log, gossip, prefixes, children })
}

/// The queue of requests that wait while the pool is full, if the configuration wants one.
fn queue(
    settings: &Settings,
    checked: &Checked,
    view: &PublishedView,
    speeds: &PublishedSpeeds,
    log: &ReplicatedLog,
    gossip: &GossipHandle,
    registry: &mut Registry,
    children: &mut Vec<ChildSpec>,
) -> Option<RequestQueue> {
    let flow_control = checked.flow_control.clone()?;
    let pool = settings.pool.metrics_name();
    let queue = RequestQueue::new(QueueArguments {
        settings: flow_control,
        detector: checked.admission.detector.clone(),
        view: view.clone(),
        speeds: speeds.clone(),
        load_age_max: settings.scraping.load_age_max,
        metrics: QueueMetrics::register(pool, registry),
        start: gossip.origin().start,
    });
    registry.register_collector(Box::new(queue.clone()));
    gossip.share_queue(queue.clone());
    let log = log.clone();
    let members = move || log.view().replicas.iter().filter(|replica| replica.id.is_some()).count();
    let dispatched = queue.clone();
    let dispatch = move || queue::dispatch(dispatched.clone(), members.clone());
    children.push(ChildSpec::worker("dispatcher", Policy::ESSENTIAL, dispatch));
    Some(queue)
}

/// The actor that asks model servers for their models, if a plugin answers with them.
fn lister(
    service: &Service,
    connections: &ScrapeConnections,
) -> Result<Option<ChildSpec>, TreeError> {
    let (Some(source), Some(models)) = (&service.config.models, &service.models) else {
        return Ok(None);
    };
    let limits = PageLimits { page_bytes_max: MODELS_BYTES_MAX, ..PageLimits::default() };
    Ok(Some(models::lister(ListerArguments {
        source: PageSource::try_new(source, limits).map_err(TreeError::Models)?,
        interval: source.interval.unwrap_or(MODELS_INTERVAL),
        connections: connections.clone(),
        view: service.view.clone(),
        models: models.clone(),
    })))
}

/// Between two questions for the models of an endpoint, which change when somebody loads an adapter.
const MODELS_INTERVAL: Duration = Duration::from_secs(10);

/// The longest list of models that is read.
const MODELS_BYTES_MAX: usize = 1 << 20;

fn behaviour(settings: &Settings, checked: &Checked) -> Behaviour {
    Behaviour {
        load_age_max: settings.scraping.load_age_max,
        observation: if checked.needs_all_responses() {
            ResponseObservation::Full
        } else {
            settings.response_observation
        },
        request_deadline: settings.serving.request_deadline,
        apply_subset: settings.respect_subset,
        emit_scores: settings.emit_endpoint_scores,
        report_served: checked.report_served_endpoint,
    }
}
