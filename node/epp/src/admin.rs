//! The admin port: serves the dashboard, and the replica's status and recent picks as JSON.
//!
//! `eppctl`, the dashboard and scripts use the same routes. The reports come from
//! [`convoy_diagnostics`].

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_credentials::MtlsCredentials;
use convoy_diagnostics::{PICKS_TOPIC, Reporter};
use convoy_proto::admin::PicksReport;
use convoy_replication::links::unix_time;
use convoy_runtime::{clock, error_chain};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, header, request::Parts};
use http_body_util::Full;
use hyper::{Request, body::Incoming};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    task::spawn_blocking,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use crate::listening::{Port, ServeConnection, serve_http};

/// Enough for several operators, whose browsers keep connections open.
const CONNECTIONS_MAX: usize = 32;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The admin port. With `credentials`, clients must present a certificate from the cluster's CA.
pub fn port(
    listener: Arc<TcpListener>,
    credentials: Option<MtlsCredentials>,
    reporter: Reporter,
) -> Port {
    let credentials = credentials.map(Arc::new);
    let serve: ServeConnection = Arc::new(move |socket| {
        let (credentials, reporter) = (credentials.clone(), reporter.clone());
        Box::pin(async move {
            match credentials {
                Some(credentials) => serve_mtls(socket, &credentials, reporter).await,
                None => {
                    serve_http(socket, |request| handle(reporter.clone(), request, false)).await;
                }
            }
        })
    });
    Port { name: "admin-port", listener, connections_max: CONNECTIONS_MAX, serve }
}

/// Serves one connection over mutual TLS.
async fn serve_mtls(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    credentials: &MtlsCredentials,
    reporter: Reporter,
) {
    // Connections are rare here, so each checks the credential files for changes.
    if let Err(error) = credentials.reload(unix_time()) {
        tracing::warn!(
            error = error_chain(&error),
            "cannot reload the credentials of the admin port; the last valid ones stay in use"
        );
    }
    let handshake = TlsAcceptor::from(credentials.admin_server()).accept(socket);
    match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(socket)) => {
            serve_http(socket, |request| handle(reporter.clone(), request, true)).await;
        }
        Ok(Err(error)) => {
            tracing::info!(%error, "the admin port rejected a client without the cluster's credentials");
        }
        Err(_timeout) => {}
    }
}

/// Validates and routes a request. Of its headers, only `Host` is used.
async fn handle(
    reporter: Reporter,
    request: Request<Incoming>,
    uses_mtls: bool,
) -> Response<Full<Bytes>> {
    let (Parts { method, uri, headers, .. }, _body) = request.into_parts();
    if !uses_mtls && !is_host_allowed(&headers) {
        let message = "the Host header is a name; use an IP address or localhost";
        return error_response(StatusCode::FORBIDDEN, message);
    }
    if !matches!(method, Method::GET | Method::HEAD) {
        return error_response(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are supported");
    }
    let reporter = match reporter.for_pool(parameter(&uri, "pool").as_deref()) {
        Ok(reporter) => reporter,
        Err(message) => return error_response(StatusCode::NOT_FOUND, &message),
    };
    // Responses are built on a blocking thread: a pool of a thousand endpoints takes a millisecond,
    // during which this thread could not scrape.
    let task = if uri.path() == "/v1/status" {
        let remote = reporter.fetch_remote(clock::now()).await;
        spawn_blocking(move || json(StatusCode::OK, &reporter.status(&remote, clock::now())))
    } else if let Some(id) = uri.path().strip_prefix("/v1/picks/") {
        let id = percent_decode_str(id).decode_utf8_lossy().into_owned();
        let others = reporter.fetch_from_peers(format!("{PICKS_TOPIC}{id}").as_bytes()).await;
        spawn_blocking(move || picks_of(&reporter, &id, others, clock::now()))
    } else {
        spawn_blocking(move || route(&reporter, &uri, clock::now()))
    };
    task.await.unwrap_or_else(|_panicked| {
        error_response(StatusCode::INTERNAL_SERVER_ERROR, "an internal error; the log says more")
    })
}

/// The valid paths, for the 404 message.
const PATHS: &str = "/, /v1/status, /v1/picks, /v1/picks/REQUEST_ID, /v1/queue and /v1/history";

/// The number of picks in `/v1/picks` without `?limit=`.
const PICKS_DEFAULT: usize = 50;

/// Handles the routes that need no other actor or replica.
fn route(reporter: &Reporter, uri: &Uri, now: Instant) -> Response<Full<Bytes>> {
    let path = uri.path();
    match path {
        "/" => asset("text/html; charset=utf-8", include_str!("admin/dashboard/page.html")),
        "/dashboard.css" => {
            asset("text/css; charset=utf-8", include_str!("admin/dashboard/page.css"))
        }
        "/dashboard.js" => {
            asset("text/javascript; charset=utf-8", include_str!("admin/dashboard/page.js"))
        }
        "/v1/queue" | "/v1/history" if reporter.covers_all_pools() => {
            let message = format!(
                "each pool has its own, so name one with ?pool=NAME or --pool NAME; {}",
                reporter.pools.load().listing()
            );
            error_response(StatusCode::BAD_REQUEST, &message)
        }
        "/v1/queue" => json(StatusCode::OK, &reporter.queue(now)),
        "/v1/history" => {
            json(StatusCode::OK, &reporter.history.points(&reporter.pool.service.name, now))
        }
        "/v1/picks" => match limit(uri) {
            Some(count) => {
                let mut report = reporter.picks(|picks| picks.latest(count), Vec::new(), now);
                report.picks.truncate(count);
                json(StatusCode::OK, &report)
            }
            None => error_response(StatusCode::BAD_REQUEST, "limit is not a non-negative integer"),
        },
        _ => error_response(
            StatusCode::NOT_FOUND,
            &format!("{path} does not exist; the paths are {PATHS}"),
        ),
    }
}

fn picks_of(
    reporter: &Reporter,
    request_id: &str,
    others: Vec<PicksReport>,
    now: Instant,
) -> Response<Full<Bytes>> {
    let replicas = if others.is_empty() { "this replica" } else { "any replica that replied" };
    let report = reporter.picks(|picks| picks.for_request(request_id), others, now);
    if report.picks.is_empty() {
        let message = format!(
            "no record of that request on {replicas}: it is still queued or held, it was picked \
             elsewhere, its record was evicted, or it had no body; eppctl explain without an id lists recent picks"
        );
        return error_response(StatusCode::NOT_FOUND, &message);
    }
    json(StatusCode::OK, &report)
}

/// The value of `limit` in the query; `None` if it is not a number.
fn limit(uri: &Uri) -> Option<usize> {
    parameter(uri, "limit").map_or(Some(PICKS_DEFAULT), |limit| limit.parse().ok())
}

fn parameter(uri: &Uri, name: &str) -> Option<String> {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    let value = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

/// Guards against DNS rebinding, in which a web page makes its own name resolve to this machine so
/// that a browser reads this port for it. Only `localhost` and IP addresses are allowed.
fn is_host_allowed(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST) else { return true };
    let host = host.to_str().unwrap_or_default();
    let name = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or_default();
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

fn error_response(status: StatusCode, message: &str) -> Response<Full<Bytes>> {
    json(status, &json!({ "error": message }))
}

/// Serves a file of the dashboard. The content security policy blocks all other origins.
fn asset(content_type: &'static str, text: &'static str) -> Response<Full<Bytes>> {
    let mut response = response(StatusCode::OK, content_type, Bytes::from_static(text.as_bytes()));
    let policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                  img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
    let policy = HeaderValue::from_static(policy);
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

fn json(status: StatusCode, report: &impl Serialize) -> Response<Full<Bytes>> {
    let mut text = serde_json::to_vec(report).expect("reports always serialize");
    text.push(b'\n');
    response(status, "application/json", text.into())
}

fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
