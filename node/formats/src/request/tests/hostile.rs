//! Bodies that are built to exhaust time or memory. The parser keeps a prompt as at most
//! `PIECES_MAX` pieces: byte ranges of the body, such as a message's role or text.

use super::*;
use crate::{PIECES_MAX, canonical::TextPiece};

#[test]
fn ten_thousand_levels_are_read_and_one_more_is_rejected() {
    let nested = |levels: usize| {
        let inner = levels - 1;
        format!(r#"{{"prompt":"x","a":{}{}}}"#, "[".repeat(inner), "]".repeat(inner))
    };
    assert!(scan(Api::Completions, nested(10_000).as_bytes()).is_ok());
    let error = scan(Api::Completions, nested(10_001).as_bytes()).expect_err("rejected");
    let message = "error unmarshaling request bodyMap: invalid character '[' exceeded max depth";
    assert_eq!(error.to_string(), message);
}

#[test]
fn a_hundred_megabytes_of_brackets_are_rejected_at_the_depth_limit() {
    let chunk = Bytes::from(vec![b'['; 1 << 20]);
    let mut scanner = Scanner::new(Api::Chat);
    for _ in 0..100 {
        scanner.feed(&chunk);
        assert!(scanner.syntax_error.is_some());
    }
    let error = scanner.finish(&[chunk]).expect_err("rejected");
    assert!(error.to_string().ends_with("exceeded max depth"));
}

#[test]
fn the_error_for_a_million_digits_quotes_only_a_prefix() {
    let body = format!(r#"{{"prompt":"x","n":{}}}"#, "9".repeat(1_000_000));
    let error = scan(Api::Completions, body.as_bytes()).expect_err("rejected").to_string();
    assert!(error.contains(&"9".repeat(1024)));
    assert!(error.len() < 2048);
}

#[test]
fn a_token_id_of_a_million_digits_is_rejected() {
    let body = format!(r#"{{"prompt":[1.{}]}}"#, "0".repeat(1_000_000));
    let error = scan(Api::Completions, body.as_bytes()).expect_err("rejected");
    assert_eq!(error, BodyError::Payload { api: Api::Completions });
}

#[test]
fn a_million_messages_keep_a_bounded_number_of_pieces() {
    let body = format!(r#"{{"messages":[{}{{}}]}}"#, r#"{"content":"x"},"#.repeat(1_000_000));
    let request = scan(Api::Chat, body.as_bytes()).expect("accepted");
    assert!(request.prompts.pieces.len() <= PIECES_MAX);
}

#[test]
fn the_pieces_of_a_request_fit_1536_kib() {
    assert_eq!(PIECES_MAX * size_of::<TextPiece>(), 1536 * 1024);
}

#[test]
fn a_truncated_text_has_no_gap() {
    let messages = r#"{"content":"a"},"#.repeat(PIECES_MAX);
    let body = format!(r#"{{"messages":[{messages}{{"role":"b"}},{{"role":"b","content":"b"}}]}}"#);
    let text = prompts(Api::Chat, &body).remove(0);
    assert!(text.bytes().all(|byte| byte == b'a'), "{}", text.len());
}

#[test]
fn a_million_prompts_keep_a_bounded_number_of_pieces() {
    let body = format!(r#"{{"prompt":[{}""]}}"#, r#""","#.repeat(1_000_000));
    let request = scan(Api::Completions, body.as_bytes()).expect("accepted");
    assert_eq!(request.prompts.count(), PIECES_MAX);
}

#[test]
fn a_very_long_key_is_unknown() {
    let body = format!(r#"{{"{}":1,"prompt":"x"}}"#, "prompt".repeat(100_000));
    let chunks = chunked(&body, 1000);
    assert_eq!(scan_split(Api::Completions, &chunks), scan(Api::Completions, body.as_bytes()));
}
