//! The benchmark's clients: agents with their retries, chats, and the periodic observers.
//!
//! Each agent has a random generator of its own, so it replays the same conversations under every
//! configuration.

use std::{collections::BTreeMap, io, mem, time::Duration};

use convoy_engine::settings::EngineTiming;
use convoy_eppctl::bench::{RecordedRequest, RecordedTraffic};
use convoy_measure::percentile;
use tokio::time::Instant;

use super::{
    Run,
    autoscaler::{self, Autoscaler, metric_sum},
    plan::Plan,
    prompt,
    report::{Minute, Report, Samples, float},
    settings::ENGINE_BLOCK_TOKENS,
};
use crate::routing_benchmark::{
    gateway::{Clients, Event, Gateway},
    request::{Request, RequestId},
    servers::Totals,
};

const MINUTE: Duration = Duration::from_mins(1);

/// The agents start at random times within this window, or within the warm-up if that is shorter.
const START_WINDOW: Duration = MINUTE;

/// The pause between an agent's conversations. It lets time pass even if every request fails.
const CONVERSATION_GAP: Duration = Duration::from_secs(1);

/// Without `Retry-After`, the pause before a retry doubles from the first value to the second, less
/// up to a quarter of jitter, as in Anthropic's and OpenAI's SDKs.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(8);

pub(super) struct AgentClients<'a> {
    run: &'a Run<'a>,
    plans: &'a [Plan<'a>],
    timing: EngineTiming,
    began_at: Instant,
    /// Ordered by their time since `began_at`, and then by their creation.
    timers: BTreeMap<(Duration, u64), Timer>,
    timers_created: u64,
    agents: Vec<Agent>,
    in_flight: BTreeMap<RequestId, Call>,
    /// Counts first attempts, to spread them over the replicas.
    rotation: usize,
    jitter: fastrand::Rng,
    autoscaler: Autoscaler,
    agent_samples: Samples,
    chat_samples: Samples,
    /// The servers' totals at the end of the warm-up.
    baseline: Totals,
    minute_samples: Samples,
    /// The agents' output tokens before the current minute.
    tokens_before_minute: u64,
    timeline: Vec<Minute>,
    is_done: bool,
}

enum Timer {
    StartConversation {
        agent: usize,
    },
    Send(Source),
    Retry(Call),
    /// In an open loop, the recorded end of a response.
    Complete(TurnId),
    StartMeasuring,
    EndMinute,
    Autoscale,
    End,
}

struct Agent {
    random: fastrand::Rng,
    starts_at: Duration,
    replay: Option<Replay>,
    /// The number of its turns that wait for a first token.
    waiting: usize,
    /// Since when it has waited without getting any first token.
    unserved_since: Option<Duration>,
}

/// An agent's progress through a conversation.
struct Replay {
    id: u64,
    /// For each turn, the number of its predecessors that have not completed.
    blockers: Vec<usize>,
    turns_left: usize,
}

#[derive(Clone, Copy)]
struct TurnId {
    agent: usize,
    replay: u64,
    plan: usize,
    turn: usize,
}

#[derive(Clone, Copy)]
enum Source {
    Turn(TurnId),
    /// The chat with this number. Their trace repeats when it ends.
    Chat(usize),
}

/// A turn or a chat, from its first attempt on.
#[derive(Clone, Copy)]
struct Call {
    source: Source,
    began_at: Duration,
    first_token_at: Option<Duration>,
    rotation: usize,
    retries: u32,
    was_queued: bool,
}

impl<'a> AgentClients<'a> {
    pub(super) fn new(run: &'a Run<'a>, plans: &'a [Plan<'a>], began_at: Instant) -> Self {
        let settings = run.settings;
        let mut clients = Self {
            run,
            plans,
            timing: settings.engine().timing,
            began_at,
            timers: BTreeMap::new(),
            timers_created: 0,
            agents: Vec::new(),
            in_flight: BTreeMap::new(),
            rotation: 0,
            jitter: fastrand::Rng::with_seed(run.seed),
            autoscaler: Autoscaler::new(settings.servers.into()),
            agent_samples: Samples::default(),
            chat_samples: Samples::default(),
            baseline: Totals::default(),
            minute_samples: Samples::default(),
            tokens_before_minute: 0,
            timeline: Vec::new(),
            is_done: false,
        };
        clients.add_agents();
        clients.schedule_chat(0);
        clients.schedule(settings.warm_up(), Timer::StartMeasuring);
        if settings.timeline {
            let minutes = u32::try_from(settings.duration.as_secs() / 60).unwrap_or(u32::MAX);
            (1..=minutes).for_each(|minute| clients.schedule(MINUTE * minute, Timer::EndMinute));
        }
        if settings.autoscale {
            clients.schedule(autoscaler::SYNC_PERIOD, Timer::Autoscale);
        }
        clients.schedule(settings.duration, Timer::End);
        clients
    }

    /// Ends the measurement. `totals` are those of the servers.
    pub(super) fn into_report(mut self, totals: &Totals) -> Report {
        let (now, warm_up) = (self.now(), self.run.settings.warm_up());
        let mut calls: Vec<_> = self.in_flight.values().copied().collect();
        for timer in self.timers.values() {
            if let Timer::Retry(call) = timer {
                calls.push(*call);
            }
        }
        for call in calls.iter().filter(|call| call.first_token_at.is_none()) {
            let samples = self.samples(call.source);
            samples.unfinished_waits_s.push(now.saturating_sub(call.began_at).as_secs_f64());
            samples.queued += u64::from(call.was_queued);
        }
        (0..self.agents.len()).for_each(|agent| self.end_wait(agent));
        let presence = |agent: &Agent| now.saturating_sub(agent.starts_at.max(warm_up));
        let presences: Vec<_> = self.agents.iter().map(presence).collect();
        let measured = now.saturating_sub(warm_up);
        Report {
            chats: self.run.chats.map(|_| self.chat_samples.chat_report()),
            timeline: self.timeline,
            ..self.agent_samples.report(measured, [&self.baseline, totals], &presences)
        }
    }

    fn now(&self) -> Duration {
        self.began_at.elapsed()
    }

    fn schedule(&mut self, at: Duration, timer: Timer) {
        self.timers.insert((at, self.timers_created), timer);
        self.timers_created += 1;
    }

    fn samples(&mut self, source: Source) -> &mut Samples {
        match source {
            Source::Turn(_) => &mut self.agent_samples,
            Source::Chat(_) => &mut self.chat_samples,
        }
    }

    fn add_agents(&mut self) {
        let Run { settings, agents, seed, .. } = *self.run;
        let added = if settings.double_agents_over.is_some() { agents } else { 0 };
        for agent in 0..agents + added {
            let mut random = fastrand::Rng::with_seed(prompt::mix(seed, agent as u64));
            let starts_at = match settings.double_agents_over {
                Some(ramp) if agent >= agents => {
                    let share = float((agent + 1 - agents) as u64) / float(agents as u64);
                    settings.warm_up() + ramp.mul_f64(share)
                }
                _ => START_WINDOW.min(settings.warm_up()).mul_f64(random.f64()),
            };
            let (replay, unserved_since) = (None, None);
            self.agents.push(Agent { random, starts_at, replay, waiting: 0, unserved_since });
            self.schedule(starts_at, Timer::StartConversation { agent });
        }
    }

    /// Draws an agent's next conversation, and the turn at which it starts.
    ///
    /// The first starts at a turn that is drawn from the whole trace. An agent in the steady state
    /// is likewise more often found in a long conversation.
    fn draw_conversation(&mut self, agent: usize) -> (usize, usize) {
        let Agent { random, replay, .. } = &mut self.agents[agent];
        if replay.is_some() {
            return (random.usize(..self.plans.len()), 0);
        }
        let ends = self.plans.iter().scan(0, |end, plan| {
            *end += plan.turns.len();
            Some(*end)
        });
        let ends: Vec<_> = ends.collect();
        let drawn = random.usize(..ends[ends.len() - 1]);
        let plan = ends.partition_point(|&end| end <= drawn);
        let turns = &self.plans[plan].turns;
        let earlier = &turns[..=drawn + turns.len() - ends[plan]];
        (plan, earlier.iter().rposition(|turn| !turn.is_subagent).unwrap_or(0))
    }

    fn start_conversation(&mut self, agent: usize) {
        let (plan, first) = self.draw_conversation(agent);
        let turns = &self.plans[plan].turns;
        let mut blockers = vec![0; turns.len()];
        for &successor in turns[first..].iter().flat_map(|turn| &turn.successors) {
            blockers[successor] += 1;
        }
        let id = self.agents[agent].random.u64(..);
        self.agents[agent].replay = Some(Replay { id, blockers, turns_left: turns.len() - first });
        let turn = TurnId { agent, replay: id, plan, turn: first };
        self.schedule(self.now(), Timer::Send(Source::Turn(turn)));
    }

    /// The replay to which a turn belongs, unless that has ended.
    fn replay_of(&mut self, id: TurnId) -> Option<&mut Replay> {
        let replay = self.agents[id.agent].replay.as_mut();
        replay.filter(|replay| replay.id == id.replay && replay.turns_left > 0)
    }

    /// Schedules what follows a turn.
    fn complete(&mut self, id: TurnId) {
        let (now, turns) = (self.now(), &self.plans[id.plan].turns);
        for &turn in &turns[id.turn].successors {
            let Some(replay) = self.replay_of(id) else { return };
            replay.blockers[turn] -= 1;
            if replay.blockers[turn] == 0 {
                let next = Source::Turn(TurnId { turn, ..id });
                self.schedule(now + turns[turn].pause, Timer::Send(next));
            }
        }
        match self.replay_of(id) {
            Some(replay) if replay.turns_left > 1 => replay.turns_left -= 1,
            _ => self.end_conversation(id),
        }
    }

    fn end_conversation(&mut self, id: TurnId) {
        let Some(replay) = self.replay_of(id) else { return };
        replay.turns_left = 0;
        self.schedule(self.now() + CONVERSATION_GAP, Timer::StartConversation { agent: id.agent });
    }

    fn chat(&self, number: usize) -> Option<(&'a RecordedTraffic, &'a RecordedRequest)> {
        let chats = self.run.chats?;
        Some((chats, &chats.requests()[number % chats.requests().len()]))
    }

    fn schedule_chat(&mut self, number: usize) {
        let Some((chats, chat)) = self.chat(number) else { return };
        let count = chats.requests().len();
        let period = chats.requests()[count - 1].at + CONVERSATION_GAP;
        let passes = float((number / count) as u64) + chat.at.div_duration_f64(period);
        let rate = self.run.settings.chat_rate;
        let period_s = rate.map_or(period.as_secs_f64(), |rate| float(count as u64) / rate);
        self.schedule(
            Duration::from_secs_f64(passes * period_s),
            Timer::Send(Source::Chat(number)),
        );
    }

    /// The prompt and output tokens of a request.
    fn sizes(&self, source: Source) -> (usize, usize) {
        match source {
            Source::Turn(id) => {
                let recorded = self.plans[id.plan].turns[id.turn].recorded;
                (recorded.prompt_tokens, recorded.output_tokens)
            }
            Source::Chat(number) => {
                self.chat(number).map_or((0, 0), |(_, it)| (it.input_tokens, it.output_tokens))
            }
        }
    }

    fn first_attempt(&mut self, source: Source, gateway: &mut Gateway) -> io::Result<()> {
        let now = self.now();
        match source {
            Source::Chat(number) => self.schedule_chat(number + 1),
            Source::Turn(id) if self.replay_of(id).is_none() => return Ok(()),
            Source::Turn(id) => {
                let agent = &mut self.agents[id.agent];
                agent.waiting += 1;
                agent.unserved_since.get_or_insert(now);
                self.record_load(id);
                if self.run.settings.open_loop {
                    let response_time = self.plans[id.plan].turns[id.turn].response_time;
                    self.schedule(now + response_time, Timer::Complete(id));
                }
            }
        }
        self.rotation += 1;
        let call = Call {
            source,
            began_at: now,
            first_token_at: None,
            rotation: self.rotation,
            retries: 0,
            was_queued: false,
        };
        self.attempt(call, gateway)
    }

    fn attempt(&mut self, call: Call, gateway: &mut Gateway) -> io::Result<()> {
        let request = match call.source {
            Source::Turn(TurnId { agent, replay, plan, turn }) => {
                prompt::request(&self.plans[plan].turns[turn], turn, replay, agent)
            }
            Source::Chat(number) => {
                let Some((chats, chat)) = self.chat(number) else { return Ok(()) };
                Request::of_text(&chats.prompt(chat), chat.output_tokens, ENGINE_BLOCK_TOKENS)
            }
        };
        let id = gateway.send(request, call.rotation + call.retries as usize)?;
        self.in_flight.insert(id, call);
        Ok(())
    }

    /// Adds the engine time that a turn needs with unlimited caches.
    fn record_load(&mut self, id: TurnId) {
        let (prompt, output) = self.sizes(Source::Turn(id));
        let cached = self.plans[id.plan].reusable_tokens(id.turn);
        let [prompt, output, cached] = [prompt, output, cached].map(|it| float(it as u64));
        let (timing, samples) = (&self.timing, &mut self.agent_samples);
        let attention_s = timing.attention_per_1k_token_pairs.as_secs_f64() / 1e3;
        let per_prompt_token_s =
            timing.prefill_per_token.as_secs_f64() + attention_s * f64::midpoint(cached, prompt);
        samples.ideal_prefill_s += (prompt - cached) * per_prompt_token_s;
        let context_s = timing.decode_per_kilotoken.as_secs_f64() / 1e3 * (prompt + output / 2.0);
        samples.ideal_decode_s +=
            (output - 1.0) * (timing.decode_per_sequence.as_secs_f64() + context_s);
    }

    /// Records how long an agent has been unserved, and starts anew if it still waits.
    fn end_wait(&mut self, agent: usize) {
        let (now, agent) = (self.now(), &mut self.agents[agent]);
        let since = mem::replace(&mut agent.unserved_since, (agent.waiting > 0).then_some(now));
        let longest = &mut self.agent_samples.longest_wait;
        *longest = now.saturating_sub(since.unwrap_or(now)).max(*longest);
    }

    fn on_first_token(&mut self, call: &mut Call, cached_tokens: usize) {
        let (now, (prompt_tokens, _)) = (self.now(), self.sizes(call.source));
        let ttft = now.saturating_sub(call.began_at);
        call.first_token_at = Some(now);
        let samples = self.samples(call.source);
        samples.record_first_token(ttft, prompt_tokens, cached_tokens);
        samples.queued += u64::from(call.was_queued);
        if let Source::Turn(id) = call.source {
            self.minute_samples.record_first_token(ttft, prompt_tokens, cached_tokens);
            self.agents[id.agent].waiting -= 1;
            self.end_wait(id.agent);
        }
    }

    fn on_completed(&mut self, call: Call) {
        let (now, (_, output_tokens)) = (self.now(), self.sizes(call.source));
        let samples = self.samples(call.source);
        samples.completed += 1;
        if output_tokens > 1 {
            let decode_time = now.saturating_sub(call.first_token_at.unwrap_or(now));
            samples.tpots_s.push(decode_time.as_secs_f64() / float(output_tokens as u64 - 1));
        }
        if let Source::Turn(id) = call.source
            && !self.run.settings.open_loop
        {
            self.complete(id);
        }
    }

    /// Retries a call whose attempt has failed, or gives it up.
    fn on_failure(&mut self, call: Call, is_transient: bool, retry_after: Option<Duration>) {
        let settings = self.run.settings;
        let is_closed_loop = matches!(call.source, Source::Turn(_)) && !settings.open_loop;
        if is_transient && is_closed_loop && call.retries < settings.retries {
            let backoff = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(call.retries));
            let backoff = backoff.min(BACKOFF_MAX).mul_f64(1.0 - self.jitter.f64() / 4.0);
            let retry = Timer::Retry(Call { retries: call.retries + 1, ..call });
            self.schedule(self.now() + retry_after.unwrap_or(backoff), retry);
            return;
        }
        let samples = self.samples(call.source);
        samples.ttfts_s.push(f64::INFINITY);
        samples.queued += u64::from(call.was_queued);
        samples.abandoned += 1;
        if let Source::Turn(id) = call.source {
            self.agents[id.agent].waiting -= 1;
            if is_closed_loop {
                self.end_conversation(id);
            }
        }
    }

    fn end_minute(&mut self, gateway: &Gateway) {
        let (now, samples) = (self.now(), mem::take(&mut self.minute_samples));
        let tokens = gateway.servers.totals().all_output_tokens();
        let new_tokens = tokens - mem::replace(&mut self.tokens_before_minute, tokens);
        let names = &self.run.settings.metrics;
        let metrics = if names.is_empty() { None } else { gateway.scrape() };
        let value = |name: &String| metric_sum(metrics.as_deref()?, name);
        self.timeline.push(Minute {
            minute: self.timeline.len() + 1,
            agents: self.agents.iter().filter(|agent| agent.starts_at <= now).count(),
            servers: gateway.servers.addresses().len(),
            output_tokens_per_s: float(new_tokens) / MINUTE.as_secs_f64(),
            hit_rate: (samples.prompt_tokens > 0).then(|| samples.hit_rate()),
            ttft_p50_s: percentile(&samples.ttfts_s, 50),
            queued: gateway.queued(),
            metrics: names.iter().map(|name| (name.clone(), value(name))).collect(),
        });
    }

    fn autoscale(&mut self, gateway: &Gateway) -> io::Result<()> {
        let now = self.now();
        if let Some(metrics) = gateway.scrape() {
            self.autoscaler.sync(&metrics, now).map_err(io::Error::other)?;
        }
        let ready = self.autoscaler.ready_servers(now);
        if ready != gateway.servers.addresses().len() {
            gateway.servers.resize(ready);
        }
        self.schedule(now + autoscaler::SYNC_PERIOD, Timer::Autoscale);
        Ok(())
    }
}

impl Clients for AgentClients<'_> {
    fn next_wakeup(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|(&(at, _), _)| self.began_at + at)
    }

    fn wake(&mut self, gateway: &mut Gateway) -> io::Result<()> {
        let Some((_, timer)) = self.timers.pop_first() else { return Ok(()) };
        match timer {
            Timer::StartConversation { agent } => self.start_conversation(agent),
            Timer::Send(source) => self.first_attempt(source, gateway)?,
            Timer::Retry(call) => self.attempt(call, gateway)?,
            Timer::Complete(id) => self.complete(id),
            Timer::StartMeasuring => {
                (self.agent_samples, self.chat_samples) = Default::default();
                self.baseline = gateway.servers.totals();
            }
            Timer::EndMinute => self.end_minute(gateway),
            Timer::Autoscale => self.autoscale(gateway)?,
            Timer::End => self.is_done = true,
        }
        Ok(())
    }

    fn on_event(&mut self, id: RequestId, event: Event) {
        let Some(mut call) = self.in_flight.remove(&id) else { return };
        match event {
            Event::Forwarded { .. } => {
                self.in_flight.insert(id, call);
            }
            Event::Queued => {
                self.in_flight.insert(id, Call { was_queued: true, ..call });
            }
            Event::FirstToken { cached_tokens } => {
                self.on_first_token(&mut call, cached_tokens);
                self.in_flight.insert(id, call);
            }
            Event::Completed => self.on_completed(call),
            Event::Rejected { status: 429, retry_after } => {
                self.samples(call.source).rejected_429 += 1;
                self.on_failure(call, true, retry_after);
            }
            Event::Rejected { status, retry_after } => {
                self.samples(call.source).rejected_other += 1;
                self.on_failure(call, status >= 500, retry_after);
            }
            Event::TimedOut => {
                self.samples(call.source).timeouts += 1;
                self.on_failure(call, true, None);
            }
        }
    }

    fn is_done(&self) -> bool {
        self.is_done
    }
}
