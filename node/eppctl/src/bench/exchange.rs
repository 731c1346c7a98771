//! One request and its response over one stream, as Envoy sends them.
//!
//! Two futures run in one task: [`BenchExchange::send_all`] sends what Envoy would send, when Envoy would send it, and
//! [`BenchExchange::receive`] reads and checks the picker's answers. The receiver decides how the exchange ends: when
//! sending fails, the stream's end says why.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    future::pending,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_proto::ext_proc::ProcessingResponse;
use convoy_system::clock;
use h2::{RecvStream, SendStream, client::ResponseFuture};
use http::HeaderMap;
use prost::Message as _;
use tokio::{sync::Notify, time::sleep};

use super::{
    check::Checker,
    fault::ExchangeFault,
    grpc::PREFIX_BYTES,
    link::BenchConnection,
    messages::Messages,
    pieces::BodyPieces,
    precise_timer::PreciseTimer,
    settings::{BenchSettings, Observation},
    tally::{BenchTally, CompletedExchange, MessageTraffic},
    workload::{BenchWorkload, RequestMessages},
};

/// Envoy never sends a longer DATA frame, whatever the other side announces.
const FRAME_BYTES_MAX: usize = 16_384;

/// For a picker that does not observe responses to end the stream after the request.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The shortest time to the response's headers where the picker may leave or stay, so that it can leave first.
const RESPONSE_DELAY_MIN: Duration = Duration::from_millis(5);

/// Picks for which the response headers are cached. Pools with more endpoints are rare.
const RESPONSE_HEADERS_CACHED_MAX: usize = 1024;

/// The shared state of the exchanges on one connection. It belongs to one thread.
#[derive(Debug)]
pub(super) struct ExchangeContext {
    link: BenchConnection,
    pub(super) settings: Arc<BenchSettings>,
    workload: Arc<BenchWorkload>,
    pub(super) timer: PreciseTimer,
    pub(super) tally: RefCell<BenchTally>,
    response_headers: RefCell<BTreeMap<String, Bytes>>,
}

impl ExchangeContext {
    pub(super) fn new(
        link: BenchConnection,
        timer: PreciseTimer,
        settings: Arc<BenchSettings>,
        workload: Arc<BenchWorkload>,
        tally: BenchTally,
    ) -> Self {
        let (tally, response_headers) = (RefCell::new(tally), RefCell::default());
        Self { link, settings, workload, timer, tally, response_headers }
    }

    /// How long an exchange may take.
    pub(super) fn exchange_timeout(&self) -> Duration {
        self.settings.timeout.saturating_add(self.settings.answer.playing_time())
    }

    /// Waits until `until`.
    pub(super) async fn sleep_until(&self, until: Instant) {
        if self.timer.sleep_until(until).await.is_err() {
            // Without the kernel's timer, the runtime's has to do.
            tokio::time::sleep_until(until.into()).await;
        }
    }

    /// The message with the headers of a response from `pick`.
    fn response_headers(&self, pick: &str) -> Bytes {
        let mut cached = self.response_headers.borrow_mut();
        if let Some(message) = cached.get(pick) {
            return message.clone();
        }
        let message = self.workload.answer_headers(pick);
        if cached.len() < RESPONSE_HEADERS_CACHED_MAX {
            cached.insert(pick.to_owned(), message.clone());
        }
        message
    }
}

/// The progress of an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ExchangeStage {
    Connecting,
    Asking,
    /// The request's headers are answered.
    Picked,
    /// The request's body has come back, too.
    RequestAnswered,
    /// All of the response has come back.
    AnswerAnswered,
}

impl ExchangeStage {
    fn waiting_for(self) -> &'static str {
        match self {
            Self::Connecting => "a connection",
            Self::Asking => "the answer to the request's headers",
            Self::Picked => "the request's body to come back",
            Self::RequestAnswered => "the answer to come back",
            Self::AnswerAnswered => "the end of the stream",
        }
    }
}

/// One exchange.
#[derive(Debug)]
pub(super) struct BenchExchange<'a> {
    context: &'a ExchangeContext,
    due: Instant,
    stage: Cell<ExchangeStage>,
    stage_changed: Notify,
    /// When the last chunk of the request was handed to the connection.
    asked_at: Cell<Option<Instant>>,
    picked_at: Cell<Option<Instant>>,
    pick: RefCell<String>,
    sent: RefCell<MessageTraffic>,
    received: RefCell<MessageTraffic>,
    /// When the tokens were sent that have not come back yet. Empty if all are sent at once.
    tokens: RefCell<VecDeque<Instant>>,
}

impl<'a> BenchExchange<'a> {
    pub(super) fn new(context: &'a ExchangeContext, due: Instant) -> Self {
        Self {
            context,
            due,
            stage: Cell::new(ExchangeStage::Connecting),
            stage_changed: Notify::new(),
            asked_at: Cell::default(),
            picked_at: Cell::default(),
            pick: RefCell::default(),
            sent: RefCell::default(),
            received: RefCell::default(),
            tokens: RefCell::default(),
        }
    }

    /// Sends the `nth` request of the run and plays its response.
    pub(super) async fn run(&self, nth: u64) -> Result<CompletedExchange, ExchangeFault> {
        let limit = self.context.exchange_timeout();
        match tokio::time::timeout(limit, self.play(nth)).await {
            Ok(result) => result,
            Err(_) => Err(ExchangeFault::TimedOut { waiting_for: self.stage.get().waiting_for() }),
        }
    }

    async fn play(&self, nth: u64) -> Result<CompletedExchange, ExchangeFault> {
        let (response, mut stream) = self.context.link.stream().await?;
        self.stage.set(ExchangeStage::Asking);
        let request = self.context.workload.request(nth);
        let checker = Checker::new(request.body.clone(), request.answer.clone());
        let unobserved = tokio::select! {
            unobserved = self.receive(response, checker) => unobserved?,
            fault = self.send_all(&mut stream, request) => match fault? {},
        };
        let picked_at = self.picked_at.get().unwrap_or(self.due);
        let asked_at = self.asked_at.get().unwrap_or(picked_at);
        Ok(CompletedExchange {
            pick: self.pick.take(),
            picked_after: picked_at.saturating_duration_since(asked_at),
            picked_at,
            unobserved,
            sent: self.sent.take(),
            received: self.received.take(),
        })
    }

    /// Sends the request and its response. Returns only if the picker stayed where it had to leave.
    async fn send_all(
        &self,
        stream: &mut SendStream<Bytes>,
        request: RequestMessages<'_>,
    ) -> Result<Infallible, ExchangeFault> {
        self.send(stream, &request.headers).await;
        self.send_pieces(stream, &request.body).await;
        self.asked_at.set(Some(clock::now()));
        self.reach(ExchangeStage::RequestAnswered).await;
        let settings = &self.context.settings;
        match settings.observation {
            Observation::Full => sleep(settings.answer.time_to_first_token).await,
            Observation::Any => {
                sleep(settings.answer.time_to_first_token.max(RESPONSE_DELAY_MIN)).await;
            }
            Observation::Off => {
                sleep(LEAVE_TIMEOUT).await;
                return Err(ExchangeFault::Stayed);
            }
        }
        let headers = self.context.response_headers(&self.pick.borrow());
        self.send(stream, &headers).await;
        self.send_answer(stream, &request.answer, request.output_tokens).await;
        self.reach(ExchangeStage::AnswerAnswered).await;
        // An error means that the picker has ended the stream, which the receiver notices.
        let _ = stream.send_data(Bytes::new(), true);
        pending().await
    }

    async fn send_pieces(&self, stream: &mut SendStream<Bytes>, pieces: &BodyPieces<'_>) {
        for piece in pieces.iter() {
            self.send(stream, &piece.message).await;
        }
    }

    /// Sends an answer whose first `tokens` pieces are tokens.
    async fn send_answer(
        &self,
        stream: &mut SendStream<Bytes>,
        answer: &BodyPieces<'_>,
        tokens: usize,
    ) {
        let gap = self.context.settings.answer.token_gap;
        if gap.is_zero() {
            return self.send_pieces(stream, answer).await;
        }
        let mut next = clock::now();
        for (nth, piece) in answer.iter().enumerate() {
            // What follows the last token is sent with it.
            if nth < tokens {
                self.context.sleep_until(next).await;
                self.tokens.borrow_mut().push_back(clock::now());
                next += gap;
            }
            self.send(stream, &piece.message).await;
        }
    }

    /// Sends one message, as fast as the picker's windows allow.
    async fn send(&self, stream: &mut SendStream<Bytes>, message: &Bytes) {
        self.sent.borrow_mut().count(message.len());
        let mut rest = message.clone();
        while !rest.is_empty() {
            let frame = rest.split_to(rest.len().min(FRAME_BYTES_MAX));
            if send_frame(stream, frame).await.is_none() {
                return pending().await;
            }
        }
    }

    /// Waits until the exchange has reached `stage`.
    async fn reach(&self, stage: ExchangeStage) {
        while self.stage.get() < stage {
            self.stage_changed.notified().await;
        }
    }

    /// Reads and checks all answers up to the end of the stream. True if the picker left before the response.
    async fn receive(
        &self,
        response: ResponseFuture,
        mut checker: Checker<'_>,
    ) -> Result<bool, ExchangeFault> {
        let (head, mut body) = response.await.map_err(|error| stream_fault(&error))?.into_parts();
        if head.status != 200 {
            return Err(ExchangeFault::HttpStatus { code: head.status.as_u16() });
        }
        let mut messages = Messages::default();
        while let Some(data) = body.data().await {
            let data = data.map_err(|error| stream_fault(&error))?;
            // An error means that the stream has ended and needs no credit.
            let _ = body.flow_control().release_capacity(data.len());
            messages.push(data);
            while let Some(message) = messages.next()? {
                self.take(message, &mut checker)?;
            }
        }
        status(&head.headers, &mut body).await?;
        if !messages.is_empty() {
            return Err(ExchangeFault::Unreadable {
                cause: "the stream ended within it".to_owned(),
            });
        }
        self.check_end(&checker)
    }

    fn take(&self, message: Bytes, checker: &mut Checker<'_>) -> Result<(), ExchangeFault> {
        self.received.borrow_mut().count(PREFIX_BYTES + message.len());
        let message = ProcessingResponse::decode(message)
            .map_err(|error| ExchangeFault::Unreadable { cause: error.to_string() })?;
        let summary = checker.receive(message)?;
        if summary.picked {
            self.picked_at.set(Some(clock::now()));
            self.pick.replace(checker.pick().unwrap_or_default().to_owned());
        }
        self.record_tokens(summary.answer_chunks);
        let stage = if checker.is_answer_answered() {
            ExchangeStage::AnswerAnswered
        } else if checker.is_request_answered() {
            ExchangeStage::RequestAnswered
        } else if checker.pick().is_some() {
            ExchangeStage::Picked
        } else {
            ExchangeStage::Asking
        };
        if self.stage.replace(stage) != stage {
            self.stage_changed.notify_one();
        }
        Ok(())
    }

    fn record_tokens(&self, count: usize) {
        let mut tokens = self.tokens.borrow_mut();
        let count = count.min(tokens.len());
        for sent_at in tokens.drain(..count) {
            let after = clock::now().saturating_duration_since(sent_at);
            self.context.tally.borrow_mut().token(self.due, after);
        }
    }

    /// Checks whether the picker could end the stream with OK at this point.
    fn check_end(&self, checker: &Checker<'_>) -> Result<bool, ExchangeFault> {
        if checker.is_answer_answered() {
            return Ok(false);
        }
        if !checker.is_request_answered() {
            return Err(ExchangeFault::LeftEarly);
        }
        if checker.has_answer_begun() {
            return Err(ExchangeFault::LeftAmidAnswer);
        }
        match self.context.settings.observation {
            Observation::Off | Observation::Any => Ok(true),
            Observation::Full => Err(ExchangeFault::LeftBeforeAnswer),
        }
    }
}

/// Sends one frame, in parts if the window is smaller. None: the stream has ended.
async fn send_frame(stream: &mut SendStream<Bytes>, mut frame: Bytes) -> Option<()> {
    while !frame.is_empty() {
        stream.reserve_capacity(frame.len());
        let mut room = stream.capacity();
        if room == 0 {
            room = std::future::poll_fn(|context| stream.poll_capacity(context)).await?.ok()?;
        }
        let part = frame.split_to(room.min(frame.len()));
        if !part.is_empty() {
            stream.send_data(part, false).ok()?;
        }
    }
    Some(())
}

/// The fault behind an error of the stream.
fn stream_fault(error: &h2::Error) -> ExchangeFault {
    match error.reason() {
        Some(reason) if error.is_reset() => ExchangeFault::Reset { reason: reason.to_string() },
        Some(_) | None => ExchangeFault::ConnectionLost { cause: error.to_string() },
    }
}

/// The gRPC status: in the trailers, or in the headers of a response without a body.
async fn status(headers: &HeaderMap, body: &mut RecvStream) -> Result<(), ExchangeFault> {
    let trailers = body.trailers().await.map_err(|error| stream_fault(&error))?;
    let headers = trailers.as_ref().unwrap_or(headers);
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let code: u32 =
        text("grpc-status").and_then(|code| code.parse().ok()).ok_or(ExchangeFault::NoStatus)?;
    if code == 0 {
        return Ok(());
    }
    Err(ExchangeFault::Status { code, text: text("grpc-message").unwrap_or_default().to_owned() })
}
