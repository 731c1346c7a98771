//! The kinds of plugins, and how a plugin is built from its type and parameters.
//!
//! The terms are llm-d-router's: a *producer* computes data for other plugins, and a *fairness id*
//! names a request's tenant. A *notice* is a warning that is logged at startup.

use std::sync::Arc;

use convoy_config_syntax::{
    document::{DocumentError, IgnoredKey, Mapping},
    nearest,
};

use crate::{
    admission::{Admitter, MaxDetectorSettings, SaturationDetector},
    endpoints::EndpointSource,
    flow_control::{Fairness, Ordering, UsageLimit},
    scheduling::{Decider, Filter, Named, Picker, Scorer},
    settings::{
        HandlerSettings, MetricsExtractor, MetricsSource, Parser, PrefixProducer, SessionLocation,
        SessionSettings, TenantSettings, TopologyLabels, UsageReport,
    },
    working_set_admission::AdmissionSettings,
};

/// A type of plugin, as configurations name it, and its constructor.
pub type PluginType = (&'static str, Build);

/// The plugins that a configuration can name.
#[derive(Clone, Copy, Debug)]
pub struct Registry {
    /// The plugins of this repository, by kind.
    pub available: &'static [&'static [PluginType]],
    /// The endpoint sources, which are defined in a package that may do I/O.
    pub sources: &'static [PluginType],
    /// The plugins of a program that embeds Convoy. They take precedence.
    pub custom: &'static [PluginType],
    /// The types of llm-d-router that Convoy does not have, each with what to do instead.
    pub unsupported: &'static [(&'static str, &'static str)],
    /// Deprecated types that still work, each with its replacement.
    pub deprecated: &'static [(&'static str, &'static str)],
    /// The types that every configuration has without declaring them, with default parameters.
    pub implied: &'static [&'static str],
    /// The picker of a profile that names none.
    pub default_picker: fn() -> Named<dyn Picker>,
    /// The type of the default saturation detector. It must be one of `implied`.
    pub default_detector: &'static str,
}

impl Registry {
    #[must_use]
    pub const fn with_sources(self, sources: &'static [PluginType]) -> Self {
        Self { sources, ..self }
    }

    /// Adds custom plugins.
    #[must_use]
    pub const fn with_plugins(self, custom: &'static [PluginType]) -> Self {
        Self { custom, ..self }
    }

    /// Every type that can be built.
    pub fn types(&self) -> impl Iterator<Item = PluginType> {
        let available = self.available.iter().copied().flatten();
        self.custom.iter().chain(available).chain(self.sources).copied()
    }

    /// Finds the constructor of `plugin_type`, and returns it with the type's static name.
    pub fn find(&self, plugin_type: &str) -> Result<PluginType, NotAvailable> {
        if let Some(found) = self.types().find(|(known, _)| *known == plugin_type) {
            return Ok(found);
        }
        let missing = self.unsupported.iter().find(|(known, _)| *known == plugin_type);
        if let Some(&(plugin_type, instead)) = missing {
            return Err(NotAvailable::Unsupported { plugin_type, instead });
        }
        let known: Vec<_> = self.types().map(|(plugin_type, _)| plugin_type).collect();
        let missing = self.unsupported.iter().map(|&(plugin_type, _)| plugin_type);
        let nearest = nearest(plugin_type, known.iter().copied().chain(missing));
        Err(NotAvailable::Unknown { written: plugin_type.to_owned(), nearest, known })
    }
}

/// A configuration's `apiVersion`. The oldest has legacy parameters, the newest other defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigVersion {
    /// `llm-d.ai/v1`
    V1,
    /// `llm-d.ai/v1alpha1`
    V1Alpha1,
    /// `inference.networking.x-k8s.io/v1alpha1`
    GatewayApiExtension,
}

/// A plugin, built from its parameters.
#[derive(Clone, Debug, Default)]
pub struct Plugin {
    /// Its roles: none if its function is built in, and two if it both filters and scores.
    pub roles: Vec<PluginRole>,
    /// Notices for the operator.
    pub notices: Vec<String>,
    /// The parameters that are accepted but ignored.
    pub ignored: Vec<IgnoredKey>,
}

/// One thing that a plugin does.
#[derive(Clone, Debug)]
pub enum PluginRole {
    Filter(Arc<dyn Filter>),
    /// A filter that runs once, before all profiles.
    Screener(Arc<dyn Filter>),
    Scorer(Arc<dyn Scorer>),
    Picker(Arc<dyn Picker>),
    ProfileHandler(HandlerSettings),
    Decider(Arc<dyn Decider>),
    SaturationDetector(Arc<dyn SaturationDetector>),
    /// Takes the highest saturation of other detectors.
    MaxDetector(MaxDetectorSettings),
    Admitter(Arc<dyn Admitter>),
    /// Holds new conversations while the KV caches thrash.
    WorkingSetAdmission(AdmissionSettings),
    /// Reads the prefix index. It may name the producer of the matches.
    PrefixReader(Option<String>),
    PrefixProducer(PrefixProducer),
    /// Uses in-flight counts, so responses have to be observed.
    InFlightReader,
    /// A prefix producer of llm-d-router, which Convoy's index replaces.
    BuiltInPrefixProducer,
    /// Keeps the requests of a session on one endpoint.
    Session(SessionSettings),
    /// Provides the session id to session affinity plugins.
    SessionProducer(SessionLocation),
    Fairness(Fairness),
    Ordering(Ordering),
    UsageLimit(UsageLimit),
    TenantLimiter(TenantSettings),
    /// The fairness id of a request that names none is in the first of these headers.
    FairnessHeaders(Vec<String>),
    Topology(TopologyLabels),
    EndpointSource(Arc<dyn EndpointSource>),
    MetricsSource(MetricsSource),
    MetricsExtractor(MetricsExtractor),
    /// How model servers are queried for their models.
    ModelsSource(MetricsSource),
    /// Serves the model list to clients; with `all_pools`, that of all the replica's pools.
    ModelsResponder {
        all_pools: bool,
    },
    Parser(Parser),
    /// Adds labels of the serving endpoint to the response. Each pair is a header and a label.
    LabelHeaders(Vec<(String, String)>),
    /// Adds the endpoint that served, as Envoy reports it, to the response.
    ServedVerifier,
    UsageReport(UsageReport),
}

impl PluginRole {
    pub fn filter(filter: impl Filter + 'static) -> Self {
        Self::Filter(Arc::new(filter))
    }

    pub fn scorer(scorer: impl Scorer + 'static) -> Self {
        Self::Scorer(Arc::new(scorer))
    }

    pub fn picker(picker: impl Picker + 'static) -> Self {
        Self::Picker(Arc::new(picker))
    }
}

impl From<PluginRole> for Plugin {
    fn from(role: PluginRole) -> Self {
        Self { roles: vec![role], ..Self::default() }
    }
}

impl<const N: usize> From<[PluginRole; N]> for Plugin {
    fn from(roles: [PluginRole; N]) -> Self {
        Self { roles: roles.into(), ..Self::default() }
    }
}

impl Plugin {
    /// Adds a notice for the operator.
    #[must_use]
    pub fn with_notice(mut self, notice: &str) -> Self {
        self.notices.push(notice.to_owned());
        self
    }

    /// The first of its roles that `kind` finds.
    pub fn role<'p, T>(&'p self, kind: impl FnMut(&'p PluginRole) -> Option<T>) -> Option<T> {
        self.roles.iter().find_map(kind)
    }
}

/// The contents of the role `$kind` of `$plugin`, if it has that role.
#[macro_export]
macro_rules! role_of {
    ($plugin:expr, $kind:ident) => {
        $plugin.role(|role| {
            if let $crate::registry::PluginRole::$kind(found) = role { Some(found) } else { None }
        })
    };
}

/// The constructor of a plugin type.
#[derive(Clone, Copy, Debug)]
pub enum Build {
    /// It takes no parameters.
    Plain(fn() -> Plugin),
    /// It marks its parameters as accepted but ignored.
    Ignoring(fn(&mut Mapping<'_>) -> Plugin),
    Read(fn(&mut Mapping<'_>) -> Result<Plugin, DocumentError>),
    /// Its parameters depend on the version of the configuration.
    ReadByVersion(fn(&mut Mapping<'_>, ConfigVersion) -> Result<Plugin, DocumentError>),
    /// Its function is built in and its parameters are ignored. The text explains how.
    BuiltIn(&'static str),
    /// Like `BuiltIn`, for a producer of prefix matches.
    BuiltInPrefixProducer(&'static str),
}

impl Build {
    /// Builds the plugin. Unknown parameters are an error, except in the oldest `apiVersion`.
    pub fn build(
        self,
        mut parameters: Mapping<'_>,
        version: ConfigVersion,
    ) -> Result<Plugin, DocumentError> {
        let allows_unknown = version == ConfigVersion::GatewayApiExtension;
        let ignored = parameters.collect_ignored(allows_unknown);
        let mut plugin = match self {
            Self::Plain(build) => build(),
            Self::Ignoring(build) => build(&mut parameters),
            Self::Read(build) => build(&mut parameters)?,
            Self::ReadByVersion(build) => build(&mut parameters, version)?,
            Self::BuiltIn(notice) => {
                parameters.ignore_all(notice);
                Plugin::default().with_notice(notice)
            }
            Self::BuiltInPrefixProducer(notice) => {
                parameters.ignore_all(notice);
                Plugin::from(PluginRole::BuiltInPrefixProducer).with_notice(notice)
            }
        };
        parameters.finish()?;
        plugin.ignored = ignored.into_vec();
        // A notice that is also the reason for an ignored parameter is given only once.
        plugin.notices.retain(|notice| plugin.ignored.iter().all(|key| key.why != *notice));
        Ok(plugin)
    }
}

/// Why no plugin of a type can be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAvailable {
    #[error("plugin type {plugin_type} of llm-d-router does not exist here")]
    Unsupported { plugin_type: &'static str, instead: &'static str },
    #[error("there is no plugin type {written}")]
    Unknown { written: String, nearest: Option<&'static str>, known: Vec<&'static str> },
}

impl NotAvailable {
    pub fn fix(&self) -> String {
        match self {
            Self::Unsupported { instead, .. } => (*instead).to_owned(),
            Self::Unknown { nearest: Some(nearest), .. } => format!("did you mean {nearest}?"),
            Self::Unknown { nearest: None, known, .. } => {
                format!("the types are {}", known.join(", "))
            }
        }
    }
}
