//! The worker that evaluates recent traffic every round, logs findings and exports them as metrics.
//!
//! Each round it fetches the other replicas' traffic windows, runs outlier detection on their sum,
//! and publishes the result for status reports. It restarts without state, so findings that persist
//! are logged again. A round takes place every four seconds, a window holds the request counters of
//! the last five, and a finding is one problem for the operator ("attention" in released names).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use convoy_proto::admin::FindingStatus;
use convoy_runtime::clock;
use convoy_serving::pools::ServedPool;
use convoy_supervision::{ChildSpec, RestartPolicy};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    Reporter,
    findings::{Finding, kinds},
    outliers::{Counters, OutlierDetector, ROUND_INTERVAL, TrafficWindow},
    overload::OverloadDetector,
    status::{Evaluation, PoolStats, ReplicaStats, STATS_TOPIC},
};

/// Findings are not logged or exported during the first rounds, since those of startup pass
/// quickly.
const STARTUP_ROUNDS: u64 = 3;

/// An election or a late reply to a probe resolves itself within this many rounds.
const GRACE_ROUNDS: u8 = 2;

/// One gauge per kind of finding.
#[derive(Clone, Debug, Default)]
struct FindingMetrics(Family<ByKind, Gauge>);

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByKind {
    kind: &'static str,
}

impl FindingMetrics {
    fn register(&self, registry: &mut Registry) {
        self.set(&[]);
        registry.register(
            "convoy_attention",
            "Findings of this kind that eppctl status shows; docs/diagnostics.md says what each means",
            self.0.clone(),
        );
    }

    fn set(&self, findings: &[Finding]) {
        for kind in kinds::ALL {
            let count = findings.iter().filter(|finding| finding.kind == kind).count();
            let labels = ByKind { kind: kind.id };
            // These kinds cannot occur with one pool and a fixed configuration, which is the usual
            // case. Their series are created on first use.
            let is_rare =
                [&kinds::POOL_UNREACHABLE, &kinds::CONFIGURATION_REJECTED].contains(&kind);
            if is_rare && count == 0 && self.0.get(&labels).is_none() {
                continue;
            }
            self.0.get_or_create(&labels).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

/// The watcher as a supervisor's child. While it exists, this replica also replies to its peers'
/// requests for reports.
pub fn watcher(reporter: Reporter, registry: &mut Registry) -> ChildSpec {
    let reporter = Arc::new(reporter);
    // The reporter holds the Raft handle, so a strong reference here would make a cycle.
    let weak = Arc::downgrade(&reporter);
    let report = move |topic: &[u8]| weak.upgrade()?.current().report_on(topic, clock::now());
    reporter.log.report_with(Arc::new(report));
    let metrics = FindingMetrics::default();
    metrics.register(registry);
    let watch = move || watch(Arc::clone(&reporter), metrics.clone());
    ChildSpec::worker("attention-watcher", RestartPolicy::NON_ESSENTIAL, watch)
}

async fn watch(reporter: Arc<Reporter>, metrics: FindingMetrics) {
    let (mut rounds, mut logged) = (interval(ROUND_INTERVAL), BTreeSet::new());
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut detectors = Detectors::new();
    for number in 0..u64::MAX {
        rounds.tick().await;
        let others = reporter.fetch_from_peers(STATS_TOPIC).await;
        let current = reporter.current();
        let siblings = if number < STARTUP_ROUNDS {
            None
        } else {
            Some(reporter.count_siblings(clock::now()).await)
        };
        let task = tokio::task::spawn_blocking(move || {
            current.evaluation.0.store(Arc::new(evaluate(&current, &mut detectors, others)));
            (detectors, siblings.map(|siblings| current.findings(siblings, clock::now())))
        });
        let found;
        (detectors, found) = task.await.unwrap_or_default();
        if let Some(found) = found {
            metrics.set(&found.findings);
            logged = log(&found.entries, &logged);
        }
    }
}

/// Keyed by pool name, or by `None` for the common pool, which holds all endpoints.
type Detectors = BTreeMap<Option<String>, (OutlierDetector, OverloadDetector)>;

fn evaluate(
    reporter: &Reporter,
    detectors: &mut Detectors,
    mut replicas: Vec<ReplicaStats>,
) -> Evaluation {
    let (pools, mut before) = (reporter.pools.load_full(), std::mem::take(detectors));
    let mut evaluate_pool = |name: Option<&str>, pool: &ServedPool| {
        // Endpoints are compared only with others in the same pool.
        let is_compared = name.is_some() || pools.named.is_none();
        let view = if is_compared { pool.service.view.load_full() } else { Arc::default() };
        let key = name.map(str::to_owned);
        let (mut detector, mut overload) = before.remove(&key).unwrap_or_default();
        let gateway_errors = Counters(pool.service.streams.gateway_errors().collect());
        let own = detector.record(&view, gateway_errors, clock::now());
        let others = replicas.iter().filter_map(|replica| Some(&replica.pool(name)?.window));
        let mut analysis =
            detector.evaluate(&view, &TrafficWindow::sum(others.chain([&own])), may_pile_up(pool));
        if is_compared {
            let service = &pool.service;
            let (model, demand) = (service.working_sets.model(), service.demand(clock::now()));
            let has_admission = service.config.working_set_admission.is_some();
            analysis.pool_findings.extend(overload.evaluate(&model, &demand, has_admission));
        }
        detectors.insert(key, (detector, overload));
        (PoolStats { configuration: pool.configuration.digest, window: own }, analysis)
    };
    let (common, traffic) = evaluate_pool(None, &pools.default_pool);
    let (own, found) = pools
        .named
        .iter()
        .flatten()
        .map(|pool| {
            let name = &pool.service.name;
            let (own, analysis) = evaluate_pool(Some(name), pool);
            ((name.clone(), own), (name.clone(), analysis))
        })
        .unzip();
    let (name, storage_error) = (reporter.replica.clone(), reporter.log.location().problem());
    replicas.insert(0, ReplicaStats { name, storage_error, common, pools: own });
    let cluster = reporter.log.view();
    // `declared` is the configured number of replicas.
    let is_healthy = cluster.has_leader
        && cluster.unreachable.is_empty()
        && cluster.replicas.len() >= usize::from(cluster.declared)
        && cluster.replicas.iter().all(|replica| replica.alive);
    let grace_rounds = if is_healthy {
        GRACE_ROUNDS
    } else {
        reporter.evaluation.0.load().grace_rounds.saturating_sub(1)
    };
    Evaluation { replicas, traffic, pools: found, grace_rounds }
}

/// Whether the pool's scorers can prefer a queue to an idle endpoint. Those that compare the
/// routing cost, in seconds of waiting, cannot.
fn may_pile_up(pool: &ServedPool) -> bool {
    match pool.service.config.scheduler.profiles() {
        [only] => only.scorers.iter().any(|weighted| !weighted.scorer.plugin.uses_cost()),
        // With several profiles, an idle endpoint may be one for other requests.
        _ => false,
    }
}

/// Logs the kinds of findings that are new or resolved compared with `logged`, and returns the
/// current kinds.
fn log(findings: &[FindingStatus], logged: &BTreeSet<String>) -> BTreeSet<String> {
    for FindingStatus { kind, what: message, effect, next, .. } in findings {
        if !logged.contains(kind) {
            tracing::warn!(kind, effect, next, "{message}");
        }
    }
    let current = findings.iter().map(|finding| finding.kind.clone()).collect();
    for kind in logged.difference(&current) {
        tracing::info!(kind, "a finding is resolved");
    }
    current
}
