//! The start of a log: a snapshot of a machine whose one voter is the founder.
//!
//! So all generations start alike, the first with an empty index and a later one with the founder's state. A replica
//! that joins gets the snapshot first.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use convoy_prefix_index::SnapshotRoom;

use super::{
    AdmittedReplica, ClusterRefusal, FrozenMachine, LogPosition, Machine, Membership,
    files::{SnapshotFiles, SnapshotOpenError},
};
use crate::{
    batch::Formed,
    identity::{DiskId, Generation, ReplicaName, Seat},
    types::ReplicaId,
};

/// The founder of a generation, and the position at which its log starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founder {
    /// One that no replica had: see [`Machine::fresh_id`].
    pub id: ReplicaId,
    pub name: ReplicaName,
    pub disk: DiskId,
    /// The log's first entry comes after it, in a later term.
    pub position: LogPosition,
}

/// Why a log was not founded.
#[derive(Debug, thiserror::Error)]
pub enum FoundError {
    #[error(transparent)]
    Directory(#[from] SnapshotOpenError),
    #[error("{} has a snapshot already", directory.display())]
    Taken { directory: PathBuf },
    #[error("cannot write the first snapshot to {}", directory.display())]
    Write { directory: PathBuf, source: io::Error },
}

/// The state that a log starts with, and its founder's seat in it.
#[derive(Debug)]
pub struct FirstSnapshot {
    pub seat: Seat,
    pub frozen: FrozenMachine,
}

/// Writes the first snapshot to `directory`, durably. Then start an [`super::Applier`] there. Blocks.
pub fn found(directory: &Path, frozen: FrozenMachine) -> Result<(), FoundError> {
    let (files, before) = SnapshotFiles::open(directory)?;
    let directory = || directory.to_owned();
    if before.is_some() {
        return Err(FoundError::Taken { directory: directory() });
    }
    let written = files.write(frozen);
    written.map(drop).map_err(|source| FoundError::Write { directory: directory(), source })
}

impl Machine {
    /// The first state of a cluster.
    pub fn formed(formed: &Formed, founder: Founder) -> Result<Self, ClusterRefusal> {
        let mut machine = Self::new();
        machine.form(formed)?;
        machine.begin(founder);
        Ok(machine)
    }

    /// Turns the state of a lost log into the first state of a new one, of `generation`. Holdings of endpoints and
    /// applied sequences of origins are kept.
    pub fn reform(
        &mut self,
        generation: Generation,
        founder: Founder,
    ) -> Result<(), ClusterRefusal> {
        let cluster = self.facts.cluster.as_mut().ok_or(ClusterRefusal::NotFormed)?;
        let last = self.applied.map_or(0, |applied| applied.index);
        cluster.lineage = cluster.lineage.followed_by(cluster.generation, last);
        cluster.generation = generation;
        self.begin(founder);
        Ok(())
    }

    /// A copy of this state as the first of `generation`. The machine stays as it is, and its index is copied once.
    pub(super) fn freeze_reformed(
        &mut self,
        generation: Generation,
        name: ReplicaName,
        disk: DiskId,
        room: SnapshotRoom,
    ) -> Result<FirstSnapshot, ClusterRefusal> {
        let before = (self.facts.clone(), self.applied);
        let (id, last) = (self.fresh_id(), self.applied.map_or(0, |applied| applied.index));
        let position = LogPosition { term: 0, leader: id, index: last + 1 };
        self.reform(generation, Founder { id, name, disk, position })?;
        let first = self.first_snapshot(id, room);
        (self.facts, self.applied) = before;
        first
    }

    /// A copy of a machine that was just formed by the replica `id`.
    pub fn first_snapshot(
        &self,
        id: ReplicaId,
        room: SnapshotRoom,
    ) -> Result<FirstSnapshot, ClusterRefusal> {
        let seat = self.facts.cluster.as_ref().ok_or(ClusterRefusal::NotFormed)?.seat(id);
        Ok(FirstSnapshot { seat, frozen: self.freeze_in(room) })
    }

    /// An id that no replica of this log had.
    pub fn fresh_id(&self) -> ReplicaId {
        self.facts.fresh_id(self.applied.map_or(0, |applied| applied.index))
    }

    fn begin(&mut self, founder: Founder) {
        let Founder { id, name, disk, position } = founder;
        self.facts.highest_id = self.facts.highest_id.max(id);
        self.facts.membership = Membership {
            position: Some(position),
            voters: vec![BTreeSet::from([id])],
            names: BTreeMap::from([(id, name.to_string())]),
        };
        self.facts.replicas = BTreeMap::from([(id, AdmittedReplica { name, disk })]);
        self.applied = Some(position);
    }
}
