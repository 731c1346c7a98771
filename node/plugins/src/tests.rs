//! Unit tests of the plugins, and helpers that build a plugin from its YAML parameters.

mod adapters;
mod admission;
mod cost_scorer;
mod filters;
mod pickers;
mod registry;
mod replicas;
mod rollouts;
mod scorers;
mod stages;
mod usage;

use std::sync::Arc;

use convoy_config_syntax::document::Document;
use convoy_picking::{
    endpoints::{InFlightCounter, LatencyEstimator, Load, PoolLatency, PrefillWork, Sample},
    registry::{ConfigVersion, NotAvailable},
    role_of,
    scheduling::fixture::{
        EndpointSpec, PickFixture, decoding, kv_used, loaded, lora, matched, running, unscraped,
        waiting,
    },
    settings::{SessionIdentity, SessionSettings},
};
use convoy_prefix_index::BlockHash;

use crate::{PLUGINS, prelude::*};

/// Builds a plugin from YAML parameters. An error is returned as its message and fix.
fn build(plugin_type: &str, parameters: &str, version: ConfigVersion) -> Result<Plugin, String> {
    let unknown = |error: NotAvailable| format!("{error}; {}", error.fix());
    let (_, builder) = PLUGINS.find(plugin_type).map_err(unknown)?;
    let document = Document::parse(parameters).unwrap();
    let plugin = document.root().mapping().and_then(|mapping| builder.build(mapping, version));
    plugin.map_err(|error| format!("{error}; {}", error.problem.fix()))
}

/// Builds a plugin and returns its role `$kind`, such as `Scorer`.
macro_rules! role {
    ($plugin_type:expr, $parameters:expr, $kind:ident) => {{
        let plugin = build($plugin_type, $parameters, ConfigVersion::V1Alpha1).unwrap();
        role_of!(plugin, $kind).unwrap().clone()
    }};
}

use role;

/// The scores of all endpoints of `world`.
#[track_caller]
fn scores(world: &PickFixture, plugin_type: &str, parameters: &str) -> Vec<f64> {
    let (candidates, plugin) = (world.candidates(), role!(plugin_type, parameters, Scorer));
    let mut scores = vec![0.0; candidates.len()];
    plugin.score(&world.context(), &candidates, &mut scores);
    scores
}

/// The positions of the endpoints of `world` that `filter` keeps.
fn kept(filter: &dyn Filter, world: &PickFixture) -> Vec<u32> {
    let mut candidates = world.candidates();
    filter.filter(&world.context(), &mut candidates);
    candidates.iter().map(|candidate| candidate.0).collect()
}

/// Replaces the request's headers by this one.
fn set_header(world: &mut PickFixture, name: &str, value: &str) {
    world.headers = [(name, value)].into_iter().collect();
}

/// The session settings of `strategy: session_id`.
fn named_session(profile: Option<&str>) -> SessionSettings {
    SessionSettings { identity: SessionIdentity::Id(Vec::new()), profile: profile.map(Into::into) }
}

#[track_caller]
fn filter(plugin_type: &str, parameters: &str) -> Arc<dyn Filter> {
    let plugin = build(plugin_type, parameters, ConfigVersion::V1Alpha1).unwrap();
    let filter = role_of!(plugin, Filter).or_else(|| role_of!(plugin, Screener));
    Arc::clone(filter.unwrap())
}
