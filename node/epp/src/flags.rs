//! Every flag of `epp`, declared once.
//!
//! A declaration gives the help text, the name, the typed field of [`Flags`], the
//! syntax of the value and the default as an operator would write it:
//!
//! ```text
//! /// Port for gateways
//! "grpc-port" => grpc_port: u16, PORT = "9002";
//! ```
//!
//! Without a default, the field starts as its type's `Default`. The parser, `--help` and the table
//! in `docs/configuration.md` are generated from the declarations. Code reads the value as
//! `settings.flags.grpc_port`; only checks that involve several flags belong in `command_line`.

pub(crate) mod syntax;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use convoy_config_syntax::format_duration;
use convoy_kubernetes::objects::KindGroup;
use convoy_picking::settings::Scheme;
use convoy_replication::cluster::ClusterTimeouts;
use convoy_serving::{extproc::ResponseObservation, server::tls::MinTlsVersion};
use tracing::Level;

use self::syntax::{
    ADDRESS, BYTES, COUNT, DIRECTORY, DURATION, INTEGER, IP, LABELS, LIST, LOG_ENCODER, LOG_LEVEL,
    METRIC, NAME, OBSERVATION, PATH, PEERS, POOL_GROUP, PORT, SCHEME, STACKTRACE_LEVEL, SWITCH,
    TIME_ENCODING, TLS_VERSION, URL_PATH, YAML,
};
use crate::logging::{Encoder, TimeEncoding};

/// The description of one flag, for the parser and the help.
#[derive(Debug)]
pub(crate) struct Flag {
    /// The name, without dashes.
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// The value's name in the help. Empty for a switch.
    pub(crate) placeholder: &'static str,
    /// The accepted values, for error messages.
    pub(crate) expected: &'static str,
    /// Returns the default as text. Empty if there is none.
    pub(crate) default: fn() -> String,
    /// Parses a value into the flag's field. Returns `None` if the value is invalid.
    pub(crate) set: fn(&mut Flags, &str) -> Option<()>,
}

impl Flag {
    /// All flags, in the order of the help.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        SECTIONS.iter().flat_map(|(_, flags)| *flags)
    }

    pub(crate) fn is_switch(&self) -> bool {
        self.placeholder.is_empty()
    }

    /// The reason why the flag is accepted but ignored, if it is.
    pub(crate) fn ignored_because(&self) -> Option<&'static str> {
        self.help.strip_prefix("No effect, accepted for compatibility: ")
    }
}

impl Flags {
    /// Whether the flag was on the command line, as opposed to having its default.
    pub(crate) fn is_given(&self, name: &str) -> bool {
        debug_assert!(Flag::all().any(|flag| flag.name == name), "there is no flag --{name}");
        self.given.contains_key(name)
    }
}

/// Generates [`Flags`], its defaults and [`SECTIONS`] from the declarations.
macro_rules! flags {
    ($($title:literal {$(
        $(#[doc = $help:literal])+
        $name:literal => $field:ident: $type:ty, $syntax:ident $(= $default:expr)?;
    )*})*) => {
        /// The values of all flags. Each is valid by itself, but they may contradict each other.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Flags {
            /// The flags that were on the command line, each with its last value as written.
            pub(crate) given: BTreeMap<&'static str, String>,
            $($(pub $field: $type,)*)*
        }

        impl Default for Flags {
            fn default() -> Self {
                Self { given: BTreeMap::new(), $($($field: flags!(@value $syntax $($default)?),)*)* }
            }
        }

        /// The sections of the help, each with its title and its flags.
        pub(crate) const SECTIONS: &[(&str, &[Flag])] = &[$(($title, &[$(Flag {
            name: $name,
            // Each line of a doc comment begins with a space, which joins it to the previous one.
            help: concat!($($help),+).trim_ascii_start(),
            placeholder: $syntax.placeholder,
            expected: $syntax.expected,
            default: || flags!(@text $($default)?),
            set: |flags, text| $syntax.set(&mut flags.$field, text),
        }),*])),*];
    };
    (@value $syntax:ident) => { Default::default() };
    (@value $syntax:ident $default:expr) => {
        ($syntax.parse)(&$default).expect("a test checks that every default is valid")
    };
    (@text) => { String::new() };
    (@text $default:expr) => { String::from($default) };
}

flags! {
    "The pool" {
        /// Name of the InferencePool to serve, which also labels the pool's metrics; required only
        /// if endpoints come from Kubernetes
        "pool-name" => pool_name: String, NAME;
        /// Serve every InferencePool in the namespace that has these labels, instead of
        /// --pool-name; * selects all
        "pool-selector" => pool_selector: String, LABELS;
        /// Namespace of the InferencePool; if empty, $NAMESPACE, then "default"
        "pool-namespace" => pool_namespace: String, NAME;
        /// API group of the InferencePool: inference.networking.k8s.io, or the older
        /// inference.networking.x-k8s.io
        "pool-group" => pool_group: KindGroup, POOL_GROUP = "inference.networking.k8s.io";
        /// Serve the pods with these labels, such as app=vllm,tier!=test, without an InferencePool
        "endpoint-selector" => endpoint_selector: String, LABELS;
        /// Serving ports of the pods that --endpoint-selector selects, 1 to 8 of them
        "endpoint-target-ports" => endpoint_target_ports: Vec<String>, LIST;
        /// Kubeconfig file; if empty, the pod's service account is used, then $KUBECONFIG
        "kubeconfig" => kubeconfig: Option<PathBuf>, PATH;
    }
    "Configuration" {
        /// File with the EndpointPickerConfig; without it or --config-text, a built-in
        /// configuration applies, which takes endpoints from Kubernetes
        "config-file" => config_file: Option<PathBuf>, PATH;
        /// Reload --config-file when it changes, if it is valid
        "watch-config-file" => watch_config_file: bool, SWITCH = "false";
        /// The EndpointPickerConfig itself, instead of --config-file
        "config-text" => config_text: String, YAML;
        /// Validate the configuration, its endpoints file and all certificates, print every error,
        /// and exit
        "validate-config" => validate_config: bool, SWITCH = "false";
        /// Feature gates, such as flowControl=true; they override those in the configuration
        "feature-gates" => feature_gates: Vec<String>, LIST;
        /// No effect, accepted for compatibility: no plugin needs it
        "allow-experimental-plugins" => allow_experimental_plugins: bool, SWITCH = "false";
    }
    "Ports, start and stop" {
        /// Port for gateways (Envoy's ext_proc); 0: any free port
        "grpc-port" => grpc_port: u16, PORT = "9002";
        /// Port for probes (gRPC health checks, never with TLS); 0: any free port
        "grpc-health-port" => grpc_health_port: u16, PORT = "9003";
        /// Port on which Prometheus scrapes /metrics; 0: any free port
        "metrics-port" => metrics_port: u16, PORT = "9090";
        /// Address on which --metrics-port and --grpc-health-port listen; if empty, all addresses
        "monitoring-address" => monitoring_address: String, IP;
        /// Also serve gRPC health checks on --grpc-port
        "health-checking" => health_checking: bool, SWITCH = "false";
        /// Largest message accepted from a gateway; a larger one ends its stream with
        /// RESOURCE_EXHAUSTED. 0: 4Mi
        "grpc-max-recv-msg-size" => grpc_max_recv_msg_size: u64, BYTES = "0";
        /// No effect, accepted for compatibility: replies never exceed 64Ki
        "grpc-max-send-msg-size" => grpc_max_send_msg_size: u64, BYTES = "0";
        /// Ask gateways to reconnect after this time, so that connections spread over all replicas;
        /// 0: never
        "connection-age-max" => connection_age_max: Duration, DURATION = "0s";
        /// Serve new requests for at most this long after SIGTERM. Draining ends earlier, but not
        /// before 5s, once gateways stop sending new requests. 0: reject new requests at once
        "drain-timeout" => drain_timeout: Duration, DURATION = "30s";
        /// Time from SIGTERM until the process is killed: the pod's terminationGracePeriodSeconds.
        /// 3s before it ends, the picker detaches from streams that are still open, so that
        /// gateways forward the rest of those responses without it
        "termination-grace-period" => termination_grace_period: Duration, DURATION = "30s";
    }
    "TLS with gateways" {
        /// Use TLS on --grpc-port
        "secure-serving" => secure_serving: bool, SWITCH = "true";
        /// Directory with tls.crt and tls.key; if empty, a self-signed certificate is generated at
        /// each start
        "cert-path" => cert_path: Option<PathBuf>, DIRECTORY;
        /// Reload the certificate when its files change
        "enable-cert-reload" => enable_cert_reload: bool, SWITCH = "true";
        /// Oldest TLS version accepted: VersionTLS12 or VersionTLS13
        "tls-min-version" => tls_min_version: Option<MinTlsVersion>, TLS_VERSION = "VersionTLS12";
        /// Cipher suites accepted with TLS 1.2, by their names in Go; if empty, the default suites.
        /// Those of TLS 1.3 are fixed
        "tls-cipher-suites" => tls_cipher_suites: Vec<String>, LIST;
    }
    "Picks and responses" {
        /// Which responses pass through the picker: full (all, for complete metrics), off (none, so
        /// killing the picker interrupts no response), or a fraction of them, such as 0.05
        "response-observation" => response_observation: ResponseObservation, OBSERVATION = "full";
        /// Send Envoy the score of every endpoint, in the metadata of each pick
        "emit-endpoint-scores" => emit_endpoint_scores: bool, SWITCH = "false";
        /// Ignore the subset of endpoints to which a gateway restricts a request
        "disable-endpoint-subset-filter" => disable_endpoint_subset_filter: bool, SWITCH = "false";
    }
    "Limits" {
        // A million tokens of text take 4 MiB; the rest is for images.
        /// Largest request body; a request with a larger one is rejected with 413
        "body-bytes-max" => body_bytes_max: u64, BYTES = "64Mi";
        /// Memory for request and response bodies, over all streams; beyond it, requests are
        /// rejected with 503, and responses are forwarded without buffering
        "bodies-bytes-max" => bodies_bytes_max: u64, BYTES = "1Gi";
        // 16 requests per second with ten-minute responses keep this many streams open.
        /// Open streams, one per request in flight; beyond it, requests are rejected with 503
        "streams-max" => streams_max: u32, COUNT = "10000";
        // A gateway opens one connection per worker, and an idle one takes about 100 KB.
        /// Open connections from gateways; further ones are closed at once
        "connections-max" => connections_max: u32, COUNT = "1024";
        /// Memory for partly received messages and for replies that gateways have not read, over
        /// all connections; beyond it, streams end with RESOURCE_EXHAUSTED or are reset
        "transit-bytes-max" => transit_bytes_max: u64, BYTES = "1Gi";
        /// Time in which a request must arrive completely; after it, the request is rejected with
        /// 504
        "request-deadline" => request_deadline: Duration, DURATION = "1m";
    }
    "Model servers' metrics" {
        /// Time between two scrapes of a model server; a value below 50ms counts as 50ms
        "refresh-metrics-interval" => refresh_metrics_interval: Duration, DURATION = "500ms";
        /// Age at which a model server's load is stale and counts as unknown; such a server is
        /// picked less often. If not given, at least three times --refresh-metrics-interval
        "metrics-staleness-threshold" => metrics_staleness_threshold: Duration, DURATION = "2s";
        /// (legacy flag) Port of the model servers' metrics; 0: the endpoint's own
        "model-server-metrics-port" => model_server_metrics_port: u16, PORT = "0";
        /// (legacy flag) Path of the model servers' metrics
        "model-server-metrics-path" => model_server_metrics_path: String, URL_PATH = "/metrics";
        /// (legacy flag) Scheme of the model servers' metrics: http or https
        "model-server-metrics-scheme" => model_server_metrics_scheme: Scheme, SCHEME = "http";
        /// (legacy flag) Accept any certificate from a model server
        "model-server-metrics-https-insecure-skip-verify" => skip_verify: bool, SWITCH = "true";
        /// (legacy flag) vLLM's metric for waiting requests; empty: not scraped
        "total-queued-requests-metric" => waiting_metric: String, METRIC = "vllm:num_requests_waiting";
        /// (legacy flag) vLLM's metric for running requests; empty: not scraped
        "total-running-requests-metric" => running_metric: String, METRIC = "vllm:num_requests_running";
        /// (legacy flag) vLLM's metric for KV cache utilization; empty: not scraped
        "kv-cache-usage-percentage-metric" => kv_metric: String, METRIC = "vllm:kv_cache_usage_perc";
        /// (legacy flag) vLLM's metric for its LoRA adapters; empty: not scraped
        "lora-info-metric" => lora_info_metric: String, METRIC = "vllm:lora_requests_info";
        /// (legacy flag) vLLM's metric for the size of its KV cache; empty: not scraped
        "cache-info-metric" => cache_info_metric: String, METRIC = "vllm:cache_config_info";
    }
    "Logging" {
        /// Log verbosity: 2 is info, 4 adds debug lines, 5 logs everything
        "v" => verbosity: i64, INTEGER = "2";
        /// Log format: json or console; if not given, --zap-devel decides
        "zap-encoder" => zap_encoder: Option<Encoder>, LOG_ENCODER;
        /// Log level, instead of --v: debug, info, error, panic, or a number as for --v
        "zap-log-level" => zap_log_level: Option<Level>, LOG_LEVEL;
        /// Log format without --zap-encoder: true for console, false for json
        "zap-devel" => zap_devel: bool, SWITCH = "true";
        /// Format of log timestamps: epoch, millis, nanos, iso8601, rfc3339 or rfc3339nano
        "zap-time-encoding" => zap_time_encoding: TimeEncoding, TIME_ENCODING = "rfc3339";
        /// No effect, accepted for compatibility: there are no stack traces
        "zap-stacktrace-level" => zap_stacktrace_level: (), STACKTRACE_LEVEL;
    }
    "Admin port, metrics and traces" {
        /// Address of the admin port, for eppctl and the dashboard; empty: no admin port. A
        /// non-loopback address requires --cluster-cert, --cluster-key and --cluster-ca
        "admin-listen" => admin_listen: String, ADDRESS = "127.0.0.1:9011";
        /// No effect, accepted for compatibility: the pool's metrics are computed at each scrape
        "refresh-prometheus-metrics-interval" => pool_metrics_interval: Duration, DURATION = "5s";
        /// No effect, accepted for compatibility: ext_proc streams are always counted
        "enable-grpc-stream-metrics" => enable_grpc_stream_metrics: bool, SWITCH = "false";
        /// Most fairness ids that get a label value of their own in metrics; further ones are
        /// counted as "other", and with 0 all are
        "fairness-id-metric-label-limit" => fairness_id_metric_label_limit: u32, COUNT = "1000";
        /// Serve metrics only to clients whose Kubernetes token allows get on /metrics. If not
        /// given, this applies only if the picker's service account may review tokens
        "metrics-endpoint-auth" => metrics_endpoint_auth: bool, SWITCH = "true";
        /// Directory with tls.crt and tls.key for TLS on --metrics-port; changed files are reloaded
        "metrics-cert-dir" => metrics_cert_dir: Option<PathBuf>, DIRECTORY;
        /// Serve metrics only to clients with a certificate issued by a CA in this file (PEM);
        /// requires --metrics-cert-dir
        "metrics-client-ca-file" => metrics_client_ca_file: Option<PathBuf>, PATH;
        /// No effect, accepted for compatibility: there is no Go process to profile
        "enable-pprof" => enable_pprof: bool, SWITCH = "true";
        /// Export spans of sampled requests and of the process to the OpenTelemetry collector at
        /// OTEL_EXPORTER_OTLP_ENDPOINT
        "tracing" => tracing: bool, SWITCH = "true";
        /// Keys of a request's baggage header to copy into its span's attributes, such as team
        "trace-baggage-keys" => trace_baggage_keys: Vec<String>, LIST;
    }
    "Cluster of replicas" {
        /// No effect, accepted for compatibility: every replica serves, so none is elected
        "ha-enable-leader-election" => ha_enable_leader_election: bool, SWITCH = "false";
        /// No effect, accepted for compatibility: there is no leader election, and no lease
        "ha-lease-name" => ha_lease_name: String, NAME;
        /// No effect, accepted for compatibility: there is no leader election, and no lease
        "ha-lease-duration" => ha_lease_duration: Duration, DURATION = "15s";
        /// No effect, accepted for compatibility: there is no leader election, and no lease
        "ha-renew-deadline" => ha_renew_deadline: Duration, DURATION = "10s";
        /// No effect, accepted for compatibility: there is no leader election, and no lease
        "ha-retry-period" => ha_retry_period: Duration, DURATION = "2s";
        /// No effect, accepted for compatibility: a plugin's state for a request is dropped with
        /// the request
        "plugin-state-staleness-threshold" => plugin_state_age_max: Duration, DURATION = "5m";
        /// Name of this replica, unique in the cluster; if empty, $POD_NAME, then the host name
        "replica-name" => replica_name: String, NAME;
        /// Addresses of the replicas: host:port,host:port,... (this one left out, or written as in
        /// --cluster-advertise), or dns:NAME:PORT, which is resolved periodically, or
        /// kubernetes:PORT, for the other pods of this one's Deployment or StatefulSet; empty: a
        /// cluster of one
        "cluster-peers" => cluster_peers: String, PEERS;
        /// Number of replicas that the cluster should have, required with dns:NAME:PORT and
        /// kubernetes:PORT; 0: as many as --cluster-peers lists
        "cluster-size" => cluster_size: u32, COUNT = "0";
        /// Address on which this replica accepts connections from its peers: ip:port; [::] stands
        /// for all IPv6 and IPv4 addresses
        "cluster-listen" => cluster_listen: String, ADDRESS = "[::]:9010";
        /// Address at which peers reach this replica; if empty, $POD_IP, then the host name, with
        /// the port of --cluster-listen
        "cluster-advertise" => cluster_advertise: String, ADDRESS;
        /// This replica's certificate for mTLS between replicas, which must contain its name (PEM)
        "cluster-cert" => cluster_cert: Option<PathBuf>, PATH;
        /// Private key of --cluster-cert (PEM)
        "cluster-key" => cluster_key: Option<PathBuf>, PATH;
        /// Certificate of the CA that issued the replicas' certificates; the CA must be dedicated
        /// to this cluster (PEM)
        "cluster-ca" => cluster_ca: Option<PathBuf>, PATH;
        /// Connect replicas without TLS: every client that reaches --cluster-listen is trusted
        "cluster-insecure" => cluster_insecure: bool, SWITCH = "false";
        /// File with the key for hashing prompts, 32 hexadecimal digits, the same on all replicas;
        /// if empty, the cluster generates one at bootstrap
        "cluster-secret-file" => cluster_secret_file: Option<PathBuf>, PATH;
        /// Memory for the prefix index, over all endpoints; beyond it, the least recently used
        /// prefixes are evicted. If most prompts have fewer than 128 tokens, the index takes up to
        /// three times as much. In addition the process takes 30 MB, 50 to 75 KB per endpoint, the
        /// size of the index again while a snapshot is written, and request bodies (see
        /// --bodies-bytes-max)
        "index-memory-max" => index_memory_max: u64, BYTES = "1Gi";
        /// Directory for the Raft log and snapshots of the index; if it is unusable, they go to a
        /// temporary directory, which does not outlive the process
        "data-dir" => data_dir: Option<PathBuf>, DIRECTORY = "/var/lib/convoy";
        /// Time for which changes to the prefix index are batched before they are appended to the
        /// Raft log, at most 1s; a replica without peers uses 1s unless this flag is given
        "batch-delay" => batch_delay: Duration, DURATION
            = format_duration(ClusterTimeouts::default().batch);
        /// Time that a starting replica waits for the cluster's state before it serves without it
        "ready-after" => ready_after: Duration, DURATION
            = format_duration(ClusterTimeouts::default().ready);
        /// Time that a majority of replicas waits for a Raft leader before it starts quorum
        /// recovery, at least 10s
        "reform-after" => reform_after: Duration, DURATION
            = format_duration(ClusterTimeouts::default().quorum_recovery);
        /// Time after which an unresponsive replica is removed from the Raft group, at least 30s
        "remove-after" => remove_after: Duration, DURATION
            = format_duration(ClusterTimeouts::default().remove);
    }
}
