//! All flags, in the order of the help.

use super::{
    Flag, FlagSection,
    FlagTarget::{self, Bytes, Count, Integer, List, Port, Switch, Text, Time, Words},
    METRICS_SCHEME, POOL_GROUP, RESPONSE_OBSERVATION, TLS_MIN_VERSION, ZAP_ENCODER, ZAP_LOG_LEVEL,
    ZAP_STACKTRACE_LEVEL, ZAP_TIME_ENCODING,
};

/// The sections of the help, in order.
pub(in crate::command_line) const SECTIONS: &[FlagSection] = &[
    FlagSection { title: "The pool", flags: POOL },
    FlagSection { title: "Configuration", flags: CONFIGURATION },
    FlagSection { title: "Ports, start and stop", flags: SERVING },
    FlagSection { title: "TLS with gateways", flags: TLS },
    FlagSection { title: "Picks and responses", flags: ANSWERS },
    FlagSection { title: "Limits", flags: LIMITS },
    FlagSection { title: "Model servers' metrics", flags: SCRAPING },
    FlagSection { title: "Logging", flags: LOGGING },
    FlagSection { title: "Admin port, metrics and traces", flags: OBSERVABILITY },
    FlagSection { title: "Cluster of replicas", flags: REPLICAS },
];

/// All flags that this version accepts.
pub(in crate::command_line) fn flags() -> impl Iterator<Item = &'static Flag> {
    SECTIONS.iter().flat_map(|section| section.flags)
}

const fn flag(name: &'static str, slot: FlagTarget, meaning: &'static str) -> Flag {
    Flag { name, slot, meaning }
}

const POOL: &[Flag] = &[
    flag(
        "pool-name",
        Text("NAME", |w| &mut w.pool_name),
        "Name of the InferencePool to serve, which the pool's metrics carry; required only where \
         endpoints come from Kubernetes",
    ),
    flag(
        "pool-selector",
        Text("LABELS", |w| &mut w.pool_selector),
        "Serve every InferencePool of the namespace with these labels, instead of --pool-name; * selects all",
    ),
    flag(
        "pool-namespace",
        Text("NAME", |w| &mut w.pool_namespace),
        "Namespace of the InferencePool; if empty, $NAMESPACE, then \"default\"",
    ),
    flag(
        "pool-group",
        Words(&POOL_GROUP),
        "API group of the InferencePool: inference.networking.k8s.io, or the older \
         inference.networking.x-k8s.io",
    ),
    flag(
        "endpoint-selector",
        Text("LABELS", |w| &mut w.endpoint_selector),
        "Serves the pods with these labels, such as app=vllm,tier!=test, without an InferencePool",
    ),
    flag(
        "endpoint-target-ports",
        List(|w| &mut w.endpoint_target_ports),
        "The ports of those pods that serve, 1 to 8",
    ),
    flag(
        "kubeconfig",
        Text("PATH", |w| &mut w.kubeconfig),
        "File that says how to reach the API server; if empty, the pod's service account is used, then \
         $KUBECONFIG",
    ),
];

const CONFIGURATION: &[Flag] = &[
    flag(
        "config-file",
        Text("PATH", |w| &mut w.config_file),
        "File with the EndpointPickerConfig; without it and --config-text, a built-in \
         configuration applies, which takes endpoints from Kubernetes",
    ),
    flag(
        "watch-config-file",
        Switch(|w| &mut w.watch_config_file),
        "Use a changed --config-file without a restart, if it is valid",
    ),
    flag(
        "config-text",
        Text("YAML", |w| &mut w.config_text),
        "The EndpointPickerConfig itself, instead of --config-file",
    ),
    flag(
        "validate-config",
        Switch(|w| &mut w.validate_config),
        "Check the configuration, the endpoints file that it names and all certificates, say everything that is wrong, and exit",
    ),
    flag(
        "feature-gates",
        List(|w| &mut w.feature_gates),
        "Feature gates, such as flowControl=true; they override the configuration's",
    ),
    flag(
        "allow-experimental-plugins",
        Switch(|w| &mut w.allow_experimental_plugins),
        "No effect, accepted for compatibility: no plugin needs it",
    ),
];

const SERVING: &[Flag] = &[
    flag(
        "grpc-port",
        Port(|w| &mut w.grpc_port),
        "Port for gateways (Envoy's ext_proc); 0: any free port",
    ),
    flag(
        "grpc-health-port",
        Port(|w| &mut w.grpc_health_port),
        "Port for probes (gRPC health checks, never with TLS); 0: any free port",
    ),
    flag(
        "metrics-port",
        Port(|w| &mut w.metrics_port),
        "Port for Prometheus, which reads /metrics; 0: any free port",
    ),
    flag(
        "monitoring-address",
        Text("IP", |w| &mut w.monitoring_address),
        "The only address on which --metrics-port and --grpc-health-port listen; without it, all",
    ),
    flag(
        "health-checking",
        Switch(|w| &mut w.health_checking),
        "Answer gRPC health checks on --grpc-port, too",
    ),
    flag(
        "grpc-max-recv-msg-size",
        Bytes(|w| &mut w.grpc_max_recv_msg_size),
        "Largest message accepted from a gateway; a larger one ends its stream with \
         RESOURCE_EXHAUSTED. 0: 4Mi",
    ),
    flag(
        "grpc-max-send-msg-size",
        Bytes(|w| &mut w.grpc_max_send_msg_size),
        "No effect, accepted for compatibility: answers never exceed 64Ki",
    ),
    flag(
        "connection-age-max",
        Time(|w| &mut w.connection_age_max),
        "Ask gateways to open a new connection after this time, so that connections spread over \
         all replicas; 0: never",
    ),
    flag(
        "drain-timeout",
        Time(|w| &mut w.drain_timeout),
        "Serve new requests for at most this long after SIGTERM. Serving ends earlier, but not \
         before 5s, once gateways stop sending new requests. 0: refuse new requests at once",
    ),
    flag(
        "termination-grace-period",
        Time(|w| &mut w.termination_grace_period),
        "Time from SIGTERM until the process is killed: the pod's terminationGracePeriodSeconds. \
         3s before its end, the picker leaves streams that are still open, so that gateways pass \
         on the rest of those responses without it",
    ),
];

const TLS: &[Flag] = &[
    flag("secure-serving", Switch(|w| &mut w.secure_serving), "Use TLS on --grpc-port"),
    flag(
        "cert-path",
        Text("DIRECTORY", |w| &mut w.cert_path),
        "Directory with tls.crt and tls.key; if empty, a self-signed certificate is made at each \
         start",
    ),
    flag(
        "enable-cert-reload",
        Switch(|w| &mut w.enable_cert_reload),
        "Use a changed certificate without a restart",
    ),
    flag(
        "tls-min-version",
        Words(&TLS_MIN_VERSION),
        "Oldest TLS version accepted: VersionTLS12 or VersionTLS13",
    ),
    flag(
        "tls-cipher-suites",
        List(|w| &mut w.tls_cipher_suites),
        "Cipher suites accepted with TLS 1.2, by their names in Go; if empty, the usual ones. \
         Those of TLS 1.3 are fixed",
    ),
];

const ANSWERS: &[Flag] = &[
    flag(
        "response-observation",
        Words(&RESPONSE_OBSERVATION),
        "Which responses pass through the picker: full (all, for complete metrics), off (none: a \
         picker that is killed interrupts no response), or a share of them, such as 0.05",
    ),
    flag(
        "emit-endpoint-scores",
        Switch(|w| &mut w.emit_endpoint_scores),
        "Send Envoy the score of every endpoint, in the metadata of each pick",
    ),
    flag(
        "disable-endpoint-subset-filter",
        Switch(|w| &mut w.disable_endpoint_subset_filter),
        "Ignore the subset of endpoints to which a gateway restricts a request",
    ),
];

const LIMITS: &[Flag] = &[
    flag(
        "body-bytes-max",
        Bytes(|w| &mut w.body_bytes_max),
        "Largest request body; a request with a larger one is refused with 413",
    ),
    flag(
        "bodies-bytes-max",
        Bytes(|w| &mut w.bodies_bytes_max),
        "Memory for the bodies of requests and responses, all streams together; beyond it, \
         requests are refused with 503, and responses are passed on without buffering",
    ),
    flag(
        "streams-max",
        Count(|w| &mut w.streams_max),
        "Open streams, one for each request in progress; beyond it, requests are refused with \
         503",
    ),
    flag(
        "connections-max",
        Count(|w| &mut w.connections_max),
        "Open connections from gateways; further ones are closed at once",
    ),
    flag(
        "transit-bytes-max",
        Bytes(|w| &mut w.transit_bytes_max),
        "Memory for messages that have arrived in part and answers that gateways have not read, \
         all connections together; beyond it, streams end with RESOURCE_EXHAUSTED or are reset",
    ),
    flag(
        "request-deadline",
        Time(|w| &mut w.request_deadline),
        "Time in which a request must arrive whole; after it, the request is refused with 504",
    ),
];

const SCRAPING: &[Flag] = &[
    flag(
        "refresh-metrics-interval",
        Time(|w| &mut w.refresh_metrics_interval),
        "Time between two reads of a model server's metrics; a value below 50ms counts as 50ms",
    ),
    flag(
        "metrics-staleness-threshold",
        Time(|w| &mut w.metrics_staleness_threshold),
        "Age from which a model server's load counts as unknown; such a server is picked last. If not \
         given, at least three times --refresh-metrics-interval",
    ),
    flag(
        "model-server-metrics-port",
        Port(|w| &mut w.model_server_metrics_port),
        "(older releases) Port of the model servers' metrics; 0: the endpoint's own",
    ),
    flag(
        "model-server-metrics-path",
        Text("PATH", |w| &mut w.model_server_metrics_path),
        "(older releases) Path of the model servers' metrics",
    ),
    flag(
        "model-server-metrics-scheme",
        Words(&METRICS_SCHEME),
        "(older releases) Scheme of the model servers' metrics: http or https",
    ),
    flag(
        "model-server-metrics-https-insecure-skip-verify",
        Switch(|w| &mut w.model_server_metrics_https_insecure_skip_verify),
        "(older releases) Accept any certificate of a model server",
    ),
    flag(
        "total-queued-requests-metric",
        Text("METRIC", |w| &mut w.total_queued_requests_metric),
        "(older releases) vLLM's metric for waiting requests; empty: not read",
    ),
    flag(
        "total-running-requests-metric",
        Text("METRIC", |w| &mut w.total_running_requests_metric),
        "(older releases) vLLM's metric for running requests; empty: not read",
    ),
    flag(
        "kv-cache-usage-percentage-metric",
        Text("METRIC", |w| &mut w.kv_cache_usage_percentage_metric),
        "(older releases) vLLM's metric for the used share of its KV cache; empty: not read",
    ),
    flag(
        "lora-info-metric",
        Text("METRIC", |w| &mut w.lora_info_metric),
        "(older releases) vLLM's metric for its LoRA adapters; empty: not read",
    ),
    flag(
        "cache-info-metric",
        Text("METRIC", |w| &mut w.cache_info_metric),
        "(older releases) vLLM's metric for the size of its KV cache; empty: not read",
    ),
];

const LOGGING: &[Flag] = &[
    flag(
        "v",
        Integer(|w| &mut w.v),
        "Log level as a number: 2 is the usual, 4 adds debug lines, 5 logs everything",
    ),
    flag(
        "zap-encoder",
        Words(&ZAP_ENCODER),
        "Format of log lines: json or console; if not given, --zap-devel decides",
    ),
    flag(
        "zap-log-level",
        Words(&ZAP_LOG_LEVEL),
        "Log level, instead of --v: debug, info, error, panic, or a number as for --v",
    ),
    flag(
        "zap-devel",
        Switch(|w| &mut w.zap_devel),
        "Format of log lines without --zap-encoder: true for console, false for json",
    ),
    flag(
        "zap-time-encoding",
        Words(&ZAP_TIME_ENCODING),
        "Format of times in the log: epoch, millis, nanos, iso8601, rfc3339 or rfc3339nano",
    ),
    flag(
        "zap-stacktrace-level",
        Words(&ZAP_STACKTRACE_LEVEL),
        "No effect, accepted for compatibility: there are no stack traces",
    ),
];

const OBSERVABILITY: &[Flag] = &[
    flag(
        "admin-listen",
        Text("ADDRESS", |w| &mut w.admin_listen),
        "Address of the admin port, for eppctl and the dashboard; empty: no admin port. An \
         address that other machines reach requires --cluster-cert, --cluster-key and \
         --cluster-ca",
    ),
    flag(
        "refresh-prometheus-metrics-interval",
        Time(|w| &mut w.refresh_prometheus_metrics_interval),
        "No effect, accepted for compatibility: the pool's metrics are computed whenever they \
         are read",
    ),
    flag(
        "enable-grpc-stream-metrics",
        Switch(|w| &mut w.enable_grpc_stream_metrics),
        "No effect, accepted for compatibility: ext_proc streams are always counted",
    ),
    flag(
        "fairness-id-metric-label-limit",
        Count(|w| &mut w.fairness_id_metric_label_limit),
        "Fairness ids that metrics name; further ones are counted together as \"other\", and with 0 \
         all are",
    ),
    flag(
        "metrics-endpoint-auth",
        Switch(|w| &mut w.metrics_endpoint_auth),
        "Serves metrics only to clients whose Kubernetes token allows get on /metrics. If not \
         given, this applies where the picker's service account may review tokens",
    ),
    flag(
        "metrics-cert-dir",
        Text("DIRECTORY", |w| &mut w.metrics_cert_dir),
        "Directory with tls.crt and tls.key, with which --metrics-port uses TLS; changed files are used \
         without a restart",
    ),
    flag(
        "metrics-client-ca-file",
        Text("PATH", |w| &mut w.metrics_client_ca_file),
        "Serves metrics only to clients with a certificate of an authority in this file (PEM); needs \
         --metrics-cert-dir",
    ),
    flag(
        "enable-pprof",
        Switch(|w| &mut w.enable_pprof),
        "No effect, accepted for compatibility: there is no Go process to profile",
    ),
    flag(
        "tracing",
        Switch(|w| &mut w.tracing),
        "Send spans of sampled requests and of the process to the OpenTelemetry collector that \
         OTEL_EXPORTER_OTLP_ENDPOINT names",
    ),
    flag(
        "trace-baggage-keys",
        List(|w| &mut w.trace_baggage_keys),
        "Members of a request's header baggage that its span has as attributes, such as team",
    ),
];

const REPLICAS: &[Flag] = &[
    flag(
        "ha-enable-leader-election",
        Switch(|w| &mut w.ha_enable_leader_election),
        "No effect, accepted for compatibility: every replica serves, so none is elected",
    ),
    flag("ha-lease-name", Text("NAME", |w| &mut w.lease.name), NO_LEASE),
    flag("ha-lease-duration", Time(|w| &mut w.lease.duration), NO_LEASE),
    flag("ha-renew-deadline", Time(|w| &mut w.lease.renew_deadline), NO_LEASE),
    flag("ha-retry-period", Time(|w| &mut w.lease.retry_period), NO_LEASE),
    flag(
        "plugin-state-staleness-threshold",
        Time(|w| &mut w.plugin_state_staleness_threshold),
        "No effect, accepted for compatibility: what a plugin keeps for a request ends with the request",
    ),
    flag(
        "replica-name",
        Text("NAME", |w| &mut w.cluster.replica_name),
        "Name of this replica, unique in the cluster; if empty, $POD_NAME, then the host name",
    ),
    flag(
        "cluster-peers",
        Text("PEERS", |w| &mut w.cluster.peers),
        "Addresses of the replicas: host:port,host:port,... (this one left out, or as --cluster-advertise has it), or \
         dns:NAME:PORT, which is resolved again and again, or kubernetes:PORT, for the other pods \
         of this one's Deployment or StatefulSet; empty: a cluster of one",
    ),
    flag(
        "cluster-size",
        Count(|w| &mut w.cluster.size),
        "Number of replicas that the cluster should have, required with dns:NAME:PORT and \
         kubernetes:PORT; 0: as many as --cluster-peers lists",
    ),
    flag(
        "cluster-listen",
        Text("ADDRESS", |w| &mut w.cluster.listen),
        "Address on which this replica accepts connections from the others: ip:port; [::] stands for all IPv6 and \
         IPv4 addresses",
    ),
    flag(
        "cluster-advertise",
        Text("ADDRESS", |w| &mut w.cluster.advertise),
        "Address at which the others reach this replica; if empty, $POD_IP, then the host name, \
         with the port of --cluster-listen",
    ),
    flag(
        "cluster-cert",
        Text("PATH", |w| &mut w.cluster.cert),
        "This replica's certificate for connections between replicas, which must contain its \
         name (PEM)",
    ),
    flag(
        "cluster-key",
        Text("PATH", |w| &mut w.cluster.key),
        "Private key of --cluster-cert (PEM)",
    ),
    flag(
        "cluster-ca",
        Text("PATH", |w| &mut w.cluster.ca),
        "Certificate of the authority that issued the replicas' certificates, which must serve this \
         cluster alone (PEM)",
    ),
    flag(
        "cluster-insecure",
        Switch(|w| &mut w.cluster.insecure),
        "Connect replicas without TLS: every client that reaches --cluster-listen is trusted",
    ),
    flag(
        "cluster-secret-file",
        Text("PATH", |w| &mut w.cluster.secret_file),
        "File with the key that prompts are hashed with, 32 hexadecimal digits, the same for all \
         replicas; if empty, the cluster makes one when it forms",
    ),
    flag(
        "index-memory-max",
        Bytes(|w| &mut w.cluster.index_memory_max),
        "Memory for the prefix index, all endpoints together; beyond it, what was used least \
         recently is forgotten. If most prompts have fewer than 128 tokens, it takes up to three \
         times as much. The process takes 30 MB more, 50 to 75 KB for each endpoint, as much again as \
         the index while a snapshot is written, and the bodies of requests, see --bodies-bytes-max",
    ),
    flag(
        "data-dir",
        Text("DIRECTORY", |w| &mut w.cluster.data_dir),
        "Directory for the replicated log and snapshots of the index; if it cannot be used, a \
         temporary directory is, which does not outlive the process",
    ),
    flag(
        "batch-delay",
        Time(|w| &mut w.cluster.batch_delay),
        "Time during which changes to the prefix index are collected before they are written to \
         the log together, at most 1s; a replica without peers uses 1s unless this flag is given",
    ),
    flag(
        "ready-after",
        Time(|w| &mut w.cluster.ready_after),
        "Time that a starting replica waits for the cluster's state; after it, the replica \
         serves without it",
    ),
    flag(
        "reform-after",
        Time(|w| &mut w.cluster.reform_after),
        "Time that a majority of replicas waits for a leader before it forms the cluster again, \
         at least 10s",
    ),
    flag(
        "remove-after",
        Time(|w| &mut w.cluster.remove_after),
        "Time after which a silent replica is removed from the cluster, at least 30s",
    ),
];

const NO_LEASE: &str =
    "No effect, accepted for compatibility: there is no leader election, and no lease";
