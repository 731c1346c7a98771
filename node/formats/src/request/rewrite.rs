//! Rewrites a request's body: its model, and the option that asks for the usage of a stream.

use bytes::Bytes;
use serde_json::{Map, Value};

use super::{ScannedRequest, model::splice};
use crate::{Api, body::ChunkReader, json::BodySpan};

/// Longer `stream_options` are left as they are. Real ones have a few flags.
const OPTIONS_BYTES_MAX: u64 = 4096;

impl ScannedRequest {
    /// Returns the body with `model`, if that is set, and with `stream_options.include_usage`, if
    /// it `needs_usage` and is a stream of an API with that option. `None` if nothing changes.
    pub fn rewrite(
        &self,
        chunks: &[Bytes],
        model: Option<&str>,
        needs_usage: bool,
    ) -> Option<Vec<Bytes>> {
        let rename = |chunks: &[Bytes]| self.model.rewrite(chunks, model?);
        let options = if needs_usage { self.options_with_usage(chunks) } else { None };
        let Some((span, options)) = options else { return rename(chunks) };
        // The later edit comes first, so that the span of the other stays valid.
        if self.model.starts_before(span.start) {
            let edited = splice(chunks, span, options);
            Some(rename(&edited).unwrap_or(edited))
        } else {
            Some(splice(rename(chunks).as_deref().unwrap_or(chunks), span, options))
        }
    }

    /// The span to replace, and its replacement. Options that are not an object or `null` are left
    /// for the model server to reject.
    fn options_with_usage(&self, chunks: &[Bytes]) -> Option<(BodySpan, Bytes)> {
        let has_option = matches!(self.api, Api::Chat | Api::Completions);
        if !has_option || !self.stream || self.include_usage {
            return None;
        }
        let span = self.stream_options.filter(|span| span.len() <= OPTIONS_BYTES_MAX)?;
        if span.is_empty() {
            return Some((
                span,
                Bytes::from_static(br#""stream_options":{"include_usage":true},"#),
            ));
        }
        let options: Option<Map<String, Value>> =
            serde_json::from_slice(&ChunkReader::new(chunks).copy(span)).ok()?;
        let mut options = options.unwrap_or_default();
        options.insert("include_usage".to_owned(), true.into());
        Some((span, Value::from(options).to_string().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scanner;

    fn rewritten(api: Api, body: &str, model: Option<&str>) -> Option<Value> {
        let chunks: Vec<_> = body.as_bytes().chunks(3).map(Bytes::copy_from_slice).collect();
        let mut scanner = Scanner::new(api);
        for chunk in &chunks {
            scanner.feed(chunk);
        }
        let body = scanner.finish(&chunks).unwrap().rewrite(&chunks, model, true)?;
        Some(serde_json::from_slice(&body.concat()).unwrap())
    }

    #[test]
    fn a_stream_asks_for_its_usage_and_keeps_everything_else() {
        let bodies = [
            r#"{"prompt":"a","stream":true}"#,
            r#" { "model":"m","prompt":"a","stream":true}"#,
            r#"{"stream_options":null,"model":"m","prompt":"a","stream":true}"#,
            r#"{"model":"m","prompt":"a","stream":true,"stream_options": { } }"#,
            r#"{"prompt":"a","stream_options":{"include_usage":false,"a":{"b":[]}},"stream":true}"#,
        ];
        for body in bodies {
            let mut expected: Value = serde_json::from_str(body).unwrap();
            expected["stream_options"]["include_usage"] = true.into();
            assert_eq!(rewritten(Api::Completions, body, None), Some(expected.clone()));
            expected["model"] = "a longer name".into();
            assert_eq!(rewritten(Api::Completions, body, Some("a longer name")), Some(expected));
        }
    }

    #[test]
    fn other_requests_are_unchanged() {
        let rows = [
            (Api::Completions, r#"{"prompt":"a"}"#),
            (
                Api::Completions,
                r#"{"prompt":"a","stream":true,"stream_options":{"include_usage":true}}"#,
            ),
            (Api::Completions, r#"{"prompt":"a","stream":true,"stream_options":"null"}"#),
            (Api::Completions, r#"{"prompt":"a","stream":true,"stream_options":[]}"#),
            (Api::Responses, r#"{"input":"a","stream":true}"#),
            (Api::Messages, r#"{"messages":[{"content":"a"}],"stream":true}"#),
        ];
        for (api, body) in rows {
            assert_eq!(rewritten(api, body, None), None, "{body}");
        }
    }
}
