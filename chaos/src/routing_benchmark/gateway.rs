//! The benchmarks' gateway, and the event loop that moves requests from clients through replicas to
//! engines.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    io, mem,
    net::SocketAddr,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use convoy_engine::engine::SequenceRequest;
use convoy_fake_envoy::{messages, replies};
use convoy_proto::ext_proc::{ProcessingRequest, ProcessingResponse, processing_response};
use convoy_serving::{
    extproc::{PoolService, ThreadContext},
    queue::QueueVerdict,
};
use futures_util::{StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};

use super::{
    request::{Request, RequestId, response_messages},
    response::{Handling, Response, keep_alive},
    servers::{ModelServers, Progress},
};
use crate::simulation::{
    ext_proc::SimulatedStream, gateway::COMPLETION_HEADERS, replica::ReplicaMetrics,
};

/// What happens to a request. `Completed`, `Rejected` and `TimedOut` end it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// It waits in a replica's queue.
    Queued,
    /// It has reached the server with this number.
    Forwarded {
        server: usize,
    },
    FirstToken {
        cached_tokens: usize,
    },
    Completed,
    /// A replica or a server has responded with an error.
    Rejected {
        status: i32,
        retry_after: Option<Duration>,
    },
    /// Its client has disconnected, because no token came in time.
    TimedOut,
}

/// The response of a gateway that reaches no replica, or loses a request's replica before the pick.
const UNAVAILABLE: Event = Event::Rejected { status: 503, retry_after: None };

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The clients of a benchmark.
pub(super) trait Clients {
    /// When [`Self::wake`] is due.
    fn next_wakeup(&self) -> Option<Instant>;

    /// Does the one thing that is due, such as sending a request.
    fn wake(&mut self, gateway: &mut Gateway) -> io::Result<()>;

    fn on_event(&mut self, id: RequestId, event: Event);

    fn is_done(&self) -> bool;
}

/// Runs until the clients are done.
pub(super) async fn run(gateway: &RefCell<Gateway>, clients: &mut impl Clients) -> io::Result<()> {
    while !clients.is_done() {
        let due = clients.next_wakeup();
        let next = [due, gateway.borrow_mut().next_wakeup()].into_iter().flatten().min();
        let mut timer = pin!(next.map(sleep_until));
        poll_fn(|context| {
            if gateway.borrow_mut().has_news(context) {
                return Poll::Ready(());
            }
            timer.as_mut().as_pin_mut().map_or(Poll::Pending, |timer| timer.poll(context))
        })
        .await;

        let gateway = &mut *gateway.borrow_mut();
        gateway.servers.catch_up();
        // Within one millisecond, a request that arrives before a step ends joins the next step.
        if let Some(due) = due
            && due <= Instant::now()
            && gateway.servers.next_step_end().is_none_or(|step_end| due <= step_end)
        {
            clients.wake(gateway)?;
        }
        gateway.advance()?;
        for (id, event) in mem::take(&mut gateway.events) {
            clients.on_event(id, event);
        }
    }
    Ok(())
}

pub(super) struct Gateway {
    pub(super) servers: ModelServers,
    /// If set, requests go to the servers round-robin, and no replica is asked.
    pub(super) bypasses_replicas: bool,
    /// Clients disconnect if they have no token after this time.
    pub(super) client_timeout: Option<Duration>,
    pub(super) reports_cached_tokens: bool,
    /// If set, replicas do not see the responses that fail.
    pub(super) hides_failures: bool,
    /// The replicas that run, by number.
    replicas: BTreeMap<usize, Connection>,
    requests: BTreeMap<RequestId, InFlight>,
    next_id: usize,
    /// The clients' deadlines, earliest first.
    deadlines: VecDeque<(Instant, RequestId)>,
    /// When keep-alives are due, earliest first.
    keep_alives: VecDeque<(Instant, RequestId)>,
    awaited_verdicts: FuturesUnordered<LocalBoxFuture<'static, (RequestId, Option<QueueVerdict>)>>,
    verdicts: Vec<(RequestId, QueueVerdict)>,
    /// What the clients have not been told yet.
    events: Vec<(RequestId, Event)>,
}

struct Connection {
    service: Arc<PoolService>,
    metrics: ReplicaMetrics,
    /// The state with which the replica serves requests, from its first request on.
    context: Option<ThreadContext>,
    /// Whether it gets new requests.
    is_ready: bool,
}

struct InFlight {
    /// The replica's number and the stream to it, or `None` if no replica observes the request.
    stream: Option<(usize, SimulatedStream)>,
    stage: Stage,
    prompt_tokens: usize,
    agent: Option<usize>,
    response: Option<Response>,
}

enum Stage {
    AwaitsPick(SequenceRequest),
    AwaitsToken,
    Responding,
}

impl Connection {
    fn context(&mut self) -> &mut ThreadContext {
        let new = || ThreadContext::new(Arc::clone(&self.service), fastrand::Rng::new());
        self.context.get_or_insert_with(new)
    }
}

impl Gateway {
    pub(super) fn new(servers: ModelServers) -> Self {
        Self {
            servers,
            bypasses_replicas: false,
            client_timeout: None,
            reports_cached_tokens: true,
            hides_failures: false,
            replicas: BTreeMap::new(),
            requests: BTreeMap::new(),
            next_id: 0,
            deadlines: VecDeque::new(),
            keep_alives: VecDeque::new(),
            awaited_verdicts: FuturesUnordered::new(),
            verdicts: Vec::new(),
            events: Vec::new(),
        }
    }

    pub(super) fn connect(
        &mut self,
        replica: usize,
        service: Arc<PoolService>,
        metrics: ReplicaMetrics,
    ) {
        self.replicas
            .insert(replica, Connection { service, metrics, context: None, is_ready: true });
    }

    /// Sends no further requests to `replica`.
    pub(super) fn drain(&mut self, replica: usize) {
        self.replicas.entry(replica).and_modify(|connection| connection.is_ready = false);
    }

    pub(super) fn has_streams_to(&self, replica: usize) -> bool {
        self.requests.values().any(|request| request.is_at(replica))
    }

    /// Ends the streams to `replica`. Requests without a pick fail, and responses continue
    /// unobserved.
    pub(super) fn disconnect(&mut self, replica: usize) {
        let affected = self.requests.extract_if(.., |_, request| request.is_at(replica));
        for (id, mut request) in affected.collect::<Vec<_>>() {
            request.stop_observing(&mut self.replicas);
            self.close_stream(&mut request);
            if let Stage::AwaitsPick(_) = request.stage {
                self.events.push((id, UNAVAILABLE));
            } else {
                self.requests.insert(id, request);
            }
        }
        self.replicas.remove(&replica);
    }

    /// The `/metrics` of the first ready replica.
    pub(super) fn scrape(&self) -> Option<String> {
        Some(self.replicas.values().find(|connection| connection.is_ready)?.metrics.render())
    }

    /// The number of requests in the replicas' queues.
    pub(super) fn queued(&self) -> usize {
        let is_queued = |request: &&InFlight| matches!(request.stage, Stage::AwaitsPick(_));
        self.requests.values().filter(is_queued).count()
    }

    /// Sends a request through a ready replica. Consecutive values of `rotation` select the replicas
    /// round-robin, as gateways do.
    pub(super) fn send(&mut self, request: Request, rotation: usize) -> io::Result<RequestId> {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        self.deadlines.extend(self.client_timeout.map(|timeout| (Instant::now() + timeout, id)));
        let Request { body, sequence, agent, response } = request;
        let (prompt_tokens, stage) = (sequence.prompt_tokens, Stage::AwaitsPick(sequence));
        let mut request = InFlight { stream: None, stage, prompt_tokens, agent, response };
        if self.bypasses_replicas {
            let servers = self.servers.addresses();
            self.forward(id, request, servers[rotation % servers.len()])?;
            return Ok(id);
        }
        let mut ready: Vec<_> = self.replicas.iter_mut().filter(|(_, it)| it.is_ready).collect();
        let Some(position) = rotation.checked_rem(ready.len()) else {
            self.events.push((id, UNAVAILABLE));
            return Ok(id);
        };
        let (&replica, connection) = ready.swap_remove(position);
        let context = connection.context();
        let mut stream = SimulatedStream::open(context).without_echoes();
        let replies = stream.send(context, messages::request(COMPLETION_HEADERS, body));
        request.stream = Some((replica, stream));
        self.route(id, request, &replies.map_err(io::Error::other)?)?;
        Ok(id)
    }

    /// Ends a request whose client has disconnected.
    pub(super) fn cancel(&mut self, id: RequestId) {
        if let Some(mut request) = self.requests.remove(&id) {
            self.servers.cancel(id);
            self.close_stream(&mut request);
        }
    }

    /// Acts on the replica's replies to a request.
    fn route(
        &mut self,
        id: RequestId,
        mut request: InFlight,
        replies: &[ProcessingResponse],
    ) -> io::Result<()> {
        if let Some(verdict) = request.stream.as_mut().and_then(|(_, it)| it.next_verdict()) {
            self.awaited_verdicts.push(Box::pin(async move { (id, verdict.await) }));
            self.requests.insert(id, request);
            self.events.push((id, Event::Queued));
        } else if let Some(endpoint) = picked_endpoint(replies) {
            self.forward(id, request, endpoint)?;
        } else {
            self.close_stream(&mut request);
            self.events.push((id, rejection(replies)));
        }
        Ok(())
    }

    fn forward(&mut self, id: RequestId, mut request: InFlight, to: SocketAddr) -> io::Result<()> {
        let Stage::AwaitsPick(sequence) = mem::replace(&mut request.stage, Stage::AwaitsToken)
        else {
            return Ok(());
        };
        let (server, fault) = (self.servers.find(to))
            .ok_or_else(|| io::Error::other(format!("{to} was picked, and is no model server")))?;
        self.events.push((id, Event::Forwarded { server }));
        let begun = request.response.as_mut().map(|response| response.begin(fault));
        let (handling, messages) = begun.unwrap_or((Handling::Generates, Vec::new()));
        if self.hides_failures && matches!(handling, Handling::Fails(_)) {
            request.stop_observing(&mut self.replicas);
        } else {
            request.respond(&mut self.replicas, messages);
        }
        match handling {
            Handling::Generates => self.servers.submit(server, id, sequence, request.agent),
            Handling::Hangs => {}
            Handling::Fails(status) => {
                self.close_stream(&mut request);
                self.events
                    .push((id, Event::Rejected { status: status.into(), retry_after: None }));
                return Ok(());
            }
        }
        if request.response.as_ref().is_some_and(|response| response.has_keep_alives) {
            self.keep_alives.push_back((Instant::now() + KEEP_ALIVE_INTERVAL, id));
        }
        self.requests.insert(id, request);
        Ok(())
    }

    fn close_stream(&mut self, request: &mut InFlight) {
        if let Some((replica, stream)) = request.stream.take()
            && let Some(connection) = self.replicas.get_mut(&replica)
        {
            stream.close(connection.context());
        }
    }

    fn next_wakeup(&mut self) -> Option<Instant> {
        while self.deadlines.front().is_some_and(|&(_, id)| !self.awaits_token(id)) {
            self.deadlines.pop_front();
        }
        let [deadline, keep_alive] =
            [&self.deadlines, &self.keep_alives].map(|times| times.front().map(|&(at, _)| at));
        [deadline, keep_alive, self.servers.next_wakeup()].into_iter().flatten().min()
    }

    fn awaits_token(&self, id: RequestId) -> bool {
        self.requests.get(&id).is_some_and(|request| !matches!(request.stage, Stage::Responding))
    }

    /// Whether there are verdicts or events to act on. A later verdict wakes the task.
    fn has_news(&mut self, context: &mut Context<'_>) -> bool {
        while let Poll::Ready(Some((id, verdict))) = self.awaited_verdicts.poll_next_unpin(context)
        {
            self.verdicts.extend(verdict.map(|verdict| (id, verdict)));
        }
        !self.verdicts.is_empty() || !self.events.is_empty()
    }

    fn advance(&mut self) -> io::Result<()> {
        for (id, verdict) in mem::take(&mut self.verdicts) {
            let Some(mut request) = self.requests.remove(&id) else { continue };
            let replies = request.stream.as_mut().and_then(|(replica, stream)| {
                stream.on_verdict(verdict, self.replicas.get_mut(replica)?.context()).ok()
            });
            self.route(id, request, &replies.unwrap_or_default())?;
        }
        for progress in self.servers.advance() {
            self.on_progress(progress);
        }
        self.send_keep_alives();
        self.disconnect_late_clients();
        Ok(())
    }

    fn disconnect_late_clients(&mut self) {
        while let Some(&(deadline, id)) = self.deadlines.front()
            && deadline <= Instant::now()
        {
            self.deadlines.pop_front();
            if self.awaits_token(id) {
                self.cancel(id);
                self.events.push((id, Event::TimedOut));
            }
        }
    }

    fn send_keep_alives(&mut self) {
        while let Some(&(due, id)) = self.keep_alives.front()
            && due <= Instant::now()
        {
            self.keep_alives.pop_front();
            if let Some(request) = self.requests.get_mut(&id)
                && matches!(request.stage, Stage::AwaitsToken)
            {
                request.respond(&mut self.replicas, vec![keep_alive()]);
                self.keep_alives.push_back((Instant::now() + KEEP_ALIVE_INTERVAL, id));
            }
        }
    }

    /// Passes a response's new tokens through its replica to its client.
    fn on_progress(&mut self, Progress { id, choice, sequence: progress }: Progress) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let (messages, is_complete) = match &mut request.response {
            Some(response) => (response.on_progress(choice, progress), response.is_complete()),
            None => (
                response_messages(request.prompt_tokens, progress, self.reports_cached_tokens),
                progress.finish.is_some(),
            ),
        };
        request.respond(&mut self.replicas, messages);
        if choice == 0 && progress.output_tokens == 1 {
            request.stage = Stage::Responding;
            self.events.push((id, Event::FirstToken { cached_tokens: progress.cached_tokens }));
        }
        if is_complete && let Some(mut request) = self.requests.remove(&id) {
            self.close_stream(&mut request);
            self.events.push((id, Event::Completed));
        }
    }
}

impl InFlight {
    /// Passes parts of the response through the request's replica, if one observes it.
    fn respond(
        &mut self,
        replicas: &mut BTreeMap<usize, Connection>,
        messages: Vec<ProcessingRequest>,
    ) {
        if let Some((replica, stream)) = &mut self.stream
            && let Some(connection) = replicas.get_mut(replica)
        {
            // The fault simulations check these replies.
            let _replies = stream.send(connection.context(), messages);
        }
    }

    fn stop_observing(&mut self, replicas: &mut BTreeMap<usize, Connection>) {
        if let Some((replica, stream)) = &mut self.stream
            && let Some(connection) = replicas.get_mut(replica)
        {
            stream.stop_observing(connection.context());
        }
    }

    fn is_at(&self, replica: usize) -> bool {
        self.stream.as_ref().is_some_and(|(number, _)| *number == replica)
    }
}

/// The first endpoint that the replies to a request pick, or `None` for a rejection.
fn picked_endpoint(replies: &[ProcessingResponse]) -> Option<SocketAddr> {
    replies::destination(replies.first()?)?.split(',').next()?.parse().ok()
}

fn rejection(replies: &[ProcessingResponse]) -> Event {
    let Some(reply) = replies.first() else { return UNAVAILABLE };
    let Some(status) = replies::immediate_status(reply) else { return UNAVAILABLE };
    Event::Rejected { status, retry_after: retry_after(reply) }
}

fn retry_after(reply: &ProcessingResponse) -> Option<Duration> {
    let Some(processing_response::Response::ImmediateResponse(immediate)) = &reply.response else {
        return None;
    };
    let options = &immediate.headers.as_ref()?.set_headers;
    let mut headers = options.iter().filter_map(|option| option.header.as_ref());
    let value = &headers.find(|header| header.key == "retry-after")?.raw_value;
    let seconds: u32 = str::from_utf8(value).ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds.into()))
}
