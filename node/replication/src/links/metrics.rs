//! Metrics of the links: connections, refusals, hints and bytes.

use convoy_raft::transport::Lane;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use super::refusal::{ConnectionSide, RefusalReason};

/// Counters of the links. Clones count together.
#[derive(Clone, Debug)]
pub struct LinkMetrics {
    /// Open connections to other replicas.
    pub(super) up: Gauge,
    /// Open connections from other replicas.
    pub(super) accepted: Gauge,
    /// All connections from other replicas since the start.
    pub(super) connections: Counter,
    /// Attempts to connect that failed without a refusal.
    pub(super) failed: Counter,
    refusals: Family<RefusalLabels, Counter>,
    hints: Family<ConnectionLabels, Counter>,
    pub(super) hints_sent: Counter,
    pub(super) hints_received: Counter,
    /// Batches that were not sent: the peer was too slow, or not connected.
    pub(super) hints_dropped: Counter,
    bytes: Family<ByTraffic, Counter>,
}

/// The kinds of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageClass {
    Calls,
    Lane(Lane),
    Hints,
    Gossip,
}

/// Counts the bytes of one kind of traffic, without a lookup per message.
#[derive(Clone, Debug)]
pub(super) struct Bytes {
    sent: Counter,
    received: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusalLabels {
    by: &'static str,
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConnectionLabels {
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTraffic {
    traffic: &'static str,
    direction: &'static str,
}

impl Default for LinkMetrics {
    fn default() -> Self {
        let hints = Family::<ConnectionLabels, Counter>::default();
        let of = |outcome| hints.get_or_create_owned(&ConnectionLabels { outcome });
        Self {
            up: Gauge::default(),
            accepted: Gauge::default(),
            connections: Counter::default(),
            failed: Counter::default(),
            refusals: Family::default(),
            hints_sent: of("sent"),
            hints_received: of("received"),
            hints_dropped: of("dropped"),
            hints,
            bytes: Family::default(),
        }
    }
}

impl LinkMetrics {
    pub fn register(&self, registry: &mut Registry) {
        // Counters start at 0: an increase from an absent series is not seen.
        for by in [ConnectionSide::This, ConnectionSide::Other] {
            for reason in RefusalReason::ALL {
                drop(self.refusals.get_or_create(&RefusalLabels::new(by, reason)));
            }
        }
        for traffic in MessageClass::ALL {
            drop(self.bytes(traffic));
        }
        registry.register(
            "convoy_replica_links",
            "Connections from this replica to others that are up",
            self.up.clone(),
        );
        registry.register(
            "convoy_replica_links_accepted",
            "Connections from other replicas to this one that are up",
            self.accepted.clone(),
        );
        registry.register(
            "convoy_replica_connections",
            "Connections from other replicas to this one since the start",
            self.connections.clone(),
        );
        registry.register(
            "convoy_replica_link_failures",
            "Attempts to reach another replica that failed, refusals not counted",
            self.failed.clone(),
        );
        registry.register(
            "convoy_replica_refusals",
            "Connections between replicas that one side refused, by that side and its reason",
            self.refusals.clone(),
        );
        registry.register(
            "convoy_replica_hints",
            "Batches of recent prompts between replicas, by outcome",
            self.hints.clone(),
        );
        registry.register(
            "convoy_replica_bytes",
            "Bytes of messages between replicas, by purpose and direction",
            self.bytes.clone(),
        );
    }

    pub(super) fn refused(&self, by: ConnectionSide, reason: RefusalReason) {
        self.refusals.get_or_create(&RefusalLabels::new(by, reason)).inc();
    }

    /// How often `by` refused for `reason`.
    pub fn refusals(&self, by: ConnectionSide, reason: RefusalReason) -> u64 {
        self.refusals.get(&RefusalLabels::new(by, reason)).map_or(0, |counter| counter.get())
    }

    pub(super) fn bytes(&self, traffic: MessageClass) -> Bytes {
        let traffic = traffic.label();
        let of = |direction| self.bytes.get_or_create_owned(&ByTraffic { traffic, direction });
        Bytes { sent: of("sent"), received: of("received") }
    }
}

impl RefusalLabels {
    fn new(by: ConnectionSide, reason: RefusalReason) -> Self {
        Self { by: by.label(), reason: reason.label() }
    }
}

impl MessageClass {
    const ALL: [Self; 6] = [
        Self::Calls,
        Self::Lane(Lane::Entries),
        Self::Lane(Lane::Snapshot),
        Self::Lane(Lane::Proposals),
        Self::Hints,
        Self::Gossip,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Calls => "calls",
            Self::Lane(Lane::Entries) => "entries",
            Self::Lane(Lane::Snapshot) => "snapshots",
            Self::Lane(Lane::Proposals) => "proposals",
            Self::Hints => "hints",
            Self::Gossip => "gossip",
        }
    }
}

impl Bytes {
    pub(super) fn sent(&self, bytes: usize) {
        self.sent.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }

    pub(super) fn received(&self, bytes: usize) {
        self.received.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }
}
