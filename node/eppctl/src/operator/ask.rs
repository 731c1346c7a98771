//! Sends one query to a picker's admin port.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use convoy_credentials::{Credentials, CredentialsError};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::command_line::{AdminQuestion, AdminTarget};

/// For connecting and the answer. The picker answers in milliseconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest answer; ten thousand endpoints take 2 MB.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    #[error("cannot connect to {address}")]
    Connect { address: String, source: io::Error },
    #[error("the TLS handshake with {address} failed")]
    Tls { address: String, source: io::Error },
    #[error(transparent)]
    Files(#[from] CredentialsError),
    #[error("{address} did not answer within {ANSWER_TIMEOUT:?}")]
    TimedOut { address: String },
    #[error("{address} does not answer as the admin port of a picker")]
    OtherServer { address: String, source: Option<hyper::Error> },
    #[error("{why}")]
    Refused { why: String },
    #[error("cannot start the runtime")]
    System(#[from] io::Error),
}

impl AskError {
    /// What helps.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Connect { .. } => {
                "run eppctl where the picker runs (kubectl exec POD -- eppctl ...), or forward its port \
                 (kubectl port-forward POD 9011); if --admin-listen is not 127.0.0.1:9011, add --address"
            }
            Self::Tls { .. } => {
                "omit --cluster-cert, --cluster-key and --cluster-ca if --admin-listen is a loopback \
                 address; otherwise their authority must be the picker's"
            }
            Self::Files(error) => error.remedy(),
            Self::TimedOut { .. } => "check the picker's log: it may be overloaded or stopped",
            Self::OtherServer { .. } => {
                "give --address the picker's --admin-listen, not its port for metrics or health"
            }
            Self::Refused { .. } => {
                "eppctl status lists the pools, and eppctl explain the last picks"
            }
            Self::System(_) => "check the limits of this machine, such as ulimit -n",
        }
    }
}

/// Sends `question` to `place` and returns the JSON of the answer.
pub fn ask(question: &AdminQuestion, place: &AdminTarget) -> Result<Bytes, AskError> {
    let tls = place.files.as_ref().map(Credentials::of_operator).transpose()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let (address, path) = (&place.address, path(question, place.pool.as_deref()));
        let asked = timeout(ANSWER_TIMEOUT, connect(&path, address, tls)).await;
        asked.unwrap_or_else(|_| Err(AskError::TimedOut { address: address.clone() }))
    })
}

/// Sends `question` over a socket that is connected to the admin port already.
pub(super) async fn ask_over(
    question: &AdminQuestion,
    address: &str,
    socket: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<Bytes, AskError> {
    get(&path(question, None), address, socket).await
}

fn path(question: &AdminQuestion, pool: Option<&str>) -> String {
    let path = match question {
        AdminQuestion::Status => "/v1/status".to_owned(),
        AdminQuestion::Queue => "/v1/queue".to_owned(),
        AdminQuestion::Picks => "/v1/picks?limit=20".to_owned(),
        AdminQuestion::Pick { request_id } => {
            format!("/v1/picks/{}", utf8_percent_encode(request_id, NON_ALPHANUMERIC))
        }
    };
    let Some(pool) = pool else { return path };
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}pool={}", utf8_percent_encode(pool, NON_ALPHANUMERIC))
}

async fn connect(path: &str, address: &str, tls: Option<ClientConfig>) -> Result<Bytes, AskError> {
    let connected = TcpStream::connect(address).await;
    let unreached = |source| AskError::Connect { address: address.to_owned(), source };
    let socket = connected.map_err(unreached)?;
    let Some(config) = tls else { return get(path, address, socket).await };
    // Every replica of the cluster is accepted, whatever the name in its certificate.
    let name = ServerName::from(IpAddr::from(Ipv4Addr::UNSPECIFIED));
    let secured = TlsConnector::from(Arc::new(config)).connect(name, socket).await;
    let unsecured = |source| AskError::Tls { address: address.to_owned(), source };
    get(path, address, secured.map_err(unsecured)?).await
}

async fn get(
    path: &str,
    address: &str,
    socket: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<Bytes, AskError> {
    let other = |source| AskError::OtherServer { address: address.to_owned(), source };
    let (sender, connection) =
        http1::handshake(TokioIo::new(socket)).await.map_err(|error| other(Some(error)))?;
    // The picker accepts no host names here, and `address` may contain one.
    let request = Request::get(path).header(header::HOST, "localhost").body(Empty::<Bytes>::new());
    let request = request.map_err(|_not_http| other(None))?;
    let answered = async {
        // Dropping it closes the connection.
        let mut sender = sender;
        let answer = sender.send_request(request).await.map_err(|error| other(Some(error)))?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        Ok::<_, AskError>((status, body.map_err(|_cut_or_endless| other(None))?.to_bytes()))
    };
    // The connection makes progress only while it is polled; it ends by itself.
    let (answered, _ended) = tokio::join!(answered, connection);
    let (status, body) = answered?;
    match status {
        StatusCode::OK => Ok(body),
        _ => Err(refused(&body).unwrap_or_else(|| other(None))),
    }
}

/// The error in a refusal of the admin port.
fn refused(body: &[u8]) -> Option<AskError> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(AskError::Refused { why: body.get("error")?.as_str()?.to_owned() })
}
