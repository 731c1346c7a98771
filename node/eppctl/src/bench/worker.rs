//! One thread with one connection, like a worker of Envoy.
//!
//! Workers share no mutable state. Their counts are added up when all have ended.

use std::{
    io,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_system::clock;
use tokio::{
    runtime,
    sync::oneshot,
    task::{JoinSet, LocalSet},
    time::{sleep, timeout},
};

use super::{
    arrivals,
    exchange::{BenchExchange, ExchangeContext},
    link::{BenchConnection, BenchTarget, ConnectError},
    precise_timer::PreciseTimer,
    settings::{BenchSettings, LoadPattern},
    tally::{BenchTally, Window},
    trace::RoutedRequest,
    workload::BenchWorkload,
};

/// Between a failed request and the next one of a closed load: without a picker, each fails at once.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Why a worker failed.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("cannot create the runtime or the timer of a connection")]
    Runtime { source: io::Error },
    #[error("the thread of a connection ended unexpectedly")]
    Ended,
}

/// When to begin, and what to measure.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorkerStart {
    pub(super) at: Instant,
    pub(super) window: Window,
}

/// The arguments of [`work`].
#[derive(Debug)]
pub(super) struct WorkerArguments {
    pub(super) target: BenchTarget,
    pub(super) settings: Arc<BenchSettings>,
    pub(super) workload: Arc<BenchWorkload>,
    /// The number of this worker, from 0.
    pub(super) nth: usize,
    /// Receives the outcome of connecting.
    pub(super) connected: std::sync::mpsc::Sender<Result<(), WorkerError>>,
    pub(super) start: oneshot::Receiver<WorkerStart>,
}

/// A connected worker.
#[derive(Debug)]
struct LoadWorker {
    context: ExchangeContext,
    nth: usize,
}

/// Connects, waits for the start, and sends requests until the end. None if there is no connection, or no start.
pub(super) fn work(arguments: WorkerArguments) -> Option<BenchTally> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    match runtime {
        Ok(runtime) => LocalSet::new().block_on(&runtime, connect_and_work(arguments)),
        Err(source) => {
            // The receiver is gone if the run was aborted.
            let _ = arguments.connected.send(Err(WorkerError::Runtime { source }));
            None
        }
    }
}

async fn connect_and_work(arguments: WorkerArguments) -> Option<BenchTally> {
    let (link, timer) = match connect(arguments.target).await {
        Ok(connected) => connected,
        Err(error) => {
            let _ = arguments.connected.send(Err(error));
            return None;
        }
    };
    arguments.connected.send(Ok(())).ok()?;
    drop(arguments.connected);
    let start = arguments.start.await.ok()?;
    let tally = BenchTally::new(start.window);
    let worker = Rc::new(LoadWorker {
        context: ExchangeContext::new(link, timer, arguments.settings, arguments.workload, tally),
        nth: arguments.nth,
    });
    tokio::select! {
        () = worker.run(start) => {}
        _ = worker.context.timer.run() => {}
    }
    let empty = BenchTally::new(start.window);
    Some(worker.context.tally.replace(empty))
}

async fn connect(target: BenchTarget) -> Result<(BenchConnection, PreciseTimer), WorkerError> {
    let timer = PreciseTimer::new().map_err(|source| WorkerError::Runtime { source })?;
    Ok((BenchConnection::open(target).await?, timer))
}

impl LoadWorker {
    async fn run(self: &Rc<Self>, start: WorkerStart) {
        let settings = &self.context.settings;
        let mut running = JoinSet::new();
        match &settings.load {
            &LoadPattern::Open { per_second, arrivals } => {
                let (parts, seed) = (settings.connections, settings.seed);
                let schedule =
                    arrivals::schedule(arrivals, per_second, self.nth, parts, seed, start.at);
                self.keep_rate(schedule, start.window.end, &mut running).await;
            }
            LoadPattern::Recorded { traffic, speed } => {
                let requests = (0..).zip(traffic.requests());
                let own = requests.skip(self.nth).step_by(settings.connections);
                let schedule =
                    own.map(|(nth, request)| (start.at + request.at.div_f64(*speed), nth));
                self.keep_rate(schedule, start.window.end, &mut running).await;
            }
            &LoadPattern::Closed { concurrency } => {
                for slot in (self.nth..concurrency).step_by(settings.connections) {
                    let worker = Rc::clone(self);
                    running.spawn_local(async move {
                        worker.keep_busy(slot, concurrency, start).await;
                    });
                }
            }
        }
        // Each exchange has its own timeout; this one is a safeguard.
        let left = self.context.exchange_timeout()
            + start.window.end.saturating_duration_since(clock::now());
        let ended = async { while running.join_next().await.is_some() {} };
        let _ = timeout(left + Duration::from_secs(1), ended).await;
    }

    /// Sends requests when they are due, however slowly they are answered.
    async fn keep_rate(
        self: &Rc<Self>,
        schedule: impl Iterator<Item = (Instant, u64)>,
        end: Instant,
        running: &mut JoinSet<()>,
    ) {
        let in_flight_max = self.context.settings.in_flight_max;
        let in_flight_max = in_flight_max.div_ceil(self.context.settings.connections);
        for (due, nth) in schedule.take_while(|(due, _)| *due < end) {
            self.context.sleep_until(due).await;
            while running.try_join_next().is_some() {}
            if in_flight_max <= running.len() {
                self.context.tally.borrow_mut().leaves_out(due);
                // Open exchanges need this thread to make progress.
                tokio::task::yield_now().await;
                continue;
            }
            let worker = Rc::clone(self);
            running.spawn_local(async move {
                worker.exchange(due, nth).await;
            });
        }
    }

    /// Sends requests one after another, each when the last one has ended.
    async fn keep_busy(&self, slot: usize, concurrency: usize, start: WorkerStart) {
        self.context.sleep_until(start.at).await;
        for nth in (slot..).step_by(concurrency) {
            let due = clock::now();
            if start.window.end <= due {
                return;
            }
            if !self.exchange(due, u64::try_from(nth).unwrap_or(u64::MAX)).await {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Sends one request and plays its response; true if that succeeded.
    async fn exchange(&self, due: Instant, nth: u64) -> bool {
        self.context.tally.borrow_mut().sends(due, clock::now());
        let result = BenchExchange::new(&self.context, due).run(nth).await;
        let succeeded = result.is_ok();
        if let (Ok(done), LoadPattern::Recorded { .. }) = (&result, &self.context.settings.load) {
            // Envoy tries the endpoints of a pick in turn; here the first one always answers.
            let endpoint = done.pick.split(',').next().unwrap_or(&done.pick).to_owned();
            let routed = RoutedRequest { at: done.picked_at, nth, endpoint };
            self.context.tally.borrow_mut().routed.push(routed);
        }
        self.context.tally.borrow_mut().ends(due, result, clock::now());
        succeeded
    }
}
