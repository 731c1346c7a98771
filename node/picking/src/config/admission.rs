//! Resolves the saturation detector and the admitters.
//!
//! The detector measures how full the pool is, and admitters reject requests of negative priority.
//! `kind!` selects plugins by role (see `declared.rs`). `notices` collects warnings for the log.

use std::{sync::Arc, time::Duration};

use convoy_config_syntax::{
    document::{DocumentError, KeyPath, Node},
    format_duration,
};

use super::{
    InvalidConfig,
    declared::{Declared, DeclaredPlugins, kind},
    raw::{RawConfig, Reference, reference_only},
};
use crate::{
    admission::{AdmissionRules, DetectorPart, MaxDetector, MaxDetectorSettings, SaturationLimits},
    registry::Registry,
    role_of,
    scheduling::{Filter, Named},
    working_set_admission::AdmissionSettings,
};

/// A load stays valid for this many scrape intervals, so that one scrape may fail.
const SCRAPES_PER_LOAD_AGE: u32 = 3;
const DETECTOR: &str = "a saturation detector";

/// The detector that the configuration names, or the default one, and its filter.
pub(super) struct Saturation {
    plugin_type: &'static str,
    name: Arc<str>,
    parts: Vec<DetectorPart>,
    pub(super) filter: Option<Named<dyn Filter>>,
    /// Whether the configuration declares the detector.
    pub(super) is_declared: bool,
}

impl Saturation {
    /// Applies the limits from legacy environment variables, unless the detector is declared.
    pub(super) fn with_limits(
        mut self,
        limits: &SaturationLimits,
        notices: &mut Vec<String>,
    ) -> Self {
        if *limits == SaturationLimits::default() {
            return self;
        }
        let only = if self.is_declared { None } else { self.parts.first() };
        let Some((detector, filter)) = only.and_then(|only| only.detector.with_limits(limits))
        else {
            notices.push(format!(
                "the environment variables that begin with SD_ have no effect, since the configuration has {} as its \
                 saturation detector",
                self.name
            ));
            return self;
        };
        self.parts = vec![DetectorPart { detector, stages: None }];
        if let Some(named) = &mut self.filter {
            named.plugin = filter;
        }
        self
    }

    /// Raises the staleness threshold if it is below the scrape `interval`. Otherwise loads would
    /// be unknown most of the time, and their endpoints would count as full.
    pub(super) fn with_scrape_interval(
        mut self,
        interval: Duration,
        notices: &mut Vec<String>,
    ) -> Self {
        for part in &mut self.parts {
            let Some(age_max) = part.detector.load_age_max().filter(|age| *age < interval) else {
                continue;
            };
            let raised = interval * SCRAPES_PER_LOAD_AGE;
            let limits = SaturationLimits { load_age_max: Some(raised), ..Default::default() };
            let Some((detector, filter)) = part.detector.with_limits(&limits) else { continue };
            notices.push(format!(
                "metricsStalenessThreshold {} of the saturation detector {} is raised to {}: metrics are scraped every \
                 {}, and in between every endpoint would count as full",
                format_duration(age_max),
                self.name,
                format_duration(raised),
                format_duration(interval)
            ));
            part.detector = detector;
            if let Some(named) = &mut self.filter {
                named.plugin = filter;
            }
        }
        self
    }
}

/// Resolves the detector. `named` is the value of `flowControl.saturationDetector`.
pub(super) fn saturation(
    raw: &RawConfig<'_>,
    named: Option<&Reference<'_>>,
    declared: &DeclaredPlugins<'_>,
    plugins: &Registry,
    notices: &mut Vec<String>,
) -> Result<Saturation, InvalidConfig> {
    let resolve = |name: &Reference<'_>| from_plugin(name, declared.resolve(name)?, declared);
    if let Some(reference) = named {
        return resolve(reference);
    }
    let Some(legacy) = &raw.saturation_detector else {
        let at = KeyPath::default().key("flowControl").key("saturationDetector");
        return resolve(&Reference { name: plugins.default_detector, at });
    };
    if legacy.mapping()?.node("pluginRef").is_some() {
        return resolve(&reference_only(legacy.mapping()?)?);
    }
    // Older releases have the default detector's parameters where newer ones have a reference.
    let found = plugins.find(plugins.default_detector);
    let (plugin_type, build) = found.map_err(|error| InvalidConfig::new(legacy.path(), error))?;
    let plugin = build.build(legacy.mapping()?, raw.version)?;
    let at = legacy.path().clone();
    let detector = Declared { name: plugin_type, plugin_type, at, plugin, parameters: None };
    notices.extend(detector.notices());
    from_plugin(&Reference { name: plugin_type, at: detector.at.clone() }, &detector, declared)
}

/// The detector that `flowControl.saturationDetector` names; the default one if it names none.
pub(super) fn detector_reference<'a>(
    node: &Node<'a>,
    default: &'static str,
) -> Result<Reference<'a>, DocumentError> {
    let mut entry = node.mapping()?;
    let name = entry.name("pluginRef")?.unwrap_or(default);
    let at = entry.path().key("pluginRef");
    entry.finish()?;
    Ok(Reference { name, at })
}

fn from_plugin(
    reference: &Reference<'_>,
    plugin: &Declared<'_>,
    declared: &DeclaredPlugins<'_>,
) -> Result<Saturation, InvalidConfig> {
    let parts = if let Some(settings) = role_of!(plugin.plugin, MaxDetector) {
        parts(settings, plugin, declared)?
    } else {
        let detector = plugin.require(kind!(SaturationDetector), reference, DETECTOR)?;
        vec![DetectorPart { detector: Arc::clone(detector), stages: None }]
    };
    Ok(Saturation {
        plugin_type: plugin.plugin_type,
        name: plugin.name.into(),
        parts,
        filter: role_of!(plugin.plugin, Filter).map(|filter| plugin.named(filter)),
        is_declared: declared.iter().any(|other| std::ptr::eq(other, plugin)),
    })
}

/// Resolves the detectors that a max detector names.
fn parts(
    settings: &MaxDetectorSettings,
    plugin: &Declared<'_>,
    declared: &DeclaredPlugins<'_>,
) -> Result<Vec<DetectorPart>, InvalidConfig> {
    let at = plugin.at.key("parameters").key("detectors");
    let part = |(index, name): (usize, &String)| {
        let reference = Reference { name, at: at.entry(index) };
        let (detector, _) = declared.resolve_as(&reference, kind!(SaturationDetector), DETECTOR)?;
        let detector = Arc::clone(detector);
        Ok(DetectorPart { detector, stages: settings.stages.get(name).cloned() })
    };
    settings.detectors.iter().enumerate().map(part).collect()
}

/// The settings of admission by working set, if a plugin asks for it. `has_stages` is true if
/// serving is disaggregated, and `has_match_limit` if only the start of each prompt is hashed.
pub(super) fn by_working_set(
    has_stages: bool,
    has_match_limit: bool,
    declared: &DeclaredPlugins<'_>,
    notices: &mut Vec<String>,
) -> Result<Option<AdmissionSettings>, InvalidConfig> {
    let found = declared.only(kind!(WorkingSetAdmission), "working-set-admission")?;
    let Some((&settings, plugin)) = found else { return Ok(None) };
    if has_stages {
        notices.push(format!(
            "{}: {} holds no requests while prefill and decode are disaggregated",
            plugin.at, plugin.name
        ));
        return Ok(None);
    }
    if has_match_limit {
        notices.push(format!(
            "{}: {} takes conversations that differ only beyond the match limit for one; remove \
             maxPrefixTokensToMatch and maxPrefixBlocksToMatch",
            plugin.at, plugin.name
        ));
    }
    Ok(Some(settings))
}

/// Builds the rules. `has_stages` is true if serving is disaggregated.
pub(super) fn check(
    saturation: Saturation,
    has_stages: bool,
    declared: &DeclaredPlugins<'_>,
) -> AdmissionRules {
    let Saturation { plugin_type, name, parts, .. } = saturation;
    let by_stage = has_stages || parts.iter().any(|part| part.stages.is_some());
    let plugin = match parts.as_slice() {
        [only] if !by_stage => Arc::clone(&only.detector),
        _ => Arc::new(MaxDetector { parts, by_stage }),
    };
    let admitters = declared.all(kind!(Admitter)).map(|(admitter, plugin)| plugin.named(admitter));
    AdmissionRules { detector: Named { plugin_type, name, plugin }, admitters: admitters.collect() }
}
