//! Parses and validates an `EndpointPickerConfig`, and builds the scheduler and settings from it.
//!
//! The file's contents become a `raw::RawConfig`, and then a [`ValidConfig`]. Any error prevents
//! startup, with an [`InvalidConfig`] that names the file, the key, the value and the fix.

mod admission;
mod all_errors;
mod check;
mod data_layer;
mod declared;
mod error;
mod flow_control;
mod handler;
mod prefix;
mod profile;
mod raw;
mod session;

use std::{fmt, path::PathBuf, time::Duration};

use convoy_config_syntax::document::Document;
use convoy_runtime::file::read_text;

use crate::{
    admission::SaturationLimits,
    registry::Registry,
    settings::{MetricSpec, Scheme},
};

pub use all_errors::{LocatedError, check_all};
pub use check::{ValidConfig, feature_gate};
pub use data_layer::{Discovery, MetricsConfig};
pub use error::{ConfigError, ConfigProblem, InvalidConfig};
pub use prefix::PrefixIndex;

/// Where a configuration comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// No configuration is given, so the built-in one is used.
    BuiltIn,
    File(PathBuf),
    /// The value of `--config-text`.
    Text(String),
}

impl ConfigSource {
    /// Reads the configuration's text, or returns the built-in one if that is empty.
    pub fn read(&self) -> Result<String, ConfigError> {
        let text = match self {
            Self::BuiltIn => String::new(),
            Self::Text(text) => text.clone(),
            Self::File(path) => read_text(path, BYTES_MAX)
                .map_err(|source| ConfigError::Read { path: path.clone(), source })?,
        };
        Ok(if text.is_empty() { BUILT_IN.to_owned() } else { text })
    }

    /// A notice for the operator if `text`, the result of [`Self::read`], replaces an empty file.
    pub fn notice(&self, text: &str) -> Option<String> {
        let is_empty = text == BUILT_IN && matches!(self, Self::File(_));
        is_empty.then(|| format!("{self} is empty, so the built-in configuration applies"))
    }
}

impl fmt::Display for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BuiltIn => f.write_str("the built-in configuration"),
            Self::Text(_) => f.write_str("--config-text"),
            Self::File(path) => path.display().fmt(f),
        }
    }
}

/// A longer configuration is rejected without being read. A `ConfigMap` cannot hold more either.
const BYTES_MAX: u64 = 1 << 20;

/// Reads and validates the configuration from `source`. An empty one means the built-in one.
pub fn load(
    source: &ConfigSource,
    overrides: &Overrides,
    plugins: &Registry,
) -> Result<ValidConfig, ConfigError> {
    let text = source.read()?;
    let config = Document::parse(&text)
        .map_err(InvalidConfig::from)
        .and_then(|document| check::check(&raw::read(&document)?, overrides, plugins));
    let mut config =
        config.map_err(|invalid| ConfigError::Invalid { origin: source.to_string(), invalid })?;
    config.notices.extend(source.notice(&text));
    Ok(config)
}

/// Settings from outside the configuration: the feature gates, and the legacy flags and environment
/// variables that plugin parameters have replaced.
///
/// A field is `None` if it is not set, and `Some(None)` if the metric is not read. Feature gates
/// and saturation limits override the configuration. The rest fills in what plugins leave out.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Overrides {
    /// Whether requests wait while the pool is full.
    pub flow_control: Option<bool>,
    /// Whether metrics are also exported under their legacy names.
    pub legacy_metrics: Option<bool>,
    pub saturation: SaturationLimits,
    /// The scrape interval, unless the configuration sets one; zero if unknown.
    pub scrape_interval: Duration,
    pub port: Option<u16>,
    pub path: Option<String>,
    pub scheme: Option<Scheme>,
    pub insecure_skip_verify: Option<bool>,
    pub waiting_requests: Option<Option<MetricSpec>>,
    pub running_requests: Option<Option<MetricSpec>>,
    pub kv_used_ratio: Option<Option<MetricSpec>>,
    pub lora: Option<Option<MetricSpec>>,
    pub cache_info: Option<Option<MetricSpec>>,
}

/// The default configuration. Everything but these plugins follows from the defaults of the keys.
const BUILT_IN: &str = "
apiVersion: llm-d.ai/v1alpha1
kind: EndpointPickerConfig
plugins:
- type: cost-scorer
- type: working-set-admission
schedulingProfiles:
- name: default
  plugins:
  - pluginRef: cost-scorer
";
