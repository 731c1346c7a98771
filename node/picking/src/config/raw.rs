//! Parses the keys of a configuration, before they are validated against each other.

use std::collections::BTreeMap;

use convoy_config_syntax::document::{Document, DocumentError, KeyPath, Mapping, Node};

use crate::registry::ConfigVersion;

/// The versions of a configuration, the newest first.
const API_VERSIONS: [(&str, ConfigVersion); 3] = [
    ("llm-d.ai/v1", ConfigVersion::V1),
    ("llm-d.ai/v1alpha1", ConfigVersion::V1Alpha1),
    ("inference.networking.x-k8s.io/v1alpha1", ConfigVersion::GatewayApiExtension),
];

/// An `EndpointPickerConfig` as written.
#[derive(Debug)]
pub(super) struct RawConfig<'a> {
    pub(super) version: ConfigVersion,
    pub(super) feature_gates: Vec<Reference<'a>>,
    pub(super) plugins: Vec<RawPlugin<'a>>,
    pub(super) profiles: Vec<RawProfile<'a>>,
    pub(super) data_layer: RawDataLayer<'a>,
    pub(super) parsers: Vec<Reference<'a>>,
    pub(super) request_stream_usage: bool,
    pub(super) model_objectives: BTreeMap<String, String>,
    pub(super) flow_control: Option<Node<'a>>,
    /// The legacy form of `flowControl.saturationDetector`: a reference, or inline parameters.
    pub(super) saturation_detector: Option<Node<'a>>,
    /// Notices for the keys that are accepted but ignored.
    pub(super) notices: Vec<String>,
}

/// A name, and the path of the key that holds it.
#[derive(Clone, Debug)]
pub(super) struct Reference<'a> {
    pub(super) name: &'a str,
    pub(super) at: KeyPath,
}

#[derive(Debug)]
pub(super) struct RawPlugin<'a> {
    pub(super) at: KeyPath,
    /// The default is the plugin's type.
    pub(super) name: &'a str,
    pub(super) plugin_type: &'a str,
    pub(super) parameters: Option<Node<'a>>,
}

#[derive(Debug)]
pub(super) struct RawProfile<'a> {
    pub(super) at: KeyPath,
    pub(super) name: &'a str,
    pub(super) plugins: Vec<RawStep<'a>>,
}

/// An entry in a profile's list of plugins.
#[derive(Debug)]
pub(super) struct RawStep<'a> {
    pub(super) plugin: Reference<'a>,
    /// The weight, and the path of the key that holds it.
    pub(super) weight: Option<(f64, KeyPath)>,
}

#[derive(Debug)]
pub(super) struct RawDataLayer<'a> {
    pub(super) inject_defaults: bool,
    pub(super) sources: Vec<RawSource<'a>>,
    pub(super) discovery: Option<Reference<'a>>,
    /// The path of `discovery`, whether it is set or not.
    pub(super) discovery_at: KeyPath,
}

#[derive(Debug)]
pub(super) struct RawSource<'a> {
    pub(super) plugin: Reference<'a>,
    pub(super) extractors: Vec<Reference<'a>>,
}

/// Parses a document. Unknown keys are rejected.
pub(super) fn read(document: &Document) -> Result<RawConfig<'_>, DocumentError> {
    let mut root = document.root().mapping()?;
    let version = version(&mut root)?;
    let mut notices = Vec::new();
    if root.required_text("kind", "EndpointPickerConfig")? != "EndpointPickerConfig" {
        return Err(root.reject("kind", "EndpointPickerConfig"));
    }
    let gates = root.list("featureGates")?;
    let gates =
        gates.iter().map(|gate| Ok(Reference { name: gate.text()?, at: gate.path().clone() }));
    let feature_gates = gates.collect::<Result<_, DocumentError>>()?;
    let plugins = parse_each(root.list("plugins")?, plugin)?;
    let profiles = parse_each(root.list("schedulingProfiles")?, profile)?;
    let data_layer = data_layer(root.mapping("dataLayer")?, &mut notices)?;
    let mut request_handler = root.mapping("requestHandler")?;
    let mut parsers = parse_each(request_handler.list("parsers")?, reference_only)?;
    if request_handler.flag("propagatePriority")? == Some(true) {
        let key = request_handler.path().key("propagatePriority");
        notices.push(format!("{key}: priorities are not written into request bodies"));
    }
    let request_stream_usage = request_handler.flag("requestStreamUsage")?.unwrap_or(false);
    request_handler.finish()?;
    // `parser` is the legacy form of `requestHandler.parsers`, which takes precedence.
    let legacy = root.node("parser").map(|node| reference_only(node.mapping()?)).transpose()?;
    if parsers.is_empty() {
        parsers.extend(legacy);
    }
    let objective =
        |(model, objective): (&str, Node<'_>)| Ok((model.to_owned(), objective.text()?.to_owned()));
    let model_objectives = root.mapping("modelObjectives")?.into_entries().map(objective);
    let model_objectives = model_objectives.collect::<Result<_, DocumentError>>()?;
    let flow_control = root.node("flowControl");
    let saturation_detector = root.node("saturationDetector");
    root.finish()?;
    Ok(RawConfig {
        version,
        feature_gates,
        plugins,
        profiles,
        data_layer,
        parsers,
        request_stream_usage,
        model_objectives,
        flow_control,
        saturation_detector,
        notices,
    })
}

fn version(root: &mut Mapping<'_>) -> Result<ConfigVersion, DocumentError> {
    let [(newest, _), legacy @ ..] = API_VERSIONS;
    let raw = root.required_text("apiVersion", newest)?;
    let known = API_VERSIONS.iter().find(|(api_version, _)| *api_version == raw);
    let legacy = legacy.map(|(api_version, _)| api_version).join(" or ");
    let unknown = || root.reject("apiVersion", format!("{newest}, {legacy}"));
    known.map(|&(_, version)| version).ok_or_else(unknown)
}

/// Reads each entry of a list as a mapping.
fn parse_each<'a, T>(
    entries: Vec<Node<'a>>,
    read: impl Fn(Mapping<'a>) -> Result<T, DocumentError>,
) -> Result<Vec<T>, DocumentError> {
    entries.into_iter().map(|entry| read(entry.mapping()?)).collect()
}

fn plugin(mut entry: Mapping<'_>) -> Result<RawPlugin<'_>, DocumentError> {
    let plugin_type = entry.required_name("type", "a plugin's type, such as queue-scorer")?;
    let name = entry.name("name")?.unwrap_or(plugin_type);
    let parameters = entry.node("parameters");
    let at = entry.path().clone();
    entry.finish()?;
    Ok(RawPlugin { at, name, plugin_type, parameters })
}

fn profile(mut entry: Mapping<'_>) -> Result<RawProfile<'_>, DocumentError> {
    let name = entry.required_name("name", "the profile's name, such as default")?;
    let plugins = parse_each(entry.list("plugins")?, step)?;
    let at = entry.path().clone();
    entry.finish()?;
    Ok(RawProfile { at, name, plugins })
}

fn step(mut entry: Mapping<'_>) -> Result<RawStep<'_>, DocumentError> {
    let plugin = reference(&mut entry)?;
    let at = entry.path().key("weight");
    let weight = entry.number("weight")?.map(|weight| (weight, at));
    entry.finish()?;
    Ok(RawStep { plugin, weight })
}

fn reference<'a>(entry: &mut Mapping<'a>) -> Result<Reference<'a>, DocumentError> {
    let name =
        entry.required_name("pluginRef", "the name of a plugin that is declared under plugins")?;
    Ok(Reference { name, at: entry.path().key("pluginRef") })
}

pub(super) fn reference_only(mut entry: Mapping<'_>) -> Result<Reference<'_>, DocumentError> {
    let reference = reference(&mut entry)?;
    entry.finish()?;
    Ok(reference)
}

fn data_layer<'a>(
    mut layer: Mapping<'a>,
    notices: &mut Vec<String>,
) -> Result<RawDataLayer<'a>, DocumentError> {
    let inject_defaults = layer.flag("injectDefaults")?.unwrap_or(true);
    let sources = parse_each(layer.list("sources")?, |mut entry| {
        let plugin = reference(&mut entry)?;
        let extractors = parse_each(entry.list("extractors")?, reference_only)?;
        entry.finish()?;
        Ok(RawSource { plugin, extractors })
    })?;
    let mut discovery_at = layer.path().key("discovery").key("pluginRef");
    let mut discovery = None;
    if let Some(node) = layer.node("discovery") {
        let mut raw = node.mapping()?;
        if let Some(endpoints) = raw.node("endpoints") {
            discovery_at = endpoints.path().key("pluginRef");
            discovery = Some(reference_only(endpoints.mapping()?)?);
        }
        let has_peers = raw.node("peers").is_some();
        if discovery.is_none() && !has_peers {
            discovery = Some(reference(&mut raw)?);
        } else {
            raw.node("pluginRef");
        }
        raw.finish()?;
    }
    let replication_keys = [
        "peerDiscovery",
        "crossReplica",
        "crossReplicaSyncerPluginRef",
        "crossReplicaSyncInterval",
        "crossReplicaPublishTimeout",
    ];
    for key in replication_keys {
        if let Some(node) = layer.node(key) {
            let path = node.path();
            notices.push(format!("{path}: replicas share their state by --cluster-peers"));
        }
    }
    layer.finish()?;
    Ok(RawDataLayer { inject_defaults, sources, discovery, discovery_at })
}
