//! An ext_proc stream in simulated time: the fake Envoy's messages go straight to an [`Exchange`],
//! without HTTP/2 or a socket.
//!
//! An `Exchange` is the replica's state machine for one stream, and a `ThreadContext` is the state
//! of a serving thread, with its outbox of replies.

use convoy_fake_envoy::replies;
use convoy_http2::StreamId;
use convoy_proto::ext_proc::{ProcessingRequest, ProcessingResponse};
use convoy_runtime::clock;
use convoy_serving::{
    extproc::{Exchange, Flow, ThreadContext},
    queue::{QueueVerdict, ReplyAddress},
};
use prost::Message as _;
use tokio::sync::mpsc;

/// The replica's replies, or the error with which it ended the stream.
pub(crate) type Replies = Result<Vec<ProcessingResponse>, String>;

pub(crate) struct SimulatedStream {
    exchange: Exchange,
    /// Receives the queue's verdict while flow control holds the request.
    verdict: Option<mpsc::UnboundedReceiver<(StreamId, QueueVerdict)>>,
    /// How many of the replies to one message are decoded.
    replies_max: usize,
}

impl SimulatedStream {
    pub(crate) fn open(context: &ThreadContext) -> Self {
        Self {
            exchange: Exchange::open(context, clock::now()),
            verdict: None,
            replies_max: usize::MAX,
        }
    }

    /// Decodes only the first reply to each message. The others return the request's body, which
    /// is expensive to copy.
    pub(crate) fn without_echoes(self) -> Self {
        Self { replies_max: 1, ..self }
    }

    /// Sends `messages` and returns the replies. There are none if the request was queued.
    pub(crate) fn send(
        &mut self,
        context: &mut ThreadContext,
        messages: impl IntoIterator<Item = ProcessingRequest>,
    ) -> Replies {
        let (mut replies, mut flow) = (Vec::new(), Flow::Open);
        for message in messages {
            let result =
                self.exchange.on_message(message.encode_to_vec().into(), context, clock::now());
            flow = result.map_err(|error| error.to_string())?;
            replies.extend(self.take_replies(context)?);
        }
        if flow != Flow::Enqueue || !replies.is_empty() {
            return Ok(replies);
        }
        let (connection, verdict) = mpsc::unbounded_channel();
        let address = ReplyAddress { connection, stream: StreamId::default() };
        self.exchange.enqueue(address, context, clock::now());
        self.verdict = self.exchange.is_queued().then_some(verdict);
        self.take_replies(context)
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.verdict.is_some()
    }

    /// Returns the replies to a queued request once it has been dispatched or rejected.
    pub(crate) fn poll_queue(&mut self, context: &mut ThreadContext) -> Option<Replies> {
        let (_, verdict) = self.verdict.as_mut()?.try_recv().ok()?;
        Some(self.on_verdict(verdict, context))
    }

    /// If the request is queued, returns its future verdict, for [`Self::on_verdict`]. This is the
    /// alternative to polling.
    pub(crate) fn take_verdict(
        &mut self,
    ) -> Option<impl Future<Output = Option<QueueVerdict>> + use<>> {
        let mut channel = self.verdict.take()?;
        Some(async move { Some(channel.recv().await?.1) })
    }

    /// Returns the replies to a request that has left the queue.
    pub(crate) fn on_verdict(
        &mut self,
        verdict: QueueVerdict,
        context: &mut ThreadContext,
    ) -> Replies {
        self.verdict = None;
        let flow = self.exchange.on_verdict(verdict, context, clock::now());
        flow.map_err(|error| error.to_string()).and_then(|_| self.take_replies(context))
    }

    pub(crate) fn close(self, context: &ThreadContext) {
        self.exchange.close(context);
    }

    fn take_replies(&self, context: &mut ThreadContext) -> Replies {
        let replies = replies::decode(context.outbox.messages().take(self.replies_max));
        context.outbox.clear();
        replies.map_err(|error| error.to_string())
    }
}
