//! Fuzzes the response scanner. Whatever text a model generates, and however the stream is chunked,
//! the usage that follows must be parsed.

#![no_main]

use convoy_formats::{Api, ResponseFormat, ResponseScanner};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let [api, chunk_bytes, text @ ..] = data else { return };
    let apis = [
        Api::Chat,
        Api::Messages,
        Api::Generate,
        Api::VllmGrpc,
        Api::VllmInference,
        Api::VertexChat,
    ];
    let api = apis[usize::from(*api) % apis.len()];
    let scan = |body: &[u8]| {
        let mut scanner =
            ResponseScanner::new(ResponseFormat { keeps_text: true, ..ResponseFormat::plain(api) });
        for chunk in body.chunks(usize::from(*chunk_bytes).max(1)) {
            scanner.feed(chunk);
        }
        scanner.finish()
    };
    scan(text);
    if !matches!(api, Api::Chat | Api::Messages) {
        return;
    }
    let text = serde_json::Value::from(String::from_utf8_lossy(text)).to_string();
    let event = format!(
        "data: {{\"choices\":[{{\"text\":{text}}}]}}\n\ndata: {{\"usage\":{{\"prompt_tokens\":5,\"completion_tokens\":7}}}}\n\n"
    );
    let usage = scan(event.as_bytes()).usage;
    assert_eq!((usage.prompt_tokens, usage.completion_tokens), (Some(5), Some(7)));
});
