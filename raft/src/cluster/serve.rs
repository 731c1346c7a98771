//! Handles requests of other replicas, and proposals.

use std::{cmp::Ordering, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, ready},
    stream,
};
use openraft::{
    Snapshot,
    async_runtime::WatchReceiver as _,
    errors::ClientWriteError,
    impls::ProgressResponder,
    raft::{AppendEntriesRequest, SnapshotResponse},
};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::{Cluster, CommitReceipt, DriverCommand, Proposal, ProposeError, Seated, SharedCluster};
use crate::{
    forming::HeldState,
    identity::{Generation, ReplicaName},
    machine::LogPosition,
    network::unexpected,
    transport::{
        CALL_BYTES_MAX, Caller, FRAME_BYTES_MAX, Frames, Lane, LinkError, ServePeers,
        wire::{
            EntriesAnswer, EntriesFrame, Hello, ProposalAnswer, ProposalFrame, QuestionRefused,
            SeatTarget, SnapshotAnswer, SnapshotFrame, WireAnswer, WireQuestion, decode, encode,
            failed,
        },
    },
    types::{Payload, Runtime, Types},
};

/// Proposals of one replica that are processed concurrently.
const PROPOSALS_IN_FLIGHT_MAX: usize = 64;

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
                check_name(from, &hello.status.name)?;
                // If the driver is busy, it learns of this replica in its next round.
                let _later = self.command(DriverCommand::Probed(hello));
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
                answered.await.map_err(|_| QuestionRefused::Busy)?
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
        let EntriesFrame::To(to) = next_frame(&mut frames).await? else {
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
        let answer = match self.install(frames).await {
            Ok(response) => SnapshotAnswer::Installed(response),
            Err(NotInstalled::Refused(why)) => SnapshotAnswer::Refused(why),
            Err(NotInstalled::Link(fault)) => return Err(fault),
        };
        Ok(encode(&answer, CALL_BYTES_MAX)?)
    }

    async fn install(&self, mut frames: Frames) -> Result<SnapshotResponse<Types>, NotInstalled> {
        let SnapshotFrame::To { to, vote } = next_frame(&mut frames).await? else {
            return Err(unexpected("target of a snapshot").into());
        };
        let seated = self.addressed(to)?;
        let mut incoming = seated.applier.incoming().map_err(failed)?;
        loop {
            let chunk = match next_frame(&mut frames).await? {
                SnapshotFrame::Chunk(chunk) => chunk,
                SnapshotFrame::End => break,
                SnapshotFrame::To { .. } => return Err(unexpected("chunk of a snapshot").into()),
            };
            let pushed = self.links.threads.run(move || incoming.push(&chunk).map(|()| incoming));
            incoming = pushed.await.map_err(failed)?.map_err(failed)?;
        }
        let finished = self.links.threads.run(move || incoming.finish());
        let snapshot = finished.await.map_err(failed)?.map_err(failed)?;
        let snapshot = Snapshot { meta: snapshot.meta(), snapshot };
        Ok(seated.raft.install_full_snapshot(vote, snapshot).await.map_err(failed)?)
    }

    async fn take_proposals(self: Arc<Self>, mut frames: Frames) -> Result<Frames, LinkError> {
        let ProposalFrame::To { generation } = next_frame(&mut frames).await? else {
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
        Ok(answers.buffered(PROPOSALS_IN_FLIGHT_MAX).boxed())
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

    /// Whether `request` comes from a leader that lacks entries which this replica has applied. If so, tells the driver.
    fn notices_fork(&self, seated: &Seated, request: &AppendEntriesRequest<Types>) -> bool {
        let Some(applied) = seated.applier.reading().load().applied else { return false };
        let ids = request.entries.iter().map(|entry| entry.log_id);
        let mut ids = request.prev_log_id.into_iter().chain(ids);
        // A leader that was deposed may have other entries, which were never committed.
        let is_fork = ids.any(|id| !are_of_one_log(id.into(), applied))
            && applied.term <= request.vote.leader_id.term
            && seated.raft.metrics().borrow_watched().vote <= request.vote;
        if is_fork {
            // If the driver is busy, the leader's next attempt tells it.
            let _later = self.commands.try_send(DriverCommand::Forked(seated.seat.generation));
        }
        is_fork
    }
}

/// Why a snapshot was not installed. A refusal is sent to the leader.
#[derive(Debug, thiserror::Error)]
enum NotInstalled {
    #[error(transparent)]
    Refused(#[from] QuestionRefused),
    #[error(transparent)]
    Link(#[from] LinkError),
}

async fn next_frame<T: DeserializeOwned>(frames: &mut Frames) -> Result<T, LinkError> {
    let frame = frames.next().await.ok_or(LinkError::Closed)??;
    Ok(decode(&frame, FRAME_BYTES_MAX)?)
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

/// Along a log, no entry is of an earlier leader than the one before it.
fn are_of_one_log(one: LogPosition, other: LogPosition) -> bool {
    let by_leader = (one.term, one.leader).cmp(&(other.term, other.leader));
    by_leader == Ordering::Equal || by_leader == one.index.cmp(&other.index)
}
