//! A client of a picker's ext_proc port, which asks for picks as a gateway does.

use std::net::SocketAddr;

use convoy_proto::base::{HeaderMap, HeaderValue};
use convoy_proto::ext_proc::external_processor_client::ExternalProcessorClient;
use convoy_proto::ext_proc::processing_request::Request as Part;
use convoy_proto::ext_proc::processing_response::Response as Answer;
use convoy_proto::ext_proc::{HttpBody, HttpHeaders, ProcessingRequest, ProcessingResponse};
use convoy_proto::hot::DESTINATION;
use futures_util::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::transport::Channel;

/// The model of requests that name no other.
const MODEL: &str = "sim/llama";

/// A connection to a picker that serves without TLS.
#[derive(Debug)]
pub struct PickClient(ExternalProcessorClient<Channel>);

/// Why there is no pick.
#[derive(Debug, thiserror::Error)]
pub enum PickError {
    #[error("cannot connect to the picker at {extproc}")]
    Connect { extproc: SocketAddr, source: tonic::transport::Error },
    #[error("the picker refused the stream")]
    Status(#[from] tonic::Status),
    #[error("the picker ended the stream without an answer")]
    Unanswered,
}

impl PickClient {
    /// Connects to the ext_proc port `extproc`.
    pub async fn connect(extproc: SocketAddr) -> Result<Self, PickError> {
        let client = ExternalProcessorClient::connect(format!("http://{extproc}")).await;
        client.map(Self).map_err(|source| PickError::Connect { extproc, source })
    }

    /// Asks for a pick for one completion, and waits for the first message of the answer.
    pub async fn pick(&self, request_id: &str, prompt: &str) -> Result<(), PickError> {
        let messages = request(MODEL, &[("x-request-id", request_id)], prompt);
        let answers = self.0.clone().process(stream::iter(messages)).await?;
        answers.into_inner().message().await?.map(drop).ok_or(PickError::Unanswered)
    }

    /// The same for a request with `headers`, which runs until [`UnansweredRequest::end`].
    pub async fn begin(
        &self,
        headers: &[(&str, &str)],
        prompt: &str,
    ) -> Result<UnansweredRequest, PickError> {
        let (sender, rest) = mpsc::unbounded_channel();
        let rest = stream::unfold(rest, async |mut rest| Some((rest.recv().await?, rest)));
        let messages = stream::iter(request(MODEL, headers, prompt)).chain(rest);
        let mut answers = self.0.clone().process(messages).await?.into_inner();
        answers.message().await?.ok_or(PickError::Unanswered)?;
        Ok(UnansweredRequest { sender, answers })
    }

    /// The endpoint that is picked for a request of `session` to `model`, or the status of a refusal.
    pub async fn picked(
        &self,
        session: &str,
        model: &str,
        prompt: &str,
    ) -> Result<String, PickError> {
        let messages = request(model, &[("x-session-id", session)], prompt);
        let mut answers = self.0.clone().process(stream::iter(messages)).await?.into_inner();
        while let Some(answer) = answers.message().await? {
            match answer.response {
                Some(Answer::ImmediateResponse(refusal)) => {
                    let status = refusal.status.map_or(0, |status| status.code);
                    return Ok(format!("status {status}"));
                }
                Some(Answer::RequestHeaders(headers)) => {
                    let set = headers.response.and_then(|response| response.header_mutation);
                    let set = set.map(|mutation| mutation.set_headers).unwrap_or_default();
                    let picked = set.into_iter().filter_map(|option| option.header);
                    let picked = picked.into_iter().find(|header| header.key == DESTINATION);
                    let picked = picked.ok_or(PickError::Unanswered)?;
                    return Ok(String::from_utf8_lossy(&picked.raw_value).into_owned());
                }
                _ => {}
            }
        }
        Err(PickError::Unanswered)
    }
}

/// A request whose response has not come.
#[derive(Debug)]
pub struct UnansweredRequest {
    sender: mpsc::UnboundedSender<ProcessingRequest>,
    answers: Streaming<ProcessingResponse>,
}

impl UnansweredRequest {
    /// Passes an empty response, and waits for the end of the stream.
    pub async fn end(mut self) {
        let headers = HttpHeaders { end_of_stream: true, ..HttpHeaders::default() };
        let response = Part::ResponseHeaders(headers);
        let message = ProcessingRequest { request: Some(response), ..ProcessingRequest::default() };
        // The picker may have ended the stream.
        drop(self.sender.send(message));
        while let Ok(Some(_)) = self.answers.message().await {}
    }
}

/// The messages of one completion.
fn request(model: &str, headers: &[(&str, &str)], prompt: &str) -> [ProcessingRequest; 2] {
    let header = |(key, value): (&str, &str)| HeaderValue {
        key: key.to_owned(),
        raw_value: value.to_owned().into(),
        ..HeaderValue::default()
    };
    let path = [(":path", "/v1/completions")].into_iter();
    let headers = path.chain(headers.iter().copied()).map(header).collect();
    let headers = Some(HeaderMap { headers });
    let headers = Part::RequestHeaders(HttpHeaders { headers, ..HttpHeaders::default() });
    let body = serde_json::json!({ "model": model, "prompt": prompt }).to_string();
    let body = HttpBody { body: body.into(), end_of_stream: true, ..HttpBody::default() };
    [headers, Part::RequestBody(body)]
        .map(|part| ProcessingRequest { request: Some(part), ..ProcessingRequest::default() })
}
