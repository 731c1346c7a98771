//! A scraper: fetches one endpoint's metrics page at every tick and sends the load to the endpoint book.
//!
//! Owns: the connection to the endpoint.
//! Receives: nothing.
//! Publishes: samples, to the endpoint book.
//! Restarts: without state; the next page holds everything.

use std::{future::pending, pin::pin, sync::Arc, time::Instant};

use convoy_picking::endpoints::{
    EndpointEvent, PoolEndpoint, Sample, ScrapeAttempt, ScrapePace, ScrapedLoad,
};
use convoy_system::{
    clock,
    intake::{Intake, IntakeRefused},
};
use tokio::time::sleep_until;

use super::{
    connections::ScrapeConnections,
    fetch::{Fetcher, PageSource},
    health::{ScrapeHealth, ScrapeLog},
    metrics::ScrapeMetrics,
    page::{self, ScrapedPage},
    schedule::ScrapeSchedule,
    target::ScrapeTarget,
    wanted::Wanted,
};
use crate::pool::{NewestLoad, book::BookMessage};

/// What a scraper starts with.
#[derive(Clone)]
pub(super) struct Arguments {
    pub(super) endpoint: Arc<PoolEndpoint>,
    pub(super) wanted: Wanted,
    pub(super) source: PageSource,
    pub(super) schedule: ScrapeSchedule,
    pub(super) pace: ScrapePace,
    /// When the endpoint was last sampled, by any replica.
    pub(super) sampled_at: Option<Instant>,
    pub(super) book: Intake<BookMessage>,
    /// Receives the attempts that brought no load.
    pub(super) attempts: Intake<ScrapeAttempt>,
    pub(super) metrics: ScrapeMetrics,
    pub(super) log: ScrapeLog,
    pub(super) connections: ScrapeConnections,
}

/// Scrapes until it is aborted. An endpoint whose metrics host cannot be parsed keeps an unknown load.
pub(super) async fn run(arguments: Arguments) {
    let (endpoint, source) = (&arguments.endpoint, &arguments.source);
    let host = &endpoint.metrics_host;
    let Some(target) = ScrapeTarget::parse(host, source.port) else {
        let endpoint = &endpoint.key.name;
        tracing::error!(endpoint, host, "metrics host is not host:port; load unknown");
        return pending().await;
    };
    let (pace, connections) = (arguments.pace.clone(), arguments.connections.clone());
    scrape(Fetcher::new(source.clone(), target, pace, connections), arguments).await;
}

async fn scrape(mut pages: Fetcher, arguments: Arguments) {
    let Arguments { endpoint, wanted, schedule, pace, sampled_at, book, attempts, .. } = arguments;
    let Arguments { metrics, log, connections, .. } = arguments;
    let newest = NewestLoad::default();
    let mut health = ScrapeHealth::new(log);
    let report = |failures, at| {
        // Attempts matter to other replicas alone. Where nothing takes them, there are none.
        let _ = attempts.offer(ScrapeAttempt { endpoint: Arc::clone(&endpoint), at, failures });
    };
    let mut next = schedule.first(clock::now(), sampled_at);
    // Another replica may have read it before.
    let mut was_there = sampled_at.is_some();
    let mut permit = None;
    loop {
        sleep_until(next.into()).await;
        if permit.is_none() {
            permit = Some(connections.permit().await);
        }
        let (sampled_at, counted) = (clock::now(), endpoint.in_flight.tally());
        let fetched = {
            let mut fetching = pin!(pages.fetch());
            loop {
                let slow = schedule.next(clock::now() + pace.extra(), 0);
                tokio::select! {
                    fetched = &mut fetching => break fetched,
                    // Without a report, another replica would scrape the endpoint as well.
                    () = sleep_until(slow.into()) => if health.is_worth_waiting() {
                        report(0, clock::now());
                    },
                }
            }
        };
        if connections.take_turns() {
            pages.disconnect();
            permit = None;
        }
        match fetched {
            Ok(bytes) => {
                was_there = true;
                let reading = clock::now();
                let page = page::read(&bytes, &wanted);
                pace.read_took(clock::now().saturating_duration_since(reading));
                metrics.interval.set(pace.interval().as_secs_f64());
                count(&metrics, &page);
                health.on_page(&endpoint, &page, &wanted);
                if 0 < page.found {
                    let sample =
                        Sample { load: page.load, sampled_at, counted, scraped_here: true };
                    let load = ScrapedLoad { endpoint: Arc::clone(&endpoint), sample };
                    if newest.put(load)
                        && let Err(refused) = book.offer(BookMessage::Scraped(newest.clone()))
                    {
                        newest.take();
                        if let IntakeRefused::Full(_) = refused {
                            metrics.dropped.inc();
                        }
                    }
                } else {
                    report(0, sampled_at);
                }
            }
            Err(error) => {
                metrics.failed(error.reason());
                if error.is_refused() && std::mem::take(&mut was_there) {
                    page_gone(&endpoint);
                }
                health.on_error(&endpoint, &error);
                report(health.failures(), sampled_at);
            }
        }
        next = schedule.next(clock::now() + pace.extra(), health.failures());
    }
}

fn page_gone(endpoint: &PoolEndpoint) {
    let health = endpoint.in_flight.health();
    health.learn(EndpointEvent::PageGone, clock::now(), fastrand::u8(..));
}

fn count(metrics: &ScrapeMetrics, page: &ScrapedPage) {
    metrics.pages.inc();
    metrics.garbage_lines.inc_by(page.garbage_lines.into());
    metrics.adapters_dropped.inc_by(page.adapters_dropped.into());
    if 0 < page.missing {
        metrics.incomplete();
    }
}
