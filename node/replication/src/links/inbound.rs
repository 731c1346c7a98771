//! One connection from another replica: the greeting, then its requests.

use std::{convert::Infallible, net::SocketAddr, sync::Arc};

use convoy_credentials::Trust;
use convoy_proto::replica::replica_server::ReplicaServer;
use convoy_raft::transport::Caller;
use convoy_system::{chain as causes, clock};
use http::Request;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tonic::codegen::Service;

use super::{
    CONNECTION_WINDOW_BYTES, MESSAGE_BYTES_MAX, Receivers, STREAM_WINDOW_BYTES, SharedLinks,
    checks::Checks,
    gossip::PeerLife,
    greeting::GreetedPeer,
    inbound_service::InboundService,
    socket::{self, GreetedConnection, HandshakeError, PeerSocket},
};

/// Concurrent streams: one each for entries, a snapshot, proposals, hints and gossip, some that are ending, and calls,
/// which are short.
const STREAMS_MAX: u32 = 64;

/// Size of a request's headers. Replicas send almost none.
const HEADERS_BYTES_MAX: u32 = 16 * 1024;

/// Held by a connection's task until the caller has been identified.
#[derive(Debug)]
pub(super) struct UnidentifiedCaller;

/// Serves a connection until it ends.
pub(super) async fn serve(
    shared: Arc<SharedLinks>,
    receivers: Receivers,
    socket: TcpStream,
    (from, unidentified): (SocketAddr, Arc<UnidentifiedCaller>),
) {
    let from_ip = from.ip().to_string();
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%from, %error, "a connection closed before it was served");
        return;
    }
    let GreetedConnection { stream, peer, chain } = match socket::answer(&shared, socket).await {
        Ok(greeted) => greeted,
        Err(HandshakeError::Refused(refusal)) => {
            shared.refused(clock::now(), &from_ip, &refusal);
            return;
        }
        Err(error) => {
            // A port probe, most often.
            tracing::debug!(%from, error = causes(&error), "a connection was not from a replica");
            return;
        }
    };
    drop(unidentified);
    shared.table.retry(&peer);
    shared.metrics.connections.inc();
    shared.metrics.accepted.inc();
    let _counted = InboundCount(&shared);
    let mut checks = Checks::new(&shared, Trust::verify_caller);
    tokio::select! {
        ended = requests(&shared, receivers, stream, &peer) => {
            let ended = ended.map_err(|error| causes(&error));
            tracing::debug!(replica = peer.name.as_str(), %from, ?ended, "connection from a replica ended");
        }
        refusal = checks.failed(chain.as_ref()) => {
            shared.refused(clock::now(), &from_ip, &refusal);
        }
    }
}

async fn requests(
    shared: &SharedLinks,
    receivers: Receivers,
    stream: Box<dyn PeerSocket>,
    peer: &GreetedPeer,
) -> hyper::Result<()> {
    let proved = matches!(shared.security, super::Security::Mutual(_));
    let service = InboundService {
        from: PeerLife { name: peer.name.clone(), start: peer.start },
        caller: Caller { name: proved.then(|| peer.name.clone()) },
        cluster: shared.cluster.subscribe(),
        serve: receivers.serve,
        hear: receivers.hear,
        gossip: shared.gossip.get().cloned(),
        metrics: shared.metrics.clone(),
    };
    let server = ReplicaServer::new(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let service = service_fn(move |request: Request<Incoming>| {
        let mut server = server.clone();
        async move {
            Ok::<_, Infallible>(server.call(request).await.unwrap_or_else(|never| match never {}))
        }
    });
    http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .keep_alive_interval(shared.timing.keepalive_interval)
        .keep_alive_timeout(shared.timing.keepalive_timeout)
        .serve_connection(TokioIo::new(stream), service)
        .await
}

/// Counts a connection for as long as it lasts.
struct InboundCount<'a>(&'a SharedLinks);

impl Drop for InboundCount<'_> {
    fn drop(&mut self) {
        self.0.metrics.accepted.dec();
    }
}
