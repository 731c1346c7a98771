//! Plays each kind of failure through the detector round by round, along with traffic that must
//! raise no finding. A round is one run of the detector, which stands for four seconds, and a
//! window is five rounds. A finding is a reported problem. A request that the gateway misroutes is
//! `Bypassed` at the picked endpoint, and `Substituted` at the one that gets it.

use std::sync::Arc;

use convoy_picking::endpoints::{BreakerEvent, EndpointState, Load, ResponseStats, Sample};
use convoy_runtime::clock;
use convoy_serving::{
    fixture::{endpoint, view},
    metrics::GatewayError,
};

use super::*;

/// Three endpoints, of which the first is the faulty one.
struct TestPool {
    view: View,
    detector: OutlierDetector,
    gateway_errors: [u64; 6],
    now: Instant,
}

impl TestPool {
    fn new() -> Self {
        let view = view(&[&endpoint("a", 1), &endpoint("b", 2), &endpoint("c", 3)]);
        let mut pool = Self {
            view,
            detector: OutlierDetector::default(),
            gateway_errors: [0; 6],
            now: clock::now(),
        };
        for at in 0..3 {
            pool.set_load(at, 0, 0.1);
        }
        assert_eq!(pool.after(5, |pool| pool.respond(0, 20, 50)), "");
        pool
    }

    fn at(&self, at: usize) -> &EndpointState {
        &self.view.members[at].endpoint.state
    }

    fn set_load(&mut self, at: usize, waiting: u32, used: f64) {
        let requests = Some(waiting);
        let load = Load {
            waiting_requests: requests,
            running_requests: requests,
            kv_used_ratio: Some(used),
            ..Load::default()
        };
        self.view.members[at].sample = Some(Arc::new(Sample::new(load, clock::now())));
    }

    fn sent(&self, at: usize, count: u64) -> &ResponseStats {
        self.at(at).responses.add(ResponseStat::Sent, count);
        &self.at(at).responses
    }

    fn respond(&self, at: usize, count: u64, after_ms: u64) {
        for _ in 0..count {
            self.sent(at, 1).record_ttft(Duration::from_millis(after_ms));
            self.at(at).responses.record_output(50, Duration::from_secs(1));
        }
    }

    fn fail(&self, at: usize, how: ResponseStat) {
        self.sent(at, 1).add(how, 1);
        self.at(at).breaker.record(BreakerEvent::Failure, clock::now(), 0);
    }

    /// Runs one round, and returns the ids of its findings.
    fn round(&mut self) -> String {
        self.now += ROUND_INTERVAL;
        let window =
            self.detector.record(&self.view, Counters(self.gateway_errors.into()), self.now);
        let found = self.detector.evaluate(&self.view, &window, true);
        let all = found.endpoint_findings.values().chain(&found.pool_findings);
        all.map(|finding| finding.kind.id).collect::<Vec<_>>().join(" ")
    }

    /// Runs `rounds` rounds and returns the last one's findings. Before each, `before_round` is
    /// called and the other endpoints respond normally.
    fn after(&mut self, rounds: usize, mut before_round: impl FnMut(&mut Self)) -> String {
        let mut found = String::new();
        for _ in 0..rounds {
            before_round(self);
            self.respond(1, 20, 50);
            self.respond(2, 20, 50);
            found = self.round();
        }
        found
    }
}

#[track_caller]
fn check(expected: &str, before_round: impl FnMut(&mut TestPool)) {
    assert_eq!(TestPool::new().after(WINDOW_ROUNDS, before_round), expected);
}

#[test]
fn each_endpoint_problem_is_found_within_one_window() {
    check("endpoints-failing", |pool| pool.fail(0, ResponseStat::Failed));
    check("endpoints-failing", |pool| {
        pool.respond(0, 8, 50);
        pool.sent(0, 2).add(ResponseStat::Failed, 2);
    });
    check("endpoint-unreached", |pool| pool.fail(0, ResponseStat::Bypassed));
    check("endpoint-rejects errors-risen", |pool| pool.sent(0, 20).add(ResponseStat::Rejected, 20));
    check("endpoint-hangs", |pool| {
        pool.at(0).load.request_started(1, 100);
        pool.at(0).stall.expect(Duration::ZERO, true);
    });
    check("cache-full", |pool| pool.set_load(0, 0, 0.99));
    check("requests-piled", |pool| pool.set_load(0, 9, 0.5));
    check("endpoint-slow", |pool| {
        pool.respond(0, 18, 50);
        pool.respond(0, 2, 7000);
    });
    check("endpoint-slow", |pool| {
        pool.respond(0, 1, 50);
        pool.at(0).latency.record_decode(50, Duration::from_secs(20));
    });
}

#[test]
fn a_full_engine_is_reported_only_if_it_stays_idle() {
    for (running, expected) in [(8, ""), (0, "endpoints-failing")] {
        let mut pool = TestPool::new();
        pool.set_load(0, running, 0.5);
        pool.set_load(1, 2, 0.5);
        pool.set_load(2, 2, 0.5);
        let reject = |pool: &mut TestPool| {
            pool.sent(0, 20).add(ResponseStat::Failed, 20);
            pool.at(0).responses.add(ResponseStat::Unavailable, 20);
        };
        assert_eq!(pool.after(WINDOW_ROUNDS, reject), "");
        assert_eq!(pool.after(10, reject), expected);
    }
}

#[test]
fn each_gateway_problem_is_found_within_one_window() {
    let gateway_errors = [
        (GatewayError::NoTls, "gateway-tls"),
        (GatewayError::NoHttp2, "gateway-protocol"),
        (GatewayError::NoBody, "bodies-missing"),
        (GatewayError::UnknownObjective, "objective-unknown"),
        (GatewayError::Rejected, "errors-risen"),
    ];
    for (error, kind) in gateway_errors {
        check(kind, |pool| pool.gateway_errors[error as usize] += 10);
    }
    check("picks-ignored", |pool| {
        for at in (0..3).cycle().take(24) {
            pool.fail(at, ResponseStat::Bypassed);
            pool.at(at).responses.add(ResponseStat::Substituted, 1);
        }
    });
}

#[test]
fn one_late_response_counts_only_with_a_high_slowdown_factor() {
    let mut pool = TestPool::new();
    pool.after(5, |_| {});
    assert_eq!(pool.after(1, |pool| pool.respond(0, 1, 7000)), "");
    assert_eq!(pool.after(1, |pool| pool.at(0).latency.set_slowdown_factor(9.0)), "endpoint-slow");
}

#[test]
fn many_running_requests_beside_an_idle_endpoint_are_a_pile_though_none_waits() {
    for (running, expected) in [(15, ""), (16, "requests-piled")] {
        check(expected, |pool| {
            let (waiting_requests, running_requests) = (Some(0), Some(running));
            let load = Load { waiting_requests, running_requests, ..Load::default() };
            pool.view.members[0].sample = Some(Arc::new(Sample::new(load, clock::now())));
        });
    }
}

#[test]
fn an_endpoint_that_is_late_because_its_prompts_are_long_is_not_slow() {
    for (prompt_tokens, expected) in [(100_000, ""), (1000, "endpoint-slow")] {
        check(expected, |pool| {
            pool.respond(0, 20, 5000);
            for (at, tokens) in [prompt_tokens, 1000, 1000].into_iter().enumerate() {
                pool.at(at).responses.add(ResponseStat::PromptTokens, 20 * tokens);
            }
        });
    }
}

#[test]
fn an_endpoint_that_decodes_fast_is_not_slow_beside_faster_ones() {
    check("", |pool| {
        pool.respond(0, 20, 50);
        for (at, tokens) in [10_000, 1_000_000, 1_000_000].into_iter().enumerate() {
            pool.at(at).responses.record_output(tokens, Duration::from_secs(1));
        }
    });
}

#[test]
fn an_engine_that_decodes_a_long_response_does_not_hang() {
    let mut used = 0.1;
    check("", |pool| {
        used += 0.01;
        pool.at(0).load.request_started(1, 100);
        pool.set_load(0, 0, used);
    });
}

#[test]
fn a_finding_outlasts_its_requests_until_the_endpoint_recovers() {
    let mut pool = TestPool::new();
    pool.after(5, |pool| pool.respond(0, 2, 7000));
    assert_eq!(pool.after(20, |_| {}), "endpoint-slow");
    assert_eq!(pool.after(1, |pool| pool.respond(0, 5, 50)), "");
}

#[test]
fn a_restart_clears_older_findings_and_is_reported_for_a_minute() {
    let mut pool = TestPool::new();
    pool.after(5, |pool| pool.respond(0, 2, 7000));
    let restarted = Arc::make_mut(&mut pool.view.members[0].endpoint);
    (restarted.state, restarted.incarnation) = (Arc::default(), Some("2".into()));
    assert_eq!(pool.after(15, |_| {}), "endpoint-restarted");
    assert_eq!(pool.round(), "");
}

#[test]
fn no_traffic_is_reported_only_after_steady_traffic() {
    for (busy_rounds, expected) in [(0, ""), (100, "traffic-stopped")] {
        let mut pool = TestPool::new();
        pool.after(busy_rounds, |_| {});
        assert_eq!([(); 15].map(|()| pool.round())[13..], ["", expected]);
    }
}

#[test]
fn an_hour_of_random_errors_and_latencies_raises_no_finding() {
    let (mut pool, mut random) = (TestPool::new(), fastrand::Rng::with_seed(1));
    for round in 0..900 {
        for _ in 0..random.usize(..100) {
            match (random.usize(..3), random.u64(..100)) {
                (at, 0) => pool.sent(at, 1).add(ResponseStat::Failed, 1),
                (at, speed) => pool.respond(at, 1, 10_000 / speed),
            }
        }
        assert_eq!(pool.round(), "", "{round}");
    }
}

#[test]
fn counters_from_a_peer_cannot_overflow() {
    let mut pool = TestPool::new();
    let mut window = pool.detector.record(&pool.view, Counters::default(), pool.now);
    for sums in window.endpoints.values_mut().chain([&mut window.gateways]) {
        sums.0 = vec![u64::MAX; 40];
    }
    let found = pool.detector.evaluate(&pool.view, &TrafficWindow::sum([&window, &window]), true);
    assert_eq!(found.endpoints.len(), 3);
}

#[test]
fn elevated_errors_outlast_a_five_minute_alert() {
    let reject = |pool: &mut TestPool| pool.gateway_errors[GatewayError::Rejected as usize] += 10;
    assert_eq!(TestPool::new().after(150, reject), "errors-risen");
}
