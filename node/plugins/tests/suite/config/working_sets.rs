//! The plugin `working-set-admission`, and `thunder-agent`, which it replaces.

use std::time::Duration;

use super::*;

fn with_parameters(parameters: &str) -> String {
    format!("plugins: [{{type: working-set-admission, parameters: {{{parameters}}}}}]")
}

#[test]
fn the_built_in_configuration_admits_by_working_set_and_others_only_if_they_ask() {
    let built_in = loaded("").unwrap();
    assert!(built_in.working_set_admission.is_some() && built_in.flow_control.is_none());
    assert_eq!(valid("plugins: [{type: cost-scorer}]").working_set_admission, None);
}

#[test]
fn the_wait_is_four_minutes_unless_it_is_set_and_zero_means_no_limit() {
    for (text, seconds) in [("", Some(240)), ("maxWait: 90s", Some(90)), ("maxWait: 0s", None)] {
        let settings = valid(&with_parameters(text)).working_set_admission.unwrap();
        assert_eq!(settings.wait_max, seconds.map(Duration::from_secs));
    }
}

#[test]
fn a_bad_parameter_and_a_second_plugin_are_rejected() {
    let twice = "plugins: [{type: working-set-admission}, {type: thunder-agent}]".to_owned();
    for (rest, expected) in [
        (with_parameters("maxWait: soon"), "a duration"),
        (with_parameters("maxWaits: 1s"), "did you mean maxWait?"),
        (twice, "remove one of them"),
    ] {
        let error = loaded(&newer(&rest)).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn thunder_agent_loads_in_all_its_roles_with_a_notice() {
    let config = valid(
        "featureGates: [flowControl]\n\
         plugins: [{type: thunder-agent, name: t, parameters: {anything: 1}}]\n\
         schedulingProfiles: [{name: default, plugins: [{pluginRef: t}]}]\n\
         flowControl: {saturationDetector: {pluginRef: t}, \
         defaultPriorityBand: {fairnessPolicyRef: t}}",
    );
    assert!(config.working_set_admission.is_some());
    assert_eq!(outline(&config), "| t*1 | max-score-picker");
    assert!(config.notices.iter().any(|it| it.contains("replaced by working-set-admission")));
}

#[test]
fn a_match_limit_gets_a_notice() {
    let config = valid(
        "plugins: [{type: working-set-admission}, \
         {type: approx-prefix-cache-producer, parameters: {maxPrefixTokensToMatch: 16384}}]",
    );
    assert!(config.notices.iter().any(|it| it.contains("beyond the match limit")));
}

#[test]
fn nothing_is_held_under_disaggregation_and_a_notice_says_so() {
    let config = valid(
        "plugins: [{type: always-disagg-pd-decider}, {type: disagg-profile-handler, \
         parameters: {deciders: {prefill: always-disagg-pd-decider}}}, {type: prefill-filter}, \
         {type: decode-filter}, {type: working-set-admission}]\n\
         schedulingProfiles: [{name: prefill, plugins: [{pluginRef: prefill-filter}]}, \
         {name: decode, plugins: [{pluginRef: decode-filter}]}]",
    );
    assert_eq!(config.working_set_admission, None);
    assert!(config.notices.iter().any(|it| it.contains("holds no requests")));
}
