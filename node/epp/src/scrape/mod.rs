//! Scraping: the metrics pages of model servers, fetched over kept-alive connections and parsed into samples.

pub mod scrapers;

mod scraper;

mod health;

mod connections;

mod schedule;

mod fetch;

mod once;

mod connection;

mod target;

mod tls;

mod page;

mod wanted;

mod text;

mod metrics;

pub use connection::{Dial, DialledSocket};
pub use connections::ScrapeConnections;
pub use fetch::{PageLimits, PageSource, SourceError};
pub use health::ScrapeLog;
pub use metrics::ScrapeMetrics;
pub use once::fetch_once;
pub use page::{ScrapedPage, read};
pub use schedule::ScrapeTicks;
pub use tls::ScrapeTlsError;
pub use wanted::Wanted;
