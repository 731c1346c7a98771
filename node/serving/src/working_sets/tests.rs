//! Tests of working sets on the request path, from a request's messages to its replies.

use convoy_fake_envoy::{messages, replies};
use convoy_http2::StreamId;
use convoy_picking::{
    config::ConfigSource,
    endpoints::{Fingerprint, LeaseRequest, LeaseTracker, PickerWait},
    working_set_admission::HeldPrompt,
};
use convoy_proto::{
    ext_proc::{ProcessingRequest, ProcessingResponse},
    replica::{PoolAdmission, WorkingSetEstimates},
};
use convoy_runtime::clock;
use prometheus_client::registry::Registry;
use prost::Message as _;
use tokio::sync::mpsc;

use super::*;
use crate::{
    extproc::{Exchange, Flow, PoolService, ThreadContext},
    fixture,
    metrics::QueueMetrics,
    queue::{AdmissionQueue, QueueConfig, QueueVerdict, ReplyAddress},
};

const ADMISSION: &str =
    "plugins: [{type: cost-scorer}, {type: working-set-admission, parameters: {maxWait: 30s}}]";

/// The address of the first endpoint.
const PICKED: &str = "10.0.0.0:8000";

const NO_REPLY: [&str; 0] = [];

struct Pool {
    context: ThreadContext,
    now: Instant,
}

struct Stream {
    exchange: Exchange,
    address: ReplyAddress,
    verdicts: mpsc::UnboundedReceiver<(StreamId, QueueVerdict)>,
    replies: Vec<ProcessingResponse>,
}

fn source(rest: &str) -> ConfigSource {
    ConfigSource::Text(format!("apiVersion: llm-d.ai/v1alpha1\nkind: EndpointPickerConfig\n{rest}"))
}

impl Pool {
    fn new(configuration: &str, endpoints: u32, cache_tokens: u32) -> Self {
        let endpoints: Vec<_> =
            (0..endpoints).map(|slot| fixture::endpoint(&slot.to_string(), slot)).collect();
        let view = fixture::view(&endpoints.iter().collect::<Vec<_>>());
        let view = fixture::with_cache_blocks(view, cache_tokens / 16);
        let mut service = fixture::pool_service(fixture::config(&source(configuration)), view);
        service.options.load_age_max = Duration::from_hours(1);
        let prefixes = fixture::prefixes(fixture::settings(), fixture::SIGHTING_LIMITS);
        prefixes.mailbox.connect(|_| true);
        service.prefixes = Some(prefixes);
        service.queue = service.config.flow_control.clone().map(|settings| {
            AdmissionQueue::new(QueueConfig {
                settings,
                detector: service.config.admission.detector.clone(),
                view: service.view.clone(),
                latency: service.latency.clone(),
                load_age_max: service.options.load_age_max,
                metrics: QueueMetrics::register(String::new(), &mut Registry::default()),
                start: 0,
            })
        });
        let context = ThreadContext::new(Arc::new(service), fastrand::Rng::with_seed(1));
        let mut pool = Self { context, now: clock::now() };
        pool.advance(0);
        pool
    }

    /// A pool that limits admission, and the lease that fills its only endpoint.
    fn full(configuration: &str) -> (Self, LeaseTracker) {
        let mut pool = Self::new(configuration, 1, 16_000);
        let estimates = Some(WorkingSetEstimates {
            history_s: 1e3,
            leased_tokens: 1e9,
            repeated_tokens: 9e8,
            is_reused: true,
            capacity_factor: 1.0,
            limiting_s: 60.0,
            ..WorkingSetEstimates::default()
        });
        pool.sets().receive(1, &PoolAdmission { estimates, ..PoolAdmission::default() }, pool.now);
        let request = LeaseRequest {
            id: 0,
            prompt: Arc::new(Fingerprint::new(|at| (at < 250).then_some(0), 64, 16_000).unwrap()),
            earlier: None,
            is_same_endpoint: false,
            predicted_tokens: 0,
            waited: PickerWait::default(),
        };
        let state = Arc::clone(&pool.context.service.view.load().members[0].endpoint.state);
        let lease = LeaseTracker::start(&state, request, pool.now, clock::now).unwrap();
        pool.advance(0);
        (pool, lease)
    }

    fn sets(&self) -> &PoolWorkingSets {
        &self.context.service.working_sets
    }

    fn advance(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.context.service.update_working_sets(self.now);
    }

    /// Starts a conversation with a prompt of about 2,000 tokens.
    fn start(&mut self, letter: &str) -> Stream {
        self.request(&letter.repeat(8192))
    }

    fn request(&mut self, prompt: &str) -> Stream {
        let (connection, verdicts) = mpsc::unbounded_channel();
        let exchange = Exchange::open(&self.context, self.now);
        let address = ReplyAddress { connection, stream: StreamId::default() };
        let mut stream = Stream { exchange, address, verdicts, replies: Vec::new() };
        let body = format!(r#"{{"model":"m","prompt":"{prompt}"}}"#);
        let messages = messages::request(&[(":path", "/v1/completions")], body);
        if messages.map(|message| self.send(&mut stream, &message))[1] == Flow::Enqueue {
            stream.exchange.enqueue(stream.address.clone(), &mut self.context, self.now);
            self.collect(&mut stream);
        }
        stream
    }

    fn send(&mut self, stream: &mut Stream, message: &ProcessingRequest) -> Flow {
        let message = message.encode_to_vec().into();
        let flow = stream.exchange.on_message(message, &mut self.context, self.now).unwrap();
        self.collect(stream);
        flow
    }

    fn collect(&mut self, stream: &mut Stream) {
        stream.replies.extend(replies::decode(self.context.outbox.messages()).unwrap());
        self.context.outbox.clear();
    }

    /// Handles the stream's verdicts, and returns all its picks and rejections so far.
    fn outcomes(&mut self, stream: &mut Stream) -> Vec<String> {
        while let Ok((_, verdict)) = stream.verdicts.try_recv() {
            if stream.exchange.on_verdict(verdict, &mut self.context, self.now).unwrap()
                == Flow::Enqueue
            {
                stream.exchange.enqueue(stream.address.clone(), &mut self.context, self.now);
            }
            self.collect(stream);
        }
        let outcome = |reply| {
            let status = replies::immediate_status(reply).map(|status| status.to_string());
            status.or(replies::destination(reply).map(str::to_owned))
        };
        stream.replies.iter().filter_map(outcome).collect()
    }

    /// Serves a request with its response, and returns its endpoint.
    fn serve(&mut self, prompt: &str) -> String {
        let mut stream = self.request(prompt);
        let picked = self.outcomes(&mut stream).remove(0);
        self.send(&mut stream, &messages::response_headers(&[(":status", "200")], messages::MORE));
        self.send(&mut stream, &messages::response_body("{}", messages::END));
        stream.exchange.close(&self.context);
        self.advance(0);
        picked
    }
}

#[test]
fn held_requests_get_one_reply_each_in_their_order_once_they_fit() {
    let (mut pool, lease) = Pool::full(ADMISSION);
    let [mut first, mut second] = ["a", "b"].map(|letter| pool.start(letter));
    pool.advance(5);
    assert_eq!(pool.outcomes(&mut first), NO_REPLY);
    lease.discard();
    for _ in 0..2 {
        pool.advance(1);
    }
    assert_eq!(pool.outcomes(&mut second), NO_REPLY);
    for _ in 0..2 {
        assert_eq!([pool.outcomes(&mut first), pool.outcomes(&mut second)], [[PICKED]; 2]);
        pool.advance(60);
    }
    assert_eq!(pool.sets().outcomes(HoldOutcome::Admitted), 2);
}

#[test]
fn a_request_gets_429_after_the_longest_wait_and_its_retry_keeps_its_position() {
    let (mut pool, lease) = Pool::full(ADMISSION);
    let mut rejected = pool.start("a");
    pool.advance(29);
    let mut later = pool.start("b");
    assert_eq!(pool.outcomes(&mut rejected), NO_REPLY);
    pool.advance(1);
    assert_eq!(pool.outcomes(&mut rejected), ["429"]);
    let reply = String::from_utf8_lossy(&rejected.replies[0].encode_to_vec()).into_owned();
    assert!(reply.contains("retry-after") && reply.contains("rejected-working-set"), "{reply}");
    assert!(reply.contains("x-llm-d-flow-queue-duration-ms") && reply.contains("30000"), "{reply}");
    let mut retry = pool.start("a");
    lease.discard();
    pool.advance(1);
    assert_eq!(pool.outcomes(&mut later), NO_REPLY);
    assert_eq!(pool.outcomes(&mut retry), [PICKED]);
}

#[test]
fn demand_counts_a_repeated_prompt_once_and_an_oversized_one_as_part_of_a_server() {
    let (mut pool, _lease) = Pool::full(ADMISSION);
    let demand = |pool: &Pool| pool.context.service.demand(pool.now).servers;
    let _first = pool.start("a");
    let with_one = demand(&pool);
    let _repeated = pool.start("a");
    assert!((demand(&pool) - with_one).abs() < 1e-9);
    let _oversized = pool.request(&"b".repeat(100_000));
    assert_eq!(pool.sets().held_here().requests, 3);
    assert!(demand(&pool) <= with_one + 0.5, "{}", demand(&pool));
}

#[test]
fn a_server_that_responds_to_no_scrape_is_no_capacity() {
    let (pool, _lease) = Pool::full(ADMISSION);
    let ready = |after| pool.context.service.demand(pool.now + after).ready_servers;
    assert_eq!([Duration::ZERO, Duration::from_hours(2)].map(ready), [1, 0]);
}

#[test]
fn a_disconnect_frees_the_queue_even_after_the_request_was_released() {
    let (mut pool, lease) = Pool::full(ADMISSION);
    let [gone, mut next] = ["a", "b"].map(|letter| pool.start(letter));
    lease.discard();
    pool.advance(1);
    gone.exchange.close(&pool.context);
    pool.advance(1);
    assert_eq!(pool.outcomes(&mut next), [PICKED]);
    assert_eq!(pool.sets().held_here(), HeldSummary::default());
    assert_eq!(lock(&pool.sets().0.state).bytes, 0);
}

#[test]
fn shutdown_and_the_removal_of_the_pool_give_503() {
    let (mut pool, _lease) = Pool::full(ADMISSION);
    let [mut stopped, mut removed] = ["a", "b"].map(|letter| pool.start(letter));
    stopped.exchange.reject_waiting(&mut pool.context);
    pool.collect(&mut stopped);
    pool.sets().reject_all(pool.now);
    let mut late = pool.start("c");
    assert_eq!([&mut stopped, &mut removed, &mut late].map(|it| pool.outcomes(it)), [["503"]; 3]);
}

#[test]
fn a_reload_keeps_the_queue_and_one_without_the_plugin_releases_it() {
    let (mut pool, _lease) = Pool::full(ADMISSION);
    let mut held = pool.start("a");
    for (configuration, replies) in [(ADMISSION, 0), ("plugins: [{type: cost-scorer}]", 1)] {
        let config = fixture::config(&source(configuration));
        PoolService { config, ..PoolService::clone(&pool.context.service) }
            .update_working_sets(pool.now);
        assert_eq!(pool.outcomes(&mut held), vec![PICKED; replies]);
    }
}

#[test]
fn released_requests_respect_the_concurrency_limit_of_flow_control() {
    let (mut pool, lease) = Pool::full(
        "featureGates: [flowControl]\n\
         plugins: [{type: cost-scorer}, {type: working-set-admission}, \
         {type: concurrency-detector, parameters: {maxConcurrency: 1}}]\n\
         flowControl: {saturationDetector: {pluginRef: concurrency-detector}}\n\
         schedulingProfiles: [{name: default, plugins: [{pluginRef: cost-scorer}]}]",
    );
    let [mut first, mut second] = ["a", "b"].map(|letter| pool.start(letter));
    lease.discard();
    pool.advance(1);
    assert_eq!(pool.outcomes(&mut first), [PICKED]);
    assert_eq!(pool.outcomes(&mut second), NO_REPLY);
    first.exchange.close(&pool.context);
    pool.context.service.queue.as_ref().unwrap().dispatch(pool.now);
    assert_eq!(pool.outcomes(&mut second), [PICKED]);
}

#[test]
fn when_memory_is_short_the_last_requests_in_the_order_are_rejected() {
    let (sets, now) = (PoolWorkingSets::new(0), clock::now());
    let hold = |hash, priority| {
        let (connection, verdicts) = mpsc::unbounded_channel();
        let request = RequestToHold {
            prompt: Arc::new(Fingerprint::new(|at| (at == 0).then_some(hash), 64, 64).unwrap()),
            held: HeldPrompt { hash, priority, tenant: None, tokens: 64 },
            bytes: 10,
            deadline: None,
            address: ReplyAddress { connection, stream: StreamId::default() },
        };
        sets.hold(request, 20, now).ok().map(|held| (held, verdicts))
    };
    let [first, second] = [1, 2].map(|hash| hold(hash, 0).unwrap());
    assert!(hold(3, 0).is_none());
    let urgent = hold(4, 1).unwrap();
    assert_eq!([&first, &second, &urgent].map(|(_, verdicts)| verdicts.len()), [0, 1, 0]);
    drop(second);
    assert_eq!(sets.outcomes(HoldOutcome::Overflowed), 2);
}

/// Twelve agents send one request at a time to two engines, each of which has room for eight.
fn check_that_agents_spread_and_stay(system_tokens: u32) {
    let mut pool = Pool::new(ADMISSION, 2, system_tokens + 8 * (1024 + 3 * 64));
    let system = "s".repeat(4 * system_tokens as usize);
    let turns = [0, 1, 2, 3].map(|turn| {
        let own = |agent: char| agent.to_string().repeat(4 * (1024 + turn * 64));
        ('a'..='l').map(|agent| pool.serve(&(system.clone() + &own(agent)))).collect::<Vec<_>>()
    });
    let on_first = turns[0].iter().filter(|&picked| picked == PICKED).count();
    assert!((4..=8).contains(&on_first), "{:?}", turns[0]);
    assert!(turns.iter().all(|picks| *picks == turns[0]), "{turns:?}");
}

#[test]
fn agents_with_a_long_system_prompt_spread_and_stay() {
    check_that_agents_spread_and_stay(3 * 1024);
}

#[test]
fn agents_that_are_mostly_system_prompt_spread_and_stay() {
    check_that_agents_spread_and_stay(10 * 1024);
}
