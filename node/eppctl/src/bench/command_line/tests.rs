//! Valid command lines, and the errors of invalid ones.

use super::*;

fn asked(line: &str) -> Result<BenchInvocation, BenchUsageError> {
    read(line.split_whitespace().map(OsString::from))
}

fn settings(line: &str) -> BenchSettings {
    match asked(line) {
        Ok(BenchInvocation::Run { settings, .. }) => *settings,
        other => panic!("{line}: {other:?}"),
    }
}

fn refusal(line: &str) -> String {
    asked(line).unwrap_err().to_string()
}

const LEAST: &str = "--target 127.0.0.1:9002 --rate 50";

#[test]
fn a_target_and_a_rate_are_enough() {
    let settings = settings(LEAST);
    assert_eq!(settings.target, "127.0.0.1:9002");
    assert_eq!(settings.load, LoadPattern::Open { per_second: 50.0, arrivals: Arrivals::Poisson });
    assert_eq!(settings.request.input_tokens, Some(200));
    assert_eq!(settings.answer.output_tokens, 100);
    assert_eq!(settings.connections, 2);
    assert_eq!(settings.observation, Observation::Full);
    assert!(!settings.plaintext);
    assert_eq!([settings.warm_up, settings.duration].map(|time| time.as_secs()), [2, 15]);
    assert_eq!((settings.request.conversations, settings.request.chunk_bytes), (64, 16_384));
}

#[test]
fn profiles_are_the_documented_sizes_and_single_sizes_take_precedence() {
    let rows = [
        ("short", Some(200), 100),
        ("medium", Some(10_000), 1000),
        ("long", Some(100_000), 1000),
        ("bodyless", None, 0),
    ];
    for (profile, input, output) in rows {
        let settings = settings(&format!("{LEAST} --profile {profile}"));
        assert_eq!(settings.request.input_tokens, input);
        assert_eq!(settings.answer.output_tokens, output);
    }
    let settings = settings(&format!("{LEAST} --profile long --input-tokens 7 --output-tokens=9"));
    assert_eq!((settings.request.input_tokens, settings.answer.output_tokens), (Some(7), 9));
}

#[test]
fn the_warm_up_lasts_at_least_as_long_as_an_answer_plays() {
    let settings = settings(&format!("{LEAST} --profile medium --token-gap 20ms"));
    assert_eq!(settings.answer.playing_time(), Duration::from_secs(20));
    assert_eq!(settings.warm_up, Duration::from_secs(22));
}

#[test]
fn every_flag_is_documented_and_taken() {
    // Only flags that the help lists are taken, so none is undocumented.
    assert_eq!(usage::flags(HELP).count(), 32);
    for flag in usage::flags(HELP) {
        assert!(!matches!(asked(&format!("{flag} 1")), Err(BenchUsageError::Unknown(_))), "{flag}");
    }
    let line = "--target [::1]:9002 --plaintext --connections 3 --concurrency 9 --duration 1s --warm-up 0 \
                --timeout 2s --in-flight-max 5 --seed 9 --profile long --input-tokens 1 --output-tokens 0 \
                --token-gap 1ms --time-to-first-token 3ms --conversations 4 --shared-prefix 0.5 --model m \
                --api messages --path /v1/x?y=1 --header Prefer:a --header b:c:d --client http1 --chunk-bytes 64Ki --observation off --pid 1 --pid 2 --pid 1 --idle 1s --output json";
    let Ok(BenchInvocation::Run { settings, output }) = asked(line) else { panic!("{line}") };
    assert_eq!(output, ReportFormat::Json);
    assert_eq!(settings.load, LoadPattern::Closed { concurrency: 9 });
    assert_eq!(settings.processes, [1, 2]);
    assert_eq!(
        (settings.request.client, settings.request.chunk_bytes),
        (ClientProtocol::Http1, 65_536)
    );
    assert_eq!(settings.answer.time_to_first_token, Duration::from_millis(3));
    assert_eq!(settings.request.path.as_deref(), Some("/v1/x?y=1"));
    let headers = [("prefer", "a"), ("b", "c:d")];
    assert_eq!(
        settings.request.headers,
        headers.map(|(name, value)| (name.to_owned(), value.to_owned()))
    );
    assert_eq!(asked("--help --nonsense").unwrap(), BenchInvocation::Help);
}

#[test]
fn invalid_arguments_are_refused_with_a_remedy() {
    let rows = [
        ("--rate 5", "--target is missing: the picker's address, such as 127.0.0.1:9002"),
        (
            "--target a:1",
            "--rate is missing: requests a second, --concurrency with so many at a time, or --replay with a trace",
        ),
        ("--target a:1 --rate 5 --concurrency 2", "--rate and --concurrency exclude each other"),
        (
            "--target a:1 --concurrency 2 --arrivals uniform",
            "--concurrency and --arrivals exclude each other",
        ),
        ("--target 9002", "--target \"9002\" is not HOST:PORT, such as 127.0.0.1:9002"),
        ("--targte a:1", "unknown flag --targte; did you mean --target?"),
        ("bodyless", "unexpected argument \"bodyless\""),
        ("--rate -3", "--rate \"-3\" is not a number from 0.001 to 1000000"),
        ("--rate NaN", "--rate \"NaN\" is not a number from 0.001 to 1000000"),
        ("--profile huge", "--profile \"huge\" is not one of short, medium, long, bodyless"),
        ("--token-gap 20", "--token-gap \"20\" is not a duration up to 24h, such as 20ms"),
        (
            "--chunk-bytes 16",
            "--chunk-bytes \"16\" is not a size from 1024 to 1048576 bytes, such as 16KiB",
        ),
        ("--path v1", "--path \"v1\" is not the path of a request, such as /v1/rerank"),
        (
            "--header urgent",
            "--header \"urgent\" is not a header, such as 'x-llm-d-inference-objective: urgent'",
        ),
        ("--pid x", "--pid \"x\" is not a process id"),
    ];
    for (line, expected) in rows {
        assert_eq!(refusal(line), expected);
    }
}

#[test]
fn prompts_that_take_too_much_memory_are_refused() {
    let line = format!("{LEAST} --profile long --conversations 100000");
    assert!(refusal(&line).contains("--conversations"));
}

#[test]
fn a_trace_and_a_body_are_read_from_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let line = |at: u32| {
        format!(
            "{{\"timestamp\": {at}, \"input_length\": 5, \"output_length\": 3, \"hash_ids\": [1]}}\n"
        )
    };
    std::fs::write(path("trace"), line(0) + &line(8000)).unwrap();
    std::fs::write(path("long"), line(0) + &line(u32::MAX)).unwrap();
    std::fs::write(path("body"), "{}").unwrap();
    std::fs::write(path("empty"), "").unwrap();
    let replay = format!("--target a:1 --replay {}", path("trace"));
    let found = settings(&format!("{replay} --speed 4"));
    assert!(
        matches!(&found.load, LoadPattern::Recorded { traffic, speed: 4.0 } if traffic.requests().len() == 2)
    );
    assert_eq!((found.warm_up, found.duration.as_secs()), (Duration::ZERO, 2));
    assert_eq!(
        settings(&format!("{LEAST} --body {}", path("body"))).request.body.as_deref(),
        Some(&b"{}"[..])
    );
    for (line, expected) in [
        (format!("{replay} --rate 5"), "--replay and --rate exclude each other"),
        (format!("{LEAST} --duration 0s"), "--duration \"0s\" is not a time above 0"),
        (
            format!("--target a:1 --replay {}", path("long")),
            "--speed \"1\" is not fast enough: the trace would take",
        ),
        (
            format!("{replay} --warm-up 9s"),
            "--warm-up \"9s\" is not shorter than the trace, which takes",
        ),
        (
            format!("{LEAST} --body {} --input-tokens 5", path("body")),
            "--body and --input-tokens exclude each other",
        ),
        (format!("{LEAST} --speed 2"), "--replay is missing: a trace, for --speed"),
        (format!("{LEAST} --body {}", path("empty")), "is not a file with the body of a request"),
        (
            format!("--target a:1 --replay {}", path("body")),
            "is not a trace with one request a line: line 1",
        ),
        (
            format!("--target a:1 --replay {}", path("none")),
            "is not a file that can be read: No such file",
        ),
    ] {
        assert!(refusal(&line).contains(expected), "{line}: {}", refusal(&line));
    }
}
