//! The sources of endpoints, of their loads and of their models.

use std::sync::Arc;

use convoy_notation::document::KeyPath;

use super::{
    ConfigProblem, InvalidConfig, Overrides,
    declared::{Declared, DeclaredPlugins, wrong_type},
    written::{WrittenDataLayer, WrittenSource},
};
use crate::{
    endpoints::EndpointSource,
    registry::{Plugin, PluginRole},
    role_of,
    settings::{CacheInfo, MetricsExtractor, MetricsSource},
};

/// The source of endpoints.
#[derive(Clone, Debug)]
pub enum Discovery {
    Plugin {
        plugin_type: &'static str,
        source: Arc<dyn EndpointSource>,
    },
    /// The pods of the pool, as the API server tells them.
    Kubernetes,
}

/// How the load of a model server is scraped and read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricsReading {
    pub source: MetricsSource,
    pub extractor: MetricsExtractor,
}

pub(super) fn discovery(
    written: &WrittenDataLayer<'_>,
    declared: &DeclaredPlugins<'_>,
    notices: &mut Vec<String>,
) -> Result<Discovery, InvalidConfig> {
    let Some(reference) = &written.discovery else {
        let is_source = |declared: &&Declared<'_>| endpoints_of(&declared.plugin).is_some();
        if let Some(unused) = declared.iter().find(is_source) {
            notices.push(format!(
                "{}: plugin {} is declared and not named here, so endpoints come from Kubernetes",
                written.discovery_at, unused.name
            ));
        }
        return Ok(Discovery::Kubernetes);
    };
    let plugin = declared.resolve(reference)?;
    let source = endpoints_of(&plugin.plugin);
    let source = source.ok_or_else(|| wrong_type(reference, plugin, "a source of endpoints"))?;
    Ok(Discovery::Plugin { plugin_type: plugin.plugin_type, source: Arc::clone(source) })
}

fn endpoints_of(plugin: &Plugin) -> Option<&Arc<dyn EndpointSource>> {
    role_of!(plugin, EndpointSource)
}

/// A value and the plugin that has it; the plugin is `None` for a default.
struct DeclaredValue<'d, 'a, T> {
    value: T,
    plugin: Option<&'d Declared<'a>>,
}

pub(super) fn metrics(
    written: &WrittenDataLayer<'_>,
    declared: &DeclaredPlugins<'_>,
    overrides: &Overrides,
    notices: &mut Vec<String>,
) -> Result<Option<MetricsReading>, InvalidConfig> {
    let mut sources = Vec::new();
    for source in &written.sources {
        // Sources of other things than loads are built in, or found without being named here.
        let plugin = &declared.resolve(&source.plugin)?.plugin;
        if !plugin.roles.is_empty() && role_of!(plugin, ModelsSource).is_none() {
            sources.push(source);
        }
    }
    let (source, extractor) = match sources.as_slice() {
        [] if !written.inject_defaults => {
            notices.push("no metrics are read, so every load is unknown".to_owned());
            return Ok(None);
        }
        [] => (only(declared, source_of)?, only(declared, extractor_of)?),
        [source] => named(source, declared)?,
        [first, second, ..] => {
            let problem =
                ConfigProblem::Second { what: "source of metrics", first: first.plugin.at.clone() };
            return Err(InvalidConfig { path: second.plugin.at.clone(), problem });
        }
    };
    let source = override_source(source, overrides, notices);
    let extractor = override_extractor(extractor, overrides, notices);
    Ok(Some(MetricsReading { source, extractor }))
}

fn source_of(plugin: &Plugin) -> Option<&MetricsSource> {
    role_of!(plugin, MetricsSource)
}

fn extractor_of(plugin: &Plugin) -> Option<&MetricsExtractor> {
    role_of!(plugin, MetricsExtractor)
}

/// The only declared plugin of a kind, or the default if there is none.
fn only<'d, 'a, T: Clone + Default>(
    declared: &'d DeclaredPlugins<'a>,
    kind: impl Fn(&Plugin) -> Option<&T>,
) -> Result<DeclaredValue<'d, 'a, T>, InvalidConfig> {
    let mut all = declared.iter().filter_map(|declared| Some((kind(&declared.plugin)?, declared)));
    let Some((value, first)) = all.next() else {
        return Ok(DeclaredValue { value: T::default(), plugin: None });
    };
    if let Some((_, second)) = all.next() {
        let problem = ConfigProblem::Second { what: first.plugin_type, first: first.at.clone() };
        return Err(InvalidConfig { path: second.at.clone(), problem });
    }
    Ok(DeclaredValue { value: value.clone(), plugin: Some(first) })
}

/// A source of metrics and an extractor, each with its plugin.
type DeclaredReading<'d, 'a> =
    (DeclaredValue<'d, 'a, MetricsSource>, DeclaredValue<'d, 'a, MetricsExtractor>);

/// The source and the extractor that `dataLayer.sources` names.
fn named<'d, 'a>(
    written: &WrittenSource<'_>,
    declared: &'d DeclaredPlugins<'a>,
) -> Result<DeclaredReading<'d, 'a>, InvalidConfig> {
    let plugin = declared.resolve(&written.plugin)?;
    let source = source_of(&plugin.plugin)
        .ok_or_else(|| wrong_type(&written.plugin, plugin, "a source of metrics"))?;
    let source = DeclaredValue { value: source.clone(), plugin: Some(plugin) };
    let extractor = match written.extractors.as_slice() {
        [] => only(declared, extractor_of)?,
        [reference] => {
            let plugin = declared.resolve(reference)?;
            let extractor = extractor_of(&plugin.plugin)
                .ok_or_else(|| wrong_type(reference, plugin, "an extractor of metrics"))?;
            DeclaredValue { value: extractor.clone(), plugin: Some(plugin) }
        }
        [first, second, ..] => {
            let problem =
                ConfigProblem::Second { what: "extractor of metrics", first: first.at.clone() };
            return Err(InvalidConfig { path: second.at.clone(), problem });
        }
    };
    Ok((source, extractor))
}

/// Sets `place` to what a flag of an older release says. As there, a parameter `written` in the configuration has
/// precedence.
fn fill<T: Clone + PartialEq>(
    place: &mut T,
    (flag, value): (&'static str, Option<T>),
    written: Option<&KeyPath>,
    notices: &mut Vec<String>,
) {
    match (value, written) {
        (Some(value), None) => *place = value,
        (Some(value), Some(at)) if value != *place => {
            notices.push(format!("--{flag} has no effect, since {at} says otherwise"));
        }
        (Some(_) | None, _) => {}
    }
}

fn override_source(
    found: DeclaredValue<'_, '_, MetricsSource>,
    overrides: &Overrides,
    notices: &mut Vec<String>,
) -> MetricsSource {
    let DeclaredValue { value: mut source, plugin } = found;
    let Overrides { port, path, scheme, insecure_skip_verify, .. } = overrides.clone();
    let written = |key| plugin.and_then(|plugin| plugin.parameter(key));
    let flag = ("model-server-metrics-port", port.map(Some));
    fill(&mut source.port, flag, written("port").as_ref(), notices);
    // Charts write the usual path in both places.
    let path = path.filter(|path| path != "/metrics" || written("path").is_none());
    let flag = ("model-server-metrics-path", path.map(Some));
    fill(&mut source.path, flag, written("path").as_ref(), notices);
    let flag = ("model-server-metrics-scheme", scheme);
    fill(&mut source.scheme, flag, written("scheme").as_ref(), notices);
    let flag = ("model-server-metrics-https-insecure-skip-verify", insecure_skip_verify);
    let skip = &mut source.insecure_skip_verify;
    fill(skip, flag, written("insecureSkipVerify").as_ref(), notices);
    source
}

fn override_extractor(
    found: DeclaredValue<'_, '_, MetricsExtractor>,
    overrides: &Overrides,
    notices: &mut Vec<String>,
) -> MetricsExtractor {
    let DeclaredValue { value: mut extractor, plugin } = found;
    let Overrides { waiting_requests, running_requests, kv_used_ratio, lora, cache_info, .. } =
        overrides.clone();
    let name = extractor.default_engine.clone();
    let written = plugin.and_then(|plugin| plugin.entry_named("engineConfigs", &name));
    let written = written.as_ref();
    let engine = extractor.engines.entry(name).or_default();
    let flag = ("total-queued-requests-metric", waiting_requests);
    fill(&mut engine.waiting_requests, flag, written, notices);
    let flag = ("total-running-requests-metric", running_requests);
    fill(&mut engine.running_requests, flag, written, notices);
    let flag = ("lora-info-metric", lora);
    fill(&mut engine.lora, flag, written, notices);
    let kv_used_ratio = kv_used_ratio.map(|series| series.into_iter().collect());
    let flag = ("kv-cache-usage-percentage-metric", kv_used_ratio);
    fill(&mut engine.kv_used_ratio, flag, written, notices);
    let cache_info = cache_info.map(|series| {
        series.map_or(CacheInfo::NotReported, |series| CacheInfo::Labels {
            series,
            block_tokens_label: "block_size".to_owned(),
            blocks_label: "num_gpu_blocks".to_owned(),
        })
    });
    fill(&mut engine.cache, ("cache-info-metric", cache_info), written, notices);
    extractor
}

/// The path of the list of models on a model server.
const MODELS_PATH: &str = "/v1/models";

/// How model servers are asked for their models; `None` if no plugin answers clients with them.
pub(super) fn models(
    declared: &DeclaredPlugins<'_>,
    notices: &mut Vec<String>,
) -> Option<MetricsSource> {
    let answers = |declared: &Declared<'_>| {
        declared.plugin.roles.iter().any(|role| matches!(role, PluginRole::ModelsResponder))
    };
    let mut sources = declared
        .iter()
        .filter_map(|declared| Some((role_of!(declared.plugin, ModelsSource)?, declared)));
    let source = sources.next();
    if !declared.iter().any(answers) {
        let notice = |(_, Declared { at, .. }): (&MetricsSource, &Declared<'_>)| {
            format!("{at}: has no effect without a models-responder")
        };
        notices.extend(source.map(notice));
        return None;
    }
    let mut source = source.map(|(source, _)| source.clone()).unwrap_or_default();
    source.path.get_or_insert_with(|| MODELS_PATH.to_owned());
    Some(source)
}
