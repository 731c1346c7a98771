//! State shared by all serving threads: per process, and per pool.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwapOption;
use convoy_picking::{config::ValidConfig, endpoints::View};
use prometheus_client::{metrics::counter::Counter, registry::Registry};

use super::{observation::ResponseObservation, recent_picks::RecentPicks, rejection::Rejection};
use crate::{
    limits::{PoolShare, ResourceLimiter},
    metrics::{Limit, PickMetrics, RequestMetrics, StreamMetrics},
    prefix::Prefixes,
    published::{PublishedLatency, PublishedModels, PublishedPolicies, PublishedView},
    queue::AdmissionQueue,
    rate_limit::RateLimiter,
    spans::Traces,
    working_sets::{PoolDemand, PoolWorkingSets, ReleaseContext},
};

/// State shared by all pools of the process.
#[derive(Debug)]
pub struct ProcessService {
    pub resources: ResourceLimiter,
    /// Metrics of connections, and of streams that have no per-pool metrics.
    pub streams: StreamMetrics,
    /// `None` if tracing is disabled.
    pub traces: Option<Traces>,
    /// Counts streams that matched no pool.
    pub unrouted: Counter,
    /// The time and rejection message of the last such stream.
    pub last_unrouted: ArcSwapOption<(Instant, Arc<str>)>,
}

/// One pool with one configuration. Clones share its state and counters.
#[derive(Clone, Debug)]
pub struct PoolService {
    pub name: String,
    pub process: Arc<ProcessService>,
    /// The pool's usage of the process-wide limits; `None` unless there are several pools.
    pub share: Option<Arc<PoolShare>>,
    /// The current snapshot of the pool's endpoints and their loads.
    pub view: PublishedView,
    /// The pool's latency model.
    pub latency: PublishedLatency,
    /// The model of the pool's working sets, and the requests that wait for KV cache capacity.
    pub working_sets: PoolWorkingSets,
    /// The configuration, with its plugins.
    pub config: ValidConfig,
    /// Objectives (named priorities) and model rewrites.
    pub policies: PublishedPolicies,
    /// The prefix index; `None` if no plugin uses it.
    pub prefixes: Option<Prefixes>,
    pub options: ExtProcOptions,
    /// `None` if flow control is disabled.
    pub queue: Option<AdmissionQueue>,
    /// `None` if no tenant has rate limits.
    pub rate_limiter: Option<RateLimiter>,
    /// The response to `GET /v1/models`; `None` if such requests go to the model servers.
    pub models: Option<PublishedModels>,
    pub streams: StreamMetrics,
    pub picks: PickMetrics,
    pub recent_picks: RecentPicks,
    pub requests: RequestMetrics,
}

/// Options for serving ext_proc streams.
#[derive(Clone, Copy, Debug)]
pub struct ExtProcOptions {
    /// A load sample older than this is treated as unknown.
    pub load_age_max: Duration,
    /// Which responses the gateway streams through the picker.
    pub observation: ResponseObservation,
    /// A request is rejected if it is still incomplete this long after its first message.
    pub request_deadline: Duration,
    /// Whether to honour the subset hint, by which a gateway restricts a pick to some endpoints.
    pub apply_subset: bool,
    /// Whether to send each candidate's score to the gateway.
    pub emit_scores: bool,
    /// Whether a response header names the serving endpoint, for conformance tests.
    pub report_served: bool,
}

impl ProcessService {
    pub fn new(
        resources: ResourceLimiter,
        traces: Option<Traces>,
        registry: &mut Registry,
    ) -> Self {
        let streams = StreamMetrics::register(registry);
        resources.register(registry);
        Self {
            resources,
            streams,
            traces,
            unrouted: Counter::default(),
            last_unrouted: ArcSwapOption::empty(),
        }
    }
}

impl PoolService {
    /// A standalone pool, with no prefix index, queue, rate limiter, model list or recent picks.
    pub fn new(
        name: String,
        process: Arc<ProcessService>,
        view: PublishedView,
        config: ValidConfig,
        options: ExtProcOptions,
        registry: &mut Registry,
    ) -> Self {
        Self {
            name,
            streams: process.streams.clone(),
            process,
            share: None,
            view,
            latency: PublishedLatency::default(),
            working_sets: PoolWorkingSets::new(0),
            config,
            policies: PublishedPolicies::default(),
            prefixes: None,
            options,
            queue: None,
            rate_limiter: None,
            models: None,
            picks: PickMetrics::register(registry),
            recent_picks: RecentPicks::default(),
            requests: RequestMetrics::register(registry),
        }
    }

    /// Updates the model of the working sets, and releases the held requests that fit.
    pub fn update_working_sets(&self, now: Instant) {
        let has_admission = self.config.working_set_admission.is_some();
        let is_queueing =
            self.queue.as_ref().is_some_and(|queue| !queue.priorities(now).is_empty());
        let view = self.view.load();
        self.working_sets.update(&self.release_context(&view, now), has_admission, is_queueing);
    }

    /// What the traffic needs of the pool's servers.
    pub fn demand(&self, now: Instant) -> PoolDemand {
        self.working_sets.demand(&self.release_context(&self.view.load(), now))
    }

    pub(super) fn release_context<'a>(
        &'a self,
        view: &'a View,
        now: Instant,
    ) -> ReleaseContext<'a> {
        let (latency, load_age_max) = (self.latency.load(), self.options.load_age_max);
        ReleaseContext { view, latency, load_age_max, now }
    }

    /// Counts a stream until [`Self::stream_closed`], or rejects it at the stream limit.
    pub(crate) fn admit_stream(&self) -> Result<(), Rejection> {
        let resources = &self.process.resources;
        if resources.admit_stream(self.share.as_deref()) {
            return Ok(());
        }
        self.streams.limit_exceeded(Limit::Streams);
        Err(match self.share {
            Some(_) => Rejection::PoolShareExhausted { flag: "streams-max" },
            None => Rejection::TooManyStreams { streams_max: resources.limits().streams_max },
        })
    }

    pub(super) fn stream_closed(&self) {
        self.process.resources.stream_closed(self.share.as_deref());
    }

    /// Records that a stream's buffered bytes changed from `before` to `after`. Returns false if
    /// that exceeds the limit for all streams.
    pub(super) fn track_buffered(&self, before: usize, after: usize) -> bool {
        if before == after {
            return true;
        }
        self.streams.track_buffered(before, after);
        self.process.resources.track_buffered(self.share.as_deref(), before, after)
    }

    /// Counts and returns the rejection for exceeding the limit on buffered bytes.
    pub(super) fn reject_body(&self) -> Rejection {
        self.streams.limit_exceeded(Limit::BodiesBytes);
        let bytes_max = self.process.resources.limits().bodies_bytes_max;
        match self.share {
            Some(_) => Rejection::PoolShareExhausted { flag: "bodies-bytes-max" },
            None => Rejection::BodiesTooLarge { bytes_max },
        }
    }
}
