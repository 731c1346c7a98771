//! The benchmarks' model servers: simulated engines that step in simulated time.
//!
//! A step is one forward pass over an engine's batch. It ends on a whole millisecond, as tokio's
//! timers do. Most steps only decode, and no client or replica sees them end. They get no timer:
//! an engine catches up on them before anything reads or changes it.

use std::{
    collections::BTreeMap,
    fmt, io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use convoy_engine::{
    engine::{SequenceId, SequenceProgress, SequenceRequest, SimulatedEngine},
    settings::{EngineSettings, EngineTiming},
    stub::Gauges,
};
use convoy_scrape::{Dial, DialledSocket};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::request::RequestId;
use crate::simulation::{
    engines::connect_in_memory,
    pool::{self, SimulatedDiscovery},
};

const TICK: Duration = Duration::from_millis(1);

/// A GPU that prefills 40,000 tokens per second, and decodes up to 100 tokens per second for each
/// request, at any context length.
pub(super) fn linear_timing() -> EngineTiming {
    EngineTiming {
        prefill_per_token: Duration::from_micros(25),
        inter_token_latency: Duration::from_millis(10),
        decode_per_sequence: Duration::from_micros(100),
        ..EngineTiming::default()
    }
}

/// Approximates an 8B model on an 80 GB GPU, where a prompt of 100,000 tokens takes nine seconds.
pub(super) fn dense_8b_timing() -> EngineTiming {
    EngineTiming {
        attention_per_1k_token_pairs: Duration::from_nanos(1300),
        decode_per_kilotoken: Duration::from_micros(40),
        ..linear_timing()
    }
}

/// Approximates a 30B mixture-of-experts model on two H100. The times are derived from the model's
/// sizes, not measured.
pub(super) fn moe_30b_timing() -> EngineTiming {
    EngineTiming {
        prefill_overhead: Duration::ZERO,
        prefill_per_token: Duration::from_micros(15),
        attention_per_1k_token_pairs: Duration::from_nanos(800),
        // A step takes 8 ms, and this includes the first sequence.
        inter_token_latency: Duration::from_micros(8100),
        decode_per_sequence: Duration::from_micros(100),
        decode_per_kilotoken: Duration::from_micros(19),
        ..EngineTiming::default()
    }
}

/// The settings of an engine whose KV cache holds `cache_blocks` blocks.
pub(super) fn engine_settings(
    block_tokens: usize,
    cache_blocks: u32,
    timing: EngineTiming,
) -> EngineSettings {
    EngineSettings {
        block_tokens,
        blocks: cache_blocks.saturating_add(1),
        sequence_tokens_max: block_tokens * cache_blocks as usize,
        max_loras: 0,
        timing,
        ..EngineSettings::default()
    }
}

/// All model servers. Clones share their state.
#[derive(Clone)]
pub(super) struct ModelServers {
    state: Arc<Mutex<State>>,
    /// Lists the servers that are in the pool.
    pub(super) discovery: SimulatedDiscovery,
    /// The zero of the engines' clock.
    origin: Instant,
}

/// A request at an engine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Submission {
    server: usize,
    sequence: SequenceId,
}

/// What all servers have done since the start.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    /// The time that servers have been in the pool.
    pub(super) server_time: Duration,
    pub(super) prefill_time: Duration,
    pub(super) preemptions: u64,
    /// Indexed by agent. Agents beyond its end have got no token.
    pub(super) output_tokens: Vec<u64>,
}

impl Totals {
    pub(super) fn all_output_tokens(&self) -> u64 {
        self.output_tokens.iter().sum()
    }
}

struct State {
    settings: EngineSettings,
    claimed_blocks: u32,
    /// Includes those that have left the pool, which still finish their requests.
    servers: Vec<ModelServer>,
    output: Output,
}

#[derive(Default)]
struct Output {
    /// First and last tokens that the gateway has not taken yet.
    progress: Vec<(RequestId, SequenceProgress)>,
    tokens_by_agent: Vec<u64>,
    /// A reusable buffer for the tokens of one step.
    step: Vec<(SequenceId, SequenceProgress)>,
}

struct ModelServer {
    address: SocketAddr,
    engine: SimulatedEngine,
    step: Option<Step>,
    /// Each sequence's request and agent.
    requests: BTreeMap<SequenceId, (RequestId, Option<usize>)>,
    joined_at: Duration,
    left_at: Option<Duration>,
}

#[derive(Clone, Copy)]
struct Step {
    ends_at: Duration,
    duration: Duration,
}

impl ModelServers {
    /// `claimed_blocks` is the cache size that the servers' metrics report.
    pub(super) fn new(count: usize, settings: EngineSettings, claimed_blocks: u32) -> Self {
        let state =
            State { settings, claimed_blocks, servers: Vec::new(), output: Output::default() };
        let servers = Self {
            state: Arc::new(Mutex::new(state)),
            discovery: SimulatedDiscovery::new(Vec::new()),
            origin: Instant::now(),
        };
        servers.resize(count);
        servers
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Adds servers with empty caches to the pool, or removes the newest ones.
    pub(super) fn resize(&self, count: usize) {
        let (now, state) = (self.now(), &mut *self.lock());
        let in_pool = state.servers.iter_mut().filter(|server| server.left_at.is_none());
        in_pool.skip(count).for_each(|server| server.left_at = Some(now));
        for _ in state.in_pool().count()..count {
            let [.., high, low] = state.servers.len().to_be_bytes();
            state.servers.push(ModelServer {
                address: ([10, 1, high, low], 8000).into(),
                engine: SimulatedEngine::new(state.settings.clone()),
                step: None,
                requests: BTreeMap::new(),
                joined_at: now,
                left_at: None,
            });
        }
        let listed = state
            .in_pool()
            .map(|(number, server)| pool::listed(format!("server-{number}"), server.address));
        self.discovery.set(listed.collect());
    }

    /// The addresses of the servers in the pool.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.lock().in_pool().map(|(_, server)| server.address).collect()
    }

    /// Queues a request at `endpoint`, or returns `None` if there is no such server.
    pub(super) fn submit(
        &self,
        endpoint: SocketAddr,
        id: RequestId,
        sequence: SequenceRequest,
        agent: Option<usize>,
    ) -> Option<Submission> {
        let (now, mut state) = (self.now(), self.lock());
        let number = state.servers.iter().position(|server| server.address == endpoint)?;
        let server = &mut state.servers[number];
        let sequence = server.engine.submit(sequence, now);
        server.requests.insert(sequence, (id, agent));
        if server.step.is_none() {
            server.begin_step(now);
        }
        Some(Submission { server: number, sequence })
    }

    pub(super) fn cancel(&self, submission: Submission) {
        let server = &mut self.lock().servers[submission.server];
        server.engine.cancel(submission.sequence, self.now());
        server.requests.remove(&submission.sequence);
    }

    pub(super) fn next_step_end(&self) -> Option<Instant> {
        let state = self.lock();
        let ends = state.servers.iter().filter_map(|server| Some(server.step?.ends_at));
        Some(self.origin + ends.min()?)
    }

    /// No response starts or ends before this time, unless a request is submitted or cancelled.
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        Some(self.origin + self.lock().servers.iter().filter_map(ModelServer::next_wakeup).min()?)
    }

    /// Runs the steps that ended before the current millisecond. Call it before
    /// [`Self::submit`] and [`Self::cancel`].
    pub(super) fn catch_up(&self) {
        self.lock().advance(self.now().saturating_sub(TICK));
    }

    /// Runs the steps that are due, and returns the responses' first and last tokens.
    pub(super) fn advance(&self) -> Vec<(RequestId, SequenceProgress)> {
        let mut state = self.lock();
        state.advance(self.now());
        std::mem::take(&mut state.output.progress)
    }

    pub(super) fn totals(&self) -> Totals {
        let (now, state) = (self.now(), self.lock());
        let output_tokens = state.output.tokens_by_agent.clone();
        let mut totals = Totals { output_tokens, ..Totals::default() };
        for server in &state.servers {
            totals.server_time += server.left_at.unwrap_or(now).saturating_sub(server.joined_at);
            totals.prefill_time += server.engine.counters().prefill_time;
            totals.preemptions += server.engine.counters().preemptions;
        }
        totals
    }

    /// The number of requests that each server has got.
    pub(super) fn submitted(&self) -> Vec<u64> {
        self.lock().servers.iter().map(|server| server.engine.counters().submitted).collect()
    }

    fn gauges(&self, address: SocketAddr) -> Option<Gauges> {
        let State { settings, claimed_blocks, servers, output } = &mut *self.lock();
        let server = servers.iter_mut().find(|server| server.address == address)?;
        server.advance(self.now(), output);
        let used = u32::try_from(server.engine.cache().used()).unwrap_or(u32::MAX);
        Some(Gauges {
            running: server.engine.running(),
            waiting: server.engine.waiting(),
            kv_usage: f64::from(used) / f64::from(settings.usable_blocks()),
            cache: Some((settings.block_tokens, *claimed_blocks)),
            started_s: Some(1.0),
        })
    }
}

impl State {
    fn in_pool(&self) -> impl Iterator<Item = (usize, &ModelServer)> {
        self.servers.iter().enumerate().filter(|(_, server)| server.left_at.is_none())
    }

    fn advance(&mut self, until: Duration) {
        for server in &mut self.servers {
            server.advance(until, &mut self.output);
        }
    }
}

impl ModelServer {
    fn begin_step(&mut self, now: Duration) {
        let duration = self.engine.begin_step(now);
        self.step = duration.map(|duration| Step { ends_at: now + duration, duration });
    }

    fn advance(&mut self, until: Duration, output: &mut Output) {
        while let Some(step) = self.step
            && step.ends_at <= until
        {
            let now = round_up(step.ends_at);
            self.engine.end_step(now, &mut output.step);
            for (sequence, progress) in output.step.drain(..) {
                let Some(&(id, agent)) = self.requests.get(&sequence) else { continue };
                if let Some(agent) = agent {
                    let tokens = &mut output.tokens_by_agent;
                    tokens.resize(tokens.len().max(agent + 1), 0);
                    tokens[agent] += 1;
                }
                if progress.output_tokens == 1 || progress.finish.is_some() {
                    output.progress.push((id, progress));
                }
                if progress.finish.is_some() {
                    self.requests.remove(&sequence);
                }
            }
            self.begin_step(now);
        }
    }

    fn next_wakeup(&self) -> Option<Duration> {
        let Step { ends_at, duration } = self.step?;
        let steps = u32::try_from(self.engine.uneventful_steps()).unwrap_or(u32::MAX);
        Some(ends_at + round_up(duration) * steps)
    }
}

/// Rounds up to a whole [`TICK`].
fn round_up(time: Duration) -> Duration {
    Duration::new(time.as_secs(), time.subsec_nanos().next_multiple_of(TICK.subsec_nanos()))
}

impl Dial for ModelServers {
    fn dial(
        &self,
        host: String,
        port: u16,
    ) -> BoxFuture<'static, io::Result<Box<dyn DialledSocket>>> {
        let servers = self.clone();
        Box::pin(async move {
            let address = SocketAddr::new(host.parse().map_err(io::Error::other)?, port);
            Ok(connect_in_memory(move || servers.gauges(address)))
        })
    }
}

impl fmt::Debug for ModelServers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ModelServers").field(&self.lock().servers.len()).finish()
    }
}
