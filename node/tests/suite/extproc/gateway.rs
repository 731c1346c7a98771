//! A gateway that opens ext_proc streams with the generated client.

use std::{
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use convoy_proto::ext_proc::{
    ProcessingRequest, ProcessingResponse, external_processor_client::ExternalProcessorClient,
};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};
use tonic::{Code, Status, codegen::tokio_stream, metadata::MetadataValue, transport::Channel};

use super::{messages::sorted, picker::TEST_TIMEOUT};

/// An answer, or the status with which the stream ended.
type Received = Result<ProcessingResponse, Status>;

/// One connection from a gateway.
pub(super) struct Gateway {
    client: ExternalProcessorClient<Channel>,
    is_envoy: bool,
}

/// One open stream. Dropping it resets it.
pub(super) struct Stream {
    messages: Option<mpsc::UnboundedSender<ProcessingRequest>>,
    received: mpsc::UnboundedReceiver<Received>,
    _call: JoinSet<()>,
}

impl Gateway {
    pub(super) async fn to(address: SocketAddr) -> Self {
        Self::calling(address, &address.to_string()).await
    }

    /// The same, with this `:authority` in its calls.
    pub(super) async fn calling(address: SocketAddr, authority: &str) -> Self {
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
        let origin = format!("http://{authority}").parse().unwrap();
        let channel = endpoint.unwrap().origin(origin).connect().await.unwrap();
        Self { client: ExternalProcessorClient::new(channel), is_envoy: true }
    }

    /// Speaks as gateways do that are not Envoy.
    pub(super) fn other_than_envoy(self) -> Self {
        Self { is_envoy: false, ..self }
    }

    pub(super) fn open(&self) -> Stream {
        let (messages, outbox) = mpsc::unbounded_channel();
        let (sender, received) = mpsc::unbounded_channel();
        let (mut client, is_envoy) = (self.client.clone(), self.is_envoy);
        let mut call = JoinSet::new();
        call.spawn(async move {
            // The picker sends nothing before its first answer, not even headers, so this waits for
            // that; the messages go out meanwhile.
            let mut call = tonic::Request::new(Outbox(outbox));
            if is_envoy {
                call.metadata_mut().insert("x-envoy-internal", MetadataValue::from_static("true"));
            }
            let mut answers = match client.process(call).await {
                Ok(answers) => answers.into_inner(),
                Err(status) => return drop(sender.send(Err(status))),
            };
            loop {
                let next = match answers.message().await {
                    Ok(Some(answer)) => Ok(answer),
                    Ok(None) => Err(Status::ok("")),
                    Err(status) => Err(status),
                };
                let is_last = next.is_err();
                if sender.send(next).is_err() || is_last {
                    return;
                }
            }
        });
        Stream { messages: Some(messages), received, _call: call }
    }

    /// Opens a stream and sends all `messages`.
    pub(super) fn ask(&self, messages: impl IntoIterator<Item = ProcessingRequest>) -> Stream {
        let stream = self.open();
        for message in messages {
            stream.send(message);
        }
        stream
    }
}

impl Stream {
    /// Sends a message. On a stream that has ended it is lost, as on the wire.
    pub(super) fn send(&self, message: ProcessingRequest) {
        let messages = self.messages.as_ref().expect("the stream is not half-closed");
        let _ended = messages.send(message);
    }

    /// Ends the sending direction.
    pub(super) fn half_close(&mut self) {
        self.messages = None;
    }

    /// The next answer, its headers in order of name.
    pub(super) async fn answer(&mut self) -> ProcessingResponse {
        sorted(self.receive().await.unwrap_or_else(|status| unreachable!("ended: {status:?}")))
    }

    /// The next answer, or how the stream ended.
    pub(super) async fn next(&mut self) -> Result<ProcessingResponse, Status> {
        self.receive().await
    }

    /// The end of the stream, which must come next.
    pub(super) async fn ended(&mut self) -> Status {
        self.receive().await.expect_err("the end of the stream")
    }

    /// The end of the stream, which must come next and be OK.
    pub(super) async fn ended_well(&mut self) {
        let status = self.ended().await;
        assert_eq!(status.code(), Code::Ok, "{status:?}");
    }

    /// All further answers, and how the stream ended.
    pub(super) async fn rest(&mut self) -> (Vec<ProcessingResponse>, Status) {
        let mut answers = Vec::new();
        loop {
            match self.receive().await {
                Ok(answer) => answers.push(sorted(answer)),
                Err(status) => return (answers, status),
            }
        }
    }

    /// Whether no unread answer has arrived. Call it after an answer on another stream of the same
    /// connection: the picker answers in the order in which it reads.
    pub(super) fn is_silent(&self) -> bool {
        self.received.is_empty()
    }

    async fn receive(&mut self) -> Received {
        let received = timeout(TEST_TIMEOUT, self.received.recv()).await;
        received.expect("an answer or an end in time").expect("not beyond the end of the stream")
    }
}

/// The messages that a stream will send.
struct Outbox(mpsc::UnboundedReceiver<ProcessingRequest>);

impl tokio_stream::Stream for Outbox {
    type Item = ProcessingRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context)
    }
}
