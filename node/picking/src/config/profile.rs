//! The scheduling profiles: which plugins a pick runs, in which order and with which weights.

use convoy_config_syntax::document::{DocumentProblem, KeyPath};

use super::{
    ConfigProblem, InvalidConfig,
    admission::Saturation,
    declared::{Declared, DeclaredPlugins, kind},
    raw::{RawProfile, RawStep, Reference},
};
use crate::{
    registry::{Plugin, PluginRole, Registry},
    role_of,
    scheduling::{Filter, Named, Picker, Profile, Weight, Weighted},
};

const DEFAULT_PROFILE: &str = "default";

/// Builds the profiles; the result has at least one. `saturation` may add a last filter to each.
pub(super) fn check(
    raw: &[RawProfile<'_>],
    declared: &DeclaredPlugins<'_>,
    plugins: &Registry,
    saturation: Option<&Saturation>,
    notices: &mut Vec<String>,
) -> Result<Vec<Profile>, InvalidConfig> {
    let implied = |scorers: &[Weighted]| saturation.and_then(|it| implied_filter(it, scorers));
    let build = |name: &str, parts: ProfileParts| Profile {
        name: name.to_owned(),
        filters: parts.filters.into_iter().chain(implied(&parts.scorers)).collect(),
        scorers: parts.scorers,
        picker: match parts.picker {
            Some((picker, _)) => picker,
            None => declared_picker(declared).unwrap_or_else(plugins.default_picker),
        },
    };
    if raw.is_empty() {
        // Without profiles, every declared filter, scorer and picker is used.
        let mut parts = ProfileParts::default();
        for declared in declared.iter().filter(|declared| runs_in_profile(&declared.plugin)) {
            parts.add(declared, Weight::ONE, &declared.at)?;
        }
        return Ok(vec![build(DEFAULT_PROFILE, parts)]);
    }
    let mut profiles = Vec::new();
    for (number, profile) in raw.iter().enumerate() {
        let mut before = raw.iter().take(number);
        if let Some(first) = before.find(|first| first.name == profile.name) {
            let (name, first) = (profile.name.to_owned(), first.at.clone());
            let problem = ConfigProblem::DuplicateName { name, first };
            return Err(InvalidConfig::new(&profile.at, problem));
        }
        let mut parts = ProfileParts::default();
        for step in &profile.plugins {
            add(step, declared, &mut parts, notices)?;
        }
        profiles.push(build(profile.name, parts));
    }
    Ok(profiles)
}

/// The detector's filter for a profile with these `scorers`.
///
/// The cost already weighs a queue against a cache miss, while the filter would send a long context
/// away from its cache to avoid a short wait. The limits of a declared detector hold regardless.
fn implied_filter(saturation: &Saturation, scorers: &[Weighted]) -> Option<Named<dyn Filter>> {
    let uses_cost = scorers.iter().any(|weighted| weighted.scorer.plugin.uses_cost());
    if uses_cost && !saturation.is_declared { None } else { saturation.filter.clone() }
}

/// Whether endpoints end up being picked at random although no picker was declared.
pub(super) fn is_random(profiles: &[Profile], declared: &DeclaredPlugins<'_>) -> bool {
    let is_bare = |profile: &Profile| profile.scorers.is_empty() && profile.filters.is_empty();
    profiles.iter().all(is_bare) && declared_picker(declared).is_none()
}

/// Notices for declared plugins that have an effect only in a profile, and are in none.
pub(super) fn unused_plugins(declared: &DeclaredPlugins<'_>, profiles: &[Profile]) -> Vec<String> {
    let is_used =
        |name: &str| profiles.iter().flat_map(Profile::plugins).any(|(_, _, known)| known == name);
    let needs_profile = |plugin: &&Declared<'_>| {
        let filters_or_scores =
            |role: &PluginRole| matches!(role, PluginRole::Filter(_) | PluginRole::Scorer(_));
        let is_profile_role = |role: &PluginRole| {
            filters_or_scores(role)
                || matches!(role, PluginRole::PrefixReader(_) | PluginRole::Session(_))
        };
        let roles = &plugin.plugin.roles;
        roles.iter().any(filters_or_scores) && roles.iter().all(is_profile_role)
    };
    let unused = declared.iter().filter(needs_profile).filter(|plugin| !is_used(plugin.name));
    unused
        .map(|it| format!("{}: {} is in no profile, so it has no effect", it.at, it.name))
        .collect()
}

/// A profile while it is being built.
#[derive(Default)]
struct ProfileParts {
    filters: Vec<Named<dyn Filter>>,
    scorers: Vec<Weighted>,
    picker: Option<(Named<dyn Picker>, KeyPath)>,
}

impl ProfileParts {
    /// Adds the plugin's filter, scorer and picker roles.
    fn add(
        &mut self,
        declared: &Declared<'_>,
        weight: Weight,
        at: &KeyPath,
    ) -> Result<(), InvalidConfig> {
        let plugin = &declared.plugin;
        self.filters.extend(role_of!(plugin, Filter).map(|filter| declared.named(filter)));
        let scorer = role_of!(plugin, Scorer).map(|scorer| declared.named(scorer));
        self.scorers.extend(scorer.map(|scorer| Weighted { scorer, weight }));
        if let Some(picker) = role_of!(plugin, Picker) {
            if let Some((_, first)) = &self.picker {
                return Err(InvalidConfig::second("picker", first, at));
            }
            self.picker = Some((declared.named(picker), at.clone()));
        }
        Ok(())
    }
}

fn add(
    step: &RawStep<'_>,
    declared: &DeclaredPlugins<'_>,
    parts: &mut ProfileParts,
    notices: &mut Vec<String>,
) -> Result<(), InvalidConfig> {
    let Reference { name, at } = &step.plugin;
    let plugin = declared.resolve(&step.plugin)?;
    if !runs_in_profile(&plugin.plugin) {
        // Admission by working set applies to all profiles, whether or not they list it.
        if role_of!(plugin.plugin, WorkingSetAdmission).is_none() {
            notices.push(format!("{at}: plugin {name} has no effect in a profile"));
        }
        return Ok(());
    }
    let weight = match &step.weight {
        None => Weight::ONE,
        Some((weight, at)) => Weight::new(*weight).ok_or_else(|| {
            let expected = format!("a number from -{0:e} to {0:e}", Weight::SIZE_MAX);
            InvalidConfig::new(at, DocumentProblem::Value { value: weight.to_string(), expected })
        })?,
    };
    if weight.get() < 0.0 {
        let weight = weight.get();
        notices.push(format!(
            "{at}: {name} has the negative weight {weight}, so endpoints with a higher score \
             are picked less"
        ));
    }
    parts.add(plugin, weight, at)
}

/// Whether the plugin is a filter, a scorer or a picker.
fn runs_in_profile(plugin: &Plugin) -> bool {
    plugin.roles.iter().any(|role| {
        matches!(role, PluginRole::Filter(_) | PluginRole::Scorer(_) | PluginRole::Picker(_))
    })
}

/// The first declared picker, so that the choice is the same at every start.
fn declared_picker(declared: &DeclaredPlugins<'_>) -> Option<Named<dyn Picker>> {
    declared.all(kind!(Picker)).next().map(|(picker, plugin)| plugin.named(picker))
}
