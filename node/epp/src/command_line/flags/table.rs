//! All flags, in the order of the help.

use super::{
    Flag,
    FlagTarget::{self, Bytes, Count, Integer, List, Port, Switch, Text, Time, Words},
    Group::{
        self, Answers, Bounds, Configuration, Logging, Observability, Pool, Replicas, Scraping,
        Serving, Tls,
    },
    METRICS_SCHEME, POOL_GROUP, RESPONSE_OBSERVATION, TLS_MIN_VERSION, ZAP_ENCODER, ZAP_LOG_LEVEL,
    ZAP_STACKTRACE_LEVEL, ZAP_TIME_ENCODING,
};

/// All flags that this version accepts.
pub(in crate::command_line) fn flags() -> impl Iterator<Item = &'static Flag> {
    PICKER.iter().chain(observability::OBSERVABILITY).chain(lease::LEASE).chain(cluster::CLUSTER)
}

const fn flag(group: Group, name: &'static str, slot: FlagTarget, meaning: &'static str) -> Flag {
    Flag { name, group, slot, meaning }
}

/// The flags of llm-d-router, and Convoy's own for a single replica.
const PICKER: &[Flag] = &[
    flag(
        Pool,
        "pool-name",
        Text("NAME", |w| &mut w.pool_name),
        "Name of the InferencePool to serve, which the pool's metrics carry; required only where \
         endpoints come from Kubernetes",
    ),
    flag(
        Pool,
        "pool-namespace",
        Text("NAME", |w| &mut w.pool_namespace),
        "Namespace of the InferencePool; if empty, $NAMESPACE, then \"default\"",
    ),
    flag(
        Pool,
        "pool-group",
        Words(&POOL_GROUP),
        "API group of the InferencePool: inference.networking.k8s.io, or the older \
         inference.networking.x-k8s.io",
    ),
    flag(
        Pool,
        "endpoint-selector",
        Text("LABELS", |w| &mut w.endpoint_selector),
        "Serves the pods with these labels, such as app=vllm,tier!=test, without an InferencePool",
    ),
    flag(
        Pool,
        "endpoint-target-ports",
        List(|w| &mut w.endpoint_target_ports),
        "The ports of those pods that serve, 1 to 8",
    ),
    flag(
        Pool,
        "kubeconfig",
        Text("PATH", |w| &mut w.kubeconfig),
        "File that says how to reach the API server; if empty, the pod's service account is used, then \
         $KUBECONFIG",
    ),
    flag(
        Configuration,
        "config-file",
        Text("PATH", |w| &mut w.config_file),
        "File with the EndpointPickerConfig; without it and --config-text, a built-in \
         configuration applies, which takes endpoints from Kubernetes",
    ),
    flag(
        Configuration,
        "config-text",
        Text("YAML", |w| &mut w.config_text),
        "The EndpointPickerConfig itself, instead of --config-file",
    ),
    flag(
        Configuration,
        "validate-config",
        Switch(|w| &mut w.validate_config),
        "Check the configuration, the endpoints file that it names and all certificates, say everything that is wrong, and exit",
    ),
    flag(
        Configuration,
        "feature-gates",
        List(|w| &mut w.feature_gates),
        "Feature gates, such as flowControl=true; they override the configuration's",
    ),
    flag(
        Configuration,
        "allow-experimental-plugins",
        Switch(|w| &mut w.allow_experimental_plugins),
        "No effect, accepted for compatibility: no plugin needs it",
    ),
    flag(
        Serving,
        "grpc-port",
        Port(|w| &mut w.grpc_port),
        "Port for gateways (Envoy's ext_proc); 0: any free port",
    ),
    flag(
        Serving,
        "grpc-health-port",
        Port(|w| &mut w.grpc_health_port),
        "Port for probes (gRPC health checks, never with TLS); 0: any free port",
    ),
    flag(
        Serving,
        "metrics-port",
        Port(|w| &mut w.metrics_port),
        "Port for Prometheus, which reads /metrics; 0: any free port",
    ),
    flag(
        Serving,
        "monitoring-address",
        Text("IP", |w| &mut w.monitoring_address),
        "The only address on which --metrics-port and --grpc-health-port listen; without it, all",
    ),
    flag(
        Serving,
        "health-checking",
        Switch(|w| &mut w.health_checking),
        "Answer gRPC health checks on --grpc-port, too",
    ),
    flag(
        Serving,
        "grpc-max-recv-msg-size",
        Bytes(|w| &mut w.grpc_max_recv_msg_size),
        "Largest message accepted from a gateway; a larger one ends its stream with \
         RESOURCE_EXHAUSTED. 0: 4Mi",
    ),
    flag(
        Serving,
        "grpc-max-send-msg-size",
        Bytes(|w| &mut w.grpc_max_send_msg_size),
        "No effect, accepted for compatibility: answers never exceed 64Ki",
    ),
    flag(
        Serving,
        "connection-age-max",
        Time(|w| &mut w.connection_age_max),
        "Ask gateways to open a new connection after this time, so that connections spread over \
         all replicas; 0: never",
    ),
    flag(
        Serving,
        "drain-timeout",
        Time(|w| &mut w.drain_timeout),
        "Serve new requests for at most this long after SIGTERM. Serving ends earlier, but not \
         before 5s, once gateways stop sending new requests. 0: refuse new requests at once",
    ),
    flag(
        Serving,
        "termination-grace-period",
        Time(|w| &mut w.termination_grace_period),
        "Time from SIGTERM until the process is killed: the pod's terminationGracePeriodSeconds. \
         3s before its end, the picker leaves streams that are still open, so that gateways pass \
         on the rest of those responses without it",
    ),
    flag(Tls, "secure-serving", Switch(|w| &mut w.secure_serving), "Use TLS on --grpc-port"),
    flag(
        Tls,
        "cert-path",
        Text("DIRECTORY", |w| &mut w.cert_path),
        "Directory with tls.crt and tls.key; if empty, a self-signed certificate is made at each \
         start",
    ),
    flag(
        Tls,
        "enable-cert-reload",
        Switch(|w| &mut w.enable_cert_reload),
        "Use a changed certificate without a restart",
    ),
    flag(
        Tls,
        "tls-min-version",
        Words(&TLS_MIN_VERSION),
        "Oldest TLS version accepted: VersionTLS12 or VersionTLS13",
    ),
    flag(
        Tls,
        "tls-cipher-suites",
        List(|w| &mut w.tls_cipher_suites),
        "Cipher suites accepted with TLS 1.2, by their names in Go; if empty, the usual ones. \
         Those of TLS 1.3 are fixed",
    ),
    flag(
        Answers,
        "response-observation",
        Words(&RESPONSE_OBSERVATION),
        "Which responses pass through the picker: full (all, for complete metrics), off (none: a \
         picker that is killed interrupts no response), or a share of them, such as 0.05",
    ),
    flag(
        Answers,
        "emit-endpoint-scores",
        Switch(|w| &mut w.emit_endpoint_scores),
        "Send Envoy the score of every endpoint, in the metadata of each pick",
    ),
    flag(
        Answers,
        "disable-endpoint-subset-filter",
        Switch(|w| &mut w.disable_endpoint_subset_filter),
        "Ignore the subset of endpoints to which a gateway restricts a request",
    ),
    flag(
        Bounds,
        "body-bytes-max",
        Bytes(|w| &mut w.body_bytes_max),
        "Largest request body; a request with a larger one is refused with 413",
    ),
    flag(
        Bounds,
        "bodies-bytes-max",
        Bytes(|w| &mut w.bodies_bytes_max),
        "Memory for the bodies of requests and responses, all streams together; beyond it, \
         requests are refused with 503, and responses are passed on without buffering",
    ),
    flag(
        Bounds,
        "streams-max",
        Count(|w| &mut w.streams_max),
        "Open streams, one for each request in progress; beyond it, requests are refused with \
         503",
    ),
    flag(
        Bounds,
        "connections-max",
        Count(|w| &mut w.connections_max),
        "Open connections from gateways; further ones are closed at once",
    ),
    flag(
        Bounds,
        "transit-bytes-max",
        Bytes(|w| &mut w.transit_bytes_max),
        "Memory for messages that have arrived in part and answers that gateways have not read, \
         all connections together; beyond it, streams end with RESOURCE_EXHAUSTED or are reset",
    ),
    flag(
        Bounds,
        "request-deadline",
        Time(|w| &mut w.request_deadline),
        "Time in which a request must arrive whole; after it, the request is refused with 504",
    ),
    flag(
        Scraping,
        "refresh-metrics-interval",
        Time(|w| &mut w.refresh_metrics_interval),
        "Time between two reads of a model server's metrics; a value below 50ms counts as 50ms",
    ),
    flag(
        Scraping,
        "metrics-staleness-threshold",
        Time(|w| &mut w.metrics_staleness_threshold),
        "Age from which a model server's load counts as unknown; such a server is picked last. If not \
         given, at least three times --refresh-metrics-interval",
    ),
    flag(
        Scraping,
        "model-server-metrics-port",
        Port(|w| &mut w.model_server_metrics_port),
        "(older releases) Port of the model servers' metrics; 0: the endpoint's own",
    ),
    flag(
        Scraping,
        "model-server-metrics-path",
        Text("PATH", |w| &mut w.model_server_metrics_path),
        "(older releases) Path of the model servers' metrics",
    ),
    flag(
        Scraping,
        "model-server-metrics-scheme",
        Words(&METRICS_SCHEME),
        "(older releases) Scheme of the model servers' metrics: http or https",
    ),
    flag(
        Scraping,
        "model-server-metrics-https-insecure-skip-verify",
        Switch(|w| &mut w.model_server_metrics_https_insecure_skip_verify),
        "(older releases) Accept any certificate of a model server",
    ),
    flag(
        Scraping,
        "total-queued-requests-metric",
        Text("METRIC", |w| &mut w.total_queued_requests_metric),
        "(older releases) vLLM's metric for waiting requests; empty: not read",
    ),
    flag(
        Scraping,
        "total-running-requests-metric",
        Text("METRIC", |w| &mut w.total_running_requests_metric),
        "(older releases) vLLM's metric for running requests; empty: not read",
    ),
    flag(
        Scraping,
        "kv-cache-usage-percentage-metric",
        Text("METRIC", |w| &mut w.kv_cache_usage_percentage_metric),
        "(older releases) vLLM's metric for the used share of its KV cache; empty: not read",
    ),
    flag(
        Scraping,
        "lora-info-metric",
        Text("METRIC", |w| &mut w.lora_info_metric),
        "(older releases) vLLM's metric for its LoRA adapters; empty: not read",
    ),
    flag(
        Scraping,
        "cache-info-metric",
        Text("METRIC", |w| &mut w.cache_info_metric),
        "(older releases) vLLM's metric for the size of its KV cache; empty: not read",
    ),
    flag(
        Logging,
        "v",
        Integer(|w| &mut w.v),
        "Log level as a number: 2 is the usual, 4 adds debug lines, 5 logs everything",
    ),
    flag(
        Logging,
        "zap-encoder",
        Words(&ZAP_ENCODER),
        "Format of log lines: json or console; if not given, --zap-devel decides",
    ),
    flag(
        Logging,
        "zap-log-level",
        Words(&ZAP_LOG_LEVEL),
        "Log level, instead of --v: debug, info, error, panic, or a number as for --v",
    ),
    flag(
        Logging,
        "zap-devel",
        Switch(|w| &mut w.zap_devel),
        "Format of log lines without --zap-encoder: true for console, false for json",
    ),
    flag(
        Logging,
        "zap-time-encoding",
        Words(&ZAP_TIME_ENCODING),
        "Format of times in the log: epoch, millis, nanos, iso8601, rfc3339 or rfc3339nano",
    ),
    flag(
        Logging,
        "zap-stacktrace-level",
        Words(&ZAP_STACKTRACE_LEVEL),
        "No effect, accepted for compatibility: there are no stack traces",
    ),
    flag(
        Replicas,
        "ha-enable-leader-election",
        Switch(|w| &mut w.ha_enable_leader_election),
        "No effect, accepted for compatibility: every replica serves, so none is elected",
    ),
];

const OBSERVABILITY: &[Flag] = &[
    flag(
        Observability,
        "admin-listen",
        Text("ADDRESS", |w| &mut w.admin_listen),
        "Address of the admin port, for eppctl and the dashboard; empty: no admin port. An \
         address that other machines reach requires --cluster-cert, --cluster-key and \
         --cluster-ca",
    ),
    flag(
        Observability,
        "refresh-prometheus-metrics-interval",
        Time(|w| &mut w.refresh_prometheus_metrics_interval),
        "No effect, accepted for compatibility: the pool's metrics are computed whenever they \
         are read",
    ),
    flag(
        Observability,
        "enable-grpc-stream-metrics",
        Switch(|w| &mut w.enable_grpc_stream_metrics),
        "No effect, accepted for compatibility: ext_proc streams are always counted",
    ),
    flag(
        Observability,
        "fairness-id-metric-label-limit",
        Count(|w| &mut w.fairness_id_metric_label_limit),
        "Fairness ids that metrics name; further ones are counted together as \"other\", and with 0 \
         all are",
    ),
    flag(
        Observability,
        "metrics-endpoint-auth",
        Switch(|w| &mut w.metrics_endpoint_auth),
        "Serves metrics only to clients whose Kubernetes token allows get on /metrics. If not \
         given, this applies where the picker's service account may review tokens",
    ),
    flag(
        Observability,
        "metrics-cert-dir",
        Text("DIRECTORY", |w| &mut w.metrics_cert_dir),
        "Directory with tls.crt and tls.key, with which --metrics-port uses TLS; changed files are used \
         without a restart",
    ),
    flag(
        Observability,
        "metrics-client-ca-file",
        Text("PATH", |w| &mut w.metrics_client_ca_file),
        "Serves metrics only to clients with a certificate of an authority in this file (PEM); needs \
         --metrics-cert-dir",
    ),
    flag(
        Observability,
        "enable-pprof",
        Switch(|w| &mut w.enable_pprof),
        "No effect, accepted for compatibility: there is no Go process to profile",
    ),
    flag(
        Observability,
        "tracing",
        Switch(|w| &mut w.tracing),
        "Send spans of sampled requests and of the process to the OpenTelemetry collector that \
         OTEL_EXPORTER_OTLP_ENDPOINT names",
    ),
    flag(
        Observability,
        "trace-baggage-keys",
        List(|w| &mut w.trace_baggage_keys),
        "Members of a request's header baggage that its span has as attributes, such as team",
    ),
];

const LEASE: &[Flag] = &[
    flag(Replicas, "ha-lease-name", Text("NAME", |w| &mut w.lease.name), NO_LEASE),
    flag(Replicas, "ha-lease-duration", Time(|w| &mut w.lease.duration), NO_LEASE),
    flag(Replicas, "ha-renew-deadline", Time(|w| &mut w.lease.renew_deadline), NO_LEASE),
    flag(Replicas, "ha-retry-period", Time(|w| &mut w.lease.retry_period), NO_LEASE),
    flag(
        Replicas,
        "plugin-state-staleness-threshold",
        Time(|w| &mut w.plugin_state_staleness_threshold),
        "No effect, accepted for compatibility: what a plugin keeps for a request ends with the request",
    ),
];

const NO_LEASE: &str =
    "No effect, accepted for compatibility: there is no leader election, and no lease";

const CLUSTER: &[Flag] = &[
    flag(
        Replicas,
        "replica-name",
        Text("NAME", |w| &mut w.cluster.replica_name),
        "Name of this replica, unique in the cluster; if empty, $POD_NAME, then the host name",
    ),
    flag(
        Replicas,
        "cluster-peers",
        Text("PEERS", |w| &mut w.cluster.peers),
        "Addresses of the replicas: host:port,host:port,... (this one left out, or as --cluster-advertise has it), or \
         dns:NAME:PORT, which is resolved again and again, or kubernetes:PORT, for the other pods \
         of this one's Deployment or StatefulSet; empty: a cluster of one",
    ),
    flag(
        Replicas,
        "cluster-size",
        Count(|w| &mut w.cluster.size),
        "Number of replicas that the cluster should have, required with dns:NAME:PORT and \
         kubernetes:PORT; 0: as many as --cluster-peers lists",
    ),
    flag(
        Replicas,
        "cluster-listen",
        Text("ADDRESS", |w| &mut w.cluster.listen),
        "Address on which this replica accepts connections from the others: ip:port; [::] stands for all IPv6 and \
         IPv4 addresses",
    ),
    flag(
        Replicas,
        "cluster-advertise",
        Text("ADDRESS", |w| &mut w.cluster.advertise),
        "Address at which the others reach this replica; if empty, $POD_IP, then the host name, \
         with the port of --cluster-listen",
    ),
    flag(
        Replicas,
        "cluster-cert",
        Text("PATH", |w| &mut w.cluster.cert),
        "This replica's certificate for connections between replicas, which must contain its \
         name (PEM)",
    ),
    flag(
        Replicas,
        "cluster-key",
        Text("PATH", |w| &mut w.cluster.key),
        "Private key of --cluster-cert (PEM)",
    ),
    flag(
        Replicas,
        "cluster-ca",
        Text("PATH", |w| &mut w.cluster.ca),
        "Certificate of the authority that issued the replicas' certificates, which must serve this \
         cluster alone (PEM)",
    ),
    flag(
        Replicas,
        "cluster-insecure",
        Switch(|w| &mut w.cluster.insecure),
        "Connect replicas without TLS: every client that reaches --cluster-listen is trusted",
    ),
    flag(
        Replicas,
        "cluster-secret-file",
        Text("PATH", |w| &mut w.cluster.secret_file),
        "File with the key that prompts are hashed with, 32 hexadecimal digits, the same for all \
         replicas; if empty, the cluster makes one when it forms",
    ),
    flag(
        Replicas,
        "index-memory-max",
        Bytes(|w| &mut w.cluster.index_memory_max),
        "Memory for the prefix index, all endpoints together; beyond it, what was used least \
         recently is forgotten. If most prompts have fewer than 128 tokens, it takes up to three \
         times as much. The process takes 30 MB more, 50 to 75 KB for each endpoint, as much again as \
         the index while a snapshot is written, and the bodies of requests, see --bodies-bytes-max",
    ),
    flag(
        Replicas,
        "data-dir",
        Text("DIRECTORY", |w| &mut w.cluster.data_dir),
        "Directory for the replicated log and snapshots of the index; if it cannot be used, a \
         temporary directory is, which does not outlive the process",
    ),
    flag(
        Replicas,
        "batch-delay",
        Time(|w| &mut w.cluster.batch_delay),
        "Time during which changes to the prefix index are collected before they are written to \
         the log together, at most 1s; a replica without peers uses 1s unless this flag is given",
    ),
    flag(
        Replicas,
        "ready-after",
        Time(|w| &mut w.cluster.ready_after),
        "Time that a starting replica waits for the cluster's state; after it, the replica \
         serves without it",
    ),
    flag(
        Replicas,
        "reform-after",
        Time(|w| &mut w.cluster.reform_after),
        "Time that a majority of replicas waits for a leader before it forms the cluster again, \
         at least 10s",
    ),
    flag(
        Replicas,
        "remove-after",
        Time(|w| &mut w.cluster.remove_after),
        "Time after which a silent replica is removed from the cluster, at least 30s",
    ),
];
