//! Replicates sightings: observations that a prompt was sent to an endpoint, which is therefore
//! predicted to have cached it. A sighting reaches the other replicas on two paths:
//!
//! ```text
//! pick ──> overlay actor ── hint, within milliseconds ──> the peers' overlays
//!            │
//! response ──┴─> proposer ── Raft proposal ─────────────> every replica's replicated index
//! ```
//!
//! Hints are fast but may be lost. The Raft path starts only once the endpoint has begun to
//! respond, and gives all replicas the same index.

mod overlay;

mod proposer;

mod hints;

mod delta_policy;

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use convoy_picking::settings::PrefixSettings;
use convoy_prefix_index::HashParams;
use convoy_raft::{
    identity::ReplicaName,
    state_machine::{ApplyNotice, IndexedEndpoints, ItemOutcome},
};
use convoy_runtime::mailbox::BoundedMailbox;
use convoy_serving::{
    prefix::{IndexSource, PrefixMetrics, Prefixes, SightingLimits},
    published::PublishedView,
};
use convoy_supervision::{ChildSpec, RestartPolicy};
use prometheus_client::registry::Registry;

use self::proposer::OutcomeChannel;
use crate::{
    cluster::{RaftLog, Subscribers},
    links::HintReceiver,
};

/// How often a sighting is retried while an index rejects it with `Shrinking`. Each attempt evicts
/// a few thousand blocks of an endpoint whose capacity was reduced.
const RETRIES_MAX: u8 = 64;

/// The capacity of the overlay's mailbox for hint batches. Each peer link has its own limit, too.
const HINTS_WAITING_MAX: usize = 1024;

/// The state shared by the overlay and the proposer (the actor that proposes sightings to Raft),
/// and the mailboxes that feed them. `prefixes` is the request path's handle to both.
#[derive(Clone, Debug)]
pub struct SightingPaths {
    prefixes: Prefixes,
    log: RaftLog,
    /// The replicated index, which the overlay publishes for the proposer.
    replicated: Arc<ArcSwapOption<ReplicatedIndex>>,
    view: PublishedView,
    /// The overlay's size limit, in (block, endpoint) pairs.
    memberships_max: u64,
    hints: BoundedMailbox<Bytes>,
    outcomes: OutcomeChannel,
    metrics: PrefixMetrics,
}

/// A reader of the replicated index, with the endpoints that have joined it.
#[derive(Clone, Debug)]
struct ReplicatedIndex {
    source: IndexSource,
    /// The endpoints by address, as the Raft state machine knows them.
    endpoints: Arc<IndexedEndpoints>,
    /// The version of the hash parameters that its blocks were hashed with.
    scheme: u32,
}

impl SightingPaths {
    /// Blocks are hashed with `params` until the Raft group supplies its own.
    pub fn new(
        params: HashParams,
        settings: PrefixSettings,
        limits: SightingLimits,
        view: PublishedView,
        log: RaftLog,
        registry: &mut Registry,
    ) -> Self {
        let metrics = PrefixMetrics::register(registry);
        let lengths = view.token_lengths().clone();
        Self {
            prefixes: Prefixes::new(params, settings, limits, metrics.clone(), lengths),
            log,
            replicated: Arc::default(),
            view,
            memberships_max: limits.memberships_max,
            hints: BoundedMailbox::new(HINTS_WAITING_MAX),
            outcomes: OutcomeChannel::new(),
            metrics,
        }
    }

    /// The child specs of the proposer and the overlay, in start order.
    pub fn children(self, policy: RestartPolicy) -> Vec<ChildSpec> {
        vec![proposer::child(self.clone(), policy), overlay::child(self, policy)]
    }

    pub fn prefixes(&self) -> Prefixes {
        self.prefixes.clone()
    }

    /// The subscribers for applied Raft entries and for the peers' hints.
    pub fn subscribers(&self) -> Subscribers {
        let (outcomes, metrics) = (self.outcomes.clone(), self.metrics.clone());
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
            outcomes.on_notice(notice);
        };
        Subscribers { log: Arc::new(log), hints: Arc::new(self.hints.clone()) }
    }
}

impl HintReceiver for BoundedMailbox<Bytes> {
    fn on_hints(&self, from: &ReplicaName, batch: Bytes) {
        if self.try_send(batch).is_err() {
            // Raft delivers the same sightings later.
            tracing::trace!(%from, "hints were dropped");
        }
    }
}
