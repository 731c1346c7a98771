//! Fetches one endpoint's metrics page repeatedly over one connection.

use std::{fmt, io, time::Duration};

use bytes::Bytes;
use convoy_picking::{
    endpoints::{PoolEndpoint, ScrapePace},
    settings::{EngineMetrics, MetricsSource, Scheme},
};
use http::{Request, Response, StatusCode, Uri, header};
use http_body_util::Empty;
use hyper::body::Incoming;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{
    connection::{BodyError, ScrapeConnection, ScrapeHandshakeError},
    connections::ScrapeConnections,
    target::ScrapeTarget,
    tls::{ScrapeTlsError, client_config},
};

/// The settings that the pages of all endpoints share.
#[derive(Clone)]
pub struct PageSource {
    /// `None` where each engine has its page by itself.
    path: Option<Uri>,
    pub(super) port: Option<u16>,
    tls: Option<TlsConnector>,
    limits: PageLimits,
}

/// Limits on one scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLimits {
    /// For the whole scrape: connecting, the request, and the response.
    pub timeout: Duration,
    pub page_bytes_max: usize,
}

impl Default for PageLimits {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(1), page_bytes_max: 4 * 1024 * 1024 }
    }
}

/// Where most engines have their page.
const PATH_DEFAULT: &str = "/metrics";

/// Why the settings of the metrics source were refused.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("path: {path:?} is not the path of a URL")]
    Path { path: String, source: http::uri::InvalidUri },
    #[error(transparent)]
    Tls(#[from] ScrapeTlsError),
}

impl SourceError {
    /// What the operator can do about it.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Path { .. } => "write a path such as /metrics",
            Self::Tls(error) => error.remedy(),
        }
    }
}

impl PageSource {
    /// Checks the settings, and reads the files that they name.
    pub fn try_new(source: &MetricsSource, limits: PageLimits) -> Result<Self, SourceError> {
        let parsed = |path: &String| {
            path.parse().map_err(|source| SourceError::Path { path: path.clone(), source })
        };
        let path = source.path.as_ref().map(parsed).transpose()?;
        let tls = match source.scheme {
            Scheme::Http => None,
            Scheme::Https => Some(TlsConnector::from(client_config(source)?)),
        };
        Ok(Self { path, port: source.port, tls, limits })
    }

    /// The same for an engine that has its page elsewhere, unless the configuration says where pages are, or the list of
    /// endpoints does by another port than that of requests.
    pub(super) fn of_engine(&self, engine: &EngineMetrics, endpoint: &PoolEndpoint) -> Self {
        let path = self.path.clone().or_else(|| engine.path.map(Uri::from_static));
        let usual = format!(":{}", endpoint.key.address.port());
        let port = engine.port.filter(|_| endpoint.metrics_host.ends_with(&usual));
        Self { path, port: self.port.or(port), ..self.clone() }
    }
}

impl fmt::Debug for PageSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, port, tls, limits } = self;
        f.debug_struct("PageSource")
            .field("path", path)
            .field("port", port)
            .field("has_tls", &tls.is_some())
            .field("limits", limits)
            .finish()
    }
}

/// Why a page was not fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("cannot connect")]
    Connect(#[source] io::Error),
    #[error("TLS handshake failed")]
    Tls(#[source] io::Error),
    #[error("the connection broke")]
    Broken(#[source] hyper::Error),
    #[error("the server answered {0}")]
    Status(StatusCode),
    #[error("the page is longer than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    #[error("no page within {0:?}")]
    TimedOut(Duration),
}

impl FetchError {
    /// Every [`Self::reason`].
    pub(super) const REASONS: [&str; 6] =
        ["connect", "tls", "broken", "status", "too_long", "timeout"];

    /// Whether nobody listens there.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self, Self::Connect(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// The error's kind, as a metric's label.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Connect(_) => "connect",
            Self::Tls(_) => "tls",
            Self::Broken(_) => "broken",
            Self::Status(_) => "status",
            Self::TooLong { .. } => "too_long",
            Self::TimedOut(_) => "timeout",
        }
    }
}

impl From<ScrapeHandshakeError> for FetchError {
    fn from(error: ScrapeHandshakeError) -> Self {
        match error {
            ScrapeHandshakeError::Tls(source) => Self::Tls(source),
            ScrapeHandshakeError::Http(source) => Self::Broken(source),
        }
    }
}

impl From<BodyError> for FetchError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Broken(source) => Self::Broken(source),
            BodyError::TooLong { bytes_max } => Self::TooLong { bytes_max },
        }
    }
}

/// Fetches one endpoint's page, over a connection that it keeps open.
pub(super) struct Fetcher {
    source: PageSource,
    target: ScrapeTarget,
    pace: ScrapePace,
    connections: ScrapeConnections,
    connection: Option<ScrapeConnection>,
}

/// The preferred format. An engine may offer others.
const ACCEPT: &str = "text/plain;version=0.0.4;q=1,*/*;q=0.1";

impl Fetcher {
    pub(super) fn new(
        source: PageSource,
        target: ScrapeTarget,
        pace: ScrapePace,
        connections: ScrapeConnections,
    ) -> Self {
        Self { source, target, pace, connections, connection: None }
    }

    /// Fetches the page within the timeout. After an error the next call reconnects.
    pub(super) async fn fetch(&mut self) -> Result<Bytes, FetchError> {
        let limit = self.source.limits.timeout;
        // After a failure the connection is not put back, and so closed: it may be in the middle of a response.
        let kept = self.connection.take();
        let (connection, page) = timeout(limit, self.fetch_over(kept))
            .await
            .unwrap_or(Err(FetchError::TimedOut(limit)))?;
        self.connection = Some(connection);
        Ok(page)
    }

    /// Closes the connection. The next call makes another one.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    async fn fetch_over(
        &mut self,
        kept: Option<ScrapeConnection>,
    ) -> Result<(ScrapeConnection, Bytes), FetchError> {
        let (mut connection, response) = self.request_page(kept).await?;
        if response.status() != StatusCode::OK {
            return Err(FetchError::Status(response.status()));
        }
        let bytes_max = self.source.limits.page_bytes_max;
        let page = connection.read_body(response.into_body(), bytes_max).await?;
        Ok((connection, page))
    }

    /// Sends the request over the kept connection, or over a new one if the server has closed it.
    async fn request_page(
        &mut self,
        kept: Option<ScrapeConnection>,
    ) -> Result<(ScrapeConnection, Response<Incoming>), FetchError> {
        if let Some(mut connection) = kept
            && let Ok(response) = connection.send(self.request()).await
        {
            return Ok((connection, response));
        }
        let (tls, buffer_bytes) = (self.source.tls.as_ref(), self.pace.buffer_bytes());
        let ScrapeTarget { host, port, .. } = &self.target;
        let socket = self.connections.dial(host, *port).await.map_err(FetchError::Connect)?;
        let mut connection =
            ScrapeConnection::open(socket, &self.target, tls, buffer_bytes).await?;
        let response = connection.send(self.request()).await.map_err(FetchError::Broken)?;
        Ok((connection, response))
    }

    fn request(&self) -> Request<Empty<Bytes>> {
        let mut request = Request::new(Empty::new());
        let path = self.source.path.clone();
        *request.uri_mut() = path.unwrap_or_else(|| Uri::from_static(PATH_DEFAULT));
        let headers = request.headers_mut();
        headers.insert(header::HOST, self.target.host_header.clone());
        headers.insert(header::ACCEPT, header::HeaderValue::from_static(ACCEPT));
        request
    }
}

#[cfg(test)]
mod tests;
