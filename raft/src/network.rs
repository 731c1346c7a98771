//! openraft's network traits, over a [`Transport`].
//!
//! The log knows names, and the [`AddressBook`] their addresses. Every message names the
//! seat and the log that it is for, and the receiver refuses others: a name may have moved to another disk meanwhile.

use std::{
    future::Future,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, Either, ready, select},
    pin_mut,
    stream::{self, BoxStream},
};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    alias::SnapshotOf,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use crate::{
    identity::{Generation, ReplicaName},
    machine::{SnapshotData, Threads},
    panics::lock,
    peers::AddressBook,
    transport::{
        CALL_BYTES_MAX, Destination, FRAME_BYTES_MAX, Frames, Lane, LinkError, Transport,
        wire::{
            EntriesAnswer, EntriesFrame, QuestionRefused, SeatTarget, SnapshotAnswer,
            SnapshotFrame, WireAnswer, WireError, WireQuestion, decode, encode,
        },
    },
    types::{Replica, ReplicaId, Types, Vote},
};

/// Sends requests to replicas by name.
#[derive(Clone, Debug)]
pub(crate) struct NetworkLinks {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) book: Arc<Mutex<AddressBook>>,
    pub(crate) threads: Threads,
}

impl NetworkLinks {
    pub(crate) fn book(&self) -> MutexGuard<'_, AddressBook> {
        lock(&self.book)
    }

    /// The current address of `name`.
    pub(crate) fn destination(&self, name: &ReplicaName) -> Result<Destination, LinkError> {
        let address = self.book().address_of(name).cloned();
        let address = address.ok_or_else(|| LinkError::NoAddress(name.clone()))?;
        Ok(Destination { address, name: Some(name.clone()) })
    }

    /// Sends a request, and decodes the response.
    pub(crate) async fn ask(
        &self,
        to: Destination,
        question: &WireQuestion,
        timeout: Duration,
    ) -> Result<WireAnswer, LinkError> {
        let bytes = encode(question, bytes_max_of(question))?;
        let answer = self.transport.call(&to, bytes, timeout).await?;
        let answer = decode(&answer, CALL_BYTES_MAX)?;
        if let WireAnswer::Refused(why) = &answer { Err(refused(&to, why)) } else { Ok(answer) }
    }
}

/// A heartbeat may carry entries.
fn bytes_max_of(question: &WireQuestion) -> usize {
    match question {
        WireQuestion::Entries { .. } => FRAME_BYTES_MAX,
        WireQuestion::Hello(_)
        | WireQuestion::Offer(_)
        | WireQuestion::Apply { .. }
        | WireQuestion::Vote { .. }
        | WireQuestion::PreVote { .. }
        | WireQuestion::TransferLeader { .. }
        | WireQuestion::Held => CALL_BYTES_MAX,
    }
}

pub(crate) fn refused(to: &Destination, why: &QuestionRefused) -> LinkError {
    let to = to.name.as_ref().map_or_else(|| to.address.to_string(), ToString::to_string);
    LinkError::Refused { to, why: why.to_string() }
}

pub(crate) fn unexpected(expected: &'static str) -> LinkError {
    WireError::Unexpected { found: "different message", expected }.into()
}

/// Creates clients for the log of one generation.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) links: NetworkLinks,
    pub(crate) generation: Generation,
}

/// The client of one seat of the log.
#[derive(Debug)]
pub(crate) struct SeatClient {
    links: NetworkLinks,
    to: SeatTarget,
    /// `None` if the name in the log is invalid.
    name: Option<ReplicaName>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = SeatClient;

    async fn new_client(&mut self, target: ReplicaId, node: &Replica) -> SeatClient {
        let to = SeatTarget { generation: self.generation, id: target };
        let name = ReplicaName::new(node.name.clone()).ok();
        SeatClient { links: self.links.clone(), to, name }
    }
}

impl SeatClient {
    fn destination(&self) -> Result<Destination, LinkError> {
        let name = self.name.as_ref().ok_or(LinkError::Closed)?;
        self.links.destination(name)
    }

    async fn ask(
        &self,
        question: WireQuestion,
        option: &RPCOption,
    ) -> Result<WireAnswer, RPCError<Types>> {
        let to = self.destination().map_err(|fault| unreachable(&fault))?;
        let answered = self.links.ask(to, &question, option.soft_ttl()).await;
        answered.map_err(|fault| rpc_error(&fault))
    }

    async fn ask_for_vote(
        &self,
        question: WireQuestion,
        option: &RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let WireAnswer::Vote(response) = self.ask(question, option).await? else {
            return Err(rpc_error(&unexpected("vote")));
        };
        Ok(response)
    }

    /// Sends all chunks and waits for the response.
    async fn send_snapshot(
        &self,
        to: &Destination,
        head: SnapshotFrame,
        snapshot: SnapshotData,
    ) -> Result<SnapshotResponse<Types>, LinkError> {
        let fault = Arc::new(Mutex::new(None));
        let frames = snapshot_frames(head, &snapshot, self.links.threads, Arc::clone(&fault));
        let mut answers = self.links.transport.stream(to, Lane::Snapshot, frames).await?;
        let answer = answers.next().await;
        let fault = lock(&fault).take();
        if let Some(why) = fault {
            let to = to.address.to_string();
            return Err(LinkError::Unreachable { to, why });
        }
        match decode(&answer.ok_or(LinkError::Closed)??, CALL_BYTES_MAX)? {
            SnapshotAnswer::Installed(response) => Ok(response),
            SnapshotAnswer::Refused(why) => Err(refused(to, &why)),
        }
    }
}

impl RaftNetworkV2<Types> for SeatClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let request = Box::new(request);
        let answer = self.ask(WireQuestion::Entries { to: self.to, request }, &option).await?;
        let WireAnswer::Entries(response) = answer else {
            return Err(rpc_error(&unexpected("answer to entries")));
        };
        Ok(response)
    }

    /// Waits for the first request before it connects: openraft's pause after an error is in `input`, and without it
    /// this would retry at once, forever.
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Appended<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        async move {
            let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
            let input = stream::once(ready(first)).chain(input);
            let to = self.destination().map_err(|fault| unreachable(&fault))?;
            let sent = Arc::new(AtomicU64::new(0));
            let requests = entries_frames(self.to, input, Arc::clone(&sent));
            let opening = self.links.transport.stream(&to, Lane::Entries, requests);
            let timeout = option.soft_ttl();
            let opened = tokio::time::timeout(timeout, opening).await;
            let frames = opened
                .unwrap_or_else(|_| Err(timed_out(&to, timeout)))
                .map_err(|fault| rpc_error(&fault))?;
            let answers = AppendAnswers { to, frames, sent, received: 0, timeout };
            let answers: Appended<'s> = stream::unfold(Some(answers), AppendAnswers::next).boxed();
            Ok(answers)
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(WireQuestion::Vote { to: self.to, request }, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(WireQuestion::PreVote { to: self.to, request }, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let head = SnapshotFrame::To { to: self.to, vote };
        let to = self.destination().map_err(|fault| Unreachable::new(&fault))?;
        let sending = self.send_snapshot(&to, head, snapshot.snapshot);
        let timeout = option.soft_ttl();
        let sending = tokio::time::timeout(timeout, sending);
        pin_mut!(sending, cancel);
        match select(sending, cancel).await {
            Either::Left((sent, _)) => {
                let sent = sent.unwrap_or_else(|_| Err(timed_out(&to, timeout)));
                sent.map_err(|fault| Unreachable::new(&fault).into())
            }
            Either::Right((closed, _)) => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let answer =
            self.ask(WireQuestion::TransferLeader { to: self.to, request }, &option).await?;
        let WireAnswer::TransferLeader(response) = answer else {
            return Err(rpc_error(&unexpected("answer to a transfer")));
        };
        Ok(response)
    }
}

type Appended<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>;

/// The responses of a stream of entries.
struct AppendAnswers {
    to: Destination,
    frames: Frames,
    /// Requests that were handed to the transport.
    sent: Arc<AtomicU64>,
    received: u64,
    /// For a response that is due. A stream without requests may be silent forever.
    timeout: Duration,
}

impl AppendAnswers {
    async fn next(
        this: Option<Self>,
    ) -> Option<(Result<StreamAppendResult<Types>, RPCError<Types>>, Option<Self>)> {
        let mut this = this?;
        loop {
            let was_due = this.received < this.sent.load(Ordering::Relaxed);
            let next = match tokio::time::timeout(this.timeout, this.frames.next()).await {
                Ok(next) => next?,
                Err(_) if was_due => Err(timed_out(&this.to, this.timeout)),
                Err(_) => continue,
            };
            let read = next.and_then(|bytes| Ok(decode(&bytes, CALL_BYTES_MAX)?));
            let result = match read {
                Ok(EntriesAnswer::Result(result)) => result,
                Ok(EntriesAnswer::Refused(why)) => {
                    return Some((Err(unreachable(&refused(&this.to, &why))), None));
                }
                Err(fault) => return Some((Err(rpc_error(&fault)), None)),
            };
            this.received += 1;
            let goes_on = result.is_ok();
            return Some((Ok(result), goes_on.then_some(this)));
        }
    }
}

fn entries_frames<S>(to: SeatTarget, input: S, sent: Arc<AtomicU64>) -> BoxStream<'static, Bytes>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + 'static,
{
    let head = stream::once(async move { encode(&EntriesFrame::To(to), FRAME_BYTES_MAX) });
    let requests = input.map(move |request| {
        sent.fetch_add(1, Ordering::Relaxed);
        encode(&EntriesFrame::Request(Box::new(request)), FRAME_BYTES_MAX)
    });
    // A frame that cannot be encoded ends the stream, and the missing response reports it.
    whole(head.chain(requests)).boxed()
}

fn whole(
    frames: impl Stream<Item = Result<Bytes, WireError>> + Send + 'static,
) -> impl Stream<Item = Bytes> + Send {
    frames.scan((), |(), frame| {
        if let Err(fault) = &frame {
            tracing::error!(%fault, "a message cannot be sent");
        }
        ready(frame.ok())
    })
}

/// The frames of a snapshot. A disk error ends them early and is stored in `fault`.
fn snapshot_frames(
    head: SnapshotFrame,
    snapshot: &SnapshotData,
    threads: Threads,
    fault: Arc<Mutex<Option<String>>>,
) -> BoxStream<'static, Bytes> {
    let outgoing = snapshot.outgoing();
    let chunks = stream::unfold(Some(outgoing), move |outgoing| {
        let fault = Arc::clone(&fault);
        async move {
            let mut outgoing = outgoing?;
            let read = threads.run(move || {
                let chunk = outgoing.next_chunk();
                (outgoing, chunk)
            });
            match read.await {
                Ok((outgoing, Ok(Some(chunk)))) => {
                    Some((SnapshotFrame::Chunk(chunk), Some(outgoing)))
                }
                Ok((_, Ok(None))) => Some((SnapshotFrame::End, None)),
                Ok((_, Err(error))) | Err(error) => {
                    *lock(&fault) = Some(format!("cannot read the snapshot: {error}"));
                    None
                }
            }
        }
    });
    let frames = stream::once(async move { head }).chain(chunks);
    whole(frames.map(|frame| encode(&frame, FRAME_BYTES_MAX))).boxed()
}

fn timed_out(to: &Destination, timeout: Duration) -> LinkError {
    LinkError::TimedOut { to: to.address.to_string(), timeout }
}

fn unreachable(fault: &LinkError) -> RPCError<Types> {
    Unreachable::new(fault).into()
}

/// Network errors are retried at once, others after a pause.
fn rpc_error(fault: &LinkError) -> RPCError<Types> {
    match fault {
        LinkError::Malformed(_) | LinkError::Closed => NetworkError::new(fault).into(),
        LinkError::NoAddress(_)
        | LinkError::Unreachable { .. }
        | LinkError::Vacant { .. }
        | LinkError::TimedOut { .. }
        | LinkError::Refused { .. } => unreachable(fault),
    }
}
