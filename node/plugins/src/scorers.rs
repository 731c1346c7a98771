//! Scorers, which rate each candidate endpoint from 0 (worst) to 1 (best).

use convoy_picking::registry::{Build, PluginType};

pub(super) const PLUGINS: &[PluginType] = &[
    ("cost-scorer", Build::Plain(cost_scorer::build)),
    ("queue-scorer", Build::Plain(queue_scorer::build)),
    ("running-requests-size-scorer", Build::Plain(running_requests_size_scorer::build)),
    ("kv-cache-utilization-scorer", Build::Plain(kv_cache_utilization_scorer::build)),
    ("load-aware-scorer", Build::Read(load_aware_scorer::build)),
    ("active-request-scorer", Build::Read(active_request_scorer::build)),
    ("token-load-scorer", Build::Read(token_load_scorer::build)),
    ("first-token-scorer", Build::Plain(first_token_scorer::build)),
    ("latency-scorer", Build::Read(first_token_scorer::build_latency_scorer)),
    ("prefix-cache-scorer", Build::ReadByVersion(prefix_cache_scorer::build)),
    ("precise-prefix-cache-scorer", Build::Read(prefix_cache_scorer::build_precise)),
    ("no-hit-lru-scorer", Build::Read(no_hit_lru_scorer::build)),
    ("mm-embeddings-cache-scorer", Build::Ignoring(mm_embeddings_cache_scorer::build)),
    ("lora-affinity-scorer", Build::Plain(lora_affinity_scorer::build)),
    ("session-affinity-scorer", Build::Read(session_affinity_scorer::build)),
    ("topology-affinity-scorer", Build::Read(topology_affinity_scorer::build)),
    ("header-label-affinity-scorer", Build::Read(header_label_affinity_scorer::build)),
    ("context-length-aware", Build::Read(context_length_aware::build)),
];

mod active_request_scorer;
mod context_length_aware;
pub(crate) mod cost_scorer;
mod first_token_scorer;
mod header_label_affinity_scorer;
mod kv_cache_utilization_scorer;
mod load_aware_scorer;
mod lora_affinity_scorer;
mod mm_embeddings_cache_scorer;
mod no_hit_lru_scorer;
mod normalize;
mod prefix_cache_scorer;
mod queue_scorer;
mod running_requests_size_scorer;
mod session_affinity_scorer;
mod token_load_scorer;
mod topology_affinity_scorer;
