//! Starting a generation, and joining one of another leader.

use std::{io, num::NonZeroU16, path::PathBuf, sync::Arc};

use convoy_prefix_index::{Origin, SnapshotRoom, Stamp};
use futures_util::{FutureExt, future::BoxFuture};
use openraft::storage::RaftLogStorage;
use tracing::Instrument as _;

use super::{OpenSeat, ReplicaDriver, WorkDone};
use crate::{
    batch::{Batch, Formed, SEMANTICS_FIRST},
    cluster::{
        DriverError, SharedCluster, Storage,
        data_directory::DataDirectory,
        leader_link::{self, propose_again},
        older_index::OlderIndex,
        older_log::OlderLog,
    },
    forming::{FormingEvent, Offer},
    identity::{ClusterId, DiskId, Generation, ReplicaName, Seat},
    machine::{Applier, FirstSnapshot, Founder, LogPosition, Machine, Threads, found},
    membership::Application,
    transport::LinkError,
    types::{ReplicaId, Types},
};

/// The id of the replica that forms a cluster for the first time.
const FIRST_ID: ReplicaId = 1;

impl<S: Storage> ReplicaDriver<S> {
    /// Writes the store of the generation that was granted.
    pub(super) fn found(&self, offer: &Offer) -> BoxFuture<'static, WorkDone> {
        let generation = offer.grant.generation;
        let older = self.seat_with_state();
        if self.current.is_some() && older.is_none() {
            tracing::warn!(
                "the leader was lost before it sent the cluster's state; starting afresh"
            );
            return std::future::ready(FormingEvent::Spoiled.into()).boxed();
        }
        tracing::info!(%generation, "forming");
        let plan = GenerationStart {
            formed: Formed {
                cluster: offer.grant.cluster,
                pool: self.config.pool.clone(),
                declared_size: NonZeroU16::new(offer.declared).unwrap_or(NonZeroU16::MIN),
                generation,
                hash: self.config.founding.hash.clone(),
                memberships_max: self.config.founding.memberships_max,
                semantics: SEMANTICS_FIRST,
            },
            name: self.config.name.clone(),
            disk: self.disk(),
            home: self.home.clone(),
            kept: self.open_seats().map(|held| held.directory.clone()).collect(),
            threads: self.config.threads,
        };
        let older = older.map(|held| (held.applier.clone(), held.log.clone()));
        let timeout = self.config.timing.work;
        let forming = tracing::info_span!("form", %generation);
        async move {
            let founded = plan.carry_out(older).instrument(forming);
            match tokio::time::timeout(timeout, founded).await {
                Ok(Ok((seat, tail))) => WorkDone { tail, ..FormingEvent::Founded(seat).into() },
                Ok(Err(source)) => {
                    let fault =
                        DriverError::Log { seat: format!("generation {generation}"), source };
                    WorkDone { fault: Some(fault), ..FormingEvent::Failed.into() }
                }
                Err(_) => {
                    tracing::error!(%generation, ?timeout, "forming took too long");
                    FormingEvent::Failed.into()
                }
            }
        }
        .boxed()
    }

    /// Gets a seat from `leader`, and proposes to it what only this replica's index has.
    pub(super) fn join(
        &mut self,
        leader: ReplicaName,
        cluster: ClusterId,
        generation: Generation,
        id: Option<ReplicaId>,
    ) -> BoxFuture<'static, WorkDone> {
        let application = Application { name: self.config.name.clone(), disk: self.disk(), id };
        // The blocks of another cluster may have other names.
        let mut elsewhere = self.peers.values().filter_map(|peer| peer.held);
        let joined = elsewhere.find(|held| held.cluster == cluster);
        let own = self.shared.held_state();
        let is_understood = joined.zip(own).is_none_or(|(joined, own)| joined.has_names_of(&own));
        let older = self.seat_with_state().filter(|held| held.seat.generation != generation);
        let older = older.filter(|_| is_understood);
        let older =
            older.map(|held| (held.applier.clone(), held.log.clone(), held.seat.generation));
        let (shared, timeout) = (Arc::clone(&self.shared), self.config.timing.work);
        // Another origin in every attempt to join, since the older log may go on between them.
        let older = older.map(|older| (older, self.config.random.u64(..)));
        async move {
            let applying = leader_link::apply(&shared, &leader, generation, application);
            let seat = match tokio::time::timeout(timeout, applying).await {
                Ok(Ok(seat)) if seat.cluster == cluster => seat,
                Ok(Ok(_)) | Err(_) => return FormingEvent::Failed.into(),
                Ok(Err(fault)) => return not_joined(&fault),
            };
            if let Some(((applier, log, from), start)) = older {
                let older = OlderIndex { applier, log, common: seat.lineage.holds(from) };
                let origin = Origin { replica: seat.id, start };
                let offering = propose_missing(&shared, &leader, generation, older, origin);
                match tokio::time::timeout(timeout, offering).await {
                    Ok(Ok(())) => {}
                    // Another replica may lead by now.
                    Ok(Err(fault)) => return not_joined(&fault),
                    Err(_) => {
                        tracing::warn!(%from, "some sightings that only an older index had are lost");
                    }
                }
            }
            FormingEvent::Seated(seat).into()
        }
        .boxed()
    }

    fn open_seats(&self) -> impl Iterator<Item = &OpenSeat<S::Log>> {
        self.current.iter().chain(&self.previous)
    }

    /// The older state is kept until the newer log has state.
    fn seat_with_state(&self) -> Option<&OpenSeat<S::Log>> {
        self.open_seats().find(|held| held.published().facts.cluster.is_some())
    }
}

fn not_joined(fault: &LinkError) -> WorkDone {
    WorkDone { join_failure: Some(fault.to_string()), ..FormingEvent::Failed.into() }
}

/// The parameters of a new generation.
struct GenerationStart {
    /// The parameters of the cluster, if this is its first generation.
    formed: Formed,
    name: ReplicaName,
    disk: DiskId,
    home: DataDirectory,
    /// Seats that are in use. All others come from attempts that took too long.
    kept: Vec<PathBuf>,
    threads: Threads,
}

impl GenerationStart {
    /// Writes the first snapshot, from the state of an older generation if there is one. Returns its seat, and the
    /// batches of the older log that the state does not include.
    async fn carry_out<L: RaftLogStorage<Types>>(
        self,
        older: Option<(Applier, L)>,
    ) -> io::Result<(Seat, Vec<Batch>)> {
        let Self { formed, name, disk, home, kept, threads } = self;
        let (FirstSnapshot { seat, frozen }, tail) = match older {
            None => {
                let position = LogPosition { term: 0, leader: FIRST_ID, index: 0 };
                let founder = Founder { id: FIRST_ID, name, disk, position };
                let machine = Machine::formed(&formed, founder).map_err(io::Error::other)?;
                let first = machine.first_snapshot(FIRST_ID, SnapshotRoom::default());
                (first.map_err(io::Error::other)?, Vec::new())
            }
            Some((applier, log)) => {
                let first = applier.reformed(formed.generation, name, disk).await?;
                // It begins right after the last entry that was applied.
                let last = first.frozen.position().map_or(0, |position| position.index - 1);
                (first, OlderLog::read(log, last).await.after(last).cloned().collect())
            }
        };
        let directory = home.snapshots_of(&seat);
        threads.run_io(move || home.remove_others(&kept)).await?;
        threads.run_io(move || found(&directory, frozen).map_err(io::Error::other)).await?;
        Ok((seat, tail))
    }
}

/// Proposes to the leader of `generation` what only the older index has.
async fn propose_missing<L: RaftLogStorage<Types>>(
    shared: &SharedCluster,
    leader: &ReplicaName,
    generation: Generation,
    older: OlderIndex<L>,
    origin: Origin,
) -> Result<(), LinkError> {
    let time = shared.time_at(leader).await;
    let batches = older.missing(origin, time, shared.links.threads).await.unwrap_or_else(|fault| {
        tracing::error!(%fault, "cannot read an older index; the sightings that only it had are lost");
        Vec::new()
    });
    if batches.is_empty() {
        return Ok(());
    }
    let (count, timeout) = (batches.len(), shared.timing.answer);
    let taken = propose_again(&shared.links, leader, generation, &batches, timeout).await?;
    tracing::info!(count, taken, %generation, "proposed again the sightings of an older index");
    Ok(())
}

impl SharedCluster {
    /// The logical time of `leader`, if it is of this replica's cluster and tells it. The time of a replica that was away
    /// stands still.
    async fn time_at(&self, leader: &ReplicaName) -> Option<Stamp> {
        let held = self.ask_for_state(self.links.destination(leader).ok()?, self.timing.answer);
        let (held, own) = (held.await?, self.held_state()?);
        let time = u64::try_from(held.led_for.as_millis()).ok()?;
        (held.cluster == own.cluster).then_some(Stamp(time))
    }
}
