//! Metrics of gossip: frames, and live replicas.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// Counters of gossip. Clones count together.
#[derive(Clone, Debug)]
pub struct GossipMetrics {
    frames: Family<FrameLabels, Counter>,
    pub(super) frames_sent: Counter,
    pub(super) frames_received: Counter,
    pub(super) garbled: Counter,
    /// Received, but refused by the endpoint book.
    pub(super) dropped: Counter,
    pub(super) replicas: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FrameLabels {
    outcome: &'static str,
}

impl Default for GossipMetrics {
    fn default() -> Self {
        let frames = Family::<FrameLabels, Counter>::default();
        let of = |outcome| frames.get_or_create_owned(&FrameLabels { outcome });
        Self {
            frames_sent: of("told"),
            frames_received: of("heard"),
            garbled: of("garbled"),
            dropped: of("dropped"),
            frames,
            replicas: Gauge::default(),
        }
    }
}

impl GossipMetrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "convoy_gossip_frames",
            "Frames of gossip, by outcome",
            self.frames.clone(),
        );
        registry.register(
            "convoy_gossip_replicas",
            "Other replicas that sent gossip within the last second",
            self.replicas.clone(),
        );
    }
}
