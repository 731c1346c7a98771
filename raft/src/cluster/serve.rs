//! Handles requests of other replicas, and proposals.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, ready},
    stream,
};
use openraft::{Snapshot, errors::ClientWriteError, impls::ProgressResponder};
use tokio::sync::oneshot;

use super::{
    Cluster, CommitReceipt, DriverCommand, NotSeated, Proposal, ProposeError, Seated, SharedCluster,
};
use crate::{
    forming::HeldState,
    identity::{Generation, ReplicaName},
    machine::Incoming,
    network::unexpected,
    transport::{
        CALL_BYTES_MAX, Caller, FRAME_BYTES_MAX, Frames, Lane, LinkError, ServePeers,
        wire::{
            EntriesAnswer, EntriesFrame, Hello, ProposalAnswer, ProposalFrame, QuestionRefused,
            SeatTarget, SnapshotAnswer, SnapshotFrame, WireAnswer, WireQuestion, decode, encode,
        },
    },
    types::{Payload, Runtime, Types, Vote},
};

/// Proposals of one replica that are processed concurrently.
const PROPOSALS_AT_ONCE: usize = 64;

impl ServePeers for Cluster {
    fn call(&self, from: Caller, question: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        let shared = Arc::clone(&self.shared);
        async move {
            let question: WireQuestion = decode(&question, FRAME_BYTES_MAX)?;
            let answer = shared.answer(&from, question).await;
            Ok(encode(&answer.unwrap_or_else(WireAnswer::Refused), CALL_BYTES_MAX)?)
        }
        .boxed()
    }

    fn stream(
        &self,
        _from: Caller,
        lane: Lane,
        frames: Frames,
    ) -> BoxFuture<'static, Result<Frames, LinkError>> {
        let shared = Arc::clone(&self.shared);
        async move {
            match lane {
                Lane::Entries => shared.take_entries(frames).await,
                Lane::Snapshot => {
                    let answer = async move { shared.take_snapshot(frames).await };
                    Ok(stream::once(answer).boxed())
                }
                Lane::Proposals => shared.take_proposals(frames).await,
            }
        }
        .boxed()
    }
}

impl SharedCluster {
    async fn answer(
        &self,
        from: &Caller,
        question: WireQuestion,
    ) -> Result<WireAnswer, QuestionRefused> {
        match question {
            WireQuestion::Hello(hello) => {
                self.record_probe(from, *hello)?;
                Ok(WireAnswer::Hello(Box::new(Hello::clone(&self.hello.load()))))
            }
            WireQuestion::Offer(offer) => {
                check_name(from, &offer.grant.former)?;
                let (answer, answered) = oneshot::channel();
                self.command(DriverCommand::Offered(offer, answer))?;
                Ok(WireAnswer::Offer(answered.await.map_err(|_| QuestionRefused::Busy)?))
            }
            WireQuestion::Apply { generation, application } => {
                check_name(from, &application.name)?;
                let seated = self.seated.load_full().ok_or(QuestionRefused::NotLeader)?;
                if seated.seat.generation != generation {
                    return Err(QuestionRefused::WrongTarget);
                }
                let (answer, answered) = oneshot::channel();
                self.command(DriverCommand::Apply(application, answer))?;
                match answered.await.map_err(|_| QuestionRefused::Busy)? {
                    Ok(seat) => Ok(WireAnswer::Seat(Box::new(seat))),
                    Err(NotSeated::NotAdmitted(why)) => Ok(WireAnswer::NotAdmitted(why)),
                    Err(NotSeated::NotLeader) => Err(QuestionRefused::NotLeader),
                    Err(NotSeated::Failed(why)) => Err(QuestionRefused::Failed(why)),
                }
            }
            WireQuestion::Held => Ok(WireAnswer::Held(self.held_state())),
            WireQuestion::Vote { to, request } => {
                Ok(WireAnswer::Vote(self.addressed(to)?.raft.vote(request).await.map_err(failed)?))
            }
            WireQuestion::PreVote { to, request } => Ok(WireAnswer::Vote(
                self.addressed(to)?.raft.pre_vote(request).await.map_err(failed)?,
            )),
            WireQuestion::Entries { to, request } => {
                let seated = self.addressed(to)?;
                if self.notices_fork(&seated, &request) {
                    return Err(QuestionRefused::WrongTarget);
                }
                let appended = seated.raft.append_entries(*request).await;
                Ok(WireAnswer::Entries(appended.map_err(failed)?))
            }
            WireQuestion::TransferLeader { to, request } => {
                let transferred = self.addressed(to)?.raft.handle_transfer_leader(request).await;
                Ok(WireAnswer::TransferLeader(transferred.map_err(failed)?))
            }
        }
    }

    /// The state that picks read, if it is that of a cluster.
    pub(super) fn held_state(&self) -> Option<HeldState> {
        let applier = self.applier.borrow();
        let published = applier.as_ref()?.reading().load();
        Some(HeldState {
            cluster: published.facts.cluster.as_ref()?.id,
            memberships: published.reader.statistics().memberships,
            led_for: Duration::from_millis(published.time.0),
            key: published.parameters.hash.key_id(),
            block_bytes: published.parameters.hash.block_bytes(),
        })
    }

    /// Records the replica that sent a probe.
    fn record_probe(&self, from: &Caller, hello: Hello) -> Result<(), QuestionRefused> {
        check_name(from, &hello.status.name)?;
        // If the driver is busy, it learns of this replica in its next round.
        let _later = self.command(DriverCommand::Probed(Box::new(hello)));
        Ok(())
    }

    fn command(&self, command: DriverCommand) -> Result<(), QuestionRefused> {
        self.commands.try_send(command).map_err(|_| QuestionRefused::Busy)
    }

    /// The log that a message is addressed to.
    fn addressed(&self, to: SeatTarget) -> Result<Arc<Seated>, QuestionRefused> {
        let seated = self.seated.load_full().ok_or(QuestionRefused::Busy)?;
        let own = SeatTarget { generation: seated.seat.generation, id: seated.seat.id };
        if own == to { Ok(seated) } else { Err(QuestionRefused::WrongTarget) }
    }

    async fn take_entries(self: Arc<Self>, mut frames: Frames) -> Result<Frames, LinkError> {
        let first = frames.next().await.ok_or(LinkError::Closed)??;
        let EntriesFrame::To(to) = decode(&first, FRAME_BYTES_MAX)? else {
            return Err(unexpected("target of entries"));
        };
        let seated = match self.addressed(to) {
            Ok(seated) => seated,
            Err(why) => return Ok(single(&EntriesAnswer::Refused(why))),
        };
        let requests = frames.scan((), |(), frame| {
            let read = frame.and_then(|bytes| Ok(decode(&bytes, FRAME_BYTES_MAX)?));
            ready(match read {
                Ok(EntriesFrame::Request(request)) => Some(*request),
                Ok(EntriesFrame::To(_)) => None,
                Err(fault) => {
                    tracing::debug!(%fault, "a stream of entries ended");
                    None
                }
            })
        });
        let checked = Arc::downgrade(&seated);
        let requests = requests.take_while(move |request| {
            ready(checked.upgrade().is_some_and(|seated| !self.notices_fork(&seated, request)))
        });
        // No random numbers are used there.
        let appending = async { seated.raft.stream_append(requests) };
        let answers = Runtime::scope(0, appending).await.map(|result| {
            let answer = match result {
                Ok(result) => EntriesAnswer::Result(result),
                Err(fatal) => EntriesAnswer::Refused(failed(fatal)),
            };
            Ok(encode(&answer, CALL_BYTES_MAX)?)
        });
        Ok(answers.boxed())
    }

    async fn take_snapshot(&self, frames: Frames) -> Result<Bytes, LinkError> {
        let installed = self.install(frames).await?;
        let answer = installed.map_or_else(SnapshotAnswer::Refused, SnapshotAnswer::Installed);
        Ok(encode(&answer, CALL_BYTES_MAX)?)
    }

    async fn install(
        &self,
        mut frames: Frames,
    ) -> Result<Result<openraft::raft::SnapshotResponse<Types>, QuestionRefused>, LinkError> {
        let first = frames.next().await.ok_or(LinkError::Closed)??;
        let SnapshotFrame::To { to, vote } = decode(&first, FRAME_BYTES_MAX)? else {
            return Err(unexpected("target of a snapshot"));
        };
        let seated = match self.addressed(to) {
            Ok(seated) => seated,
            Err(why) => return Ok(Err(why)),
        };
        let mut incoming = match seated.applier.incoming() {
            Ok(incoming) => incoming,
            Err(fault) => return Ok(Err(failed(fault))),
        };
        loop {
            let frame = frames.next().await.ok_or(LinkError::Closed)??;
            let chunk = match decode(&frame, FRAME_BYTES_MAX)? {
                SnapshotFrame::Chunk(chunk) => chunk,
                SnapshotFrame::End => break,
                SnapshotFrame::To { .. } => return Err(unexpected("chunk of a snapshot")),
            };
            match self.push(incoming, chunk).await {
                Ok(further) => incoming = further,
                Err(why) => return Ok(Err(why)),
            }
        }
        let finished = self.threads.run(move || incoming.finish()).await;
        match finished.map_err(failed).and_then(|finished| finished.map_err(failed)) {
            Ok(snapshot) => Ok(install(&seated, vote, snapshot).await),
            Err(why) => Ok(Err(why)),
        }
    }

    async fn push(
        &self,
        mut incoming: Incoming,
        chunk: Bytes,
    ) -> Result<Incoming, QuestionRefused> {
        let pushed = self.threads.run(move || incoming.push(&chunk).map(|()| incoming));
        pushed.await.map_err(failed)?.map_err(failed)
    }

    async fn take_proposals(self: Arc<Self>, mut frames: Frames) -> Result<Frames, LinkError> {
        let first = frames.next().await.ok_or(LinkError::Closed)??;
        let ProposalFrame::To { generation } = decode(&first, FRAME_BYTES_MAX)? else {
            return Err(unexpected("target of proposals"));
        };
        if !self.leads(generation) {
            return Ok(single(&ProposalAnswer::Refused(QuestionRefused::NotLeader)));
        }
        let offered = frames.then(move |frame| {
            let shared = Arc::clone(&self);
            async move {
                match frame.and_then(|bytes| Ok(decode(&bytes, FRAME_BYTES_MAX)?)) {
                    Ok(ProposalFrame::Batch(batch)) => shared.merger.propose(batch).await,
                    Ok(ProposalFrame::To { .. }) | Err(_) => Err(ProposeError::Stopped),
                }
            }
        });
        let answers = offered.map(|offered| async move {
            let written = match offered {
                Ok(written) => written.await,
                Err(why) => Err(why),
            };
            let answer = match written {
                Ok(index) => ProposalAnswer::Written(index),
                Err(why) => ProposalAnswer::Refused(failed(why)),
            };
            Ok(encode(&answer, CALL_BYTES_MAX)?)
        });
        Ok(answers.buffered(PROPOSALS_AT_ONCE).boxed())
    }

    fn leads(&self, generation: Generation) -> bool {
        let seated = self.seated.load();
        let seated = seated.as_ref().filter(|seated| seated.seat.generation == generation);
        seated.is_some_and(|seated| seated.raft.is_leader())
    }

    pub(super) async fn propose(&self, batch: Bytes) -> Result<u64, ProposeError> {
        let leads = self.seated.load().as_ref().is_some_and(|seated| seated.raft.is_leader());
        if leads {
            return self.merger.propose(batch).await?.await;
        }
        let (written, outcome) = oneshot::channel();
        let proposal = Proposal { batch, written };
        self.outgoing.send(proposal).await.map_err(|_| ProposeError::Stopped)?;
        outcome.await.map_err(|_| ProposeError::Stopped)?
    }

    /// Hands a batch to the log's engine, in order. What it returns waits for the commit.
    pub(super) async fn write(&self, batch: Bytes) -> Result<CommitReceipt, ProposeError> {
        let seated = self.seated.load_full().ok_or(ProposeError::NotLeader)?;
        let (responder, outcome) = ProgressResponder::complete_only();
        let handed = seated.raft.client_write_ff(Payload(batch), Some(responder)).await;
        handed.map_err(|_| ProposeError::Stopped)?;
        let written = async move {
            match outcome.await.map_err(|_| ProposeError::Stopped)? {
                Ok(response) => Ok(response.log_id.index),
                Err(ClientWriteError::ForwardToLeader(_)) => Err(ProposeError::NotLeader),
                Err(other) => {
                    tracing::debug!(%other, "a batch was not written");
                    Err(ProposeError::NotLeader)
                }
            }
        };
        Ok(written.boxed())
    }
}

fn install(
    seated: &Arc<Seated>,
    vote: Vote,
    snapshot: crate::machine::SnapshotData,
) -> impl Future<Output = Result<openraft::raft::SnapshotResponse<Types>, QuestionRefused>> + use<>
{
    let seated = Arc::clone(seated);
    async move {
        let snapshot = Snapshot { meta: snapshot.meta(), snapshot };
        seated.raft.install_full_snapshot(vote, snapshot).await.map_err(failed)
    }
}

/// Checks that the certificate carries the name in the request.
fn check_name(from: &Caller, claimed: &ReplicaName) -> Result<(), QuestionRefused> {
    match &from.name {
        Some(certificate) if certificate != claimed => {
            let (certificate, claimed) = (certificate.clone(), claimed.clone());
            Err(QuestionRefused::OtherName { certificate, claimed })
        }
        Some(_) | None => Ok(()),
    }
}

fn single<T: serde::Serialize>(answer: &T) -> Frames {
    let answer = encode(answer, CALL_BYTES_MAX).map_err(LinkError::from);
    stream::once(ready(answer)).boxed()
}

fn failed(why: impl std::fmt::Display) -> QuestionRefused {
    QuestionRefused::Failed(why.to_string())
}
