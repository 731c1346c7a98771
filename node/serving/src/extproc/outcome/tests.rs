//! Tests of failure attribution, from requests and responses to the next picks. Time is passed in.

use convoy_fake_envoy::{
    messages::{self, END, MORE},
    replies,
};
use convoy_picking::{config::ConfigSource, endpoints::BreakerState};
use convoy_proto::ext_proc::ProcessingRequest;
use prost::Message as _;

use super::*;
use crate::{
    extproc::{CallingGateway, Exchange, Flow, ObservedShare, ResponseObservation, ThreadContext},
    fixture,
};

const TOKEN: &str = "data: {\"choices\":[{\"text\":\"word \"}]}\n\n";
const ERROR: &str = "data: {\"error\":{\"message\":\"x\",\"code\":500}}\n\n";
const DONE: &str = "data: [DONE]\n\n";
const KEEP_ALIVE: &str = ": keep-alive\n\n";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reply {
    Tokens,
    Status(&'static str),
    ErrorEvent,
    /// The body ends after these events.
    CutShort(&'static [&'static str]),
    /// The server sends these events, and the client gives up after so many milliseconds.
    GivenUp(&'static [&'static str], u64),
}
use Reply::{CutShort, ErrorEvent, GivenUp, Status, Tokens};

const HANGS: [Reply; 3] =
    [GivenUp(&[], 3000), GivenUp(&[KEEP_ALIVE], 3000), GivenUp(&[TOKEN], 3000)];

struct Pool {
    context: ThreadContext,
    endpoints: Vec<Arc<PoolEndpoint>>,
    now: Instant,
    model: &'static str,
    path: &'static str,
    user_agent: String,
    is_streamed: bool,
    prompts: usize,
    /// What the last message led to. A stream ends early if its response is not observed.
    flow: Flow,
}

impl Pool {
    fn new(endpoints: u32) -> Self {
        Self::observing(endpoints, ResponseObservation::Full)
    }

    fn observing(endpoints: u32, observation: ResponseObservation) -> Self {
        let endpoints: Vec<_> =
            (0..endpoints).map(|slot| fixture::endpoint(&slot.to_string(), slot)).collect();
        let view = fixture::view(&endpoints.iter().collect::<Vec<_>>());
        let text = "apiVersion: llm-d.ai/v1alpha1\nkind: EndpointPickerConfig\n\
                    plugins: [{type: prefix-cache-scorer}]";
        let mut service =
            fixture::pool_service(fixture::config(&ConfigSource::Text(text.into())), view);
        service.options.observation = observation;
        let prefixes = fixture::prefixes(fixture::settings(), fixture::SIGHTING_LIMITS);
        prefixes.mailbox.connect(|_| true);
        service.prefixes = Some(prefixes);
        let context = ThreadContext::new(Arc::new(service), fastrand::Rng::with_seed(1));
        let (now, user_agent) = (clock::now(), String::new());
        Self {
            context,
            endpoints,
            now,
            model: "m",
            path: "/v1/completions",
            user_agent,
            is_streamed: true,
            prompts: 0,
            flow: Flow::Open,
        }
    }

    fn send(&mut self, exchange: &mut Exchange, message: &ProcessingRequest) -> Option<usize> {
        self.flow = exchange
            .on_message(message.encode_to_vec().into(), &mut self.context, self.now)
            .unwrap();
        let replies = replies::decode(self.context.outbox.messages()).unwrap();
        self.context.outbox.clear();
        let picked = replies.iter().find_map(replies::destination)?;
        self.endpoints.iter().position(|endpoint| endpoint.address_text == picked)
    }

    /// Sends a request 50 ms after the last, and returns the endpoint that gave its `reply`.
    fn request(&mut self, prompt: &str, reply: impl Fn(usize) -> Reply) -> usize {
        self.now += Duration::from_millis(50);
        let (model, stream, agent) = (self.model, self.is_streamed, self.user_agent.clone());
        let key = if self.path == "/v1/responses" { "input" } else { "prompt" };
        let body = format!(r#"{{"model":"{model}","{key}":"{prompt}","stream":{stream}}}"#);
        let envoy = CallingGateway { allows_early_close: true, ..CallingGateway::default() };
        let mut exchange =
            Exchange::new(envoy, self.context.service.admit_stream().err(), self.now);
        let request = messages::request(&[(":path", self.path), ("user-agent", &agent)], body);
        let picked = request.map(|message| self.send(&mut exchange, &message))[1].unwrap();
        let ok = || messages::response_headers(&[(":status", "200")], MORE);
        let response = match reply(picked) {
            _ if self.flow == Flow::Finished => Vec::new(),
            Tokens => vec![ok(), messages::response_body([TOKEN, DONE].concat(), END)],
            CutShort(events) => vec![ok(), messages::response_body(events.concat(), END)],
            ErrorEvent => vec![ok(), messages::response_body(ERROR, END)],
            Status(status) => vec![messages::response_headers(&[(":status", status)], END)],
            GivenUp([], _) => Vec::new(),
            GivenUp(events, _) => vec![ok(), messages::response_body(events.concat(), MORE)],
        };
        if reply(picked) == Tokens {
            // No actor indexes sightings here, so this one is dated ahead to stay in the buffer.
            let (prefixes, later) =
                (self.context.service.prefixes.as_ref(), self.now + Duration::from_hours(1));
            prefixes.unwrap().sighted(&self.endpoints[picked], later, &self.context.prompt);
        }
        for message in &response {
            self.send(&mut exchange, message);
        }
        if let GivenUp(_, after_ms) = reply(picked) {
            self.now += Duration::from_millis(after_ms);
        }
        exchange.on_abort(&self.context, self.now);
        exchange.close(&self.context);
        picked
    }

    /// A prompt that shares nothing with earlier ones, and is too short to be cached.
    fn question(&mut self) -> String {
        self.prompts += 1;
        format!("question {}", self.prompts)
    }

    /// How many of `count` new requests go to endpoint 0, which alone gives `reply`.
    fn sent_to_first(&mut self, count: usize, reply: Reply) -> usize {
        let picks = (0..count).map(|_| {
            let question = self.question();
            self.request(&question, |at| if at == 0 { reply } else { Tokens })
        });
        picks.filter(|&picked| picked == 0).count()
    }

    /// Sends a turn of each of `count` conversations, and returns their endpoints.
    fn turns(&mut self, count: usize, turn: usize, reply: impl Fn(usize) -> Reply) -> Vec<usize> {
        (0..count).map(|number| self.request(&conversation(number, turn), &reply)).collect()
    }

    fn ejected(&self) -> Vec<usize> {
        (0..self.endpoints.len()).filter(|&at| is_failing(&self.endpoints[at])).collect()
    }
}

/// Each turn adds a block.
fn conversation(number: usize, turn: usize) -> String {
    format!("{number:04}").repeat(64 * (2 + turn))
}

fn failures() -> impl Iterator<Item = Reply> {
    ["400", "401", "403", "404", "413", "422", "500", "502"]
        .map(Status)
        .into_iter()
        .chain([ErrorEvent])
}

#[test]
fn a_server_that_alone_rejects_or_fails_loses_its_requests_and_regains_them() {
    for (reply, servers) in failures().zip([4, 2].into_iter().cycle()) {
        let mut pool = Pool::new(servers);
        assert!(pool.sent_to_first(100, reply) <= 4, "{reply:?}");
        assert!(pool.sent_to_first(100, reply) <= 2, "{reply:?}");
        assert_eq!(pool.ejected(), [0], "{reply:?}");
        pool.now += Duration::from_secs(11);
        assert!(pool.sent_to_first(60, Tokens) >= 8, "{reply:?}");
        assert_eq!(pool.ejected(), [0; 0], "{reply:?}");
    }
}

#[test]
fn a_server_that_lacks_one_model_keeps_the_others() {
    let mut pool = Pool::new(4);
    let homes = pool.turns(12, 0, |_| Tokens);
    pool.model = "adapter";
    assert_eq!(pool.sent_to_first(100, Status("404")), 2);
    let summary = pool.endpoints[0].state.scoped.summary(pool.now).unwrap();
    assert_eq!((summary.cause, summary.is_proven), (Cause::NotFound, true));
    pool.model = "m";
    assert!(homes.contains(&0) && pool.ejected().is_empty());
    assert_eq!(pool.turns(12, 1, |_| Tokens), homes);
}

#[test]
fn a_404_in_the_responses_api_is_not_taken_for_a_missing_model() {
    let mut pool = Pool { path: "/v1/responses", ..Pool::new(4) };
    pool.sent_to_first(20, Status("404"));
    let summary = pool.endpoints[0].state.scoped.summary(pool.now).unwrap();
    assert_eq!((summary.cause, summary.is_proven), (Cause::Rejected, false));
}

/// Responses that begin with 200, and then end or are reset.
const BROKEN: [Reply; 4] =
    [CutShort(&[]), CutShort(&[TOKEN]), GivenUp(&[KEEP_ALIVE], 50), GivenUp(&[TOKEN], 50)];

#[test]
fn a_server_that_alone_breaks_off_its_responses_is_ejected_until_it_completes_them() {
    for reply in BROKEN {
        let mut pool = Pool::new(4);
        let sent = pool.sent_to_first(400, reply);
        assert!(sent <= 20, "{reply:?}: {sent}");
        assert_eq!(pool.ejected(), [0], "{reply:?}");
        pool.sent_to_first(400, Tokens);
        assert!(pool.sent_to_first(100, Tokens) >= 10, "{reply:?}");
    }
}

#[test]
fn requests_that_fail_everywhere_do_not_use_up_the_probes_of_an_ejected_server() {
    let mut pool = Pool::new(4);
    pool.sent_to_first(400, Status("500"));
    assert_eq!(pool.ejected(), [0]);
    pool.model = "nobody's";
    for _ in 0..300 {
        let question = pool.question();
        pool.request(&question, |_| Status("500"));
    }
    pool.model = "m";
    assert!(pool.sent_to_first(40, Tokens) > 0);
}

#[test]
fn responses_that_break_off_everywhere_move_no_conversation() {
    for reply in BROKEN {
        check_that_nobody_moves("m", reply, |_| conversation(99, 0));
        check_that_nobody_moves("m", reply, |number| conversation(100 + number, 0));
    }
}

#[test]
fn a_server_that_rejects_every_client_or_every_model_gets_less_than_its_share() {
    for is_by_client in [true, false] {
        let mut pool = Pool::new(4);
        let sent = (0..100).map(|number| {
            if is_by_client {
                pool.user_agent = number.to_string();
            } else {
                pool.model = number.to_string().leak();
            }
            pool.sent_to_first(1, Status("401"))
        });
        assert!(sent.sum::<usize>() <= 4);
    }
}

#[test]
fn a_server_with_a_shorter_context_keeps_the_short_prompts() {
    let (mut pool, mut long, mut short) = (Pool::new(2), 0, 0);
    for number in 0..40 {
        let reply = |at| if at == 0 { Status("400") } else { Tokens };
        long += usize::from(pool.request(&conversation(number, 20), reply) == 0);
        short += pool.sent_to_first(1, Tokens);
    }
    assert!(long <= 3 && short >= 12, "{long} {short}");
}

#[test]
fn conversations_leave_a_server_that_fails_them_all() {
    let mut pool = Pool::new(4);
    let homes = pool.turns(48, 0, |_| Tokens);
    let reply = |at| if at == 0 { Status("500") } else { Tokens };
    let next = pool.turns(48, 1, reply);
    let failed = next.iter().filter(|&&at| at == 0).count();
    assert!(failed <= 8 && pool.ejected() == [0], "{failed} of {homes:?}");
    assert!(homes.iter().zip(&next).all(|(home, next)| home == next || *home == 0));
}

#[test]
fn a_retry_leaves_a_server_that_hangs_by_the_third_try() {
    let replies = HANGS.into_iter().chain([GivenUp(&[], 300)]);
    for (hang, is_streamed) in replies.map(|it| (it, true)).chain([(HANGS[0], false)]) {
        let mut pool = Pool::new(4);
        pool.is_streamed = is_streamed;
        let home = pool.turns(1, 0, |_| Tokens)[0];
        let reply = |at| if at == home { hang } else { Tokens };
        let tries = [(); 3].map(|()| pool.turns(1, 1, reply)[0]);
        assert!(tries[0] == home && tries[2] != home, "{hang:?}: {tries:?}");
    }
}

#[test]
fn a_server_that_hangs_loses_new_requests_too() {
    for hang in HANGS {
        let mut pool = Pool::new(4);
        assert!(pool.sent_to_first(200, hang) <= 5, "{hang:?}");
        assert_eq!(pool.ejected(), [0], "{hang:?}");
    }
}

/// A client that nothing but its prompts tells from the others gets `reply` from every server.
#[track_caller]
fn check_that_nobody_moves(model: &'static str, reply: Reply, prompt: impl Fn(usize) -> String) {
    for servers in [2, 4] {
        let mut pool = Pool::new(servers);
        let homes = pool.turns(6, 0, |_| Tokens);
        for turn in 1..4 {
            pool.model = model;
            for number in 0..12 {
                pool.now += Duration::from_millis(450);
                pool.request(&prompt(turn * 12 + number), |_| reply);
                assert_eq!(pool.ejected(), [0; 0], "{reply:?}");
            }
            pool.model = "m";
            assert_eq!(pool.turns(6, turn, |_| Tokens), homes, "{reply:?}");
        }
    }
}

#[test]
fn requests_that_fail_everywhere_move_no_conversation() {
    for reply in [Status("500"), Status("400"), Status("429"), ErrorEvent] {
        check_that_nobody_moves("m", reply, |_| conversation(99, 0));
        check_that_nobody_moves("m", reply, |number| conversation(100 + number, 0));
        check_that_nobody_moves("m", reply, |number| format!("{}{number}", conversation(0, 0)));
    }
    check_that_nobody_moves("nobody's", Status("404"), |number| number.to_string());
}

#[test]
fn an_impatient_client_moves_no_conversation() {
    for after_ms in [50, 300, 1500] {
        check_that_nobody_moves("m", GivenUp(&[], after_ms), |number| {
            conversation(100 + number, 0)
        });
    }
}

#[test]
fn random_failures_among_good_requests_eject_nobody() {
    let mut random = fastrand::Rng::with_seed(1);
    for percent in [10, 50, 90, 100] {
        let mut pool = Pool::new(4);
        for _ in 0..400 {
            let reply = if random.u8(..100) < percent { Status("500") } else { Tokens };
            let question = pool.question();
            pool.request(&question, |_| reply);
            assert_eq!(pool.ejected(), [0; 0], "{percent} %");
        }
    }
}

#[test]
fn a_stream_that_is_cancelled_while_it_delivers_tokens_is_a_success() {
    let mut pool = Pool::new(1);
    let state = Arc::clone(&pool.endpoints[0].state);
    state.breaker.record(BreakerEvent::Failure, pool.now, 0);
    pool.sent_to_first(1, Status("500"));
    assert_eq!(state.breaker.state(), BreakerState::Open(2));
    pool.sent_to_first(2, GivenUp(&[TOKEN], 20));
    assert!(state.breaker.is_closed() && state.failure_streak(pool.now) == 0);
}

#[test]
fn a_full_engine_gets_a_short_backoff_and_is_not_failing() {
    for status in ["429", "503"] {
        let mut pool = Pool::new(4);
        assert!(pool.sent_to_first(200, Status(status)) <= 7);
        assert!(pool.ejected().is_empty());
        assert_eq!(pool.endpoints[0].state.failure_streak(pool.now), 0);
        pool.now += Duration::from_secs(3);
        assert!(pool.sent_to_first(40, Tokens) >= 5);
    }
}

#[test]
fn one_sampled_failure_gets_the_next_requests_observed() {
    let mut pool = Pool::observing(4, ResponseObservation::Some(ObservedShare::new(0.2).unwrap()));
    pool.sent_to_first(100, Status("404"));
    assert!(pool.sent_to_first(100, Status("404")) <= 1);
}
