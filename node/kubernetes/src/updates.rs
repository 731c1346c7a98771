//! What the source reports, of one pool or of several.

use std::collections::BTreeMap;

use convoy_picking::{
    endpoints::{ListedPool, PoolEvent},
    policies::Policies,
};

use crate::{objects::Kind, watch::WatchFailure};

/// Updates that may be queued; beyond that, watches wait.
pub(crate) const UPDATES_WAITING_MAX: usize = 256;

/// What the source reports.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchUpdate {
    Pool(PoolEvent),
    Policies(Policies),
    /// All pools, instead of the two above.
    Pools(Vec<ListedPool>),
    /// The pool and its pods have been read.
    Synced,
    /// The pool does not exist, or no longer does.
    PoolMissing,
    /// This kind cannot be watched. What was known of it stays in force.
    Failing {
        kind: Kind,
        failure: WatchFailure,
    },
    /// This kind can be watched again.
    Recovered(Kind),
}

/// The kinds that cannot be watched, so that each failure is reported once.
#[derive(Debug, Default)]
pub(crate) struct FailingWatches(BTreeMap<Kind, WatchFailure>);

impl FailingWatches {
    /// Reports a failure, unless it is the one that is known.
    pub(crate) fn failed(&mut self, kind: Kind, failure: WatchFailure) -> Option<WatchUpdate> {
        let known = self.0.insert(kind, failure.clone());
        known
            .is_none_or(|known| known.code != failure.code)
            .then_some(WatchUpdate::Failing { kind, failure })
    }

    /// The server has accepted a watch. A list alone does not show that it reports changes.
    pub(crate) fn watching(&mut self, kind: Kind) -> Option<WatchUpdate> {
        self.0.remove(&kind).map(|_| WatchUpdate::Recovered(kind))
    }

    pub(crate) fn contains(&self, kind: Kind) -> bool {
        self.0.contains_key(&kind)
    }
}
