//! One engine, and what one or two replicas see of it.

use super::*;

/// Engines that read a token in a millisecond.
const SPEEDS: PoolSpeeds = PoolSpeeds { prompt_s: 0.0, token_s: 0.001, ..PoolSpeeds::ASSUMED };

fn prompt(tokens: u32) -> PromptWork {
    PromptWork::of(tokens, tokens)
}

fn after(seconds: f64) -> Instant {
    static BEGAN: OnceLock<Instant> = OnceLock::new();
    *BEGAN.get_or_init(convoy_system::clock::now) + Duration::from_secs_f64(seconds)
}

#[track_caller]
fn check(reading: &EndpointReading, at: f64, expected: f64) {
    let left = reading.seconds_left(&SPEEDS, after(at));
    assert!((left - expected).abs() < 1e-5, "{left} at {at}, not {expected}");
}

#[test]
fn what_is_left_shrinks_with_time_but_not_to_nothing() {
    let engine = EndpointReading::default();
    check(&engine, 0.0, 0.0);
    engine.started(prompt(1000), after(1.0));
    engine.started(prompt(3000), after(1.5));
    check(&engine, 1.5, 3.5);
    engine.read(prompt(1000), after(2.0));
    check(&engine, 2.0, 3.0);
    check(&engine, 9.0, 0.3);
    engine.read(prompt(3000), after(9.5));
    check(&engine, 9.5, 0.0);
    let read = engine.take_news().read;
    let work = prompt(1000).plus(prompt(3000));
    assert_eq!(read, ReadingTimes { took_us: 8_500_000, work, output_tokens: 0 });
}

#[test]
fn no_more_is_left_than_what_is_unread() {
    let engine = EndpointReading::default();
    engine.started(prompt(1000), after(0.0));
    engine.started(prompt(1000), after(0.0));
    engine.read(prompt(1000), after(0.2));
    check(&engine, 0.2, 1.0);
}

#[test]
fn replicas_add_up_what_they_have_sent() {
    let [here, there] = [(); 2].map(|()| EndpointReading::default());
    let mut heard = ReadingReport::default();
    let mut hear = |at: f64| {
        let report = there.report();
        here.hear(&heard, &report, after(at));
        here.set_others(report.unread, report.held_tokens);
        here.end_if_read(after(at));
        heard = report;
    };
    there.started(prompt(2000), after(0.0));
    there.hold(2000);
    hear(0.0);
    here.started(prompt(1000), after(1.0));
    check(&here, 1.0, 2.0);
    assert_eq!(here.held_tokens(), 2000);
    here.read(prompt(1000), after(2.0));
    there.read(prompt(2000), after(2.5));
    there.release(2000);
    hear(2.5);
    check(&here, 2.5, 0.0);
    assert_eq!(here.held_tokens(), 0);
    let news = here.take_news();
    assert_eq!((news.requests, news.read.took_us), (2, 2_500_000));
}

#[test]
fn a_prompt_whose_first_token_is_not_seen_is_read_when_its_estimate_is_over() {
    let engine = EndpointReading::default();
    engine.started_unseen(1.0, after(0.0));
    engine.started_unseen(1.0, after(0.5));
    check(&engine, 0.5, 1.5);
    engine.started(prompt(1000), after(1.0));
    check(&engine, 1.0, 2.0);
    engine.read(prompt(1000), after(2.0));
    check(&engine, 2.0, 0.0);
    assert_eq!(
        engine.take_news().read,
        ReadingTimes::default(),
        "it is not known how long either took"
    );
}

#[test]
fn requests_that_fail_teach_nothing() {
    let engine = EndpointReading::default();
    engine.started(prompt(1000), after(0.0));
    engine.abandoned(prompt(1000), after(0.001));
    check(&engine, 0.001, 0.0);
    assert_eq!(engine.take_news().read, ReadingTimes::default());
    engine.started(prompt(1000), after(1.0));
    engine.read(prompt(1000), after(2.0));
    assert_eq!(engine.take_news().read.took_us, 1_000_000);
}

#[test]
fn a_prompt_that_was_refused_leaves_nothing_to_read_on_any_replica() {
    let [here, there] = [(); 2].map(|()| EndpointReading::default());
    here.started_unseen(40.0, after(0.0));
    here.started_unseen(2.0, after(0.0));
    let told = here.report();
    there.hear(&ReadingReport::default(), &told, after(0.0));
    here.ended_unseen(39.0, after(1.0));
    there.hear(&told, &here.report(), after(1.0));
    check(&here, 1.0, 2.0);
    check(&there, 1.0, 2.0);
}
