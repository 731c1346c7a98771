//! Tests of the prefill backlog of one engine, as seen by one or two replicas.
//!
//! The backlog is the seconds of prefill left. An *unobserved* prefill shows no first token.

use super::*;

/// Engines that prefill one token per millisecond.
const POOL: PoolLatency =
    PoolLatency { per_prompt_s: 0.0, per_token_s: 0.001, ..PoolLatency::PRIOR };

fn prompt(tokens: u32) -> PrefillWork {
    PrefillWork::new(tokens, tokens)
}

fn after(seconds: f64) -> Instant {
    static BEGAN: OnceLock<Instant> = OnceLock::new();
    *BEGAN.get_or_init(convoy_runtime::clock::now) + Duration::from_secs_f64(seconds)
}

#[track_caller]
fn check(model: &LatencyModel, at: f64, expected: f64) {
    let backlog_s = model.backlog_s(&POOL, after(at));
    assert!((backlog_s - expected).abs() < 1e-5, "{backlog_s} at {at}, not {expected}");
}

#[test]
fn the_backlog_shrinks_with_time_but_not_to_zero() {
    let engine = LatencyModel::default();
    check(&engine, 0.0, 0.0);
    engine.prefill_started(prompt(1000), after(1.0));
    engine.prefill_started(prompt(3000), after(1.5));
    check(&engine, 1.5, 3.5);
    engine.prefill_finished(prompt(1000), after(2.0));
    check(&engine, 2.0, 3.0);
    check(&engine, 9.0, 0.3);
    engine.prefill_finished(prompt(3000), after(9.5));
    check(&engine, 9.5, 0.0);
    let timed = engine.observations().streamed;
    let work = prompt(1000).plus(prompt(3000));
    assert_eq!(timed, TimedWork::new(8_500_000, work, 0));
}

#[test]
fn the_backlog_is_at_most_the_pending_prefill() {
    let engine = LatencyModel::default();
    engine.prefill_started(prompt(1000), after(0.0));
    engine.prefill_started(prompt(1000), after(0.0));
    engine.prefill_finished(prompt(1000), after(0.2));
    check(&engine, 0.2, 1.0);
}

#[test]
fn the_prefills_of_all_replicas_add_up() {
    let (state, peer) = (EndpointState::default(), LatencyModel::default());
    let (local, mut gossip, mut previous) =
        (&state.latency, LatencyGossip::default(), LatencyReport::default());
    let mut receive = |at: f64| {
        let (report, now) = (peer.local_report(), after(at));
        let context = ReceiveContext {
            sent_at: now,
            now,
            starts_full_state: false,
            has_joined: true,
            jitter: || 0,
        };
        gossip.receive(Some(&state), Some(previous), report, &context);
        previous = report;
    };
    peer.prefill_started(prompt(2000), after(0.0));
    peer.add_kv_tokens(2000);
    let sample = DecodeSample { time_us: 900, stalled_us: 100, tokens: 9 };
    peer.record_sample(sample);
    receive(0.0);
    local.prefill_started(prompt(1000), after(1.0));
    check(local, 1.0, 2.0);
    assert_eq!(local.kv_tokens(), 2000);
    local.prefill_finished(prompt(1000), after(2.0));
    peer.prefill_finished(prompt(2000), after(2.5));
    peer.remove_kv_tokens(2000);
    receive(2.5);
    check(local, 2.5, 0.0);
    assert_eq!(local.kv_tokens(), 0);
    let observed = local.observations();
    assert_eq!((observed.decode, local.silence_s(after(2.5))), (sample, Some(0.0)));
    assert_eq!((observed.traffic.requests, observed.streamed.time_us), (2, 2_500_000));
}

#[test]
fn an_unobserved_prefill_ends_after_its_estimate() {
    let engine = LatencyModel::default();
    engine.unobserved_prefill_started(1.0, after(0.0));
    engine.unobserved_prefill_started(1.0, after(0.5));
    check(&engine, 0.5, 1.5);
    engine.prefill_started(prompt(1000), after(1.0));
    check(&engine, 1.0, 2.0);
    engine.prefill_finished(prompt(1000), after(2.0));
    check(&engine, 2.0, 0.0);
    let timed = engine.observations().streamed;
    assert_eq!(timed, TimedWork::default(), "the time of neither prefill is known");
}

#[test]
fn failed_requests_stay_out_of_the_fit() {
    let engine = LatencyModel::default();
    engine.prefill_started(prompt(1000), after(0.0));
    engine.prefill_abandoned(prompt(1000), after(0.001));
    check(&engine, 0.001, 0.0);
    assert_eq!(engine.observations().streamed, TimedWork::default());
    engine.prefill_started(prompt(1000), after(1.0));
    engine.prefill_finished(prompt(1000), after(2.0));
    assert_eq!(engine.observations().streamed.time_us, 1_000_000);
}

#[test]
fn a_rejected_request_leaves_no_backlog_on_any_replica() {
    let [local, peer] = [(); 2].map(|()| LatencyModel::default());
    local.unobserved_prefill_started(40.0, after(0.0));
    local.unobserved_prefill_started(2.0, after(0.0));
    let report = local.local_report();
    peer.add_peer_report(&LatencyReport::default(), &report, after(0.0));
    local.unobserved_prefill_ended(39.0, after(1.0));
    peer.add_peer_report(&report, &local.local_report(), after(1.0));
    check(&local, 1.0, 2.0);
    check(&peer, 1.0, 2.0);
}

#[test]
fn a_prefill_of_unknown_size_is_timed_by_no_replica() {
    for (is_lower_bound, is_streamed) in
        [(false, true), (true, true), (false, false), (true, false)]
    {
        let (state, peer) = (std::sync::Arc::<EndpointState>::default(), LatencyModel::default());
        let known = state.latency.estimate(prompt(10), 500_000, &POOL, after(0.0));
        let estimate = PrefillEstimate { is_lower_bound, ..known };
        let clock = || after(9.0);
        let mut tracker =
            RequestTracker::start(&state, &state, estimate, is_streamed, 1, after(0.0), clock);
        peer.add_peer_report(&LatencyReport::default(), &state.latency.local_report(), after(0.0));
        tracker.on_tokens(1, after(8.0));
        tracker.on_end(Some(1), after(8.0));
        peer.end_period_if_idle(after(8.0));
        let is_timed = |model: &LatencyModel| {
            model.observations().streamed.plus(model.observations().unstreamed).time_us > 0
        };
        assert_eq!(is_timed(&state.latency), !is_lower_bound, "streamed: {is_streamed}");
        assert_eq!(is_timed(&peer), is_streamed && !is_lower_bound, "streamed: {is_streamed}");
    }
}
