//! The open-loop routing benchmark: replays a trace in Mooncake's format at its recorded times.

use std::{cell::RefCell, collections::BTreeMap, io, time::Duration};

use convoy_eppctl::bench::{RecordedRequest, RecordedTraffic};
use convoy_measure::{percentile, ratio};
use tokio::time::{Instant, sleep};

use super::{
    deployment::{self, Deployment, Replication},
    gateway::{Clients, Event, Gateway},
    parse_duration, parse_rate,
    request::{Request, RequestId},
    servers::{ModelServers, dense_8b_timing, engine_settings, linear_timing},
};

/// The engines' KV cache block size.
const BLOCK_TOKENS: usize = 512;

/// The simulated deployment and its load. The doc comments are the help texts of the flags.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Settings {
    /// Replay the trace this many times faster than it was recorded
    #[arg(long, default_value_t = 12.0, value_parser = parse_rate)]
    speed: f64,
    /// The number of replicas
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=8))]
    replicas: u8,
    /// The number of model servers
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u8).range(1..))]
    servers: u8,
    /// The size of each server's KV cache, in blocks of 512 tokens
    #[arg(long, value_name = "N", default_value_t = 1250)]
    cache_blocks: u32,
    /// The cache size that servers report in their metrics; 0 reports the true size
    #[arg(long, value_name = "N", default_value_t = 0)]
    claimed_blocks: u32,
    /// Model the attention cost: a token takes longer the more tokens precede it, as on a GPU
    #[arg(long)]
    attention: bool,
    /// Compress the middle minute's requests into six seconds, and measure only their TTFT
    #[arg(long)]
    burst: bool,
    /// Clients disconnect if they have no token after this time, such as 5s
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    deadline: Option<Duration>,
    /// The interval between scrapes of a server's metrics
    #[arg(long = "pages-every", value_name = "TIME", default_value = "500ms")]
    scrape_interval: String,
    /// Replicate sightings only as hints, not through the Raft log
    #[arg(long, overrides_with = "log_only")]
    hints_only: bool,
    /// Replicate sightings only through the Raft log, not as hints
    #[arg(long)]
    log_only: bool,
    /// Restart the replicas one by one after the first third of the trace
    #[arg(long, overrides_with = "partition")]
    restarts: bool,
    /// Partition one replica from the others during the second third of the trace
    #[arg(long)]
    partition: bool,
    /// Seeds all randomness
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
}

/// The results of one replay. [`super::live`] measures only requests, rejections, cache hits and TTFT.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub requests: u64,
    /// Requests that got no pick. In a live replay, all that got no complete response.
    pub rejected: u64,
    /// Requests whose clients disconnected at the deadline.
    pub late: u64,
    /// The fraction of the servers' time that the prefill of uncached tokens needs.
    pub prefill_utilization: f64,
    /// The requests of the busiest server, as a multiple of the mean.
    pub busiest: f64,
    /// Prompt and output tokens of all requests.
    tokens: u64,
    /// Prompt and output tokens of the requests that completed.
    completed_tokens: u64,
    pub(super) prompt_tokens: u64,
    pub(super) cached_tokens: u64,
    pub(super) ttfts: Vec<Duration>,
}

impl Report {
    pub fn served_percent(&self) -> f64 {
        ratio(100 * self.completed_tokens, self.tokens)
    }

    pub fn cached_percent(&self) -> f64 {
        ratio(100 * self.cached_tokens, self.prompt_tokens)
    }

    /// The p50, p90 and p99 of TTFT, in seconds.
    pub fn ttft_percentiles(&self) -> [f64; 3] {
        [50, 90, 99]
            .map(|percent| percentile(&self.ttfts, percent).unwrap_or_default().as_secs_f64())
    }
}

/// Replays `traffic` under an `EndpointPickerConfig`, or under the built-in configuration.
pub fn replay(
    traffic: &RecordedTraffic,
    configuration: Option<&str>,
    settings: &Settings,
) -> io::Result<Report> {
    let (longest, cache) = (traffic.longest(), BLOCK_TOKENS * settings.cache_blocks as usize);
    if longest > cache {
        let why = format!("a request has {longest} tokens, and --cache-blocks allows only {cache}");
        return Err(io::Error::other(why));
    }
    deployment::validate(configuration)?;
    deployment::simulate(settings.seed, async || serve(traffic, configuration, settings).await)
}

async fn serve(
    traffic: &RecordedTraffic,
    configuration: Option<&str>,
    settings: &Settings,
) -> io::Result<Report> {
    let timing = if settings.attention { dense_8b_timing() } else { linear_timing() };
    let engine = engine_settings(BLOCK_TOKENS, settings.cache_blocks, timing);
    let claimed_blocks =
        if settings.claimed_blocks == 0 { settings.cache_blocks } else { settings.claimed_blocks };
    let servers = ModelServers::new(settings.servers.into(), engine, claimed_blocks);
    let mut gateway = Gateway::new(servers.clone());
    gateway.client_timeout = settings.deadline;
    let gateway = RefCell::new(gateway);
    let mut deployment = Deployment::new(&gateway, &settings.deployment(configuration))?;
    deployment.start().await?;

    let times = ArrivalTimes::new(traffic, settings);
    let third = traffic.requests().last().map(|last| times.offset(last) / 3).unwrap_or_default();
    let mut clients = RecordedClients {
        traffic,
        times,
        began_at: Instant::now(),
        sent: 0,
        in_flight: BTreeMap::new(),
        report: Report::default(),
    };
    deployment.serve(&mut clients, async |it| inject_faults(it, settings, third).await).await?;

    let RecordedClients { began_at, mut report, .. } = clients;
    let uncached_per_server =
        ratio(report.prompt_tokens - report.cached_tokens, settings.servers.into());
    report.prefill_utilization =
        uncached_per_server * timing.prefill_per_token.div_duration_f64(began_at.elapsed());
    let submitted = servers.submitted();
    let most = submitted.iter().max().copied().unwrap_or(0);
    report.busiest = ratio(most * u64::from(settings.servers), submitted.iter().sum());
    Ok(report)
}

impl Settings {
    fn deployment<'a>(&'a self, configuration: Option<&'a str>) -> deployment::Settings<'a> {
        let replication = match (self.hints_only, self.log_only) {
            (true, _) => Replication::HintsOnly,
            (_, true) => Replication::LogOnly,
            _ => Replication::Both,
        };
        deployment::Settings {
            replicas: self.replicas,
            configuration,
            scrape_interval: &self.scrape_interval,
            replication,
            seed: self.seed,
        }
    }
}

/// Causes the partition or the restarts, if requested. `third` is a third of the trace's duration.
async fn inject_faults(
    deployment: &mut Deployment<'_>,
    settings: &Settings,
    third: Duration,
) -> io::Result<()> {
    if settings.partition {
        sleep(third).await;
        deployment.partition(third).await;
    } else if settings.restarts {
        sleep(third).await;
        for number in 0..settings.replicas {
            deployment.restart(number.into()).await?;
        }
    }
    Ok(())
}

/// The arrival times of the requests, after speed-up and burst.
struct ArrivalTimes {
    speed: f64,
    /// The start of the burst.
    burst_at: Option<Duration>,
}

/// The length of the window that a burst compresses, and the compression factor.
const BURST_WINDOW: Duration = Duration::from_mins(1);
const BURST_SPEED: u32 = 10;

impl ArrivalTimes {
    fn new(traffic: &RecordedTraffic, settings: &Settings) -> Self {
        let last = traffic.requests().last().map(|request| request.at.div_f64(settings.speed));
        let burst_at = if settings.burst { last.map(|last| last / 2) } else { None };
        Self { speed: settings.speed, burst_at }
    }

    /// The request's arrival time, relative to the start of the replay.
    fn offset(&self, request: &RecordedRequest) -> Duration {
        let at = request.at.div_f64(self.speed);
        match self.burst_at {
            Some(burst_at) if self.is_measured(request) => {
                burst_at + at.saturating_sub(burst_at) / BURST_SPEED
            }
            _ => at,
        }
    }

    /// Whether the request's TTFT is reported. With a burst, only that of the burst's requests is.
    fn is_measured(&self, request: &RecordedRequest) -> bool {
        let at = request.at.div_f64(self.speed);
        self.burst_at.is_none_or(|burst_at| (burst_at..burst_at + BURST_WINDOW).contains(&at))
    }
}

/// Clients that send each request at its time, whatever has become of the earlier ones.
struct RecordedClients<'a> {
    traffic: &'a RecordedTraffic,
    times: ArrivalTimes,
    began_at: Instant,
    sent: usize,
    /// Each request, with the time at which it was sent.
    in_flight: BTreeMap<RequestId, (&'a RecordedRequest, Instant)>,
    report: Report,
}

impl Clients for RecordedClients<'_> {
    fn next_wakeup(&self) -> Option<Instant> {
        Some(self.began_at + self.times.offset(self.traffic.requests().get(self.sent)?))
    }

    fn wake(&mut self, gateway: &mut Gateway) -> io::Result<()> {
        let recorded = &self.traffic.requests()[self.sent];
        let prompt = self.traffic.prompt(recorded);
        let request = Request::of_text(&prompt, recorded.output_tokens, BLOCK_TOKENS);
        self.in_flight.insert(gateway.send(request, self.sent)?, (recorded, Instant::now()));
        self.sent += 1;
        self.report.requests += 1;
        self.report.tokens += total_tokens(recorded);
        Ok(())
    }

    fn on_event(&mut self, id: RequestId, event: Event) {
        let Some(&(recorded, sent_at)) = self.in_flight.get(&id) else { return };
        let report = &mut self.report;
        match event {
            Event::Queued | Event::Forwarded { .. } => return,
            Event::FirstToken { cached_tokens } => {
                if self.times.is_measured(recorded) {
                    report.ttfts.push(sent_at.elapsed());
                }
                report.prompt_tokens += recorded.input_tokens as u64;
                report.cached_tokens += cached_tokens as u64;
                return;
            }
            Event::Completed => report.completed_tokens += total_tokens(recorded),
            Event::Rejected { .. } => report.rejected += 1,
            Event::TimedOut => report.late += 1,
        }
        self.in_flight.remove(&id);
    }

    fn is_done(&self) -> bool {
        self.sent == self.traffic.requests().len() && self.in_flight.is_empty()
    }
}

fn total_tokens(request: &RecordedRequest) -> u64 {
    (request.input_tokens + request.output_tokens) as u64
}
