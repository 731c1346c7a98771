//! The model servers of fault simulations. They only report metrics and count their requests,
//! because the invariants do not depend on a latency or cache model.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use convoy_engine::stub::{Gauges, serve_metrics};
use convoy_picking::endpoints::DiscoveredEndpoint;
use convoy_scrape::{Dial, DialledSocket};
use futures_util::future::BoxFuture;
use tokio::time::sleep;

use super::pool;

/// The KV cache size in blocks of 16 tokens. It is large enough that no prompt is ever evicted.
const CACHE_BLOCKS: u32 = 50_000;

/// How long a scrape takes.
pub(crate) const SCRAPE_LATENCY: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
pub(crate) struct Engine {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    /// The process start time in seconds since the epoch.
    pub(crate) started_s: f64,
    /// Whether it accepts connections and responds.
    pub(crate) is_up: bool,
    pub(crate) running: u32,
}

/// All model servers. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Engines(Arc<Mutex<Vec<Engine>>>);

impl Engines {
    pub(crate) fn new(count: u8) -> Self {
        let engine = |number: u8| Engine {
            name: format!("server-{number}"),
            address: ([10, 1, 0, number], 8000).into(),
            started_s: 1_000_000.0 + f64::from(number),
            is_up: true,
            running: 0,
        };
        Self(Arc::new(Mutex::new((0..count).map(engine).collect())))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<Engine>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the engine at `address`, if there is one.
    pub(crate) fn change(&self, address: SocketAddr, change: impl FnOnce(&mut Engine)) {
        if let Some(engine) = self.lock().iter_mut().find(|engine| engine.address == address) {
            change(engine);
        }
    }

    /// The metrics of the process that started at `started_s`, or `None` once that process is gone.
    fn gauges(&self, address: SocketAddr, started_s: f64) -> Option<Gauges> {
        let engines = self.lock();
        let engine = engines.iter().find(|engine| engine.address == address)?;
        let is_same_process = engine.is_up && engine.started_s.to_bits() == started_s.to_bits();
        is_same_process.then_some(Gauges {
            running: engine.running as usize,
            waiting: 0,
            kv_usage: 0.1,
            cache: Some((16, CACHE_BLOCKS)),
            started_s: Some(started_s),
        })
    }
}

/// Returns an in-memory connection on which scrapes get `metrics`. It closes when they are `None`.
pub(crate) fn connect_in_memory<F: Future<Output = Option<String>> + Send + 'static>(
    metrics: impl Fn() -> F + Send + 'static,
) -> Box<dyn DialledSocket> {
    let (client, server) = tokio::io::duplex(16 << 10);
    #[expect(clippy::disallowed_methods, reason = "the task ends with the connection")]
    tokio::spawn(serve_metrics(server, metrics));
    Box::new(client)
}

impl Engine {
    /// The engine as endpoint discovery lists it.
    pub(crate) fn listed(&self) -> DiscoveredEndpoint {
        pool::listed(self.name.clone(), self.address)
    }
}

impl Dial for Engines {
    fn dial(
        &self,
        host: String,
        port: u16,
    ) -> BoxFuture<'static, io::Result<Box<dyn DialledSocket>>> {
        let engines = self.clone();
        Box::pin(async move {
            let address = format!("{host}:{port}");
            let known =
                engines.lock().iter().find(|engine| engine.address.to_string() == address).cloned();
            let engine = known.filter(|engine| engine.is_up);
            let engine = engine.ok_or(ErrorKind::ConnectionRefused)?;
            let Engine { address, started_s, .. } = engine;
            Ok(connect_in_memory(move || {
                let engines = engines.clone();
                async move {
                    sleep(SCRAPE_LATENCY).await;
                    Some(engines.gauges(address, started_s)?.to_string())
                }
            }))
        })
    }
}
