//! Compares this replica's machine with the others', and starts afresh if it is the one that differs.

use std::collections::BTreeSet;

use futures_util::{FutureExt, future::BoxFuture};

use super::{ReplicaDriver, WorkDone};
use crate::{
    cluster::{Storage, data_directory::DataDirectory},
    forming::FormingEvent,
    machine::{
        Applier, LogPosition, MachineDigest, Threads,
        audit::{AuditDuty, CHECKPOINTS_MAX, Checkpoint},
    },
    types::ReplicaId,
};

impl<S: Storage> ReplicaDriver<S> {
    /// The work to do if this replica's machine differs: keep a snapshot for diagnosis, then start afresh. A leader
    /// hands over first.
    pub(super) fn audit_work(&mut self) -> Option<BoxFuture<'static, WorkDone>> {
        let metrics = self.metrics()?;
        let (own, leader) = (metrics.id, metrics.current_leader);
        let config = metrics.membership_config.membership();
        let members: BTreeSet<_> = config.nodes().map(|(&id, _)| id).chain([own]).collect();
        self.audit.retain(&members);
        let live = self.record_digests(own, &members);
        let verdict = self.audit.verdict(&live, leader);
        match verdict.duty(own, leader) {
            AuditDuty::Nothing => None,
            AuditDuty::HandOver => {
                if !self.diverged {
                    tracing::error!(
                        ?verdict,
                        "the state of this leader differs from the others'; it hands over"
                    );
                }
                self.diverged = true;
                None
            }
            AuditDuty::Rejoin => {
                tracing::error!(
                    ?verdict,
                    "the state of this replica differs from the others'; it joins again"
                );
                let applier = self.current.as_ref()?.applier.clone();
                let (home, threads) = (self.home.clone(), self.config.threads);
                Some(set_aside(applier, home, threads).boxed())
            }
        }
    }

    /// Records the digests that members report. Returns the members that apply entries.
    fn record_digests(
        &mut self,
        own: ReplicaId,
        members: &BTreeSet<ReplicaId>,
    ) -> BTreeSet<ReplicaId> {
        let mut live = BTreeSet::from([own]);
        let mut reports = Vec::new();
        for &id in members.iter().filter(|&&id| id != own) {
            let Some(hello) = self.peer_with_seat(id).map(|peer| &peer.hello) else { continue };
            if hello.applies {
                live.insert(id);
            }
            let digests = hello.digests.iter().take(CHECKPOINTS_MAX);
            reports.extend(digests.map(|&(index, digest)| (id, index, MachineDigest(digest))));
        }
        for (id, index, digest) in reports {
            // Only the index is compared.
            let position = LogPosition { term: 0, leader: 0, index };
            self.audit.report(id, Checkpoint { position, digest });
        }
        if let Some(current) = &self.current {
            for checkpoint in current.published().checkpoints.iter() {
                self.audit.report(own, *checkpoint);
            }
        }
        live
    }
}

async fn set_aside(applier: Applier, home: DataDirectory, threads: Threads) -> WorkDone {
    let keeping = async {
        let path = applier.set_aside().await?;
        threads.run_io(move || home.keep_aside(&path)).await
    };
    match keeping.await {
        Ok(path) => tracing::error!(path = %path.display(), "kept the state that differed"),
        Err(fault) => tracing::error!(%fault, "cannot keep the state that differed"),
    }
    FormingEvent::Spoiled.into()
}
