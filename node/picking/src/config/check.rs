//! Validates a raw configuration and resolves its references.
//!
//! `declared` holds the configuration's plugins, and `kind!` selects them by role (see
//! `declared.rs`). `notices` collects warnings for the log.

use std::collections::BTreeMap;

use convoy_config_syntax::{
    document::{DocumentProblem, Mapping},
    nearest,
};

use super::{
    ConfigProblem, Discovery, InvalidConfig, MetricsConfig, Overrides, PrefixIndex, admission,
    data_layer,
    declared::{DeclaredPlugins, kind},
    flow_control, handler, prefix, profile,
    raw::{RawConfig, Reference},
    session,
};
use crate::{
    admission::AdmissionRules,
    flow_control::FlowSettings,
    registry::{ConfigVersion, NotAvailable, PluginRole, Registry},
    role_of,
    scheduling::{Handler, Scheduler},
    settings::{
        KUBERNETES_TOPOLOGY, MetricsSource, Parser, SessionBinding, TenantSettings, TopologyLabels,
        UsageReport,
    },
    working_set_admission::AdmissionSettings,
};

/// A valid configuration.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct ValidConfig {
    pub scheduler: Scheduler,
    /// Settings of the prefix index; `None` if no plugin reads one.
    pub prefix: Option<PrefixIndex>,
    pub discovery: Discovery,
    /// How loads are scraped; `None` if they are not, so that all are unknown.
    pub metrics: Option<MetricsConfig>,
    /// How model servers are queried for their models; `None` if no plugin serves the model list.
    pub models: Option<MetricsSource>,
    /// Whether the model list covers all pools that the replica serves.
    pub models_of_all_pools: bool,
    /// The parsers in order of precedence. A request whose path none accepts is rejected.
    pub parsers: Vec<Parser>,
    /// Whether streamed requests are rewritten to ask for their token usage.
    pub request_stream_usage: bool,
    pub admission: AdmissionRules,
    /// `None` if no plugin asks for admission by working set.
    pub working_set_admission: Option<AdmissionSettings>,
    /// The settings of the request queue; `None` without flow control.
    pub flow_control: Option<FlowSettings>,
    /// The tenants' rate limits, if there are any.
    pub tenants: Option<TenantSettings>,
    /// Whether metrics are also exported under their legacy names.
    pub legacy_metrics: bool,
    /// The session affinities that plugins ask for.
    pub sessions: Vec<SessionBinding>,
    /// Pairs of a response header and the label of the serving endpoint that gives its value.
    pub label_headers: Vec<(String, String)>,
    pub topology: TopologyLabels,
    /// Headers that may hold the fairness id of a request that names none.
    pub fairness_headers: Vec<String>,
    /// The default objective for each model, for requests that name none.
    pub model_objectives: BTreeMap<String, String>,
    /// Adds the endpoint that served to the response, for conformance tests.
    pub report_served_endpoint: bool,
    /// The usage metadata to send with each response, sorted by namespace.
    pub usage_reports: Vec<UsageReport>,
    /// The names of the plugins that use in-flight counts.
    pub in_flight_readers: Vec<String>,
    /// Notices for the operator, to log once at the start.
    pub notices: Vec<String>,
}

impl ValidConfig {
    /// Whether every response must be observed, whatever the command line says, because its end
    /// frees capacity or its usage is counted.
    pub fn needs_all_responses(&self) -> bool {
        self.flow_control.is_some() || self.tenants.is_some() || !self.usage_reports.is_empty()
    }
}

/// The feature gates of all releases.
const GATES: [&str; 5] = [
    "flowControl",
    "haPopulateNonLeaderDatastore",
    "dataLayer",
    "prepareDataPlugins",
    "enableLegacyMetrics",
];

pub(super) fn check(
    raw: &RawConfig<'_>,
    overrides: &Overrides,
    plugins: &Registry,
) -> Result<ValidConfig, InvalidConfig> {
    let mut notices = raw.notices.clone();
    let gates = FeatureGates::read(&raw.feature_gates, &mut notices)?;
    let has_flow_control = overrides.flow_control.unwrap_or(gates.flow_control);
    if !has_flow_control && raw.flow_control.is_some() {
        let notice = "flowControl has no effect without the feature gate flowControl, except for \
                      its saturationDetector";
        notices.push(notice.to_owned());
    }
    let declared = DeclaredPlugins::build(raw, plugins, &mut notices)?;
    let (flow_settings, detector) =
        flow_control::check(raw.flow_control.as_ref(), &declared, plugins, &mut notices)?;
    let saturation =
        admission::saturation(raw, detector.as_ref(), &declared, plugins, &mut notices)?;
    let saturation = saturation.with_limits(&overrides.saturation, &mut notices);
    let implied = (raw.version == ConfigVersion::V1).then_some(&saturation);
    let profiles = profile::check(&raw.profiles, &declared, plugins, implied, &mut notices)?;
    notices.extend(profile::unused_plugins(&declared, &profiles));
    if profile::is_random(&profiles, &declared) {
        notices.push("no plugin scores endpoints, so requests go to any that is ready".to_owned());
    }
    let handler = handler::check(&raw.profiles, &declared, &profiles, &mut notices)?;
    let screeners = declared.all(kind!(Screener)).map(|(screener, plugin)| plugin.named(screener));
    let has_stages = matches!(handler, Handler::Disaggregated(_));
    let sessions = session::check(&declared, &profiles, &mut notices);
    let roles = || declared.iter().flat_map(|declared| &declared.plugin.roles);
    let prefix = prefix::check(&declared, &mut notices)?;
    let metrics = data_layer::metrics(&raw.data_layer, &declared, overrides, &mut notices)?;
    let interval = metrics.as_ref().and_then(|metrics| metrics.source.interval);
    let interval = interval.unwrap_or(overrides.scrape_interval);
    let saturation = saturation.with_scrape_interval(interval, &mut notices);
    let has_match_limit = prefix.as_ref().is_some_and(|it| it.settings.chain_blocks_max.is_some());
    let fairness_headers = declared.all(kind!(FairnessHeaders));
    let tenant_limiter = || declared.only(kind!(TenantLimiter), "tenant-limiter");
    Ok(ValidConfig {
        scheduler: Scheduler::new(profiles, handler, screeners.collect()),
        prefix,
        discovery: data_layer::discovery(&raw.data_layer, &declared, &mut notices)?,
        metrics,
        models: data_layer::models(&declared, &mut notices),
        parsers: parsers(raw, &declared, plugins)?,
        request_stream_usage: raw.request_stream_usage,
        admission: admission::check(saturation, has_stages, &declared),
        working_set_admission: admission::by_working_set(
            has_stages,
            has_match_limit,
            &declared,
            &mut notices,
        )?,
        flow_control: has_flow_control.then_some(flow_settings),
        tenants: tenant_limiter()?.map(|(limits, _)| limits.clone()),
        models_of_all_pools: roles()
            .any(|role| matches!(role, PluginRole::ModelsResponder { all_pools: true })),
        legacy_metrics: overrides.legacy_metrics.unwrap_or(gates.legacy_metrics),
        sessions,
        label_headers: declared.all(kind!(LabelHeaders)).flat_map(|(all, _)| all.clone()).collect(),
        topology: declared.first(kind!(Topology)).unwrap_or(&KUBERNETES_TOPOLOGY).clone(),
        fairness_headers: fairness_headers.flat_map(|(all, _)| all.clone()).collect(),
        model_objectives: raw.model_objectives.clone(),
        usage_reports: usage_reports(&declared),
        in_flight_readers: in_flight_readers(&declared),
        report_served_endpoint: roles().any(|role| matches!(role, PluginRole::ServedVerifier)),
        notices,
    })
}

fn usage_reports(declared: &DeclaredPlugins<'_>) -> Vec<UsageReport> {
    let mut reports: Vec<_> =
        declared.all(kind!(UsageReport)).map(|(report, _)| report.clone()).collect();
    reports.sort_by(|a, b| a.namespace.cmp(&b.namespace));
    reports
}

fn in_flight_readers(declared: &DeclaredPlugins<'_>) -> Vec<String> {
    let is_reader = |role: &PluginRole| matches!(role, PluginRole::InFlightReader);
    let readers = declared.iter().filter(|plugin| plugin.plugin.roles.iter().any(is_reader));
    readers.map(|plugin| plugin.name.to_owned()).collect()
}

/// Parses a feature gate from a flag, such as `name=true`. The error says what was expected.
pub fn feature_gate(text: &str) -> Result<(&'static str, bool), String> {
    let (name, on) = parse_gate(text);
    match (nearest(name, GATES), on) {
        (Some(gate), Some(on)) if gate == name => Ok((gate, on)),
        (Some(gate), Some(on)) => Err(format!("{gate}={on}")),
        (Some(gate), None) => Err(format!("{gate}=true or {gate}=false")),
        (None, _) => Err(format!("one of {}, with =true or =false", GATES.join(", "))),
    }
}

/// Splits `name=value` or `name`. The second result is `None` if the value is not a boolean.
fn parse_gate(text: &str) -> (&str, Option<bool>) {
    let (name, value) = text.split_once('=').unwrap_or((text, "true"));
    let on = match value.trim().to_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    };
    (name.trim(), on)
}

/// The feature gates that have an effect in Convoy.
struct FeatureGates {
    flow_control: bool,
    legacy_metrics: bool,
}

impl FeatureGates {
    fn read(gates: &[Reference<'_>], notices: &mut Vec<String>) -> Result<Self, InvalidConfig> {
        let mut enabled = Self { flow_control: false, legacy_metrics: true };
        for gate in gates {
            let (name, on) = parse_gate(gate.name);
            let Some(on) = on else {
                let expected = format!("{name}=true or {name}=false");
                let problem = DocumentProblem::Value { value: gate.name.to_owned(), expected };
                return Err(InvalidConfig::new(&gate.at, problem));
            };
            if !GATES.contains(&name) {
                let (nearest, name) = (nearest(name, GATES), name.to_owned());
                let problem = ConfigProblem::NoSuchGate { name, nearest };
                return Err(InvalidConfig::new(&gate.at, problem));
            }
            let mut from_last = gates.iter().rev().map(|gate| parse_gate(gate.name));
            if from_last.find(|(other, _)| *other == name) != Some((name, Some(on))) {
                notices.push(format!("featureGates has {name} on and off: the last one counts"));
            }
            match name {
                "flowControl" => enabled.flow_control = on,
                "enableLegacyMetrics" => enabled.legacy_metrics = on,
                _ => {}
            }
        }
        Ok(enabled)
    }
}

/// The parsers in order. A parser's type may be named without declaring it.
fn parsers(
    raw: &RawConfig<'_>,
    declared: &DeclaredPlugins<'_>,
    plugins: &Registry,
) -> Result<Vec<Parser>, InvalidConfig> {
    if raw.parsers.is_empty() {
        return Ok(Parser::ALL.to_vec());
    }
    let parser = |reference: &Reference<'_>| {
        let undeclared = match declared.resolve(reference) {
            Ok(declared) => return declared.require(kind!(Parser), reference, "a parser").copied(),
            Err(undeclared) => undeclared,
        };
        let build = match plugins.find(reference.name) {
            Ok((_, build)) => build,
            Err(unsupported @ NotAvailable::Unsupported { .. }) => {
                return Err(InvalidConfig::new(&reference.at, unsupported));
            }
            Err(NotAvailable::Unknown { .. }) => return Err(undeclared),
        };
        let plugin = build.build(Mapping::absent(reference.at.clone()), raw.version);
        plugin.ok().and_then(|plugin| role_of!(plugin, Parser).copied()).ok_or(undeclared)
    };
    raw.parsers.iter().map(parser).collect()
}
