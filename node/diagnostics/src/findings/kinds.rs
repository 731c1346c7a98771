//! The catalog of findings: each kind with its symptom, its effect on requests and its fix. A
//! finding is one problem that an operator should know about, and the "index" is the replicated
//! prefix index.

/// A kind of finding. The table in `docs/diagnostics.md` is generated from these.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FindingKind {
    /// The released id, which appears in the status and as a metric label.
    pub(crate) id: &'static str,
    pub(crate) symptom: &'static str,
    /// The effect on requests.
    pub(crate) effect: &'static str,
    /// The command to run or the setting to change. Everything from `: kubectl` on is shown only in
    /// Kubernetes.
    pub(crate) fix: &'static str,
}

/// Declares a static for each kind, and [`ALL`] in the order of the declarations.
macro_rules! kinds {
    ($($name:ident = $id:literal { $($field:ident: $text:literal,)* })*) => {
        $(pub(crate) static $name: FindingKind = FindingKind { id: $id, $($field: $text),* };)*

        /// Every kind, the most urgent first. Causes come before their consequences.
        pub(crate) static ALL: [&FindingKind; [$($id),*].len()] = [$(&$name),*];
    };
}

kinds! {
    NOT_READY = "not-ready" {
        symptom: "this replica is not ready",
        effect: "gateways send it no requests; the other replicas serve",
        fix: "read its log: kubectl logs POD",
    }
    POOL_UNREACHABLE = "pool-unreachable" {
        symptom: "a gateway calls a Service that belongs to no pool, or two pools share a Service",
        effect: "that Service's requests are rejected if it has no pool, and go to the first if it \
                 has two",
        fix: "give each Service exactly one of the pools that this picker serves: kubectl get \
              inferencepools --show-labels",
    }
    POOL_EMPTY = "pool-empty" {
        symptom: "the pool has no endpoints",
        effect: "every request is rejected; with flow control it is queued first",
        fix: "check the endpoints file, or the pool's selector: kubectl get inferencepools -o yaml",
    }
    NONE_READY = "none-ready" {
        symptom: "no endpoint is ready",
        effect: "every request is rejected; with flow control it is queued first",
        fix: "see why the model servers are not ready: kubectl get pods",
    }
    GATEWAY_TLS = "gateway-tls" {
        symptom: "connections from gateways fail in TLS",
        effect: "their requests fail, or go to an arbitrary endpoint",
        fix: "have the gateway use TLS and accept the certificate (docs/gateways.md), or start epp \
              with --secure-serving=false",
    }
    GATEWAY_PROTOCOL = "gateway-protocol" {
        symptom: "connections from gateways do not use HTTP/2",
        effect: "their requests fail, or go to an arbitrary endpoint",
        fix: "have the gateway use HTTP/2, and no TLS if epp has --secure-serving=false \
              (docs/gateways.md)",
    }
    LIMIT_REACHED = "bound-reached" {
        symptom: "a limit on connections, streams or bodies is reached",
        effect: "requests beyond it are rejected with 503",
        fix: "raise the flag that the status names, or add replicas",
    }
    PICKS_IGNORED = "picks-ignored" {
        symptom: "the gateway does not follow picks",
        effect: "requests miss the prefix cache, and may queue while other endpoints are idle",
        fix: "have the gateway route by the metadata envoy.lb, as deploy/envoy/envoy.yaml does",
    }
    ENDPOINT_HANGS = "endpoint-hangs" {
        symptom: "an endpoint has requests in flight, but sends no responses and makes no progress",
        effect: "its requests wait until their clients give up",
        fix: "restart the model server: kubectl delete pod POD",
    }
    ENDPOINTS_FAILING = "endpoints-failing" {
        symptom: "some endpoints fail requests, or refuse connections",
        effect: "the remaining endpoints, if any, serve them; the circuit breaker probes a failing \
                 endpoint every one to ten seconds, one that is gone every minute, and lets \
                 requests through again once it responds",
        fix: "read the log of the model server: kubectl logs POD",
    }
    ENDPOINT_REJECTS = "endpoint-rejects" {
        symptom: "an endpoint rejects most requests with 4xx, unlike the others",
        effect: "requests that go there fail",
        fix: "compare its model and settings with the others (curl http://ENDPOINT/v1/models), or \
              take it out of the pool",
    }
    ENDPOINT_UNREACHED = "endpoint-unreached" {
        symptom: "the gateway does not know or cannot reach an endpoint",
        effect: "the other endpoints serve its requests",
        fix: "add it to the gateway's endpoints, or allow network traffic between the two",
    }
    BODIES_MISSING = "bodies-missing" {
        symptom: "the gateway does not send request bodies before the pick",
        effect: "requests are routed by load alone, and miss the prefix cache",
        fix: "set request_body_mode: FULL_DUPLEX_STREAMED in the gateway's ext_proc filter",
    }
    REQUESTS_PILED = "requests-piled" {
        symptom: "the configured scorers pile requests up at an endpoint while another one is idle",
        effect: "requests lose more time there than another endpoint would need for their prefill",
        fix: "make cost-scorer the only scorer of the profile (docs/plugins.md)",
    }
    THRASHING = "thrashing" {
        symptom: "the KV caches evict conversations before they return, and no plugin limits admission",
        effect: "most prompts are prefilled again, so throughput collapses and every request is slow",
        fix: "add working-set-admission to the configuration's plugins (docs/agents.md); with \
              disaggregated stages, where it is inactive, add prefill servers",
    }
    OVERLOADED = "overloaded" {
        symptom: "the pool's conversations need more KV cache than its servers have",
        effect: "conversations wait for admission and may get 429, or else they evict each other",
        fix: "add model servers (docs/agents.md); if their caches keep more than they report, let \
              responses show it with vLLM's --enable-prompt-tokens-details",
    }
    CACHE_FULL = "cache-full" {
        symptom: "the KV cache of an endpoint stays full",
        effect: "requests queue there, and cached prefixes are evicted",
        fix: "add endpoints or KV cache, or look for clients that bypass the gateway",
    }
    ENDPOINT_SLOW = "endpoint-slow" {
        symptom: "an endpoint is at least four times slower than the others",
        effect: "requests that go there are slow",
        fix: "check its GPU, and read the log of the model server: kubectl logs POD",
    }
    ENDPOINT_RESTARTED = "endpoint-restarted" {
        symptom: "an endpoint has restarted within the last minute",
        effect: "requests that were running there failed, and its prefixes must be prefilled again",
        fix: "unless that was intended, find out why the model server exited: kubectl logs \
              --previous POD",
    }
    ERRORS_RISEN = "errors-risen" {
        symptom: "more requests end in 4xx or 5xx than usual",
        effect: "clients get errors",
        fix: "eppctl explain shows the picker's rejections; for the rest read the log of a model \
              server: kubectl logs POD",
    }
    TRAFFIC_STOPPED = "traffic-stopped" {
        symptom: "no request has arrived for a minute, after steady traffic",
        effect: "none if clients have stopped; otherwise requests fail, or bypass the picker",
        fix: "send a request through the gateway, and read the gateway's log",
    }
    CONFIGURATION_REJECTED = "configuration-refused" {
        symptom: "an edited configuration, or a pool's own, is invalid",
        effect: "the last valid one stays in effect; a pool that had none uses the common one",
        fix: "correct it; eppctl check FILE lists every error",
    }
    LIST_REJECTED = "list-refused" {
        symptom: "the list of endpoints is invalid",
        effect: "the last valid one stays in effect",
        fix: "look for \"endpoints file\" in the log: kubectl logs POD",
    }
    WATCH_FAILING = "api-silent" {
        symptom: "watching a resource at the Kubernetes API server fails",
        effect: "pods, priorities and rewrites stay as they were last known",
        fix: "look for the API server's error in the log: kubectl logs POD",
    }
    PERMISSION_MISSING = "right-missing" {
        symptom: "the picker's service account lacks the RBAC permission to read a resource",
        effect: "priorities or rewrites in that resource have no effect; without pods and pools no \
                 endpoint is picked",
        fix: "add the resource to the picker's Role, with the verbs get, list and watch",
    }
    ENDPOINTS_UNREADY = "endpoints-unready" {
        symptom: "some endpoints are not ready",
        effect: "they are not picked",
        fix: "see why they are not ready: kubectl get pods",
    }
    LOADS_UNKNOWN = "loads-unknown" {
        symptom: "the load of some endpoints is unknown",
        effect: "they are picked less often",
        fix: "curl http://ENDPOINT/metrics; SGLang needs --enable-metrics to export its load, \
              TensorRT-LLM enable_iter_perf_stats: true",
    }
    SCRAPES_THROTTLED = "scrapes-in-turn" {
        symptom: "there are more endpoints than file descriptors for scraping them",
        effect: "their loads are updated late",
        fix: "raise the limit on open files (ulimit -n)",
    }
    RAFT_STORAGE = "log-misplaced" {
        symptom: "a replica's Raft log is not in its data directory, or its disk is full",
        effect: "picks continue; that replica's index goes stale, or is lost when it stops",
        fix: "let epp write to --data-dir (df -h, ls -ld), and let no other process use it",
    }
    STATE_MACHINE_STOPPED = "log-stopped" {
        symptom: "this replica cannot apply an entry of the Raft log",
        effect: "it picks from the index as it was before that entry",
        fix: "run the same version on all replicas",
    }
    PEER_REJECTED = "replica-refused" {
        symptom: "this replica and another one reject each other's connections",
        effect: "each of them has an index of its own",
        fix: "change the setting that the finding names, on either replica; they then reconnect",
    }
    CUT_OFF = "cut-off" {
        symptom: "this replica reaches none of the others",
        effect: "it picks from its last index, and learns nothing from the others",
        fix: "check the network to the port of --cluster-listen, and whether the others are \
              running: kubectl get pods",
    }
    REPLICA_UNRESPONSIVE = "replica-silent" {
        symptom: "a replica does not respond",
        effect: "the others serve its requests, once gateways notice",
        fix: "start it if it has exited, otherwise check the network to it; read its log: kubectl \
              logs POD",
    }
    ADDRESS_UNRESPONSIVE = "address-silent" {
        symptom: "an address in --cluster-peers leads to no other replica",
        effect: "none, unless a replica is missing",
        fix: "start the replica there, or correct --cluster-peers",
    }
    NOT_IN_RAFT_GROUP = "outside" {
        symptom: "this replica is not in a Raft group",
        effect: "it picks from its last index, which goes stale",
        fix: "read its log: kubectl logs POD",
    }
    REPLICAS_MISSING = "replicas-missing" {
        symptom: "the cluster has fewer live replicas than are declared",
        effect: "requests are served, but fewer failures are tolerated",
        fix: "run eppctl status on each replica, and start those that are missing: kubectl get \
              pods",
    }
    NO_LEADER = "no-leader" {
        symptom: "the cluster has no Raft leader",
        effect: "picks continue; new prefixes are shared as hints, but not committed",
        fix: "run eppctl status on the other replicas",
    }
    QUORUM_AT_RISK = "last-majority" {
        symptom: "one more failure would cost the cluster its quorum",
        effect: "none yet",
        fix: "bring the missing replica back",
    }
    CONFIGURATIONS_DIFFER = "configurations-differ" {
        symptom: "replicas have different configurations",
        effect: "where a request goes depends on the replica that picks",
        fix: "give all replicas the same configuration and restart them, or let the rollout finish",
    }
    DIGESTS_DIFFER = "digests-differ" {
        symptom: "replicas have different indexes",
        effect: "some prompts miss the prefix cache; the diverged replica rejoins by itself",
        fix: "look for \"digest\" in the log: kubectl logs POD",
    }
    LAGGING = "lagging" {
        symptom: "this replica's index is far behind the Raft log",
        effect: "prompts that other replicas routed recently may miss the prefix cache",
        fix: "check whether it is short of CPU: kubectl top pod",
    }
    UNCLUSTERED = "alone" {
        symptom: "other replicas run beside this one, but share no state with it",
        effect: "each replica has to learn every prefix by itself",
        fix: "set --cluster-peers, as docs/kubernetes.md shows",
    }
    OBJECTIVE_UNKNOWN = "objective-unknown" {
        symptom: "modelObjectives or a request names an objective that does not exist",
        effect: "those requests have priority 0",
        fix: "correct the name or declare it, as an InferenceObjective or in the endpoints file",
    }
    SERIES_MERGED = "series-merged" {
        symptom: "metrics have reached their cardinality limit for models and tenants",
        effect: "none; the rest are counted as \"other\"",
        fix: "send fewer different models and fairness ids",
    }
    ACTOR_RESTARTED = "actor-restarted" {
        symptom: "an actor in the process failed and was restarted",
        effect: "none, unless it keeps failing",
        fix: "look for \"restarting\" in the log: kubectl logs POD",
    }
}

/// Pairs of causes and their possible consequences, which are listed under the cause.
pub(super) static CONSEQUENCES: [(&[&FindingKind], &[&FindingKind]); 6] = [
    (
        &[
            &POOL_EMPTY,
            &NONE_READY,
            &LIMIT_REACHED,
            &ENDPOINT_HANGS,
            &ENDPOINTS_FAILING,
            &ENDPOINT_REJECTS,
        ],
        &[&ERRORS_RISEN],
    ),
    (&[&NOT_READY, &GATEWAY_TLS, &GATEWAY_PROTOCOL], &[&TRAFFIC_STOPPED]),
    (&[&PICKS_IGNORED], &[&ENDPOINT_UNREACHED, &REQUESTS_PILED, &THRASHING]),
    (&[&THRASHING, &OVERLOADED], &[&OVERLOADED, &CACHE_FULL, &ERRORS_RISEN]),
    (
        &[
            &RAFT_STORAGE,
            &PEER_REJECTED,
            &CUT_OFF,
            &REPLICA_UNRESPONSIVE,
            &ADDRESS_UNRESPONSIVE,
            &NOT_IN_RAFT_GROUP,
            &REPLICAS_MISSING,
        ],
        &[
            &CUT_OFF,
            &REPLICA_UNRESPONSIVE,
            &ADDRESS_UNRESPONSIVE,
            &NOT_IN_RAFT_GROUP,
            &REPLICAS_MISSING,
            &NO_LEADER,
            &QUORUM_AT_RISK,
        ],
    ),
    (&[&STATE_MACHINE_STOPPED], &[&LAGGING]),
];
