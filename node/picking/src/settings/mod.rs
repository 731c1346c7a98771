//! Settings from plugins that take no part in a pick: how loads are read, how prompts are indexed.

mod engines;
mod handler;
mod metric_spec;
mod metrics_source;
mod prefix;
mod session;
mod tenants;
mod topology;
mod usage_report;

pub use engines::{CacheInfo, ENGINE_LABELS, EngineMetrics, MetricsExtractor};
pub use handler::{DisaggregationSettings, HandlerSettings};
pub use metric_spec::MetricSpec;
pub use metrics_source::{ClientCertificate, MetricsSource, Scheme};
pub use prefix::{
    BLOCK_TOKENS_MIN, CAPACITY_CHANGE_INTERVAL, PrefixParameters, PrefixProducer, PrefixSettings,
    TOKEN_BYTES, TextSizes,
};
pub use session::{SessionBinding, SessionNaming, SessionPlace, SessionSettings, SessionSource};
pub use tenants::{MeterLimits, TenantLimits, TenantSettings};
pub use topology::{KUBERNETES_TOPOLOGY, TopologyLabels};
pub use usage_report::{
    Arithmetic, UsageAmount, UsageComparison, UsageCondition, UsageField, UsageReport,
};

/// Which requests' bodies are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parser {
    /// Those of `OpenAI`'s paths, and of others that servers have beside them.
    OpenAi,
    /// Anthropic messages.
    Anthropic,
    /// vLLM's own generation over HTTP.
    VllmHttp,
    /// vLLM's gRPC service.
    VllmGrpc,
    /// Vertex AI's gRPC service.
    VertexAi,
    /// `/generate`, as `SGLang` and others have it.
    SglangHttp,
    /// Accepts every path that no other parser does, and does not read the body.
    Passthrough,
}

impl Parser {
    /// All, in the order that they have where a configuration names none.
    pub const ALL: [Self; 7] = [
        Self::OpenAi,
        Self::Anthropic,
        Self::VllmHttp,
        Self::VllmGrpc,
        Self::VertexAi,
        Self::SglangHttp,
        Self::Passthrough,
    ];
}
