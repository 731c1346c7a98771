//! The routes of the admin port.

use std::{net::IpAddr, time::Instant};

use bytes::Bytes;
use convoy_proto::admin::PicksReport;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, header};
use http_body_util::Full;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::json;

use super::gather::{PICKS_TOPIC, Sources, StatusInquiry};

/// The paths that exist, for the error about one that does not.
const PATHS: &str = "/, /v1/status, /v1/picks, /v1/picks/REQUEST_ID, /v1/queue and /v1/history";

/// Picks in the answer to `/v1/picks`, unless `?limit=` says otherwise.
const PICKS_DEFAULT: usize = 50;

/// The context of a request.
#[derive(Clone, Debug)]
pub(super) struct AdminCaller {
    pub(super) now: Instant,
    /// The client has presented the cluster's credentials.
    pub(super) is_secured: bool,
    pub(super) inquiry: StatusInquiry,
    /// What other replicas know of the request that is asked for.
    pub(super) picks: Vec<PicksReport>,
}

/// Whether `uri` asks for the status.
pub(super) fn wants_status(uri: &Uri) -> bool {
    uri.path() == STATUS
}

/// The topic to ask other replicas for, if `uri` asks for the picks of a request.
pub(super) fn wanted_picks(uri: &Uri) -> Option<String> {
    request_id(uri).map(|id| format!("{PICKS_TOPIC}{id}"))
}

fn request_id(uri: &Uri) -> Option<String> {
    Some(
        percent_decode_str(uri.path().strip_prefix("/v1/picks/")?).decode_utf8_lossy().into_owned(),
    )
}

const STATUS: &str = "/v1/status";

/// Answers a request. Of its headers, only `Host` is used.
pub(super) fn answer(
    sources: &Sources,
    (method, uri, headers): (&Method, &Uri, &HeaderMap),
    AdminCaller { now, is_secured, inquiry, picks }: AdminCaller,
) -> Response<Full<Bytes>> {
    if !is_secured && !is_for_this_machine(headers) {
        let remedy = "use an IP address or localhost";
        return refusal(StatusCode::FORBIDDEN, &format!("the Host header is a name; {remedy}"));
    }
    if !matches!(*method, Method::GET | Method::HEAD) {
        return refusal(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are supported");
    }
    let path = uri.path();
    match path {
        "/" => page("text/html; charset=utf-8", include_str!("dashboard/page.html")),
        "/dashboard.css" => page("text/css; charset=utf-8", include_str!("dashboard/page.css")),
        "/dashboard.js" => {
            page("text/javascript; charset=utf-8", include_str!("dashboard/page.js"))
        }
        STATUS => json(StatusCode::OK, &sources.status(&inquiry, now)),
        "/v1/queue" => json(StatusCode::OK, &sources.queue(now)),
        "/v1/history" => json(StatusCode::OK, &sources.history.moments(now)),
        "/v1/picks" => match limit(uri) {
            Some(most) => json(
                StatusCode::OK,
                &sources.report(&sources.service.recent_picks.latest(most), Vec::new(), now),
            ),
            None => refusal(StatusCode::BAD_REQUEST, "limit is not a whole number"),
        },
        _ => {
            let nothing = || {
                let why = format!("{path} does not exist; the paths are {PATHS}");
                refusal(StatusCode::NOT_FOUND, &why)
            };
            request_id(uri).map_or_else(nothing, |id| picks_of(sources, &id, picks, now))
        }
    }
}

fn picks_of(
    sources: &Sources,
    request_id: &str,
    others: Vec<PicksReport>,
    now: Instant,
) -> Response<Full<Bytes>> {
    let answered = others.len();
    let report = sources.report(&sources.service.recent_picks.of_request(request_id), others, now);
    if report.picks.is_empty() {
        let why = format!(
            "this replica and the {answered} others that answered did not pick for that request, or have forgotten \
             it after many others; requests without a body are not kept"
        );
        return refusal(StatusCode::NOT_FOUND, &why);
    }
    json(StatusCode::OK, &report)
}

/// The value of `limit` in the query; `None` if it is not a number.
fn limit(uri: &Uri) -> Option<usize> {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    let limit = pairs.find_map(|pair| pair.strip_prefix("limit="));
    limit.map_or(Some(PICKS_DEFAULT), |limit| limit.parse().ok())
}

/// False if the host is a name other than localhost: a web page could have made its own name resolve to this machine,
/// to have a browser read this port (DNS rebinding).
fn is_for_this_machine(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST) else { return true };
    let host = host.to_str().unwrap_or_default();
    let name = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or_default();
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

/// The answer if a handler panicked.
pub(super) fn failed() -> Response<Full<Bytes>> {
    refusal(StatusCode::INTERNAL_SERVER_ERROR, "an internal error; the log says more")
}

fn refusal(status: StatusCode, why: &str) -> Response<Full<Bytes>> {
    json(status, &json!({ "error": why }))
}

/// A file of the dashboard. The policy keeps the browser from loading anything from elsewhere.
fn page(kind: &'static str, text: &'static str) -> Response<Full<Bytes>> {
    let mut response = response(StatusCode::OK, kind, Bytes::from_static(text.as_bytes()));
    let policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                  img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
    let policy = HeaderValue::from_static(policy);
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

fn json(status: StatusCode, what: &impl Serialize) -> Response<Full<Bytes>> {
    let mut text = serde_json::to_vec(what).expect("names are text and numbers are numbers");
    text.push(b'\n');
    response(status, "application/json", text.into())
}

fn response(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
