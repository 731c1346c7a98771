//! The listener: accepts connections from other replicas and serves each in its own task.
//!
//! Owns: the port, and the connections from other replicas.
//! Receives: nothing.
//! Publishes: nothing; requests go to the [`Receivers`].
//! Restarts: on the same port. Its connections end with it, and their callers reconnect.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use convoy_system::clock;
use tokio::{
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
};

use super::{
    Receivers, SharedLinks,
    inbound::{self, UnidentifiedCaller},
    refusal::{LinkRefusal, RefusalReason},
};

/// Concurrent connections. Each replica has one, or two while it renews its certificate; broken ones may not have been
/// noticed yet.
const CONNECTIONS_MAX: usize = 256;

/// Concurrent connections whose caller has not been identified yet. Another one closes the oldest, so that a client that
/// opens many cannot keep replicas out.
const UNIDENTIFIED_MAX: usize = 64;

/// The delay after a failed `accept`, which mostly means that the process is out of file descriptors.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// What the listener starts with.
#[derive(Clone)]
pub(super) struct Arguments {
    pub(super) listener: Arc<TcpListener>,
    pub(super) shared: Arc<SharedLinks>,
    pub(super) receivers: Receivers,
}

/// Accepts connections until it is aborted.
pub(super) async fn accept(arguments: Arguments) {
    let (mut connections, mut unidentified) = (JoinSet::new(), VecDeque::new());
    loop {
        tokio::select! {
            accepted = arguments.listener.accept() => match accepted {
                Ok((socket, from)) => {
                    arguments.serve((&mut connections, &mut unidentified), socket, from);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a replica's connection");
                    tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
                }
            },
            Some(ended) = connections.join_next() => {
                if let Err(error) = ended && !error.is_cancelled() {
                    tracing::error!(%error, "serving a replica's connection failed");
                }
            }
        }
    }
}

/// A connection whose caller may not have been identified yet.
struct UnidentifiedConnection {
    from: SocketAddr,
    serving: AbortHandle,
    caller: Weak<UnidentifiedCaller>,
}

impl Arguments {
    fn serve(
        &self,
        (connections, unidentified): (&mut JoinSet<()>, &mut VecDeque<UnidentifiedConnection>),
        socket: TcpStream,
        from: SocketAddr,
    ) {
        unidentified.retain(|connection| connection.caller.strong_count() != 0);
        if UNIDENTIFIED_MAX <= unidentified.len()
            && let Some(oldest) = unidentified.pop_front()
        {
            self.refused(oldest.from);
            oldest.serving.abort();
        }
        if CONNECTIONS_MAX <= connections.len() {
            return self.refused(from);
        }
        let (shared, receivers) = (Arc::clone(&self.shared), self.receivers.clone());
        let caller = Arc::new(UnidentifiedCaller);
        let weak = Arc::downgrade(&caller);
        let serving = connections.spawn(inbound::serve(shared, receivers, socket, (from, caller)));
        unidentified.push_back(UnidentifiedConnection { from, serving, caller: weak });
    }

    fn refused(&self, from: SocketAddr) {
        let text = "more connections are open than the replicas of one cluster need";
        let refusal = LinkRefusal::ours(RefusalReason::TooMany, text);
        self.shared.refused(clock::now(), &from.ip().to_string(), &refusal);
    }
}
