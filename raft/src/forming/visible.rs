//! The visible replicas: those that responded in one round, and what follows from their statuses.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    held::HeldStates,
    status::{FormingStatus, Led, StatusRefused},
};
use crate::identity::{ClusterId, DiskId, LastPosition, ReplicaName};

/// The replicas that responded in the last round, except those whose status is ignored.
#[derive(Clone, Debug, Default)]
pub(super) struct VisiblePeers {
    /// Those of this replica's cluster, and those without one.
    own: BTreeMap<ReplicaName, FormingStatus>,
    /// Those of other clusters whose state is known.
    elsewhere: BTreeMap<ReplicaName, FormingStatus>,
}

/// The identity by which a replica decides whose status counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerFilter<'a> {
    pub(super) name: &'a ReplicaName,
    pub(super) disk: DiskId,
    pub(super) pool: &'a str,
    pub(super) cluster: Option<ClusterId>,
    pub(super) held: &'a HeldStates,
}

impl VisiblePeers {
    /// Keeps statuses of the replica's own pool. Its own is ignored.
    pub(super) fn new(
        filter: PeerFilter<'_>,
        statuses: Vec<FormingStatus>,
        refused: &mut Vec<StatusRefused>,
    ) -> Self {
        let mut kept = BTreeMap::<ReplicaName, FormingStatus>::new();
        let mut twice = BTreeSet::new();
        for status in statuses.into_iter().filter(|status| status.disk != filter.disk) {
            if let Some(why) = filter.refuses(&status) {
                refused.push(why);
                continue;
            }
            let disk = status.disk;
            if let Some(other) = kept.insert(status.name.clone(), status)
                && other.disk != disk
            {
                twice.insert(other.name);
            }
        }
        for name in twice {
            kept.remove(&name);
            refused.push(StatusRefused::SameName { name });
        }
        let is_elsewhere = |status: &FormingStatus| {
            filter.cluster.zip(status.cluster()).is_some_and(|(ours, theirs)| ours != theirs)
        };
        let (elsewhere, own) = kept.into_iter().partition(|(_, status)| is_elsewhere(status));
        Self { own, elsewhere }
    }

    /// The replicas of this replica's cluster, and those without one.
    pub(super) fn iter(&self) -> impl Iterator<Item = &FormingStatus> {
        self.own.values()
    }

    /// The replicas of other clusters.
    pub(super) fn elsewhere(&self) -> impl Iterator<Item = &FormingStatus> {
        self.elsewhere.values()
    }

    /// The log of another cluster that has a leader.
    pub(super) fn led_elsewhere(&self) -> Option<Led<'_>> {
        self.elsewhere().filter_map(FormingStatus::led).max_by_key(|led| led.generation)
    }

    pub(super) fn get(&self, name: &ReplicaName) -> Option<&FormingStatus> {
        self.own.get(name).or_else(|| self.elsewhere.get(name))
    }

    /// The highest generation that has a leader.
    pub(super) fn led(&self) -> Option<Led<'_>> {
        self.iter().filter_map(FormingStatus::led).max_by_key(|led| led.generation)
    }

    /// The clusters that have a leader. Only a replica with an empty disk can see more than one.
    pub(super) fn led_clusters(&self) -> BTreeSet<ClusterId> {
        self.iter().filter_map(FormingStatus::led).map(|led| led.cluster).collect()
    }

    pub(super) fn holds_state(&self) -> bool {
        self.iter().any(|status| status.cluster().is_some())
    }

    /// The highest generation number that any of them knows.
    pub(super) fn number_max(&self) -> u64 {
        let all = self.iter().chain(self.elsewhere());
        all.map(|status| status.number_max).max().unwrap_or(0)
    }
}

/// Whether the first ranks before the second for forming: by the more advanced state, then by name.
pub(super) fn ranks_before(
    a: (&ReplicaName, Option<LastPosition>),
    b: (&ReplicaName, Option<LastPosition>),
) -> bool {
    (a.1, b.0) > (b.1, a.0)
}

impl PeerFilter<'_> {
    fn refuses(&self, status: &FormingStatus) -> Option<StatusRefused> {
        let name = status.name.clone();
        if status.pool != self.pool {
            let (theirs, ours) = (status.pool.clone(), self.pool.to_owned());
            return Some(StatusRefused::OtherPool { name, theirs, ours });
        }
        if status.name == *self.name {
            return Some(StatusRefused::SameName { name });
        }
        match (status.cluster(), self.cluster) {
            (Some(theirs), Some(ours)) if theirs != ours && !self.held.knows(theirs) => {
                Some(StatusRefused::OtherCluster { name, theirs, ours })
            }
            (_, _) => None,
        }
    }
}
