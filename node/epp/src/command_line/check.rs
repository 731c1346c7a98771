//! Checks that flags are consistent, and turns them into settings.

mod admin;
mod cluster;
mod scraping;
mod variables;

pub(super) use variables::OLDER_VARIABLES;

use std::path::PathBuf;

use convoy_picking::config::ConfigSource;
use convoy_serving::{
    bounds,
    server::tls::{CertificateSource, OldestVersion},
};
use tracing::Level;

use super::{
    CommandLineError, Environment,
    arguments::GivenFlags,
    flags::{Flag, FlagTarget},
    parsed::{ParsedFlags, TlsMinVersion, Verbosity},
};
use crate::{
    logging::{Encoder, LogSettings},
    metrics_port::{PageTlsFiles, ReadersRule},
    replica::{PoolReference, SelectedPods, Serving, Settings, StopSettings, Tls},
    traces::TraceSettings,
};

/// gRPC's own default.
const MESSAGE_BYTES_MAX: u32 = 4 << 20;

/// Checks the flags and turns them into settings. `notices` are those that the arguments led to.
pub(super) fn check(
    flags: ParsedFlags,
    given: &GivenFlags,
    environment: &Environment,
    mut notices: Vec<String>,
) -> Result<Settings, CommandLineError> {
    let selected = selected_pods(&flags)?;
    let bounds = bounds(&flags)?;
    let configuration = configuration(&flags)?;
    let scraping = scraping::check(&flags, given, &environment.older, &mut notices)?;
    let serving = serving(&flags, given, &mut notices)?;
    let admin_is_secured = serving.admin.as_ref().is_some_and(|admin| admin.files.is_some());
    let admin = (&mut notices, admin_is_secured);
    let mut cluster = cluster::check(&flags.cluster, given, environment, admin)?;
    cluster.kubeconfig = Some(&flags.kubeconfig).filter(|path| !path.is_empty()).map(PathBuf::from);
    notices.extend(without_effect(&flags, given));
    let traces = flags.tracing.then(|| traces(environment, &mut notices)).flatten();
    let traces =
        traces.map(|traces| TraceSettings { baggage: flags.trace_baggage_keys.clone(), ..traces });
    let ParsedFlags { pool_name, pool_namespace, .. } = flags;
    let namespace = [Some(pool_namespace), environment.namespace.clone()];
    let namespace = namespace.into_iter().flatten().find(|namespace| !namespace.is_empty());
    Ok(Settings {
        pool: PoolReference {
            name: Some(pool_name).filter(|name| !name.is_empty()),
            namespace: namespace.unwrap_or_else(|| "default".to_owned()),
            group: flags.pool_group,
            selected,
            workload: cluster.pod.as_deref().map(workload).unwrap_or_default(),
        },
        configuration,
        serving,
        bounds,
        scraping,
        logging: LogSettings {
            encoder: flags.zap_encoder.unwrap_or(if flags.zap_devel {
                Encoder::Console
            } else {
                Encoder::Json
            }),
            time: flags.zap_time_encoding,
            level: match flags.zap_log_level.unwrap_or(Verbosity::of_number(flags.v)) {
                Verbosity::Errors => Level::ERROR,
                Verbosity::Usual => Level::INFO,
                Verbosity::Debug => Level::DEBUG,
                Verbosity::Trace => Level::TRACE,
            },
        },
        response_observation: flags.response_observation,
        traces,
        tenants_in_metrics_max: flags.fairness_id_metric_label_limit as usize,
        cluster,
        emit_endpoint_scores: flags.emit_endpoint_scores,
        respect_subset: !flags.disable_endpoint_subset_filter,
        notices,
    })
}

/// The name of the Deployment or `StatefulSet` whose pod this is.
fn workload(pod: &str) -> String {
    let is_ordinal = |end: &str| end.len() < 4 && end.bytes().all(|byte| byte.is_ascii_digit());
    let name = match pod.rsplit_once('-') {
        Some((stateful, ordinal)) if is_ordinal(ordinal) => Some(stateful),
        Some((replicated, _)) => replicated.rsplit_once('-').map(|(name, _template)| name),
        None => None,
    };
    name.unwrap_or(pod).to_owned()
}

/// Target ports at most, as for an `InferencePool`.
const TARGET_PORTS_MAX: usize = 8;

fn selected_pods(flags: &ParsedFlags) -> Result<Option<SelectedPods>, CommandLineError> {
    let ParsedFlags { pool_name, endpoint_selector, endpoint_target_ports, .. } = flags;
    if endpoint_selector.is_empty() {
        return Ok(None);
    }
    if !pool_name.is_empty() {
        return Err(CommandLineError::Contradiction {
            first: "pool-name",
            second: "endpoint-selector",
            remedy: "remove one of them".to_owned(),
        });
    }
    let expected = "1 to 8 ports from 1 to 65535, such as 8000,8001";
    let mut ports: Vec<u16> = Vec::new();
    for text in endpoint_target_ports {
        let port = text.parse().ok().filter(|&port: &u16| port != 0);
        let port = port.ok_or_else(|| refused("endpoint-target-ports", text, expected))?;
        if !ports.contains(&port) {
            ports.push(port);
        }
    }
    if !(1..=TARGET_PORTS_MAX).contains(&ports.len()) {
        let written = endpoint_target_ports.join(",");
        return Err(refused("endpoint-target-ports", &written, expected));
    }
    Ok(Some(SelectedPods { labels: endpoint_selector.clone(), ports }))
}

fn configuration(flags: &ParsedFlags) -> Result<ConfigSource, CommandLineError> {
    let ParsedFlags { config_file, config_text, .. } = flags;
    match (config_file.as_str(), config_text.as_str()) {
        ("", "") => Ok(ConfigSource::BuiltIn),
        (path, "") => Ok(ConfigSource::File(path.into())),
        ("", text) => Ok(ConfigSource::Text(text.to_owned())),
        (_, _) => Err(CommandLineError::Contradiction {
            first: "config-file",
            second: "config-text",
            remedy: "remove one of them".to_owned(),
        }),
    }
}

fn bounds(flags: &ParsedFlags) -> Result<bounds::ConnectionLimits, CommandLineError> {
    let &ParsedFlags { body_bytes_max, bodies_bytes_max, streams_max, .. } = flags;
    let &ParsedFlags { connections_max, transit_bytes_max, .. } = flags;
    let positive = |name, value: u64| match value {
        0 => Err(refused(name, "0", "more than 0")),
        _ => Ok(()),
    };
    positive("body-bytes-max", body_bytes_max)?;
    positive("bodies-bytes-max", bodies_bytes_max)?;
    positive("streams-max", u64::from(streams_max))?;
    positive("connections-max", u64::from(connections_max))?;
    positive("transit-bytes-max", transit_bytes_max)?;
    if bodies_bytes_max < body_bytes_max {
        return Err(CommandLineError::Contradiction {
            first: "body-bytes-max",
            second: "bodies-bytes-max",
            remedy: format!(
                "--bodies-bytes-max ({bodies_bytes_max}) counts all bodies together, so it must be \
                 at least --body-bytes-max ({body_bytes_max})"
            ),
        });
    }
    Ok(bounds::ConnectionLimits {
        connections_max,
        transit_bytes_max,
        streams_max,
        body_bytes_max,
        bodies_bytes_max,
    })
}

fn serving(
    flags: &ParsedFlags,
    given: &GivenFlags,
    notices: &mut Vec<String>,
) -> Result<Serving, CommandLineError> {
    let ports = [
        ("grpc-port", flags.grpc_port),
        ("grpc-health-port", flags.grpc_health_port),
        ("metrics-port", flags.metrics_port),
    ];
    for (position, &(first, port)) in ports.iter().enumerate() {
        let mut later = ports.iter().skip(position + 1);
        if let Some(&(second, _)) = later.find(|&&(_, other)| port != 0 && port == other) {
            let remedy = format!("both are {port}; give one of them another port");
            return Err(CommandLineError::Contradiction { first, second, remedy });
        }
    }
    if flags.request_deadline.is_zero() {
        return Err(refused("request-deadline", "0", "a duration longer than 0"));
    }
    let message_bytes_max = match u32::try_from(flags.grpc_max_recv_msg_size) {
        Ok(0) => MESSAGE_BYTES_MAX,
        Ok(bytes) => bytes,
        Err(_) => {
            let value = flags.grpc_max_recv_msg_size.to_string();
            let expected = "a size up to 4294967295 bytes, the limit of gRPC";
            return Err(refused("grpc-max-recv-msg-size", &value, expected));
        }
    };
    Ok(Serving {
        grpc_port: flags.grpc_port,
        health_port: flags.grpc_health_port,
        metrics_port: flags.metrics_port,
        monitoring_address: match flags.monitoring_address.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| {
                refused("monitoring-address", text, "an IP address such as 127.0.0.1")
            })?),
        },
        metrics_readers: match flags.metrics_endpoint_auth {
            false => ReadersRule::Everyone,
            true if given.contains("metrics-endpoint-auth") => ReadersRule::Authorized,
            true => ReadersRule::AuthorizedIfReviewed,
        },
        metrics_tls: metrics_tls(flags)?,
        admin: admin::check(flags, given)?,
        health_on_grpc_port: flags.health_checking,
        tls: tls(flags, given, notices),
        message_bytes_max,
        connection_age_max: Some(flags.connection_age_max).filter(|age| !age.is_zero()),
        request_deadline: flags.request_deadline,
        stop: StopSettings {
            drain_timeout: flags.drain_timeout,
            grace_period: flags.termination_grace_period,
        },
    })
}

fn metrics_tls(flags: &ParsedFlags) -> Result<Option<PageTlsFiles>, CommandLineError> {
    let ParsedFlags { metrics_cert_dir, metrics_client_ca_file, .. } = flags;
    let clients = Some(metrics_client_ca_file).filter(|path| !path.is_empty()).map(PathBuf::from);
    if metrics_cert_dir.is_empty() {
        let why = "clients show certificates only over TLS; add --metrics-cert-dir".to_owned();
        let refused = CommandLineError::Refused { name: "metrics-client-ca-file", why };
        return if clients.is_some() { Err(refused) } else { Ok(None) };
    }
    Ok(Some(PageTlsFiles { directory: metrics_cert_dir.into(), clients }))
}

fn tls(flags: &ParsedFlags, given: &GivenFlags, notices: &mut Vec<String>) -> Option<Tls> {
    if !flags.secure_serving {
        let unused = ["cert-path", "enable-cert-reload", "tls-min-version", "tls-cipher-suites"];
        let unused = unused.into_iter().filter(|name| given.contains(name));
        notices.extend(unused.map(|name| format!("--{name} has no effect, since TLS is off")));
        return None;
    }
    let certificate = match flags.cert_path.as_str() {
        "" => CertificateSource::SelfSigned,
        path => CertificateSource::Directory(PathBuf::from(path)),
    };
    let reload = flags.enable_cert_reload && certificate != CertificateSource::SelfSigned;
    if given.contains(&"enable-cert-reload") && flags.enable_cert_reload && !reload {
        notices.push("--enable-cert-reload has no effect without --cert-path".to_owned());
    }
    let oldest_version = match flags.tls_min_version {
        TlsMinVersion::Supported(version) => version,
        TlsMinVersion::Default => OldestVersion::default(),
        TlsMinVersion::Unsupported => {
            let notice = "--tls-min-version allows versions that this picker does not support; the \
                          oldest is TLS 1.2";
            notices.push(notice.to_owned());
            OldestVersion::Tls12
        }
    };
    let cipher_suites = flags.tls_cipher_suites.clone();
    Some(Tls { certificate, reload, oldest_version, cipher_suites })
}

/// Where traces are sent. A variable that means nothing costs the traces, and no start.
fn traces(environment: &Environment, notices: &mut Vec<String>) -> Option<TraceSettings> {
    let read = TraceSettings::read(|name| environment.telemetry.get(name).cloned());
    read.unwrap_or_else(|error| {
        notices.push(format!("no request is traced: {error}"));
        None
    })
}

/// A notice that names the given flags that have no effect. One that is switched off is missed by nobody.
fn without_effect(flags: &ParsedFlags, given: &GivenFlags) -> Option<String> {
    let is_off =
        |flag: &Flag| matches!(flag.slot, FlagTarget::Switch(place) if !*place(&mut flags.clone()));
    let given = super::flags::flags().filter(|flag| given.contains(flag.name) && !is_off(flag));
    let unused = given.filter_map(|flag| {
        let why = flag.no_effect_because()?;
        Some(format!("--{} ({why})", flag.name))
    });
    let unused: Vec<_> = unused.collect();
    (!unused.is_empty()).then(|| format!("without effect here: {}", unused.join(", ")))
}

fn refused(name: &'static str, value: &str, expected: &str) -> CommandLineError {
    CommandLineError::Value { name, value: value.to_owned(), expected: expected.to_owned() }
}
