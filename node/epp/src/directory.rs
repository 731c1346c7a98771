//! The pool directory: builds a service for each pool, and reloads its configuration.
//!
//! It is the only writer of the published pools, and runs as a worker if there are several pools or
//! the configuration file is watched. It follows discovery's list of pools and polls the file.
//! After a restart it continues from the published pools.
//!
//! A new configuration gets a new [`PoolService`] that shares the old one's view, latency model and
//! counters. Requests that have begun keep the old service, and queued ones stay in its queue. The
//! view is the snapshot of a pool's endpoints. The common pool has all endpoints and the default
//! configuration; `named` lists the pools if there are several, each with the Kubernetes Service
//! that gateways call as its `picker`. `wanted` is the latest configuration, valid or not, and
//! `origin` here says where a configuration came from.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use convoy_config_syntax::document::{Document, DocumentLines};
use convoy_diagnostics::EndpointTrafficMetrics;
use convoy_discovery::{EjectionMetrics, InFlightGauges, PoolGauges};
use convoy_picking::{
    config::{self, ConfigError, ConfigSource, Overrides, ValidConfig},
    endpoints::{DiscoveredPool, PickerService, PoolConfiguration},
    registry as plugins,
};
use convoy_runtime::clock;
use convoy_serving::{
    extproc::{ExtProcOptions, PoolService, ProcessService, RecentPicks, ResponseObservation},
    metrics::{QueueMetrics, StreamMetrics},
    pools::{ActiveConfiguration, Pools, PublishedPools, ServedPool},
    prefix::Prefixes,
    published::PublishedView,
    queue::{AdmissionQueue, QueueConfig},
    rate_limit::RateLimiter,
    working_sets::{PoolWorkingSets, WorkingSetMetrics},
};
use convoy_supervision::{ChildSpec, RestartPolicy};
use prometheus_client::registry::Registry;
use tokio::{sync::watch, task::spawn_blocking, time::interval};
use xxhash_rust::xxh3::xxh3_64;

use crate::logging::one_line;

/// How often the configuration file is polled. The kubelet takes far longer to deliver an edit.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The recent picks that each of several pools keeps for explanations. A hundred pools take 20 MiB.
const RECENT_PICKS_PER_POOL: usize = 128;

/// Builds pools from the parts that all of them share.
#[derive(Clone, Debug)]
pub struct PoolFactory {
    pub process: Arc<ProcessService>,
    /// The view of all endpoints.
    pub view: PublishedView,
    pub prefixes: Prefixes,
    pub plugins: plugins::Registry,
    pub overrides: Overrides,
    /// The behaviour that the flags set, before a configuration adjusts it.
    pub options: ExtProcOptions,
    pub tenants_in_metrics_max: usize,
    /// Whether picks are kept for the admin port.
    pub keeps_picks: bool,
    /// The id of this run of the process, by which peers tell it from earlier ones.
    pub start: u64,
}

#[derive(Clone, Debug)]
pub struct PoolDirectory {
    factory: PoolFactory,
    pub pools: PublishedPools,
    /// The startup configuration, which fixes the settings that all pools share.
    initial: Arc<ValidConfig>,
}

impl PoolDirectory {
    /// Starts with one pool of all endpoints, whose configuration was read from `source`.
    pub fn new(
        factory: PoolFactory,
        name: String,
        source: &ConfigSource,
        validated: &ValidConfig,
    ) -> Self {
        let text = source.read().unwrap_or_default();
        let wanted = file_content(source, text.clone());
        let configuration = active(source.to_string(), &text, wanted);
        let common = factory.pool(name, false, validated.clone(), configuration);
        let pools = PublishedPools::new(Pools { default_pool: Arc::new(common), named: None });
        Self { factory, pools, initial: Arc::new(validated.clone()) }
    }

    /// The directory as a supervisor's child. It follows `listed`, and polls `file` for the common
    /// configuration.
    pub fn child(
        self,
        listed: watch::Receiver<Option<Vec<DiscoveredPool>>>,
        file: Option<ConfigSource>,
    ) -> ChildSpec {
        let work = move || self.clone().run(listed.clone(), file.clone());
        ChildSpec::worker("pool-directory", RestartPolicy::ESSENTIAL, work)
    }

    async fn run(
        self,
        mut listed: watch::Receiver<Option<Vec<DiscoveredPool>>>,
        file: Option<ConfigSource>,
    ) {
        let mut polls = interval(POLL_INTERVAL);
        loop {
            self.list(listed.borrow_and_update().as_deref());
            loop {
                tokio::select! {
                    Ok(()) = listed.changed() => break,
                    _ = polls.tick(), if file.is_some() => {}
                    else => return,
                }
                if let Some(wanted) = read(file.clone()).await
                    && self.reconfigure(wanted)
                {
                    break;
                }
            }
        }
    }

    /// Replaces the set of served pools. `None` means that the replica serves a single pool.
    pub fn list(&self, listed: Option<&[DiscoveredPool]>) {
        let Some(listed) = listed else { return };
        let before = self.pools.load_full();
        let mut named: Vec<_> =
            listed.iter().map(|pool| self.updated_pool(pool, &before)).collect();
        named.sort_by(|a, b| a.service.name.cmp(&b.service.name));
        let remaining: BTreeSet<&str> = listed.iter().map(|pool| pool.name.as_str()).collect();
        for pool in before.named.iter().flatten().map(|pool| &pool.service.name) {
            if !remaining.contains(pool.as_str()) {
                tracing::info!(pool, "a pool is gone");
            }
        }
        self.pools
            .store(Pools { default_pool: Arc::clone(&before.default_pool), named: Some(named) });
    }

    fn updated_pool(&self, listed: &DiscoveredPool, before: &Pools) -> Arc<ServedPool> {
        let ActiveConfiguration { origin, text, .. } = &before.default_pool.configuration;
        let common = PoolConfiguration::Text { origin: origin.clone(), text: text.to_string() };
        let wanted = listed.configuration.clone().unwrap_or_else(|| common.clone());
        let known = before.named.iter().flatten().find(|pool| pool.service.name == listed.name);
        let mut pool = match known {
            Some(known) => self.configured(known, wanted),
            None => self.new_pool(listed, wanted, &common, before),
        };
        pool.service.policies.publish(listed.policies.clone());
        let former = std::mem::replace(&mut pool.picker, listed.service.clone());
        if known.is_some() && former != pool.picker {
            pool.previous_picker = Some(former);
        }
        pool.addresses = listed.endpoints.iter().map(|endpoint| endpoint.key.address).collect();
        Arc::new(pool)
    }

    /// Builds a newly listed pool. If its own configuration is invalid, it starts with the `common`
    /// one.
    fn new_pool(
        &self,
        listed: &DiscoveredPool,
        wanted: PoolConfiguration,
        common: &PoolConfiguration,
        before: &Pools,
    ) -> ServedPool {
        let (name, service) = (&listed.name, &listed.service);
        tracing::info!(pool = name, %service, "a pool is served");
        // This may be the pool that an unrouted request was for. If not, the next such request is
        // recorded again.
        self.factory.process.last_unrouted.store(None);
        let (validated, configuration) = self.load(name, &wanted).unwrap_or_else(|error| {
            // Plugins have state, so the common pool's instances are shared only if new ones cannot
            // be built.
            let shared = |_| {
                (
                    before.default_pool.service.config.clone(),
                    before.default_pool.configuration.clone(),
                )
            };
            let (validated, configuration) = self.load(name, common).unwrap_or_else(shared);
            (validated, ActiveConfiguration { wanted, error: Some(error), ..configuration })
        });
        let pool = self.factory.pool(name.clone(), true, validated, configuration);
        let mut view = self.factory.view.load().as_ref().clone();
        let addresses: BTreeSet<_> =
            listed.endpoints.iter().map(|endpoint| endpoint.key.address).collect();
        view.members.retain(|member| addresses.contains(&member.endpoint.key.address));
        pool.service.view.store(view, true);
        pool
    }

    /// Applies the content of the common configuration file. Returns false if it is unchanged.
    fn reconfigure(&self, wanted: PoolConfiguration) -> bool {
        let before = self.pools.load_full();
        if before.default_pool.configuration.wanted == wanted {
            return false;
        }
        let common = Arc::new(self.configured(&before.default_pool, wanted));
        self.pools.store(Pools { default_pool: common, named: before.named.clone() });
        true
    }

    /// Returns `pool` with the `wanted` configuration, or with its last valid one.
    fn configured(&self, pool: &ServedPool, wanted: PoolConfiguration) -> ServedPool {
        let mut pool = pool.clone();
        if pool.configuration.wanted == wanted {
            return pool;
        }
        match self.load(&pool.service.name, &wanted) {
            // Only comments or formatting changed, or an invalid edit was reverted.
            Ok((_, configuration)) if configuration.digest == pool.configuration.digest => {
                pool.configuration = configuration;
            }
            Ok((validated, configuration)) => {
                let (name, origin) = (&pool.service.name, &configuration.origin);
                tracing::info!(pool = name, origin, "configuration reloaded");
                let mut metrics = registry(name, pool.service.share.is_some());
                // The scores of earlier picks belong to the old plugins.
                let recent_picks = pool.service.recent_picks.emptied();
                let service = PoolService {
                    config: validated,
                    recent_picks,
                    ..PoolService::clone(&pool.service)
                };
                let is_same = service.config.tenants == pool.service.config.tenants;
                let rate_limiter = if is_same { pool.service.rate_limiter.clone() } else { None };
                pool.service = self.factory.configure(service, rate_limiter, &mut metrics);
                (pool.configuration, pool.configured_metrics) = (configuration, Arc::new(metrics));
            }
            Err(error) => {
                (pool.configuration.wanted, pool.configuration.error) = (wanted, Some(error));
            }
        }
        pool
    }

    /// Validates a configuration of `pool`, and logs its errors and warnings.
    fn load(
        &self,
        pool: &str,
        wanted: &PoolConfiguration,
    ) -> Result<(ValidConfig, ActiveConfiguration), String> {
        let reject = |error: String, fix: &str| {
            tracing::error!(
                pool,
                error,
                remedy = fix,
                "configuration rejected; the last valid one stays in effect"
            );
            error
        };
        let (origin, text) = match wanted {
            PoolConfiguration::Text { origin, text } => (origin, text),
            PoolConfiguration::Unreadable(why) => {
                return Err(reject(why.clone(), "put a configuration there"));
            }
        };
        let source = ConfigSource::Text(text.clone());
        let validated = config::load(&source, &self.factory.overrides, &self.factory.plugins);
        let validated = validated.map_err(|error| {
            let error = with_location(error, origin, text);
            reject(one_line(&error), &error.fix())
        })?;
        let is_own = *origin != self.pools.load().default_pool.configuration.origin;
        let notices = validated
            .notices
            .iter()
            .filter(|notice| is_own || !self.initial.notices.contains(notice));
        for notice in notices.cloned().chain(self.ignored_settings(&validated).map(str::to_owned)) {
            tracing::warn!(pool, notice, "check this setting");
        }
        Ok((validated, active(origin.clone(), text, wanted.clone())))
    }

    /// Warnings about settings in `validated` that differ from those that all pools share.
    fn ignored_settings(
        &self,
        validated: &ValidConfig,
    ) -> impl Iterator<Item = &'static str> + use<> {
        let index = |validated: &ValidConfig| {
            validated.prefix.as_ref().map(|index| index.settings).unwrap_or_default()
        };
        let (own, initial) = (index(validated), index(&self.initial));
        let is_default = validated.metrics == Some(config::MetricsConfig::default());
        let differences = [
            (
                own != initial && own != convoy_picking::settings::PrefixSettings::default(),
                "the parameters of the prefix index have no effect: it keeps those of the \
                 common configuration at the start",
            ),
            (
                validated.metrics != self.initial.metrics && !is_default,
                "the source and extractor of metrics have no effect: scraping follows the \
                 common configuration from startup",
            ),
        ];
        differences.into_iter().filter_map(|(differs, notice)| differs.then_some(notice))
    }
}

impl PoolFactory {
    /// Builds a pool with an empty view of its own if it is `one_of_several`, and otherwise with
    /// all endpoints.
    fn pool(
        &self,
        name: String,
        one_of_several: bool,
        validated: ValidConfig,
        configuration: ActiveConfiguration,
    ) -> ServedPool {
        let [mut metrics, mut configured_metrics] =
            [(); 2].map(|()| registry(&name, one_of_several));
        let (process, view) = (Arc::clone(&self.process), self.view.clone());
        let mut service =
            PoolService::new(name, process, view, validated, self.options, &mut metrics);
        service.working_sets = PoolWorkingSets::new(self.start);
        if one_of_several {
            service.view = self.view.for_pool();
            service.streams = StreamMetrics::register_for_pool(&mut metrics);
            service.share = Some(Arc::default());
        }
        if self.keeps_picks {
            service.recent_picks = if one_of_several {
                RecentPicks::with_capacity(RECENT_PICKS_PER_POOL)
            } else {
                RecentPicks::enabled()
            };
        }
        service.requests.set_tenants_max(self.tenants_in_metrics_max);
        let (view, load_age_max) = (&service.view, self.options.load_age_max);
        let gauges = PoolGauges { view: view.clone(), pool: service.name.clone(), load_age_max };
        metrics.register_collector(Box::new(gauges));
        metrics.register_collector(Box::new(EjectionMetrics { view: view.clone(), load_age_max }));
        metrics.register_collector(Box::new(EndpointTrafficMetrics(view.clone())));
        let collector =
            WorkingSetMetrics::new(&service.working_sets, view, &service.latency, load_age_max);
        metrics.register_collector(Box::new(collector));
        ServedPool {
            service: self.configure(service, None, &mut configured_metrics),
            picker: PickerService::default(),
            previous_picker: None,
            addresses: BTreeSet::new(),
            configuration,
            metrics: Arc::new(metrics),
            configured_metrics: Arc::new(configured_metrics),
        }
    }

    /// Adds the parts that the service's configuration requires. An existing `rate_limiter` carries
    /// over.
    fn configure(
        &self,
        mut service: PoolService,
        rate_limiter: Option<RateLimiter>,
        metrics: &mut Registry,
    ) -> Arc<PoolService> {
        let validated = &service.config;
        service.options =
            ExtProcOptions { report_served: validated.report_served_endpoint, ..self.options };
        if validated.needs_all_responses() {
            service.options.observation = ResponseObservation::Full;
        }
        // Without observed responses no request is seen to end, so in-flight counts are unknown.
        if service.options.observation != ResponseObservation::Off {
            metrics.register_collector(Box::new(InFlightGauges(service.view.clone())));
        }
        service.prefixes = validated.prefix.as_ref().map(|index| {
            service.picks.register_prefixes(metrics, index.plugin_type, &index.plugin_name);
            self.prefixes.clone()
        });
        service.queue = validated.flow_control.clone().map(|settings| {
            let queue = AdmissionQueue::new(QueueConfig {
                settings,
                detector: validated.admission.detector.clone(),
                view: service.view.clone(),
                latency: service.latency.clone(),
                load_age_max: self.options.load_age_max,
                metrics: QueueMetrics::register(service.name.clone(), metrics),
                start: self.start,
            });
            metrics.register_collector(Box::new(queue.clone()));
            queue
        });
        let new = |limits| RateLimiter::new(limits, clock::now());
        service.rate_limiter = rate_limiter.or_else(|| validated.tenants.clone().map(new));
        service.rate_limiter.iter().for_each(|limiter| limiter.register(metrics));
        service.models =
            validated.models.as_ref().map(|_| service.models.clone().unwrap_or_default());
        Arc::new(service)
    }
}

/// With several pools, each pool's series have a `pool` label.
fn registry(pool: &str, one_of_several: bool) -> Registry {
    let label = one_of_several.then(|| ("pool".into(), pool.to_owned().into()));
    Registry::with_labels(label.into_iter())
}

fn active(origin: String, text: &str, wanted: PoolConfiguration) -> ActiveConfiguration {
    let digest =
        Document::parse(text).ok().map(|document| xxh3_64(document.canonical().as_bytes()));
    ActiveConfiguration { origin, text: text.into(), digest, wanted, error: None }
}

/// Reads the configuration file.
async fn read(file: Option<ConfigSource>) -> Option<PoolConfiguration> {
    let file = file?;
    // All actors share this thread, and a disk may hang.
    let task = spawn_blocking(move || match file.read() {
        Ok(text) => file_content(&file, text),
        Err(error) => PoolConfiguration::Unreadable(one_line(&error)),
    });
    task.await.ok()
}

/// Wraps the `text` read from `source`. An editor truncates a file before writing it, so an empty
/// file is ignored.
fn file_content(source: &ConfigSource, text: String) -> PoolConfiguration {
    match source.notice(&text) {
        Some(_) => PoolConfiguration::Unreadable(format!("{source} is empty")),
        None => PoolConfiguration::Text { origin: source.to_string(), text },
    }
}

/// Adds the `origin` and the line number to an error in the configuration `text`.
pub(crate) fn with_location(mut error: ConfigError, origin: &str, text: &str) -> ConfigError {
    if let ConfigError::Invalid { origin: location, invalid } = &mut error {
        let has_key = !invalid.path.steps().is_empty();
        let line = if has_key { DocumentLines::new(text).line_of(&invalid.path) } else { None };
        *location = line.map_or_else(|| origin.to_owned(), |line| format!("{origin}, line {line}"));
    }
    error
}
