//! The benchmarks' model servers: simulated engines that step in simulated time.
//!
//! A step is one forward pass over an engine's batch. It ends on a whole millisecond, as tokio's
//! timers do. Most steps only decode, and no client or replica sees them end. They get no timer:
//! an engine catches up on them before anything reads or changes it.

use std::{
    collections::BTreeMap,
    fmt, io, iter,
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
use tokio::time::{Instant, sleep};

use super::{
    request::RequestId,
    server_fault::{DECODE_SLOWDOWN, SLOW_SCRAPE, ServerFault, WARM_UP},
};
use crate::simulation::{
    engines::{SCRAPE_LATENCY, connect_in_memory},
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

/// How far one choice of a request has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) id: RequestId,
    pub(super) choice: usize,
    pub(super) sequence: SequenceProgress,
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
    /// What the gateway has not taken yet.
    progress: Vec<Progress>,
    /// If set, there is progress after every so many tokens, and not only at the first and last.
    chunk_tokens: Option<usize>,
    tokens_by_agent: Vec<u64>,
    /// A reusable buffer for the tokens of one step.
    step: Vec<(SequenceId, SequenceProgress)>,
}

struct ModelServer {
    address: SocketAddr,
    engine: SimulatedEngine,
    step: Option<Step>,
    /// Each sequence's request, choice and agent.
    requests: BTreeMap<SequenceId, (RequestId, usize, Option<usize>)>,
    fault: Option<ServerFault>,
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
                fault: None,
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

    /// Lists `server` as not ready, and all others as ready.
    pub(super) fn mark_unready(&self, server: Option<usize>) {
        let address = server.map(|number| self.lock().servers[number].address);
        let mut listed = self.discovery.get();
        for endpoint in &mut listed {
            endpoint.ready = Some(endpoint.key.address) != address;
        }
        self.discovery.set(listed);
    }

    /// Reports the progress of responses after every `chunk_tokens` tokens, too.
    pub(super) fn report_every(&self, chunk_tokens: usize) {
        self.lock().output.chunk_tokens = Some(chunk_tokens);
    }

    /// Gives a server a fault, or heals it.
    pub(super) fn set_fault(&self, number: usize, fault: Option<ServerFault>) {
        let State { settings, servers, output, .. } = &mut *self.lock();
        let server = &mut servers[number];
        server.advance(self.now(), output);
        if std::mem::replace(&mut server.fault, fault) == Some(ServerFault::Sleeps) {
            (server.engine, server.step) = (SimulatedEngine::new(settings.clone()), None);
            server.requests.clear();
        }
        let mut timing = settings.timing;
        if fault == Some(ServerFault::SlowDecode) {
            timing.inter_token_latency *= DECODE_SLOWDOWN;
        }
        server.engine.set_timing(timing);
    }

    /// The number and the fault of the server at `address`.
    pub(super) fn find(&self, address: SocketAddr) -> Option<(usize, Option<ServerFault>)> {
        let state = self.lock();
        let number = state.servers.iter().position(|server| server.address == address)?;
        Some((number, state.servers[number].fault))
    }

    /// Queues one sequence for each choice of a request.
    pub(super) fn submit(
        &self,
        number: usize,
        id: RequestId,
        sequence: SequenceRequest,
        agent: Option<usize>,
    ) {
        let (now, choices) = (self.now(), sequence.choices_requested);
        let server = &mut self.lock().servers[number];
        for (choice, sequence) in iter::repeat_n(sequence, choices).enumerate() {
            server.requests.insert(server.engine.submit(sequence, now), (id, choice, agent));
        }
        if server.step.is_none() {
            server.begin_step(now);
        }
    }

    pub(super) fn cancel(&self, id: RequestId) {
        for server in &mut self.lock().servers {
            for (sequence, _) in server.requests.extract_if(.., |_, request| request.0 == id) {
                server.engine.cancel(sequence, self.now());
            }
        }
    }

    pub(super) fn next_step_end(&self) -> Option<Instant> {
        let state = self.lock();
        let ends = state.servers.iter().filter_map(|server| Some(server.step?.ends_at));
        Some(self.origin + ends.min()?)
    }

    /// No response starts or ends before this time, unless a request is submitted or cancelled.
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        let State { servers, output, .. } = &*self.lock();
        let wakeups = servers.iter().filter_map(|server| server.next_wakeup(output.chunk_tokens));
        Some(self.origin + wakeups.min()?)
    }

    /// Runs the steps that ended before the current millisecond. Call it before
    /// [`Self::submit`] and [`Self::cancel`].
    pub(super) fn catch_up(&self) {
        self.lock().advance(self.now().saturating_sub(TICK));
    }

    /// Runs the steps that are due, and returns the responses' progress.
    pub(super) fn advance(&self) -> Vec<Progress> {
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

    fn scrape_latency(&self, address: SocketAddr) -> Duration {
        let is_slow = matches!(self.find(address), Some((_, Some(ServerFault::SlowMetrics))));
        if is_slow { SLOW_SCRAPE } else { SCRAPE_LATENCY }
    }

    fn metrics(&self, address: SocketAddr) -> Option<String> {
        let State { settings, claimed_blocks, servers, output } = &mut *self.lock();
        let server = servers.iter_mut().find(|server| server.address == address)?;
        server.advance(self.now(), output);
        let used = u32::try_from(server.engine.cache().used()).unwrap_or(u32::MAX);
        let gauges = Gauges {
            running: server.engine.running(),
            waiting: server.engine.waiting(),
            kv_usage: f64::from(used) / f64::from(settings.usable_blocks()),
            cache: Some((settings.block_tokens, *claimed_blocks)),
            started_s: Some(1.0),
        };
        let is_awake = u8::from(server.fault != Some(ServerFault::Sleeps));
        Some(format!("{gauges}vllm:engine_sleep_state{{sleep_state=\"awake\"}} {is_awake}\n"))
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
        self.step = duration.map(|duration| {
            let warms_up = self.fault.take_if(|fault| *fault == ServerFault::WarmsUp).is_some();
            Step { ends_at: now + if warms_up { WARM_UP } else { duration }, duration }
        });
    }

    fn advance(&mut self, until: Duration, output: &mut Output) {
        while let Some(step) = self.step
            && step.ends_at <= until
        {
            let now = round_up(step.ends_at);
            self.engine.end_step(now, &mut output.step);
            for (sequence, progress) in output.step.drain(..) {
                let Some(&(id, choice, agent)) = self.requests.get(&sequence) else { continue };
                if let Some(agent) = agent {
                    let tokens = &mut output.tokens_by_agent;
                    tokens.resize(tokens.len().max(agent + 1), 0);
                    tokens[agent] += 1;
                }
                let interval = output.chunk_tokens.unwrap_or(usize::MAX);
                if (progress.output_tokens - 1).is_multiple_of(interval)
                    || progress.finish.is_some()
                {
                    output.progress.push(Progress { id, choice, sequence: progress });
                }
                if progress.finish.is_some() {
                    self.requests.remove(&sequence);
                }
            }
            self.begin_step(now);
        }
    }

    fn next_wakeup(&self, chunk_tokens: Option<usize>) -> Option<Duration> {
        let Step { ends_at, duration } = self.step?;
        let steps = self.engine.uneventful_steps().min(chunk_tokens.unwrap_or(usize::MAX));
        let steps = u32::try_from(steps).unwrap_or(u32::MAX);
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
            Ok(connect_in_memory(move || {
                let servers = servers.clone();
                async move {
                    sleep(servers.scrape_latency(address)).await;
                    servers.metrics(address)
                }
            }))
        })
    }
}

impl fmt::Debug for ModelServers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ModelServers").field(&self.lock().servers.len()).finish()
    }
}
