//! Engines of known speeds, and what is learned of them.

use std::time::Duration;

use super::*;
use crate::scheduling::fixture::{World, unsampled};

/// Makes each engine read prompts of many lengths, one after the other, at so many seconds a token, and returns what was
/// learned.
fn learned(paces: &[f64]) -> (PoolSpeeds, Vec<f64>) {
    let rows: Vec<_> = paces.iter().map(|_| unsampled()).collect();
    let (world, mut learner) = (World::of(&rows), SpeedLearner::default());
    let (mut random, mut now) = (fastrand::Rng::with_seed(3), world.now);
    for _ in 0..200 {
        let tokens = random.u32(50..4000);
        let work = PromptWork::of(tokens, tokens);
        let mut longest = now;
        for (member, pace) in world.view.members.iter().zip(paces) {
            let took = Duration::from_secs_f64(0.02 + pace * f64::from(tokens));
            let reading = member.endpoint.in_flight.reading();
            reading.started(work, now);
            reading.read(work, now + took);
            longest = longest.max(now + took);
        }
        now = longest;
        learner.update(&world.view, now);
    }
    let reading = |member: &Member| member.endpoint.in_flight.reading().slowness();
    (learner.update(&world.view, now), world.view.members.iter().map(reading).collect())
}

#[test]
fn speeds_are_those_that_answers_show() {
    let (speeds, slowness) = learned(&[0.001, 0.001, 0.001_1]);
    assert!((speeds.token_s / 0.001 - 1.0).abs() < 0.15, "{speeds:?}");
    assert_eq!(slowness, [1.0; 3], "small differences are noise");
}

#[test]
fn an_engine_at_half_speed_stands_out() {
    let (speeds, slowness) = learned(&[0.001, 0.002, 0.001]);
    assert!((speeds.token_s / 0.001 - 1.0).abs() < 0.15, "{speeds:?}");
    let close = |engine: usize, expected: f64| (slowness[engine] - expected).abs() < 0.2;
    assert!(close(0, 1.0) && close(1, 2.0) && close(2, 1.0), "{slowness:?}");
}

#[test]
fn arrivals_are_those_of_the_last_half_minute() {
    let (world, mut learner) = (World::of(&[unsampled(), unsampled()]), SpeedLearner::default());
    let reading = world.view.members[0].endpoint.in_flight.reading();
    let mut arrivals = Vec::new();
    for second in 0..90 {
        let now = world.now + Duration::from_secs(second);
        for _ in 0..if second < 45 { 10 } else { 0 } {
            reading.started_unseen(0.0, now);
        }
        arrivals.push(learner.update(&world.view, now).arrivals);
    }
    let close = |second: usize, expected: f64| (arrivals[second] - expected).abs() < 0.6;
    assert!(close(3, 4.0) && close(30, 5.0) && close(60, 2.5) && close(80, 0.0), "{arrivals:?}");
}

#[test]
fn answers_that_come_slower_than_at_best_show_a_busy_pool() {
    let (world, mut learner) = (World::of(&[unsampled()]), SpeedLearner::default());
    let reading = world.view.members[0].endpoint.in_flight.reading();
    let mut slowdown = |from: u64, millis: u64| {
        let mut last = 0.0;
        for second in from..from + 20 {
            reading.answered(200, Duration::from_millis(200 * millis));
            last = learner.update(&world.view, world.now + Duration::from_secs(second)).slowdown;
        }
        last
    };
    assert!((slowdown(0, 10) - 1.0).abs() < 0.01);
    assert!((slowdown(20, 35) - 3.5).abs() < 0.1);
    assert!((slowdown(40, 5) - 1.0).abs() < 0.1);
}

#[test]
fn without_streams_a_pool_that_reads_half_of_its_time_is_half_as_fast() {
    let (world, mut learner) = (World::of(&[unsampled(), unsampled()]), SpeedLearner::default());
    world.view.members[0].endpoint.in_flight.reading().started_unseen(60.0, world.now);
    learner.update(&world.view, world.now);
    let slowdown = learner.update(&world.view, world.now + Duration::from_secs(30)).slowdown;
    assert!((slowdown - 2.0).abs() < 0.01, "{slowdown}");
}

/// Two engines read one long prompt each in so many `seconds`, one after the other. Returns how slow they seem `later`.
fn slowness_after(seconds: [u64; 2], later: Duration) -> Vec<f64> {
    let (world, mut learner) = (World::of(&[unsampled(), unsampled()]), SpeedLearner::default());
    let readings = world.view.members.iter().map(|member| member.endpoint.in_flight.reading());
    let (work, mut now) = (PromptWork::of(12_000, 12_000), world.now);
    for (reading, seconds) in readings.clone().zip(seconds) {
        reading.started(work, now);
        now += Duration::from_secs(seconds);
        reading.read(work, now);
        learner.update(&world.view, now);
    }
    learner.update(&world.view, now + later);
    readings.map(|reading| reading.slowness().round()).collect()
}

#[test]
fn the_engine_that_answers_first_is_not_blamed_for_wrong_assumptions() {
    assert_eq!(slowness_after([3, 3], Duration::ZERO), [1.0, 1.0]);
}

#[test]
fn a_slow_engine_that_gets_no_requests_is_tried_again_within_minutes() {
    assert_eq!(slowness_after([3, 30], Duration::from_mins(1)), [1.0, 10.0]);
    assert_eq!(slowness_after([3, 30], Duration::from_mins(4)), [1.0, 1.0]);
}
