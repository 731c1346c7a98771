//! Encodes the state machine's replies as `ProcessingResponse` messages. The state machine, in
//! `protocol`, decides which replies are due. A header is echoed by setting it again to the value
//! that was received.

use std::time::Duration;

use bytes::Bytes;
use convoy_formats::ErrorFormat;
use convoy_picking::settings::{UsageField, UsageReport};
use convoy_proto::hot::{
    Direction, HeaderList,
    reply::{self, MetadataNumber, ReplyMutations},
};

use super::{
    chunks::BodyChunks, incoming_request::IncomingRequest, names, outbox::Outbox,
    picked_endpoint::PickedEndpoint, protocol::Reply, record::RequestRecord, rejection::Rejection,
    response_observer::ResponseObserver, thread_context::ThreadContext,
};
use crate::{rate_limit::RateLimitCharge, spans::TraceParent};

/// The parts of an exchange that replies are built from.
#[derive(Clone, Copy)]
pub(super) struct ReplySources<'e> {
    pub(super) record: &'e RequestRecord,
    pub(super) request: Option<&'e IncomingRequest>,
    pub(super) observer: Option<&'e ResponseObserver>,
    pub(super) charge: Option<&'e RateLimitCharge>,
}

pub(super) fn write(reply: Reply, sources: ReplySources<'_>, context: &mut ThreadContext) {
    let outbox = &mut context.outbox;
    let usage_reports = &context.service.config.usage_reports[..];
    let pick = sources.request.and_then(|request| {
        Some(PickReply { request, picked: request.picked.as_ref()?, record: sources.record })
    });
    match reply {
        Reply::PickInHeaders => {
            if let Some(pick) = pick {
                outbox.push(BodyChunks::new(), |out| pick.write_in_headers(out));
            }
        }
        Reply::PickInBody { rewritten, is_complete } => {
            if let Some(pick) = pick {
                pick.write_in_body(rewritten, is_complete, outbox);
            }
        }
        Reply::PickInTrailers => {
            if let Some(pick) = pick {
                outbox.push(BodyChunks::new(), |out| pick.write_in_trailers(out));
            }
        }
        Reply::Headers(Direction::Request) => outbox.push(BodyChunks::new(), |out| {
            reply::headers(Direction::Request, [], &ReplyMutations::default(), out);
        }),
        Reply::Headers(Direction::Response) => {
            if let Some(observer) = sources.observer {
                let report_served = context.service.options.report_served;
                let mut extra = observer.endpoint_headers(&context.service.config);
                extra.extend(sources.charge.iter().flat_map(|charge| charge.quota.headers()));
                outbox.push(BodyChunks::new(), |out| {
                    write_response_headers(observer, sources.record, report_served, &extra, out);
                });
            }
        }
        Reply::BodyAsIs(direction) => {
            let response = if direction == Direction::Response { sources.observer } else { None };
            let renamed = response.and_then(|observer| observer.renamed.clone());
            let mutations = ReplyMutations::default();
            outbox.push(renamed.iter().cloned().collect(), |out| {
                reply::numbers(&usage_numbers(direction, sources.record, usage_reports), out);
                match &renamed {
                    None => reply::body_unchanged(direction, [], &mutations, out),
                    Some(body) => {
                        reply::body_replaced(direction, [], &mutations, body.len(), out);
                    }
                }
            });
        }
        Reply::Body { direction, chunks, end_of_stream } => {
            let bytes = chunks.iter().map(Bytes::len).sum();
            // A client may close a stream at its end marker, so that no last chunk follows.
            let may_be_last = end_of_stream || sources.record.response.streaming;
            let reports = if may_be_last { usage_reports } else { &[] };
            outbox.push(chunks, |out| {
                reply::numbers(&usage_numbers(direction, sources.record, reports), out);
                reply::streamed_body(direction, bytes, end_of_stream, out);
            });
        }
        Reply::Trailers(direction) => {
            outbox.push(BodyChunks::new(), |out| {
                reply::numbers(&usage_numbers(direction, sources.record, usage_reports), out);
                reply::trailers(direction, None, out);
            });
        }
    }
}

/// The token usage to report in dynamic metadata. It is empty until the response has ended.
fn usage_numbers<'r>(
    direction: Direction,
    record: &RequestRecord,
    reports: &'r [UsageReport],
) -> Vec<MetadataNumber<'r>> {
    if direction == Direction::Request || record.response.ended_at.is_none() {
        return Vec::new();
    }
    let usage = record.response.usage;
    let tokens = |field| match field {
        UsageField::PromptTokens => usage.prompt_tokens,
        UsageField::CompletionTokens => usage.completion_tokens,
        UsageField::TotalTokens => usage.total_tokens,
        UsageField::CachedTokens => usage.cached_tokens,
    };
    let number = |report: &'r UsageReport| {
        let UsageReport { namespace, name, .. } = report;
        Some(MetadataNumber { namespace, name, value: report.value(&tokens)? })
    };
    reports.iter().filter_map(number).collect()
}

/// Writes the immediate response for a rejection, in the error format of the client's API.
/// `waited` is the wait of a request that was held.
pub(super) fn write_rejection(
    rejection: &Rejection,
    waited: Option<Duration>,
    format: ErrorFormat,
    outbox: &mut Outbox,
) {
    let content_type = format.content_type().map(|value| ("content-type", value));
    let headers = rejection.headers();
    let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let reason = rejection.dropped_reason().map(|value| (names::DROPPED_REASON, value));
    let waited = waited.map(|waited| waited.as_millis().to_string());
    let waited = waited.as_deref().map(|value| (names::QUEUED_MS, value));
    let headers = content_type.into_iter().chain(headers).chain(reason).chain(waited);
    let headers = headers.map(|(name, value)| (name.as_bytes(), value.as_bytes()));
    let body = format.body(rejection.status(), &rejection.to_string());
    outbox.push(BodyChunks::new(), |out| {
        let status = (rejection.status(), format.grpc_status(rejection.status()));
        reply::immediate(status, headers, body.as_bytes(), out);
    });
}

/// Writes an immediate 200 response with a JSON body.
pub(super) fn write_json(body: &[u8], outbox: &mut Outbox) {
    let headers = [(&b"content-type"[..], &b"application/json"[..])];
    outbox.push(BodyChunks::new(), |out| reply::immediate((200, None), headers, body, out));
}

/// The reply that carries the pick.
#[derive(Clone, Copy)]
struct PickReply<'a> {
    request: &'a IncomingRequest,
    picked: &'a PickedEndpoint,
    record: &'a RequestRecord,
}

impl<'a> PickReply<'a> {
    /// Writes the reply to the request headers.
    ///
    /// The request's headers are echoed as mutations, except those that control the picker, because
    /// llm-d-router's charts and tests rely on that. A repeated header is not echoed: setting it
    /// would keep only its last value.
    fn write_in_headers(self, out: &mut Vec<u8>) {
        let Self { request, picked, record } = self;
        // A body that is streamed through keeps the client's `Content-Length`.
        let bytes = if request.scanned().is_some() { record.request_bytes } else { 0 };
        let length = (bytes > 0).then(|| bytes.to_string());
        let echoed = record.has_body.then(|| echoed_headers(&request.headers));
        // Echoing an empty request id would overwrite the generated one.
        let id = names::REQUEST_ID.as_bytes();
        let traced = trace_header(record);
        let is_replaced = |name: &[u8]| {
            request.id_is_generated && name.eq_ignore_ascii_case(id)
                || traced.is_some_and(|(header, _)| name.eq_ignore_ascii_case(header))
        };
        let echoed = echoed.into_iter().flatten().filter(|(name, _)| !is_replaced(name));
        let set = self.set_headers(length.as_deref()).chain(echoed);
        picked.with_mutations(&self.removed_headers(), |mutations| {
            reply::headers(Direction::Request, set, mutations, out);
        });
    }

    fn write_in_body(self, rewritten: Option<BodyChunks>, is_complete: bool, outbox: &mut Outbox) {
        let bytes: Option<usize> = rewritten.as_ref().map(|body| body.iter().map(Bytes::len).sum());
        let length =
            (bytes.is_some() && is_complete).then(|| self.record.request_bytes.to_string());
        let mut removed = self.removed_headers();
        if bytes.is_some() && !is_complete {
            removed.push(names::CONTENT_LENGTH);
        }
        outbox.push(rewritten.unwrap_or_default(), |out| {
            let set = self.set_headers(length.as_deref());
            self.picked.with_mutations(&removed, |mutations| match bytes {
                None => reply::body_unchanged(Direction::Request, set, mutations, out),
                Some(bytes) => reply::body_replaced(Direction::Request, set, mutations, bytes, out),
            });
        });
    }

    fn write_in_trailers(self, out: &mut Vec<u8>) {
        self.picked.with_mutations(&[], |mutations| {
            reply::trailers(Direction::Request, mutations.picked, out);
        });
    }

    /// The headers that the pick sets. `length` is the new `Content-Length`, if any.
    fn set_headers(self, length: Option<&'a str>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let Self { request, picked, record } = self;
        let destination = (names::DESTINATION.as_bytes(), picked.destination.as_bytes());
        let length = length.map(|length| (&b"Content-Length"[..], length.as_bytes()));
        let id = (names::REQUEST_ID.as_bytes(), record.request_id.as_bytes());
        let set =
            [destination].into_iter().chain(length).chain(request.id_is_generated.then_some(id));
        set.chain(trace_header(record)).chain(picked.stage_headers())
    }

    /// The client-supplied routing headers that the pick does not overwrite.
    fn removed_headers(self) -> Vec<&'static str> {
        let is_received = |name: &&str| self.request.headers.get(name).is_some();
        let is_set =
            |name: &str| self.picked.stage_headers().any(|(set, _)| set == name.as_bytes());
        names::ROUTING.into_iter().filter(is_received).filter(|name| !is_set(name)).collect()
    }
}

/// Writes the reply to the response headers, which are echoed. `extra` has the session, label and
/// rate limit headers.
fn write_response_headers(
    observer: &ResponseObserver,
    record: &RequestRecord,
    report_served: bool,
    extra: &[(String, String)],
    out: &mut Vec<u8>,
) {
    let mark = (names::WENT_INTO_RESPONSE.as_bytes(), &b"true"[..]);
    let served = report_served.then(|| {
        let text = match &record.response.served_by {
            None => "fail: missing envoy lb metadata",
            Some(served) if served.is_empty() => {
                "fail: missing destination endpoint served metadata"
            }
            Some(served) => served,
        };
        (names::CONFORMANCE_SERVED.as_bytes(), text.as_bytes())
    });
    let extra = extra.iter().map(|(header, value)| (header.as_bytes(), value.as_bytes()));
    let queued = record.waited().map(|queued| queued.as_millis().to_string());
    let queued = queued.as_ref().map(|queued| (names::QUEUED_MS.as_bytes(), queued.as_bytes()));
    let echoed = echoed_headers(&observer.headers);
    let echoed =
        echoed.filter(|(name, _)| extra.clone().all(|(set, _)| !name.eq_ignore_ascii_case(set)));
    let set = [mark].into_iter().chain(served).chain(extra.clone()).chain(queued).chain(echoed);
    // Renaming the model changes the body's length.
    let is_resized = observer.renames() && record.response.ended_at.is_none();
    let is_resized = is_resized && observer.headers.get(names::CONTENT_LENGTH).is_some();
    let remove_headers = if is_resized { &[names::CONTENT_LENGTH][..] } else { &[] };
    let mutations = ReplyMutations { remove_headers, ..ReplyMutations::default() };
    reply::headers(Direction::Response, set, &mutations, out);
}

/// The `traceparent` header, which passes this request's span and sampling decision on.
fn trace_header(record: &RequestRecord) -> Option<(&[u8], &[u8])> {
    Some((TraceParent::HEADER.as_bytes(), record.traceparent.as_ref()?))
}

/// Limit on echoed headers, because the check for duplicates is quadratic. Gateways accept 100
/// headers by default.
const ECHOED_HEADERS_MAX: usize = 256;

/// The headers to echo; none if there are more than [`ECHOED_HEADERS_MAX`].
fn echoed_headers(headers: &HeaderList) -> impl Iterator<Item = (&[u8], &[u8])> {
    let within_limit = (headers.len() <= ECHOED_HEADERS_MAX).then_some(headers);
    within_limit.into_iter().flat_map(HeaderList::iter).filter(|(name, _)| {
        !names::is_system_owned(name)
            && headers.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name)).count() == 1
    })
}
