//! Common llm-d-router configurations, reduced to their plugins. Each must load, with notices for
//! what Convoy does differently.

use super::*;

/// Loads a configuration, and checks its first profile, written as `filters | scorer*weight |
/// picker`, and the number of notices (startup warnings).
#[track_caller]
fn check(version: &str, rest: &str, first: &str, notices: usize) {
    let text = format!("apiVersion: {version}\nkind: EndpointPickerConfig\n{rest}");
    let config = loaded(&text).unwrap();
    assert_eq!(outline(&config), first);
    assert_eq!(config.notices.len(), notices, "{:#?}", config.notices);
}

const NEWEST: &str = "llm-d.ai/v1";
const OLDER: &str = "llm-d.ai/v1alpha1";

#[test]
fn the_newest_version_keeps_requests_from_full_endpoints() {
    check(
        NEWEST,
        "plugins: [{type: approx-prefix-cache-producer}, {type: inflight-load-producer}, \
         {type: prefix-cache-affinity-filter}, {type: token-load-scorer}]\n\
         schedulingProfiles: [{name: default, plugins: [{pluginRef: prefix-cache-affinity-filter}, \
         {pluginRef: token-load-scorer}]}]",
        "prefix-cache-affinity-filter utilization-detector | token-load-scorer*1 | max-score-picker",
        1,
    );
}

#[test]
fn a_profile_that_is_scored_by_cost_is_filtered_only_by_a_declared_detector() {
    let outline_of = |rest: &str| {
        let profiles = "schedulingProfiles: [{name: default, plugins: [{pluginRef: cost-scorer}]}]";
        let text = format!("apiVersion: {NEWEST}\nkind: EndpointPickerConfig\n{profiles}\n{rest}");
        outline(&loaded(&text).unwrap())
    };
    assert_eq!(outline_of("plugins: [{type: cost-scorer}]"), "| cost-scorer*1 | max-score-picker");
    let declared = "plugins: [{type: cost-scorer}, {type: concurrency-detector}]\n\
                    featureGates: [flowControl]\n\
                    flowControl: {saturationDetector: {pluginRef: concurrency-detector}}";
    assert_eq!(outline_of(declared), "concurrency-detector | cost-scorer*1 | max-score-picker");
}

#[test]
fn two_tiers_of_a_cache_share_one_index() {
    let text = "plugins: [{type: approx-prefix-cache-producer, name: gpu}, \
                {type: approx-prefix-cache-producer, name: cpu, \
                parameters: {autoTune: false, lruCapacityPerServer: 19200}}, \
                {type: prefix-cache-scorer, parameters: {prefixMatchInfoProducerName: cpu}}]";
    let index = valid(text).prefix.unwrap();
    assert_eq!((index.plugin_name.as_str(), index.settings.offloaded_blocks), ("gpu", 19_200));
}

#[test]
fn prefill_and_decode_can_be_disaggregated() {
    check(
        NEWEST,
        "plugins: [{type: always-disagg-pd-decider}, {type: disagg-profile-handler, \
         parameters: {deciders: {prefill: always-disagg-pd-decider}}}, {type: prefill-filter}, \
         {type: decode-filter}, {type: active-request-scorer}]\n\
         schedulingProfiles: [{name: prefill, plugins: [{pluginRef: prefill-filter}]}, \
         {name: decode, plugins: [{pluginRef: decode-filter}, {pluginRef: active-request-scorer}]}]",
        "prefill-filter utilization-detector | | max-score-picker",
        0,
    );
}

#[test]
fn producers_of_exact_matches_are_replaced_by_the_shared_index() {
    check(
        OLDER,
        "plugins: [{type: token-producer, parameters: {modelName: m, vllm: {url: 'http://vllm:8000'}}}, \
         {type: endpoint-notification-source}, {type: metrics-data-source}, \
         {type: core-metrics-extractor}, {type: single-profile-handler}, {type: decode-filter}, \
         {type: precise-prefix-cache-producer, parameters: {tokenProcessorConfig: {blockSize: 64}}}, \
         {type: prefix-cache-scorer, \
         parameters: {prefixMatchInfoProducerName: precise-prefix-cache-producer}}]\n\
         dataLayer: {sources: [{pluginRef: metrics-data-source, \
         extractors: [{pluginRef: core-metrics-extractor}]}, {pluginRef: endpoint-notification-source, \
         extractors: [{pluginRef: precise-prefix-cache-producer}]}]}\n\
         schedulingProfiles: [{name: default, plugins: [{pluginRef: decode-filter}, \
         {pluginRef: prefix-cache-scorer, weight: 2.0}]}]",
        "decode-filter | prefix-cache-scorer*2 | max-score-picker",
        3,
    );
}

#[test]
fn ranks_of_a_model_server_need_no_handler() {
    check(
        OLDER,
        "plugins: [{type: prefix-cache-scorer}, {type: decode-filter}, \
         {type: data-parallel-profile-handler, parameters: {primaryPort: 8000}}]\n\
         schedulingProfiles: [{name: default, plugins: [{pluginRef: decode-filter}]}]",
        "decode-filter | | max-score-picker",
        2,
    );
}

#[test]
fn replicas_need_no_external_store() {
    check(
        NEWEST,
        "plugins: [{type: redis-syncer, parameters: {address: 'redis:6379'}}, {type: queue-scorer}]\n\
         dataLayer: {crossReplica: {syncerPluginRef: redis-syncer}}",
        "utilization-detector | queue-scorer*1 | max-score-picker",
        2,
    );
}
