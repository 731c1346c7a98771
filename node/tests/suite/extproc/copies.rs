//! The picker allocates at most one copy of a body beyond its read buffer. It copies only to join a
//! message that spans several frames, and passes everything else by reference. `MORE` and `END` are
//! a message's end-of-stream flag.

use convoy_measure::allocations::allocations_of;
use convoy_proto::filter::processing_mode::BodySendMode::{Buffered, None as NoBody};

use super::{
    in_process::{InProcessConnection, ONLY_ENDPOINT, reads},
    *,
};

const MEGABYTE: usize = 1 << 20;

/// What an exchange may allocate in addition to one copy of its body: its own state, the prompt's
/// hashes, the counters of a new model, and the short remainders of chunks that span frames.
const OVERHEAD_BYTES: usize = 192 << 10;

/// Chunk sizes: the whole body, several frames each, the size that Envoy sends, and less than a
/// frame.
const CHUNK_BYTES: [usize; 4] = [MEGABYTE, 65_536, 16_384, 8_000];

const COMPLETIONS: (&str, &str) = (":path", "/v1/completions");
const CHAT: (&str, &str) = (":path", "/v1/chat/completions");

/// A body of a megabyte for `path`.
fn body((_, path): (&str, &str), model: &str) -> String {
    let (start, end) = if path == CHAT.1 {
        (r#""messages":[{"role":"user","content":""#, r#""}]}"#)
    } else {
        (r#""prompt":""#, r#""}"#)
    };
    let line = "some words of a prompt that is long enough to matter. ";
    let mut body = format!(r#"{{"model":"{model}",{start}"#);
    body.push_str(&line.repeat(MEGABYTE / line.len()));
    body.truncate(MEGABYTE - end.len());
    body + end
}

/// Processes `messages` and returns the replies. Asserts that at most a megabyte plus `overhead`
/// bytes were allocated.
#[track_caller]
fn process(messages: &[ProcessingRequest], overhead: usize) -> Vec<ProcessingResponse> {
    let reads = reads(messages);
    let mut connection = InProcessConnection::with_capacity(3 * MEGABYTE);
    let (connection, allocated) = allocations_of(move || {
        for read in reads {
            connection.receive(read);
        }
        connection
    });
    let (bytes, messages) = (allocated.bytes, messages.len());
    assert!(bytes <= (MEGABYTE + overhead) as u64, "{bytes} bytes for {messages} messages");
    connection.replies()
}

/// Like [`process`], and asserts that the replies return `body` in chunks.
#[track_caller]
fn assert_returns(messages: &[ProcessingRequest], overhead: usize, body: &str) {
    let (returned, ended) = joined(&process(messages, overhead)[1..]);
    assert!(returned == body.as_bytes() && ended, "the returned body differs");
}

/// The messages of a request whose body is split into chunks of `chunk_bytes`.
fn chunked_request(headers: Headers<'_>, body: &str, chunk_bytes: usize) -> Vec<ProcessingRequest> {
    let mut messages = vec![request_headers(headers, MORE)];
    let chunks = body.as_bytes().chunks(chunk_bytes);
    messages.extend(chunks.map(|chunk| request_body(chunk.to_vec(), MORE)));
    messages.push(request_body("", END));
    messages
}

#[test]
fn a_megabyte_of_request_is_copied_once_at_most() {
    for path in [COMPLETIONS, CHAT] {
        let body = body(path, "m");
        for chunk_bytes in CHUNK_BYTES {
            assert_returns(&chunked_request(&[path], &body, chunk_bytes), OVERHEAD_BYTES, &body);
        }
    }
}

#[test]
fn a_megabyte_that_is_rewritten_is_copied_once_at_most() {
    for path in [COMPLETIONS, CHAT] {
        let (original, expected) = (body(path, "m"), body(path, "n"));
        for chunk_bytes in CHUNK_BYTES {
            let headers = [path, (REWRITE, "n")];
            let messages = chunked_request(&headers, &original, chunk_bytes);
            assert_returns(&messages, OVERHEAD_BYTES, &expected);
        }
    }
}

#[test]
fn a_megabyte_that_is_buffered_is_copied_once_at_most() {
    let length = MEGABYTE.to_string();
    for (path, rewritten) in
        [(COMPLETIONS, false), (COMPLETIONS, true), (CHAT, false), (CHAT, true)]
    {
        let rewrite = if rewritten { "n" } else { "m" };
        let headers = [path, ID, (REWRITE, rewrite)];
        let headers = with_modes(request_headers(&headers, MORE), Buffered, NoBody);
        let replies = process(&[headers, request_body(body(path, "m"), END)], OVERHEAD_BYTES);
        let expected = body(path, "n");
        let set: Headers<'_> = if rewritten { &[("Content-Length", &length)] } else { &[] };
        assert!(replies[1] == picked_in_body(ONLY_ENDPOINT, set, rewritten.then_some(&expected)));
    }
}

#[test]
fn a_megabyte_of_response_is_copied_once_at_most() {
    let sent = body(COMPLETIONS, "m");
    for kind in ["application/json", "text/event-stream"] {
        for chunk_bytes in CHUNK_BYTES {
            let mut messages = vec![response_headers(&[("content-type", kind)], MORE)];
            let chunks = sent.as_bytes().chunks(chunk_bytes);
            messages.extend(chunks.map(|chunk| response_body(chunk.to_vec(), MORE)));
            messages.push(response_body("", END));
            assert_returns(&messages, OVERHEAD_BYTES, &sent);
        }
    }
}

/// A malicious client can cause one-byte chunks. A list entry for each of a million chunks would
/// take as much memory as thirty bodies.
#[test]
fn a_megabyte_of_single_bytes_is_copied_once_and_a_half_at_most() {
    let body = body(COMPLETIONS, "m");
    assert_returns(&chunked_request(&[COMPLETIONS], &body, 1), MEGABYTE / 2, &body);
}
