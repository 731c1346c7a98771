//! The ordinary clients and the odd one. They record what becomes of each request.
//!
//! Half of the ordinary clients hold conversations, which gain from staying on a server. The others
//! ask single questions, which any server responds to equally soon.

use std::{collections::BTreeMap, io, time::Duration};

use convoy_engine::tokens::output_text;

use super::{
    LEARNING_TIME, PREFILL_PER_TOKEN, World,
    call::{CANCEL_AFTER, Call, text},
    scenario::OddClient,
};
use crate::{
    invariants::{Attempt, History},
    routing_benchmark::{
        gateway::{Clients, Event, Gateway},
        request::{Request, RequestId},
    },
    simulation::InjectedBug,
};

/// These send a server four requests a second, which take a quarter of its batch slots.
const CLIENTS_PER_SERVER: usize = 8;

/// How often a request is sent at most, and the wait before a retry.
const TRIES_MAX: usize = 8;
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) struct MixedClients<'a> {
    world: &'a World,
    random: fastrand::Rng,
    conversations: Vec<Conversation>,
    /// The start of the odd client's prompts.
    system_prompt: String,
    /// By their time, and then in the order in which they were scheduled.
    actions: BTreeMap<(Duration, u64), Action>,
    scheduled: u64,
    in_flight: BTreeMap<RequestId, Pending>,
    /// The requests that a replica has rejected.
    pub(super) rejected: u64,
}

/// The current conversation of an ordinary client.
#[derive(Default)]
struct Conversation {
    prompt: String,
    /// The text that the current request generates.
    response: String,
    turns_left: u8,
    history: History,
}

#[derive(Clone, Copy)]
enum Action {
    /// An ordinary client sends its prompt.
    Send(usize),
    SendOdd(OddClient),
    TimeOut(RequestId),
    Cancel(RequestId),
}

#[derive(Clone, Copy)]
struct Pending {
    /// The index of its [`Attempt`].
    attempt: usize,
    /// The ordinary client that sent it.
    client: Option<usize>,
    cancels_after: Option<Duration>,
}

/// How a request ended, for its client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Completed,
    Cancelled,
    /// Clients retry after a timeout, a 429 or a 5xx, as OpenAI's do.
    Retryable,
    Failed,
}

impl<'a> MixedClients<'a> {
    pub(super) fn new(world: &'a World, random: fastrand::Rng) -> Self {
        let mut clients = Self {
            world,
            random,
            conversations: Vec::new(),
            system_prompt: String::new(),
            actions: BTreeMap::new(),
            scheduled: 0,
            in_flight: BTreeMap::new(),
            rejected: 0,
        };
        for client in 0..CLIENTS_PER_SERVER * world.scenario.servers {
            clients.conversations.push(Conversation::default());
            clients.write_next_turn(client);
            let delay = Duration::from_millis(clients.random.u64(..8000));
            clients.schedule(delay, Action::Send(client));
        }
        if let Some(client) = world.scenario.client {
            clients.schedule_odd_client(client);
        }
        clients
    }

    fn schedule_odd_client(&mut self, client: OddClient) {
        let scenario = self.world.scenario;
        let seconds = usize::try_from(scenario.duration.as_secs()).unwrap_or(0);
        let (count, interval_ms) = match client {
            OddClient::AllCancelStreams => return,
            OddClient::LongResponse => (1, 0),
            OddClient::ManyChoices => (seconds / 2, 2000),
            // From half of the pool's batch slots to more than it has.
            OddClient::Burst => {
                (self.random.usize(8..=20) * scenario.servers, self.random.u64(..5))
            }
            OddClient::FailsEverywhere(_)
            | OddClient::UnknownModel
            | OddClient::CancelsStreams
            | OddClient::GivesUp => (2 * seconds, 500),
        };
        let tokens = if client == OddClient::Burst { 2048 } else { self.random.usize(..300) };
        self.system_prompt = text(tokens, &mut self.random);
        for number in 0..count as u64 {
            let at = scenario.client_starts_at() + Duration::from_millis(number * interval_ms);
            self.schedule(at, Action::SendOdd(client));
        }
    }

    fn schedule(&mut self, delay: Duration, action: Action) {
        self.actions.insert((self.world.now() + delay, self.scheduled), action);
        self.scheduled += 1;
    }

    /// Appends a question to the client's conversation, or begins another if that is over.
    fn write_next_turn(&mut self, client: usize) {
        let (conversation, random) = (&mut self.conversations[client], &mut self.random);
        if conversation.turns_left == 0 {
            let (tokens, turns_left) = if client.is_multiple_of(2) {
                (random.usize(2000..3000), random.u8(4..=12))
            } else {
                (random.usize(..100), 1)
            };
            let prompt = text(tokens, random);
            *conversation = Conversation { prompt, turns_left, ..Conversation::default() };
        }
        conversation.prompt += &text(random.usize(20..60), random);
        conversation.turns_left -= 1;
        conversation.history.failed_at.clear();
    }

    fn send_turn(&mut self, client: usize, gateway: &mut Gateway) -> io::Result<()> {
        let (scenario, conversation) = (&self.world.scenario, &mut self.conversations[client]);
        let mut call = Call::ordinary(conversation.prompt.clone(), &mut self.random);
        call.timeout = Some(scenario.client_timeout);
        if scenario.client == Some(OddClient::AllCancelStreams) && self.world.now() >= LEARNING_TIME
        {
            call.cancels_after = Some(CANCEL_AFTER);
        }
        let request = call.request();
        let (chain, tokens) = (&request.sequence.chain, request.sequence.output_tokens);
        conversation.response.clear();
        output_text(chain.fingerprint(), 0, tokens as u64, &mut conversation.response);
        self.send(&call, request, Some(client), gateway)
    }

    fn send(
        &mut self,
        call: &Call,
        request: Request,
        client: Option<usize>,
        gateway: &mut Gateway,
    ) -> io::Result<()> {
        let attempts = &mut self.world.observed.borrow_mut().attempts;
        let pending =
            Pending { attempt: attempts.len(), client, cancels_after: call.cancels_after };
        let tokens = u32::try_from(request.sequence.prompt_tokens).unwrap_or(u32::MAX);
        attempts.push(Attempt {
            sent_at: self.world.now(),
            history: client.map(|client| self.conversations[client].history.clone()),
            sequences: request.sequence.choices_requested,
            uncached_prefill: PREFILL_PER_TOKEN * tokens,
            ..Attempt::default()
        });
        let id = gateway.send(request, self.random.usize(..))?;
        self.in_flight.insert(id, pending);
        if let Some(timeout) = call.timeout {
            self.schedule(timeout, Action::TimeOut(id));
        }
        Ok(())
    }

    fn awaits_token(&self, id: RequestId) -> bool {
        let attempts = &self.world.observed.borrow().attempts;
        self.in_flight.get(&id).is_some_and(|it| attempts[it.attempt].first_token_at.is_none())
    }

    fn end(&mut self, id: RequestId, ending: Ending) {
        let Some(Pending { attempt, client, .. }) = self.in_flight.remove(&id) else { return };
        let attempt = &mut self.world.observed.borrow_mut().attempts[attempt];
        attempt.ended_at = Some(self.world.now());
        if ending == Ending::Retryable && self.world.bug == Some(InjectedBug::EjectionByStatus) {
            self.world.servers.mark_unready(attempt.server);
        }
        let Some(client) = client else { return };
        let Conversation { prompt, response, history, .. } = &mut self.conversations[client];
        match ending {
            Ending::Completed => {
                prompt.push_str(response);
                history.served_by.extend(attempt.server);
            }
            Ending::Cancelled => history.served_by.extend(attempt.server),
            Ending::Retryable | Ending::Failed => history.failed_at.push(attempt.server),
        }
        if ending == Ending::Retryable && history.failed_at.len() < TRIES_MAX {
            self.schedule(RETRY_DELAY, Action::Send(client));
        } else {
            self.write_next_turn(client);
            let pause = Duration::from_millis(self.random.u64(200..1800));
            self.schedule(pause, Action::Send(client));
        }
    }
}

impl Clients for MixedClients<'_> {
    fn next_wakeup(&self) -> Option<tokio::time::Instant> {
        self.actions.first_key_value().map(|(&(at, _), _)| self.world.began_at + at)
    }

    fn wake(&mut self, gateway: &mut Gateway) -> io::Result<()> {
        match self.actions.pop_first().map(|(_, action)| action) {
            Some(Action::Send(client)) => self.send_turn(client, gateway)?,
            Some(Action::SendOdd(client)) => {
                let call = Call::odd(client, &self.system_prompt, &mut self.random);
                self.send(&call, call.request(), None, gateway)?;
            }
            Some(Action::TimeOut(id)) if self.awaits_token(id) => {
                gateway.cancel(id);
                self.end(id, Ending::Retryable);
            }
            Some(Action::Cancel(id)) => {
                gateway.cancel(id);
                self.end(id, Ending::Cancelled);
            }
            Some(Action::TimeOut(_)) | None => {}
        }
        Ok(())
    }

    fn on_event(&mut self, id: RequestId, event: Event) {
        let Some(&Pending { attempt, cancels_after, .. }) = self.in_flight.get(&id) else { return };
        let observed = &self.world.observed;
        match event {
            Event::Queued => {}
            Event::Forwarded { server } => {
                observed.borrow_mut().attempts[attempt].server = Some(server);
            }
            Event::FirstToken { .. } => {
                observed.borrow_mut().attempts[attempt].first_token_at = Some(self.world.now());
                if let Some(delay) = cancels_after {
                    self.schedule(delay, Action::Cancel(id));
                }
            }
            Event::Completed => self.end(id, Ending::Completed),
            Event::Rejected { status, .. } => {
                self.rejected += u64::from(observed.borrow().attempts[attempt].server.is_none());
                let is_retryable = status == 429 || status >= 500;
                self.end(id, if is_retryable { Ending::Retryable } else { Ending::Failed });
            }
            Event::TimedOut => self.end(id, Ending::Retryable),
        }
    }

    fn is_done(&self) -> bool {
        self.world.is_done.get()
    }
}
