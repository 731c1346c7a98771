//! Plugin lookup, and the parsing and validation of parameters.

use std::time::Duration;

use convoy_picking::settings::{
    CacheInfo, EngineMetrics, MetricSpec, MetricsExtractor, MetricsSource, PrefixSettings, Scheme,
};

use super::*;

#[track_caller]
fn assert_rejected(plugin_type: &str, parameters: &str, expected: &str) {
    let message = build(plugin_type, parameters, ConfigVersion::V1Alpha1).unwrap_err();
    assert_eq!(message, expected);
}

#[test]
fn an_unknown_type_suggests_the_nearest() {
    let expected = "there is no plugin type que-scorer; did you mean queue-scorer?";
    assert_rejected("que-scorer", "", expected);
}

#[test]
fn a_type_that_only_llm_d_router_has_is_not_reported_as_unknown() {
    let expected = "plugin type label-producer of llm-d-router does not exist here; remove it: plugins \
                    read labels themselves";
    assert_rejected("label-producer", "", expected);
}

#[test]
fn an_unknown_parameter_is_rejected() {
    let expected = "maxNumEndpoints: no such key; remove it, or did you mean maxNumOfEndpoints?";
    assert_rejected("max-score-picker", "maxNumEndpoints: 2", expected);
    let expected = "threshold: no such key; remove it; no keys are taken here";
    assert_rejected("queue-scorer", "threshold: 2", expected);
}

#[test]
fn a_parameter_without_effect_is_accepted_and_marked() {
    let ignored = |plugin_type, parameters, version| {
        let plugin = build(plugin_type, parameters, version).unwrap();
        let ignored = plugin.ignored.iter().map(|key| format!("{}: {}", key.path, key.why));
        (ignored.collect::<Vec<_>>(), plugin.notices)
    };
    let newer = ConfigVersion::V1Alpha1;
    let lru_notice = "lruSize: the LRU order always covers all endpoints".to_owned();
    assert_eq!(ignored("no-hit-lru-scorer", "lruSize: 5", newer), (vec![lru_notice], vec![]));
    let counted = "in-flight requests are always counted";
    let producer = "inflight-load-producer";
    assert_eq!(ignored(producer, "", newer), (vec![], vec![counted.to_owned()]));
    let output = vec![format!("addEstimatedOutputTokens: {counted}")];
    assert_eq!(ignored(producer, "addEstimatedOutputTokens: true", newer), (output, vec![]));
    // Older releases ignored unknown keys.
    let unknown = "maxNumEndpoints: it is not known; did you mean maxNumOfEndpoints?".to_owned();
    let older = ConfigVersion::GatewayApiExtension;
    assert_eq!(ignored("max-score-picker", "maxNumEndpoints: 2", older), (vec![unknown], vec![]));
}

#[test]
fn a_parameter_out_of_range_is_rejected() {
    let expected = "matchLengthWeight: cannot be 1.5; write a number from 0 to 1";
    assert_rejected("prefix-cache-scorer", "matchLengthWeight: 1.5", expected);
    let expected = "matchLengthScaleTokens: cannot be 0; write a whole number from 1 on, since \
                    matchLengthWeight is not 0";
    let parameters = "{matchLengthWeight: 0.5, matchLengthScaleTokens: 0}";
    assert_rejected("prefix-cache-scorer", parameters, expected);
}

#[test]
fn the_blocking_filter_requires_a_maximum_duration() {
    let expected = "blocksAtMost: is missing; set it to a duration such as 10s, if this is a test of \
                    the watchdog; else remove the plugin";
    assert_rejected("blocking-testing-filter", "", expected);
    let built = build("blocking-testing-filter", "blocksAtMost: 10s", ConfigVersion::V1Alpha1);
    assert!(matches!(*built.unwrap().roles, [PluginRole::Filter(_)]));
}

#[track_caller]
fn source(parameters: &str) -> MetricsSource {
    role!("metrics-data-source", parameters, MetricsSource)
}

#[test]
fn a_metrics_source_configures_scraping() {
    assert_eq!(source(""), MetricsSource::default());
    let parsed =
        source("{scheme: https, path: /m, port: 9000, insecureSkipVerify: false, interval: 1s}");
    let expected = MetricsSource {
        scheme: Scheme::Https,
        path: Some("/m".to_owned()),
        port: Some(9000),
        insecure_skip_verify: false,
        interval: Some(Duration::from_secs(1)),
        ..MetricsSource::default()
    };
    assert_eq!(parsed, expected);
    assert_eq!(source("{interval: '', caCertPath: ''}"), MetricsSource::default());
}

#[test]
fn an_invalid_metrics_source_is_rejected() {
    let kind = "metrics-data-source";
    assert_rejected(kind, "scheme: ftp", "scheme: cannot be \"ftp\"; write http or https");
    assert_rejected(kind, "port: 0", "port: cannot be 0; write a port from 1 to 65535");
    assert_rejected(
        kind,
        "clientCertPath: /c",
        "clientKeyPath: is missing; set it to the key's path, since clientCertPath is set",
    );
}

#[track_caller]
fn extractor(parameters: &str) -> MetricsExtractor {
    role!("core-metrics-extractor", parameters, MetricsExtractor)
}

#[test]
fn the_label_of_an_endpoint_selects_its_engine() {
    let extractor = extractor("defaultEngine: sglang");
    let waiting = |label: &str, engine: &str| {
        let labels = [(label.to_owned(), engine.to_owned())].into();
        extractor.engine_of(&labels)?.waiting_requests.as_ref().map(|spec| spec.name.clone())
    };
    let trtllm = Some("trtllm_num_requests_waiting".to_owned());
    assert_eq!(waiting("llm-d.ai/engine-type", "trtllm-serve"), trtllm);
    assert_eq!(waiting("inference.networking.k8s.io/engine-type", "trtllm-serve"), trtllm);
    let sglang = Some("sglang:num_queue_reqs".to_owned());
    assert_eq!(waiting("llm-d.ai/engine-type", "unheard-of"), sglang);
    assert_eq!(waiting("app", "trtllm-serve"), sglang);
}

#[test]
fn a_configured_engine_replaces_the_built_in_one_entirely() {
    let extractor = extractor(
        "{engineLabelKey: my/engine, engineConfigs: [{name: vllm, queuedRequestsSpec: 'q{a=b}', \
         cacheInfoSpec: c, cacheNumBlocksLabelName: n}]}",
    );
    let spec = |text| MetricSpec::from_text(text).unwrap();
    let expected = EngineMetrics {
        waiting_requests: Some(spec("q{a=b}")),
        cache: CacheInfo::labels(spec("c"), "block_size", "n"),
        ..EngineMetrics::default()
    };
    assert_eq!(extractor.engine_labels, ["my/engine"]);
    assert_eq!(extractor.engine_of(&[].into()), Some(&expected));
}

#[test]
fn invalid_engine_settings_are_rejected() {
    assert_rejected(
        "core-metrics-extractor",
        "defaultEngine: vlm",
        "defaultEngine: cannot be \"vlm\"; write a known engine (did you mean vllm?)",
    );
    assert_rejected(
        "core-metrics-extractor",
        "engineConfigs: [{name: mine, kvUsageSpec: '1x'}]",
        "engineConfigs[0].kvUsageSpec: cannot be \"1x\"; write a metric, as name or name{label=value}",
    );
    assert_rejected(
        "core-metrics-extractor",
        "engineConfigs: [{queuedRequestsSpec: q}]",
        "engineConfigs[0].name: is missing; set it to the engine's name, such as vllm",
    );
}

/// `expected` is `(block tokens, chain blocks, endpoint blocks, capacity from engine)`.
#[track_caller]
fn check_prefix(parameters: &str, expected: (u32, Option<u32>, u32, bool), notices: usize) {
    let built = role!("approx-prefix-cache-producer", parameters, PrefixProducer);
    assert_eq!(fields(built.settings), expected, "{parameters}");
    assert_eq!(built.notices.len(), notices, "{:?}", built.notices);
}

fn fields(it: PrefixSettings) -> (u32, Option<u32>, u32, bool) {
    (it.block_tokens, it.chain_blocks_max, it.endpoint_blocks_max, it.capacity_from_engine)
}

#[test]
fn a_block_is_64_tokens_unless_a_longer_one_is_configured() {
    check_prefix("", (64, None, 31_250, true), 0);
    assert_eq!(PrefixSettings::default().block_bytes(), 256);
    check_prefix("blockSizeTokens: 16", (64, None, 31_250, true), 1);
    check_prefix("blockSizeTokens: 128", (128, None, 31_250, true), 0);
    check_prefix("{blockSizeTokens: 16, blockSize: 256}", (256, None, 31_250, true), 1 + 1);
}

#[test]
fn a_token_limit_takes_precedence_over_a_block_limit() {
    check_prefix("maxPrefixTokensToMatch: 6400", (64, Some(100), 31_250, true), 0);
    check_prefix("maxPrefixBlocksToMatch: 9", (64, None, 31_250, true), 1);
    let blocks = "{maxPrefixTokensToMatch: 0, maxPrefixBlocksToMatch: 9}";
    check_prefix(blocks, (64, Some(9), 31_250, true), 0);
    let none = "{maxPrefixTokensToMatch: 0, maxPrefixBlocksToMatch: 0}";
    check_prefix(none, (64, None, 31_250, true), 0);
    check_prefix("maxPrefixTokensToMatch: 1", (64, Some(1), 31_250, true), 0);
    check_prefix("maxPrefixTokensToMatch: 0", (64, None, 31_250, true), 0);
    let both = "{maxPrefixTokensToMatch: 6400, maxPrefixBlocksToMatch: 9, blockSizeTokens: 128}";
    check_prefix(both, (128, Some(50), 31_250, true), 1);
}

#[test]
fn capacity_comes_from_the_engine_unless_tuning_is_off() {
    let off = "{autoTune: false, blockSizeTokens: 64, lruCapacityPerServer: 500}";
    check_prefix(off, (64, None, 500, false), 0);
    assert_rejected(
        "approx-prefix-cache-producer",
        "{autoTune: false, blockSizeTokens: 0}",
        "blockSizeTokens: cannot be 0; write 1 or more, since autoTune is off",
    );
}

#[track_caller]
fn older(parameters: &str) -> Option<(u32, Option<u32>, u32, bool)> {
    let plugin = build("prefix-cache-scorer", parameters, ConfigVersion::GatewayApiExtension);
    role_of!(plugin.unwrap(), PrefixProducer).map(|index| fields(index.settings))
}

#[test]
fn the_oldest_api_version_accepts_index_parameters_on_the_scorer() {
    assert_eq!(older(""), None);
    let parameters = "{hashBlockSize: 5, maxPrefixBlocksToMatch: 256, lruCapacityPerServer: 31250}";
    assert_eq!(older(parameters), Some((64, Some(256), 31_250, true)));
    assert_eq!(older("blockSize: 1024"), Some((256, None, 31_250, true)));
    assert_eq!(older("autoTune: false"), Some((64, None, 31_250, false)));
    let message = build("prefix-cache-scorer", parameters, ConfigVersion::V1Alpha1).unwrap_err();
    assert!(message.starts_with("hashBlockSize: no such key"), "{message}");
}
