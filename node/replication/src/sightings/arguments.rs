//! What the overlay and the proposer start with, and how the log and other replicas reach them.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use convoy_picking::settings::PrefixSettings;
use convoy_prefix_index::{HashParams, Parameters};
use convoy_raft::{
    identity::ReplicaName,
    machine::{ApplyNotice, ItemOutcome},
};
use convoy_serving::{
    metrics::PickMetrics,
    prefix::{PrefixMetrics, Prefixes, SightingLimits},
    published::PublishedView,
};
use convoy_system::intake::Intake;
use prometheus_client::registry::Registry;

use super::{proposals::ProposerHandle, slots::ReplicatedIndex};
use crate::{
    cluster::{ReplicatedLog, Subscribers},
    links::Hear,
};

/// Batches of hints that wait for the overlay. Each link has a bound of its own before this.
const HINTS_WAITING_MAX: usize = 1024;

/// What both actors start with. Clones start their successors.
#[derive(Clone, Debug)]
pub struct Arguments {
    pub(super) prefixes: Prefixes,
    pub(super) log: ReplicatedLog,
    /// The log's index, which the overlay publishes for the proposer.
    pub(super) replicated: Arc<ArcSwapOption<ReplicatedIndex>>,
    pub(super) view: PublishedView,
    pub(super) parameters: Parameters,
    pub(super) hints: Intake<Bytes>,
    pub(super) proposals: ProposerHandle,
    pub(super) metrics: PrefixMetrics,
}

impl Arguments {
    /// Blocks are named by `params` until the log has others.
    pub fn new(
        params: HashParams,
        (settings, bounds): (PrefixSettings, SightingLimits),
        view: PublishedView,
        log: ReplicatedLog,
        (registry, picks): (&mut Registry, PickMetrics),
    ) -> Self {
        let parameters =
            Parameters { hash: params.clone(), memberships_max: bounds.memberships_max };
        let metrics = PrefixMetrics::register(registry, picks);
        let (hints, proposals) = (Intake::new(HINTS_WAITING_MAX), ProposerHandle::new());
        let prefixes =
            Prefixes::new(params, settings, bounds, metrics.clone(), view.token_lengths().clone());
        Self {
            prefixes,
            log,
            replicated: Arc::default(),
            view,
            parameters,
            hints,
            proposals,
            metrics,
        }
    }

    /// The prefix index, for picks.
    pub fn prefixes(&self) -> Prefixes {
        self.prefixes.clone()
    }

    /// The receivers of the log's outcomes and of other replicas' hints.
    pub fn subscribers(&self) -> Subscribers {
        let (proposals, metrics) = (self.proposals.clone(), self.metrics.clone());
        let log = move |notice: ApplyNotice<'_>| {
            if let ApplyNotice::Applied(applied) = notice {
                for outcome in &applied.outcomes {
                    match outcome {
                        ItemOutcome::Sighted { outcome, .. }
                        | ItemOutcome::Endpoint { outcome, .. } => metrics.applied(outcome),
                        ItemOutcome::Cluster(_) => {}
                    }
                }
            }
            proposals.on_notice(notice);
        };
        Subscribers { log: Arc::new(log), hints: Arc::new(Hints(self.hints.clone())) }
    }
}

/// Receives hints from the links.
#[derive(Debug)]
struct Hints(Intake<Bytes>);

impl Hear for Hints {
    fn hear(&self, from: &ReplicaName, batch: Bytes) {
        if self.0.offer(batch).is_err() {
            // The log has the same sightings later.
            tracing::trace!(%from, "hints were dropped");
        }
    }
}
