//! Fetches a page of a model server once, over a connection of its own.

use std::time::Duration;

use bytes::Bytes;
use convoy_picking::endpoints::ScrapePace;

use super::{
    connections::ScrapeConnections,
    fetch::{Fetcher, PageSource},
    target::ScrapeTarget,
};

/// Fetches the page of the server at `host`, which is `host:port`. The error says what went wrong.
pub async fn fetch_once(
    source: &PageSource,
    host: &str,
    connections: &ScrapeConnections,
) -> Result<Bytes, String> {
    let target = ScrapeTarget::parse(host, source.port).ok_or("the address is not host:port")?;
    let pace = ScrapePace::new(Duration::ZERO, Duration::ZERO);
    let mut pages = Fetcher::new(source.clone(), target, pace, connections.clone());
    pages.fetch().await.map_err(|error| convoy_system::chain(&error))
}
