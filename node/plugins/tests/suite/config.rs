//! How valid configurations are interpreted, which notices (startup warnings) they get, and the
//! errors for invalid ones.

mod data_layer;
mod errors;
mod flow_control;
mod releases;
mod saturation;
mod sessions;
mod stages;
mod well_known;
mod working_sets;

use convoy_picking::{
    config::{ConfigError, ConfigSource, MetricsConfig, Overrides, PrefixIndex, ValidConfig, load},
    scheduling::Profile,
    settings::{CacheInfo, Parser, PrefixSettings, Scheme},
};
use convoy_plugins::PLUGINS;

/// The configuration in Istio's manual, unchanged.
const ISTIO_MANUAL: &str = "\
apiVersion: inference.networking.x-k8s.io/v1alpha1
kind: EndpointPickerConfig
plugins:
- type: queue-scorer
- type: kv-cache-utilization-scorer
- type: prefix-cache-scorer
schedulingProfiles:
- name: default
  plugins:
  - pluginRef: queue-scorer
    weight: 2
  - pluginRef: kv-cache-utilization-scorer
    weight: 2
  - pluginRef: prefix-cache-scorer
    weight: 3
";

/// The default configuration of llm-d-router's Helm chart.
const CHART: &str = "\
apiVersion: llm-d.ai/v1alpha1
kind: EndpointPickerConfig
plugins:
- type: queue-scorer
- type: kv-cache-utilization-scorer
- type: prefix-cache-scorer
- type: metrics-data-source
  parameters:
    scheme: \"http\"
    path: \"/metrics\"
    insecureSkipVerify: true
- type: core-metrics-extractor
schedulingProfiles:
- name: default
  plugins:
  - pluginRef: queue-scorer
    weight: 2
  - pluginRef: kv-cache-utilization-scorer
    weight: 2
  - pluginRef: prefix-cache-scorer
    weight: 3
";

/// A configuration in the API group `llm-d.ai`, with the YAML `rest` as its body.
fn newer(rest: &str) -> String {
    format!("apiVersion: llm-d.ai/v1alpha1\nkind: EndpointPickerConfig\n{rest}")
}

fn loaded(text: &str) -> Result<ValidConfig, String> {
    let message = |error: ConfigError| format!("{error}; {}", error.fix());
    load(&ConfigSource::Text(text.to_owned()), &Overrides::default(), &PLUGINS).map_err(message)
}

#[track_caller]
fn valid(rest: &str) -> ValidConfig {
    loaded(&newer(rest)).unwrap()
}

/// Loads `text` with settings from the command line.
#[track_caller]
fn overridden(text: &str, overrides: &Overrides) -> ValidConfig {
    load(&ConfigSource::Text(text.to_owned()), overrides, &PLUGINS).unwrap()
}

#[track_caller]
fn assert_rejected(rest: &str, expected: &str) {
    let error = loaded(&newer(rest)).unwrap_err();
    assert_eq!(error, format!("--config-text: {expected}"));
}

/// Summarizes the first profile as `filters | scorer*weight ... | picker`.
fn outline(config: &ValidConfig) -> String {
    let Profile { filters, scorers, picker, .. } = config.scheduler.profiles().first().unwrap();
    let filters = filters.iter().map(|it| format!("{} ", it.name));
    let scorers = scorers.iter().map(|it| format!("{}*{} ", it.scorer.name, it.weight.get()));
    format!("{}| {}| {}", filters.collect::<String>(), scorers.collect::<String>(), picker.name)
}

const DEFAULT_OUTLINE: &str =
    "| queue-scorer*2 kv-cache-utilization-scorer*2 prefix-cache-scorer*3 | max-score-picker";

#[test]
fn the_configuration_in_the_istio_manual_loads_unchanged() {
    let config = loaded(ISTIO_MANUAL).unwrap();
    assert_eq!(outline(&config), DEFAULT_OUTLINE);
    assert_eq!(config.prefix, Some(PrefixIndex::default()));
    assert_eq!(config.metrics, Some(MetricsConfig::default()));
    assert_eq!(config.parsers, Parser::ALL);
    assert!(!config.report_served_endpoint);
    assert_eq!(config.notices, [""; 0]);
}

#[test]
fn the_configuration_of_llm_d_s_chart_loads_unchanged() {
    assert_eq!(outline(&loaded(CHART).unwrap()), DEFAULT_OUTLINE);
}

#[test]
fn the_default_configuration_uses_the_cost_scorer() {
    for source in [ConfigSource::Text(String::new()), ConfigSource::BuiltIn] {
        let config = load(&source, &Overrides::default(), &PLUGINS).unwrap();
        assert_eq!(outline(&config), "| cost-scorer*1 | max-score-picker");
        assert_eq!(config.metrics, Some(MetricsConfig::default()));
        assert_eq!(config.notices, [""; 0]);
    }
}

#[test]
fn without_profiles_all_declared_plugins_are_used() {
    let config = valid(
        "plugins:\n- {type: queue-scorer, name: q}\n- type: random-picker\n\
         - type: header-based-testing-filter\n- type: single-profile-handler\n\
         - type: destination-endpoint-served-verifier",
    );
    assert_eq!(outline(&config), "header-based-testing-filter | q*1 | random-picker");
    assert_eq!(config.scheduler.profiles()[0].name, "default");
    assert!(config.report_served_endpoint);
    assert_eq!(config.prefix, None);
}

#[test]
fn an_empty_configuration_has_only_the_default_picker() {
    assert_eq!(outline(&valid("")), "| | max-score-picker");
}

#[test]
fn the_default_weight_is_one_at_any_position() {
    let profile = "plugins: [{type: queue-scorer}, {type: random-picker}, \
                   {type: lora-affinity-scorer}]\n\
                   schedulingProfiles: [{name: p, plugins: [{pluginRef: queue-scorer, weight: 0.5}, \
                   {pluginRef: random-picker}, {pluginRef: lora-affinity-scorer}]}]";
    let config = valid(profile);
    assert_eq!(outline(&config), "| queue-scorer*0.5 lora-affinity-scorer*1 | random-picker");
    assert_eq!(config.scheduler.profiles()[0].name, "p");
}

#[test]
fn a_profile_without_a_picker_takes_the_declared_one() {
    let text = "plugins: [{type: queue-scorer}, {type: weighted-random-picker, name: w}]\n\
                schedulingProfiles: [{name: p, plugins: [{pluginRef: queue-scorer}]}]";
    assert_eq!(outline(&valid(text)), "| queue-scorer*1 | w");
}

#[test]
fn a_profile_that_names_a_plugin_without_effect_gets_a_notice() {
    let text = "plugins: [{type: core-metrics-extractor}, {type: random-picker}]\n\
                schedulingProfiles: [{name: p, plugins: [{pluginRef: core-metrics-extractor}]}]";
    let expected = "schedulingProfiles[0].plugins[0].pluginRef: plugin core-metrics-extractor has \
                    no effect in a profile";
    assert_eq!(valid(text).notices, [expected]);
}

#[test]
fn unused_plugins_and_parameters_get_a_notice() {
    let text = "plugins: [{type: queue-scorer}, {type: session-affinity-filter, name: s, \
                parameters: {sessionIdConfig: {sources: [{header: x}]}}}]\n\
                schedulingProfiles: [{name: p, plugins: [{pluginRef: queue-scorer}]}]";
    let expected = [
        "plugins[1].parameters: sessionIdConfig has no effect: strategy is not session_id",
        "plugins[1]: s is in no profile, so it has no effect",
    ];
    assert_eq!(valid(text).notices, expected);
}

#[test]
fn a_configuration_that_scores_nothing_gets_a_notice() {
    let expected = "no plugin scores endpoints, so requests go to any that is ready";
    assert_eq!(valid("plugins: []").notices, [expected]);
    assert_eq!(valid("plugins: [{type: queue-scorer}]").notices, [""; 0]);
}

#[test]
fn an_empty_file_is_the_built_in_configuration_and_says_so() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path();
    let config = load(&ConfigSource::File(path.into()), &Overrides::default(), &PLUGINS);
    let expected = format!("{} is empty, so the built-in configuration applies", path.display());
    assert_eq!(config.unwrap().notices, [expected]);
}

#[test]
fn a_dangling_reference_is_reported_with_its_path() {
    assert_rejected(
        "plugins: [{type: queue-scorer}]\n\
         schedulingProfiles: [{name: p, plugins: [{pluginRef: queue-scorer}, {pluginRef: que}]}]",
        "schedulingProfiles[0].plugins[1].pluginRef: \"que\" names no plugin; declare it under \
         plugins",
    );
    assert_rejected(
        "plugins: [{type: queue-scorer}]\n\
         schedulingProfiles: [{name: p, plugins: [{pluginRef: queue-scorre}]}]",
        "schedulingProfiles[0].plugins[0].pluginRef: \"queue-scorre\" names no plugin; declare it \
         under plugins, or did you mean queue-scorer?",
    );
    assert_rejected(
        "plugins: [{type: queue-scorer}]\ndataLayer: {discovery: {pluginRef: queue-scorer}}",
        "dataLayer.discovery.pluginRef: plugin \"queue-scorer\" is of type queue-scorer, not a \
         source of endpoints; name a plugin that is a source of endpoints",
    );
}

#[test]
fn plugins_are_named_once_and_of_known_types() {
    assert_rejected(
        "plugins: [{type: queue-scorer}, {type: lora-affinity-scorer, name: queue-scorer}]",
        "plugins[1]: \"queue-scorer\" is already declared at plugins[0]; give each a name of its own",
    );
    assert_rejected(
        "plugins: [{name: q}]",
        "plugins[0].type: is missing; set it to a plugin's type, such as queue-scorer",
    );
    assert_rejected(
        "plugins: [{type: queue-scoer}]",
        "plugins[0].type: there is no plugin type queue-scoer; did you mean queue-scorer?",
    );
    assert_rejected(
        "plugins: [{type: dcgm-extractor}]",
        "plugins[0].type: plugin type dcgm-extractor of llm-d-router does not exist here; remove it: \
         engines report their load themselves",
    );
    assert_rejected(
        "plugins: [{type: max-score-picker, parameters: {maxNumOfEndpoints: two}}]",
        "plugins[0].parameters.maxNumOfEndpoints: cannot be \"two\"; write a whole \
         number",
    );
}

#[test]
fn extra_profiles_pickers_and_handlers_are_rejected() {
    assert_rejected(
        "plugins: [{type: queue-scorer}]\n\
         schedulingProfiles: [{name: a}, {name: b}]",
        "schedulingProfiles[1]: a second profile, and single-profile-handler serves one; remove one \
         of them, or declare a plugin that chooses: disagg-profile-handler or header-profile-handler",
    );
    assert_rejected(
        "schedulingProfiles: [{name: a}, {name: a}]",
        "schedulingProfiles[1]: \"a\" is already declared at schedulingProfiles[0]; give each a name of \
         its own",
    );
    assert_rejected(
        "plugins: [{type: random-picker}, {type: max-score-picker}]",
        "plugins[1]: a second picker; the first is at plugins[0]; remove one of them",
    );
    assert_rejected(
        "plugins: [{type: single-profile-handler}, {type: single-profile-handler, name: b}]",
        "plugins[1]: a second profile handler; the first is at plugins[0]; remove one of them",
    );
    assert_rejected(
        "schedulingProfiles: [{plugins: []}]",
        "schedulingProfiles[0].name: is missing; set it to the profile's name, such as default",
    );
}

#[test]
fn a_weight_is_a_number_of_sensible_size() {
    let weight = |weight: &str| {
        format!(
            "plugins: [{{type: queue-scorer}}]\nschedulingProfiles: [{{name: p, plugins: \
             [{{pluginRef: queue-scorer, weight: {weight}}}]}}]"
        )
    };
    assert_eq!(outline(&valid(&weight("-2"))), "| queue-scorer*-2 | max-score-picker");
    let path = "schedulingProfiles[0].plugins[0].weight";
    assert_rejected(&weight("heavy"), &format!("{path}: cannot be \"heavy\"; write a number"));
    let range = "a number from -1e9 to 1e9";
    assert_rejected(&weight("2e9"), &format!("{path}: cannot be 2000000000; write {range}"));
    for unbounded in [".nan", ".inf", "-.inf", "1e400"] {
        assert!(loaded(&newer(&weight(unbounded))).is_err(), "{unbounded}");
    }
    assert_eq!(valid(&weight("0")).notices, [""; 0]);
    let expected = "schedulingProfiles[0].plugins[0].pluginRef: queue-scorer has the negative \
                    weight -2, so endpoints with a higher score are picked less";
    assert_eq!(valid(&weight("-2")).notices, [expected]);
}

#[test]
fn unknown_and_duplicate_keys_are_rejected() {
    assert_rejected(
        "schedulingProfile: []",
        "schedulingProfile: no such key; remove it, or did you mean schedulingProfiles?",
    );
    assert_rejected(
        "plugins: [{type: queue-scorer, parameter: {}}]",
        "plugins[0].parameter: no such key; remove it, or did you mean parameters?",
    );
    let twice = loaded(&newer("plugins: []\nplugins: []")).unwrap_err();
    assert!(twice.contains("duplicate") && twice.contains("line 4"), "{twice}");
}

#[test]
fn api_version_and_kind_are_checked() {
    let message = |text: &str| loaded(text).unwrap_err();
    assert_eq!(
        message("kind: EndpointPickerConfig\napiVersion: config.x-k8s.io/v1alpha1"),
        "--config-text: apiVersion: cannot be \"config.x-k8s.io/v1alpha1\"; write llm-d.ai/v1, \
         llm-d.ai/v1alpha1 or inference.networking.x-k8s.io/v1alpha1"
    );
    assert_eq!(
        message("apiVersion: llm-d.ai/v1alpha1\nkind: ConfigMap"),
        "--config-text: kind: cannot be \"ConfigMap\"; write EndpointPickerConfig"
    );
    assert!(message("# nothing").contains("apiVersion: is missing"));
    assert!(message("- a list").contains("the document"));
}
