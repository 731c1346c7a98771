//! Starts a replica: its core, and the ports around it.

use std::{env, num::NonZeroUsize, sync::Arc, thread};

use convoy_credentials::{CredentialFiles, Credentials};
use convoy_http2::Limits;
use convoy_notation::document::{Document, DocumentLines};
use convoy_picking::{
    config::{self, ConfigError, ConfigSource},
    registry as plugins,
};
use convoy_raft::identity::ReplicaName;
use convoy_replication::{
    cluster::{self, ClusterError, ReplicaHost, SiblingReplicas},
    links::unix_time,
};
use convoy_serving::{
    bounds::Bounds,
    extproc::RecentPicks,
    readiness::Readiness,
    server::{
        self, ExtProcServer,
        tls::{Certificate, CertificateSource, server_config},
    },
    spans::Traces,
};
use convoy_supervision::ChildSpec;
use convoy_system::clock;
use prometheus_client::registry::Registry;
use rustls::crypto::ring;
use tracing::Instrument as _;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    AdminAddress, ReplicaError, RunningReplica, Serving, Settings, Tls,
    core::{CoreResources, ReplicaCore},
    descriptors,
    ports::BoundPorts,
    summary::Summary,
};
use crate::{
    admin, certificate_renewal, health, listening,
    logging::LogWriter,
    metrics_port::{self, PageReaders, PageTls},
    pool::SOURCES,
    scrape::ScrapeConnections,
    traces::TraceExport,
};

/// Starts a replica. When this returns, every port accepts connections; the caller sets the replica ready.
pub(super) async fn start(
    settings: Settings,
    log: &LogWriter,
    plugins: &plugins::Registry,
) -> Result<RunningReplica, ReplicaError> {
    // Only this call installs a provider, so an error means that it is installed.
    let _ = ring::default_provider().install_default();
    let traces = settings.traces.as_ref().and_then(TraceExport::start).unzip();
    let span = tracing::info_span!("start", replica = %settings.cluster.name);
    start_traced(settings, log, plugins, traces).instrument(span).await
}

async fn start_traced(
    settings: Settings,
    log: &LogWriter,
    plugins: &plugins::Registry,
    (exported, traces): (Option<TraceExport>, Option<Traces>),
) -> Result<RunningReplica, ReplicaError> {
    let plugins = plugins.with_sources(SOURCES);
    let checked = config::load(&settings.configuration, &settings.scraping.overrides, &plugins)
        .map_err(|error| with_line(error, &settings.configuration))?;
    for notice in settings.notices_with(&checked) {
        tracing::warn!(notice, "check this setting");
    }
    let tls = settings.serving.tls.as_ref();
    let certificate = tls.map(|tls| Certificate::load(tls.certificate.clone())).transpose()?;
    let metrics_tls = settings.serving.metrics_tls.clone().map(PageTls::load).transpose()?;
    let ports = BoundPorts::bind(&settings.serving)?;
    let addresses = ports.addresses()?;

    let mut registry = Registry::default();
    metrics_port::register_build(&mut registry);
    log.register(&mut registry);
    let descriptors = descriptors::limit()?;
    let (limits, scrapes_max) = descriptors::fit(descriptors, settings.bounds);
    let scrapes = ScrapeConnections::new(scrapes_max);
    let resources = CoreResources {
        host: ReplicaHost::of_process(
            &settings.cluster,
            &settings.pool.full_name(),
            &mut registry,
        )?,
        bounds: Bounds::new(limits),
        scrapes: scrapes.clone(),
        recent_picks: ports.admin.as_ref().map(|_| RecentPicks::kept()).unwrap_or_default(),
        traces,
    };
    let mut core = ReplicaCore::new(&settings, &checked, resources, &mut registry)?;
    let (service, log) = (core.service.clone(), core.log.clone());
    core.children.extend(certificate_renewal(tls, certificate.as_ref()));
    let (readiness, page) = (Readiness::default(), metrics_port::PublishedPage::default());
    let kubeconfig = settings.cluster.kubeconfig.as_deref();
    let readers =
        PageReaders::new(settings.serving.metrics_readers, kubeconfig, &mut registry).await;
    core.children.extend([
        listening::child(health::port(ports.health, readiness.clone())),
        listening::child(metrics_port::port(ports.metrics, page.clone(), readers, metrics_tls)),
        metrics_port::keeper(service.picks.clone(), service.requests.clone()),
    ]);
    let index_bytes_max = settings.cluster.index_bytes_max;
    let limits = admin::ProcessLimits { descriptors, scrapes, index_bytes_max };
    let sources = sources(&settings, &core, readiness.clone(), limits);
    core.children.push(admin::watcher(sources.clone(), &mut registry));
    if let (Some(listener), Some(address)) = (ports.admin, &settings.serving.admin) {
        let credentials = admin_credentials(address, &settings.cluster.name)?;
        let historian = admin::historian(sources.history.clone(), service.picks.clone());
        core.children.push(historian);
        core.children.push(listening::child(admin::port(listener, credentials, sources)));
    }
    let tree = core.start(&settings, &mut registry).await?;
    let serving = server_settings(&settings.serving, certificate)?;
    let server = ExtProcServer::start(ports.extproc, serving, service.clone(), readiness.clone())?;
    let older_names = if checked.older_metrics {
        metrics_port::OlderNames::Shown
    } else {
        metrics_port::OlderNames::Hidden
    };
    page.publish(registry, older_names);
    Summary::new(&settings, &checked).log(addresses);
    Ok(RunningReplica { server, service, readiness, tree, log, traces: exported })
}

/// Adds the number of the line to a mistake in the configuration.
fn with_line(mut error: ConfigError, source: &ConfigSource) -> ConfigError {
    if let ConfigError::Invalid { origin, invalid } = &mut error
        && !invalid.path.steps().is_empty()
        && let Ok(text) = source.read()
        && let Some(line) = DocumentLines::new(&text).line_of(&invalid.path)
    {
        *origin = format!("{origin}, line {line}");
    }
    error
}

/// The actor that renews the certificate for gateways, unless it is this process's own.
fn certificate_renewal(
    tls: Option<&Tls>,
    certificate: Option<&Arc<Certificate>>,
) -> Option<ChildSpec> {
    let (tls, certificate) = (tls?, Arc::clone(certificate?));
    let is_of_files = tls.certificate != CertificateSource::SelfSigned;
    is_of_files.then(|| certificate_renewal::child(certificate, tls.reload))
}

/// The credentials of an admin port that other machines reach.
fn admin_credentials(
    address: &AdminAddress,
    name: &ReplicaName,
) -> Result<Option<Credentials>, ReplicaError> {
    let load =
        |files: &CredentialFiles| Credentials::load(files.clone(), name.as_str(), unix_time());
    Ok(address.files.as_ref().map(load).transpose().map_err(ClusterError::from)?)
}

fn sources(
    settings: &Settings,
    core: &ReplicaCore,
    readiness: Readiness,
    limits: admin::ProcessLimits,
) -> admin::Sources {
    let written = settings.configuration.read().ok().and_then(|text| Document::parse(&text).ok());
    admin::Sources {
        replica: settings.cluster.name.to_string(),
        pool: settings.pool.name.clone().unwrap_or_default(),
        started_at: clock::now(),
        readiness,
        service: core.service.clone(),
        siblings: siblings(&settings.cluster),
        log: core.log.clone(),
        gossip: core.gossip.clone(),
        history: admin::History::default(),
        actors: core.actors.clone(),
        listing: core.listing.clone(),
        limits,
        look: admin::PublishedLook::default(),
        configuration: written.map(|written| xxh3_64(written.canonical().as_bytes())),
        in_kubernetes: env::var_os("KUBERNETES_SERVICE_HOST").is_some(),
    }
}

/// The replicas beside one that has no peers, though it may run in Kubernetes.
fn siblings(cluster: &cluster::ClusterSettings) -> Option<SiblingReplicas> {
    let pod = cluster.pod.clone().filter(|_| cluster.reach.is_none());
    pod.map(|pod| SiblingReplicas::new(pod, cluster.kubeconfig.clone()))
}

fn server_settings(
    serving: &Serving,
    certificate: Option<Arc<Certificate>>,
) -> Result<server::Settings, ReplicaError> {
    let tls = match (&serving.tls, certificate) {
        (Some(Tls { oldest_version, cipher_suites, .. }), Some(certificate)) => {
            Some(server_config(certificate, *oldest_version, cipher_suites)?)
        }
        _ => None,
    };
    let message_bytes_max = serving.message_bytes_max;
    Ok(server::Settings {
        tls,
        limits: Limits { message_bytes_max, ..Limits::default() },
        serves_health: serving.health_on_grpc_port,
        connection_age_max: serving.connection_age_max,
        threads: thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
    })
}
