//! The plugin types of llm-d-router that Convoy does not support, each with what to do instead.
//! `docs/compatibility.md` gives the reasons.

pub(super) const TYPES: &[(&str, &str)] = &[
    ("dcgm-data-source", GPU),
    ("dcgm-extractor", GPU),
    ("endpoint-attribute-filter", "use utilization-filter, which knows the load of the engine"),
    ("endpoint-attribute-scorer", "use a scorer of the engine's load, such as queue-scorer"),
    (
        "endpoint-attribute-weight-scorer",
        "use header-label-affinity-scorer, or a pool for each kind",
    ),
    ("label-producer", "remove it: plugins read labels themselves"),
    ("latency-observer-producer-hub", "use first-token-scorer, which observes responses"),
    ("latency-observation-scorer-hub", "use first-token-scorer, which observes responses"),
    ("p2p-source-producer", "remove it: the prefix index sends requests to the cache instead"),
    ("selective-kv-policy", "remove it, and set the engines' own policy"),
    ("session-state-producer", "use agent-identity and session-affinity-scorer"),
    ("outlen-bucket", "remove it: output length is not predicted"),
    ("topology-stamp-handler", "remove it"),
    ("multicluster-approx-prefix-cache-producer", CLUSTERS),
    ("multicluster-file-discovery", CLUSTERS),
    ("multicluster-kv-cache-utilization-scorer", CLUSTERS),
    ("multicluster-metrics-data-source", CLUSTERS),
    ("multicluster-metrics-extractor", CLUSTERS),
    ("multicluster-prefix-cache-scorer", CLUSTERS),
    ("multicluster-queue-scorer", CLUSTERS),
    ("multicluster-session-affinity-filter", CLUSTERS),
];

const GPU: &str = "remove it: engines report their load themselves";
const CLUSTERS: &str = "run a picker in each cluster";
