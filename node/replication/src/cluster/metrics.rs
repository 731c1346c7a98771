//! Metrics of the log, and of this replica's part in the cluster.

use std::fmt::Error;

use convoy_raft::cluster::{ClusterView, MergedEntry, RoleView};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::ConstGauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

use super::ReplicatedLog;

/// Clones share their counters.
#[derive(Clone, Debug)]
pub(super) struct ClusterMetrics {
    entries: Family<ProposalOutcome, Counter>,
    items: Counter,
    commit: Histogram,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ProposalOutcome {
    outcome: &'static str,
}

impl ClusterMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            entries: Family::default(),
            items: Counter::default(),
            commit: Histogram::new(exponential_buckets(0.001, 2.0, 12)),
        };
        for outcome in ["committed", "failed"] {
            drop(metrics.entries.get_or_create(&ProposalOutcome { outcome }));
        }
        let help = "Entries that this replica wrote to the log as the leader, by outcome";
        registry.register("convoy_raft_entries_written", help, metrics.entries.clone());
        let help = "Prompts and changes in those entries";
        registry.register("convoy_raft_items_written", help, metrics.items.clone());
        let help = "Time from writing an entry to its commit";
        registry.register("convoy_raft_commit_seconds", help, metrics.commit.clone());
        metrics
    }

    /// Counts an entry that was committed, or was not.
    pub(super) fn entry(&self, entry: MergedEntry) {
        let MergedEntry { items, committed, took } = entry;
        let outcome = if committed { "committed" } else { "failed" };
        self.entries.get_or_create(&ProposalOutcome { outcome }).inc();
        if committed {
            self.items.inc_by(u64::try_from(items).unwrap_or(u64::MAX));
            self.commit.observe(took.as_secs_f64());
        }
    }
}

/// Collects gauges of the cluster's state whenever the metrics page is read.
#[derive(Debug)]
pub(super) struct ClusterGauges(pub(super) ReplicatedLog);

impl Collector for ClusterGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let (view, published) = (self.0.view(), self.0.published());
        let published = published.as_deref();
        let applied = published.and_then(|published| published.applied).map(|at| at.index);
        let stopped = published.is_some_and(|published| published.stopped.is_some());
        let count = |is_it: fn(&convoy_raft::cluster::ReplicaView) -> bool| {
            view.replicas.iter().filter(|replica| is_it(replica)).count() as u64
        };
        let alone = u64::from(view.replicas.is_empty());
        let lag = applied.map(|applied| view.committed.saturating_sub(applied));
        let gauges = [
            (
                "convoy_raft_term",
                "The term of the log, which each election raises",
                Some(view.term),
            ),
            (
                "convoy_raft_generation",
                "How often the cluster has formed, counted from 1",
                view.generation.map(|generation| generation.number),
            ),
            ("convoy_raft_committed", "The last entry known as committed", Some(view.committed)),
            ("convoy_raft_applied", "The last entry applied to the prefix index", applied),
            ("convoy_raft_lag", "Entries committed and not applied here", lag),
            (
                "convoy_raft_led",
                "1 while there is a leader with a quorum",
                Some(u64::from(view.led)),
            ),
            (
                "convoy_raft_stopped",
                "1 once this replica could not apply an entry; the log has the reason",
                Some(u64::from(stopped)),
            ),
            (
                "convoy_cluster_ready",
                "1 once this replica has caught up with the cluster since it started",
                Some(u64::from(self.0.is_ready())),
            ),
            (
                "convoy_cluster_replicas_declared",
                "Declared number of replicas",
                Some(u64::from(view.declared)),
            ),
            (
                "convoy_cluster_replicas_alive",
                "Reachable replicas, this one included",
                Some(count(|replica| replica.alive) + alone),
            ),
            (
                "convoy_cluster_replicas_voting",
                "Replicas that vote on the log",
                Some(count(|replica| replica.voter)),
            ),
        ];
        for (name, help, value) in gauges {
            let Some(value) = value else { continue };
            let help = format!("{help}.");
            let gauge = encoder.encode_descriptor(name, &help, None, MetricType::Gauge)?;
            ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)).encode(gauge)?;
        }
        encode_disk(&self.0, &view, &mut encoder)?;
        encode_role(&view, &mut encoder)
    }
}

/// Metrics of log and snapshots on disk. Counters restart with a log that is opened again.
fn encode_disk(
    log: &ReplicatedLog,
    view: &ClusterView,
    encoder: &mut DescriptorEncoder<'_>,
) -> Result<(), Error> {
    let snapshots = log.applier().map(|applier| applier.figures()).unwrap_or_default();
    let gauges = [
        ("convoy_raft_log_bytes", "Size of the log on disk.", view.log.disk_bytes),
        (
            "convoy_raft_snapshot_bytes",
            "Size of the last snapshot on disk.",
            snapshots.snapshot_bytes,
        ),
    ];
    for (name, help, value) in gauges {
        let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)).encode(gauge)?;
    }
    let counters = [
        (
            "convoy_raft_log_commits",
            "Writes to the log on disk, each of which waits for one sync.",
            view.log.commits,
        ),
        ("convoy_raft_log_written_bytes", "Bytes in those writes.", view.log.bytes),
        (
            "convoy_raft_snapshots_written",
            "Snapshots written of this replica's state.",
            snapshots.snapshots_written,
        ),
        (
            "convoy_raft_snapshots_installed",
            "Snapshots of other replicas that replaced the state of this one.",
            snapshots.snapshots_installed,
        ),
    ];
    for (name, help, count) in counters {
        let counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(count).encode(counter)?;
    }
    Ok(())
}

fn encode_role(view: &ClusterView, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    let help = "1 for this replica's role in the log, 0 for the other roles.";
    let mut family =
        encoder.encode_descriptor("convoy_raft_role", help, None, MetricType::Gauge)?;
    let roles = [
        RoleView::Outside,
        RoleView::Learner,
        RoleView::Follower,
        RoleView::Leader,
        RoleView::Alone,
    ];
    for role in roles {
        let labels = [("role", role_name(role))];
        ConstGauge::new(i64::from(view.role == role)).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

/// The name of a role.
pub fn role_name(role: RoleView) -> &'static str {
    match role {
        RoleView::Outside => "outside",
        RoleView::Learner => "learner",
        RoleView::Follower => "follower",
        RoleView::Leader => "leader",
        RoleView::Alone => "alone",
    }
}
