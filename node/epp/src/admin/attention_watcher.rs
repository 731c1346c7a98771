//! The attention watcher: judges the last requests, shows in metrics what needs attention, and logs it.
//!
//! It is a worker.
//! Owns: the sums of the last looks, and the problems that it saw last.
//! Receives: its own ticks, and the looks of other replicas, which it asks for.
//! Publishes: its last look, and one gauge for each kind of problem.
//! Restarts: without state; lasting problems are logged again.

use std::{collections::BTreeSet, sync::Arc};

use convoy_proto::admin::ProblemStatus;
use convoy_supervision::{ChildSpec, Policy};
use convoy_system::clock;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use tokio::time::{MissedTickBehavior, interval};

use super::{
    Sources,
    attention::{Problem, entries, kinds},
    gather::{ClusterLook, LOOK_TOPIC, ReplicaLook},
    traffic::{EndpointTrafficMetrics, LOOK_INTERVAL, TrafficJudge, TrafficSums, TrafficWindow},
};

/// Looks of a replica that starts, whose problems are over in a moment.
const STARTING_LOOKS: u64 = 3;

/// An election, or a probe that a busy replica answers late, is over within so many looks and needs nobody.
const GRACE_LOOKS: u8 = 2;

/// One gauge for each kind. Clones share them.
#[derive(Clone, Debug, Default)]
struct AttentionMetrics(Family<ByKind, Gauge>);

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByKind {
    kind: &'static str,
}

impl AttentionMetrics {
    fn register(&self, registry: &mut Registry) {
        self.show(&[]);
        registry.register(
            "convoy_attention",
            "Problems of this kind that eppctl status shows; docs/attention.md says what each means",
            self.0.clone(),
        );
    }

    fn show(&self, problems: &[Problem]) {
        for kind in kinds::ALL {
            let count = problems.iter().filter(|problem| problem.kind == kind).count();
            let gauge = self.0.get_or_create(&ByKind { kind: kind.name });
            gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

/// The watcher, as a supervisor's child. As long as it exists, other replicas are told of this one's problems, too.
pub fn watcher(sources: Sources, registry: &mut Registry) -> ChildSpec {
    let sources = Arc::new(sources);
    // The log is one of the sources, and must not keep them.
    let reported = Arc::downgrade(&sources);
    let report = move |topic: &[u8]| reported.upgrade()?.report_on(topic, clock::now());
    sources.log.report_with(Arc::new(report));
    let metrics = AttentionMetrics::default();
    metrics.register(registry);
    registry.register_collector(Box::new(EndpointTrafficMetrics(sources.service.view.clone())));
    let watch = move || watch(Arc::clone(&sources), metrics.clone());
    ChildSpec::worker("attention-watcher", Policy::ONE_OF_MANY, watch)
}

async fn watch(sources: Arc<Sources>, metrics: AttentionMetrics) {
    let (mut looks, mut logged) = (interval(LOOK_INTERVAL), BTreeSet::new());
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut judge = TrafficJudge::default();
    for number in 0..u64::MAX {
        looks.tick().await;
        let (looked, others) = (Arc::clone(&sources), sources.ask_others(LOOK_TOPIC).await);
        let inquiry = if number < STARTING_LOOKS {
            None
        } else {
            Some(sources.inquire_siblings(clock::now()).await)
        };
        let found = tokio::task::spawn_blocking(move || {
            looked.look.0.store(Arc::new(look(&looked, &mut judge, others)));
            (judge, inquiry.map(|inquiry| looked.problems(&inquiry, clock::now())))
        });
        let problems;
        (judge, problems) = found.await.unwrap_or_default();
        if let Some(problems) = problems {
            metrics.show(&problems);
            logged = log(&entries(problems, sources.in_kubernetes), &logged);
        }
    }
}

fn look(
    sources: &Sources,
    judge: &mut TrafficJudge,
    mut replicas: Vec<ReplicaLook>,
) -> ClusterLook {
    let (service, view) = (&sources.service, sources.service.view.load_full());
    let own = ReplicaLook {
        name: sources.replica.clone(),
        configuration: sources.configuration,
        log_trouble: sources.log.location().problem(),
        window: judge.record(&view, TrafficSums(service.streams.faults().collect())),
    };
    replicas.insert(0, own);
    let window = TrafficWindow::sum(replicas.iter().map(|replica| &replica.window));
    // With several profiles, an idle endpoint may be one for other requests.
    let may_pile_up = match service.config.scheduler.profiles() {
        [only] => only.scorers.iter().any(|weighted| !weighted.scorer.plugin.goes_by_cost()),
        _ => false,
    };
    let cluster = sources.log.view();
    let is_whole = cluster.led
        && cluster.silent.is_empty()
        && usize::from(cluster.declared) <= cluster.replicas.len()
        && cluster.replicas.iter().all(|replica| replica.alive);
    let grace_looks =
        if is_whole { GRACE_LOOKS } else { sources.look.0.load().grace_looks.saturating_sub(1) };
    ClusterLook { traffic: judge.judge(&view, &window, may_pile_up), replicas, grace_looks }
}

/// Logs the kinds of problems that have begun or ended since those `logged`, and returns those that last.
fn log(problems: &[ProblemStatus], logged: &BTreeSet<String>) -> BTreeSet<String> {
    for ProblemStatus { kind, what, effect, next, .. } in problems {
        if !logged.contains(kind) {
            tracing::warn!(kind, effect, next, "{what}");
        }
    }
    let lasting = problems.iter().map(|problem| problem.kind.clone()).collect();
    for kind in logged.difference(&lasting) {
        tracing::info!(kind, "a problem is no longer listed");
    }
    lasting
}
