//! An ext_proc stream in simulated time: the fake Envoy's messages go straight to an [`Exchange`],
//! without HTTP/2 or a socket.
//!
//! An `Exchange` is the replica's state machine for one stream, and a `ThreadContext` is the state
//! of a serving thread, with its outbox of replies.

use std::sync::Arc;

use convoy_fake_envoy::replies;
use convoy_http2::StreamId;
use convoy_proto::ext_proc::{ProcessingRequest, ProcessingResponse};
use convoy_runtime::clock;
use convoy_serving::{
    extproc::{Exchange, Flow, ThreadContext},
    queue::{QueueVerdict, ReplyAddress},
};
use prost::Message as _;
use tokio::sync::{Mutex, mpsc};

/// The replica's replies, or the error with which it ended the stream.
pub(crate) type Replies = Result<Vec<ProcessingResponse>, String>;

/// Shared, so that a verdict can be awaited without borrowing the stream.
type VerdictChannel = Arc<Mutex<mpsc::UnboundedReceiver<(StreamId, QueueVerdict)>>>;

pub(crate) struct SimulatedStream {
    exchange: Exchange,
    /// Receives the verdicts while the request waits in the picker.
    verdicts: Option<VerdictChannel>,
    /// How many of the replies to one message are decoded.
    replies_max: usize,
}

impl SimulatedStream {
    pub(crate) fn open(context: &ThreadContext) -> Self {
        Self {
            exchange: Exchange::open(context, clock::now()),
            verdicts: None,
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
        self.enqueue(context);
        self.take_replies(context)
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.exchange.is_queued()
    }

    /// Returns the replies to a queued request once it has been picked for or rejected.
    pub(crate) fn poll_queue(&mut self, context: &mut ThreadContext) -> Option<Replies> {
        let (_, verdict) = self.verdicts.as_ref()?.try_lock().ok()?.try_recv().ok()?;
        let replies = self.on_verdict(verdict, context);
        (replies.is_err() || !self.is_queued()).then_some(replies)
    }

    /// If the request is queued, returns its next verdict, for [`Self::on_verdict`]. This is the
    /// alternative to polling.
    pub(crate) fn next_verdict(
        &self,
    ) -> Option<impl Future<Output = Option<QueueVerdict>> + use<>> {
        if !self.is_queued() {
            return None;
        }
        let channel = Arc::clone(self.verdicts.as_ref()?);
        Some(async move { Some(channel.lock().await.recv().await?.1) })
    }

    /// Returns the replies that follow from `verdict`. There are none if the request waits on.
    pub(crate) fn on_verdict(
        &mut self,
        verdict: QueueVerdict,
        context: &mut ThreadContext,
    ) -> Replies {
        let flow = self.exchange.on_verdict(verdict, context, clock::now());
        if flow.map_err(|error| error.to_string())? == Flow::Enqueue {
            self.enqueue(context);
        }
        self.take_replies(context)
    }

    fn enqueue(&mut self, context: &mut ThreadContext) {
        let (connection, verdicts) = mpsc::unbounded_channel();
        let address = ReplyAddress { connection, stream: StreamId::default() };
        self.exchange.enqueue(address, context, clock::now());
        self.verdicts = Some(Arc::new(Mutex::new(verdicts)));
    }

    /// Lets the response go on without the replica, as one does that is shutting down.
    pub(crate) fn stop_observing(&mut self, context: &ThreadContext) {
        self.exchange.stop_observing(context);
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
