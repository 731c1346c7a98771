//! Serves the connections of the admin port.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use convoy_credentials::Credentials;
use convoy_replication::links::unix_time;
use convoy_system::{chain, clock};
use http_body_util::Full;
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use super::{
    gather::{Sources, StatusInquiry},
    routes,
};
use crate::listening::{Port, ServeConnection};

/// Enough for several operators, whose browsers keep connections open.
const CONNECTIONS_MAX: usize = 32;

/// For a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest request head.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// The admin port. With `credentials`, clients must present a certificate of the same authority.
pub fn port(
    listener: Arc<TcpListener>,
    credentials: Option<Credentials>,
    sources: Sources,
) -> Port {
    let credentials = credentials.map(Arc::new);
    let serve: ServeConnection = Arc::new(move |socket| {
        let (credentials, sources) = (credentials.clone(), sources.clone());
        Box::pin(async move {
            match credentials {
                Some(credentials) => secure(socket, &credentials, sources).await,
                None => serve(socket, sources, false).await,
            }
        })
    });
    Port { name: "admin-port", listener, connections_max: CONNECTIONS_MAX, serve }
}

/// Serves one connection over mutual TLS.
async fn secure(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    credentials: &Credentials,
    sources: Sources,
) {
    // Connections are rare here, so each checks the credential files for changes.
    if let Err(error) = credentials.reload(unix_time()) {
        tracing::warn!(
            error = chain(&error),
            "cannot reload the credentials of the admin port; the last valid ones stay in use"
        );
    }
    let secured = TlsAcceptor::from(credentials.to_operators()).accept(socket);
    match timeout(HANDSHAKE_TIMEOUT, secured).await {
        Ok(Ok(socket)) => serve(socket, sources, true).await,
        Ok(Err(error)) => {
            tracing::info!(%error, "the admin port refused a client without the cluster's credentials");
        }
        Err(_late) => {}
    }
}

/// Serves one connection. Clients that disconnect early are no error.
async fn serve(socket: impl AsyncRead + AsyncWrite + Unpin, sources: Sources, is_secured: bool) {
    let answering = service_fn(move |request| {
        let sources = sources.clone();
        async move { Ok::<_, Infallible>(answer(sources, request, is_secured).await) }
    });
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(socket), answering)
        .await;
}

/// Answers on a blocking thread: a pool of a thousand endpoints takes a millisecond, during which this thread could not
/// read metrics.
async fn answer(
    sources: Sources,
    request: Request<Incoming>,
    is_secured: bool,
) -> Response<Full<Bytes>> {
    let (parts, _body) = request.into_parts();
    let inquiry = if routes::wants_status(&parts.uri) {
        sources.inquire(clock::now()).await
    } else {
        StatusInquiry::default()
    };
    let picks = match routes::wanted_picks(&parts.uri) {
        Some(topic) => sources.ask_others(topic.as_bytes()).await,
        None => Vec::new(),
    };
    let answered = tokio::task::spawn_blocking(move || {
        let question = (&parts.method, &parts.uri, &parts.headers);
        let asked = routes::AdminCaller { now: clock::now(), is_secured, inquiry, picks };
        routes::answer(&sources, question, asked)
    });
    answered.await.unwrap_or_else(|_panicked| routes::failed())
}
