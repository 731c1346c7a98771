//! Reports request records to metrics, the admin port and the log. A record (see `record`) is what
//! is known about one request, and a `Recorder` holds this thread's metrics for one label set. An
//! objective is a named priority, as in an `InferenceObjective`.

use std::{
    collections::HashMap,
    fmt::Write as _,
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_formats::UnparsedReason;
use convoy_picking::{
    endpoints::{PoolEndpoint, PrefillEstimate},
    scheduling::{ExtensionPoint, PickScratch, SplitStages},
};
use convoy_proto::admin::{PickStats, UnparsedPrompt};
use convoy_runtime::clock;

use super::{
    recent_picks::{PickScores, RecentPicksScratch},
    record::{RequestRecord, truncate_name},
    rejection::Rejection,
    service::PoolService,
};
use crate::{
    metrics::{Finished, GatewayError, Recorder, SeriesCounter, SharedHistogram, label_value},
    throttle::Throttle,
};

/// Metric handles cached per thread. At the limit the cache is cleared, and refills without locks.
const HANDLES_MAX: usize = 4096;

/// Minimum time between two log lines about the same client error.
const CLIENT_ERROR_LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Reports one serving thread's requests.
#[derive(Debug)]
pub(super) struct Reporter {
    service: Arc<PoolService>,
    recent_picks: RecentPicksScratch,
    /// Plugin duration histograms, indexed by profile and plugin.
    plugins: Vec<Vec<SharedHistogram>>,
    recorders: HashMap<String, Arc<Recorder>>,
    attempts: HashMap<String, SeriesCounter>,
    /// Counters of model rewrites and disaggregation decisions.
    decisions: HashMap<String, SeriesCounter>,
    /// Reusable buffer for the keys of those three caches.
    key: String,
    /// Limits the warnings about 5xx rejections, and counts those that it suppresses.
    rejection_log: Throttle,
    rejections_suppressed: u64,
    unparsed_log: Throttle,
    objective_log: Throttle,
}

impl Reporter {
    pub(super) fn new(service: Arc<PoolService>) -> Self {
        let timings = |(point, kind, name): (ExtensionPoint, &'static str, &str)| {
            service.picks.plugin(&point.to_string(), kind, name)
        };
        let profiles = service.config.scheduler.profiles().iter();
        let plugins = profiles.map(|profile| profile.plugins().map(timings).collect()).collect();
        Self {
            service,
            recent_picks: RecentPicksScratch::default(),
            plugins,
            recorders: HashMap::new(),
            attempts: HashMap::new(),
            decisions: HashMap::new(),
            key: String::new(),
            rejection_log: Throttle::new(Duration::from_secs(1)),
            rejections_suppressed: 0,
            unparsed_log: Throttle::new(CLIENT_ERROR_LOG_INTERVAL),
            objective_log: Throttle::new(CLIENT_ERROR_LOG_INTERVAL),
        }
    }

    /// Reports a pick; `endpoint` is `None` if it failed. `scheduling` is `None` if there were no
    /// candidates, so that no plugin ran.
    pub(super) fn on_pick(
        &mut self,
        record: &RequestRecord,
        endpoint: Option<&PoolEndpoint>,
        scheduling: Option<&PickScratch>,
        scores: Option<PickScores<'_>>,
    ) {
        let Some(pick) = &record.pick else { return };
        if let Some(scheduling) = scheduling {
            self.service.picks.took(pick.took);
            for (plugins, durations) in self.plugins.iter().zip(scheduling.durations()) {
                for (timings, &duration) in plugins.iter().zip(durations) {
                    timings.observe(duration.as_secs_f64(), 1);
                }
            }
        }
        let PickStats { prompt_blocks, unparsed, .. } = pick.stats;
        if unparsed == Some(UnparsedPrompt::Body) && self.service.prefixes.is_some() {
            self.service.streams.gateway_error(GatewayError::NoBody);
        }
        if let Some(matched) = pick.matched_blocks
            && prompt_blocks > 0
        {
            self.service.picks.matched(matched, prompt_blocks, pick.prompt.block_bytes);
        }
        self.count_attempt(record.target_model(), endpoint);
        self.count_rewrite(record);
        if let Some(split) = scores.as_ref().and_then(|scores| scores.decision.split()) {
            self.count_stages(record, &split);
        }
        self.service.recent_picks.push(record, scores, &mut self.recent_picks);
    }

    /// Reports a forwarded request, and returns the recorder for its response.
    pub(super) fn on_sent(
        &mut self,
        record: &RequestRecord,
        prefill: &PrefillEstimate,
    ) -> Arc<Recorder> {
        let recorder = self.recorder(record);
        if record.has_body {
            recorder.picked(record.request_bytes, prefill.wait_s + prefill.prefill_s);
        }
        let mut processing = clock::now().saturating_duration_since(record.started_at);
        if let Some(held) = record.held_for() {
            self.service.picks.held(held);
            // An overloaded pool must not look like a slow picker.
            processing = processing.saturating_sub(held);
        }
        self.service.picks.processed(processing);
        recorder
    }

    /// Reports a prompt that could not be parsed, so that the pick uses load only.
    pub(super) fn on_unparsed(
        &mut self,
        unparsed: UnparsedReason,
        path: &str,
        record: &RequestRecord,
    ) {
        self.service.streams.unparsed(unparsed);
        if !self.unparsed_log.allows(clock::now()) {
            return;
        }
        let path = truncate_name(path.split('?').next().unwrap_or_default());
        let request_id = &record.request_id;
        tracing::info!(request_id, path, reason = ?unparsed, "prompt not parsed; picking by load only");
    }

    /// Reports a request for an objective that does not exist.
    pub(super) fn on_unknown_objective(&mut self, objective: &str, record: &RequestRecord) {
        self.service.streams.gateway_error(GatewayError::UnknownObjective);
        if self.objective_log.allows(clock::now()) {
            let (request_id, objective) = (&record.request_id, truncate_name(objective));
            tracing::warn!(request_id, objective, "unknown objective; using priority 0");
        }
    }

    pub(super) fn on_rejection(&mut self, record: &RequestRecord) {
        let Some(rejection) = &record.rejection else { return };
        self.recorder(record).failed(rejection.failure(), 1);
        if let Rejection::NoPool(message) = rejection {
            let process = &self.service.process;
            process.unrouted.inc();
            process.last_unrouted.store(Some(Arc::new((clock::now(), Arc::clone(message)))));
        } else if !matches!(
            rejection,
            Rejection::RateLimited(_) | Rejection::NotCached | Rejection::Overloaded
        ) {
            // Rate limits and `if-available` reject on purpose, and overload has its own finding.
            self.service.streams.gateway_error(GatewayError::Rejected);
        }
        if let Some(held) = record.held_for() {
            self.service.picks.held(held);
        }
        if rejection.precedes_pick() {
            self.service.recent_picks.push(record, None, &mut self.recent_picks);
        }
        self.log_rejection(rejection, &record.request_id);
    }

    /// Logs 5xx rejections as throttled warnings, and other rejections at debug level.
    fn log_rejection(&mut self, rejection: &Rejection, request_id: &str) {
        let refusal = tracing::field::display(rejection); // The released name of the log field.
        if rejection.status() < 500 {
            tracing::debug!(request_id, refusal, "request rejected");
        } else if self.rejection_log.allows(clock::now()) {
            let suppressed = std::mem::take(&mut self.rejections_suppressed);
            let view = self.service.view.load();
            let (endpoints, ready) = (view.members.len(), view.ready());
            tracing::warn!(request_id, refusal, endpoints, ready, suppressed, "request rejected");
        } else {
            self.rejections_suppressed += 1;
        }
    }

    pub(super) fn on_response_headers(&self, record: &RequestRecord, recorder: &Recorder) {
        if let Some(failure) = record.response.failure {
            recorder.failed(failure, record.response.weight);
        }
        if record.response.is_rerouted {
            self.service.picks.rerouted();
        }
    }

    /// The recorder for this request's model, target model, fairness id and priority.
    pub(super) fn recorder(&mut self, record: &RequestRecord) -> Arc<Recorder> {
        let [model, target, fairness] =
            [&record.model, record.target_model(), record.fairness_id()].map(label_value);
        write_key(&mut self.key, &[model, target, fairness]);
        if record.priority != 0 {
            write!(self.key, "{}", record.priority).expect("writing to a string cannot fail");
        }
        if let Some(recorder) = self.recorders.get(&self.key) {
            return Arc::clone(recorder);
        }
        if self.recorders.len() >= HANDLES_MAX {
            self.recorders.clear();
        }
        let recorder = self.service.requests.recorder(model, target, fairness, record.priority);
        self.recorders.insert(self.key.clone(), Arc::clone(&recorder));
        recorder
    }

    fn count_attempt(&mut self, target: &str, endpoint: Option<&PoolEndpoint>) {
        let target = label_value(target);
        let address = endpoint.map_or("", |endpoint| &endpoint.address_text);
        write_key(&mut self.key, &[target, address]);
        count(&mut self.attempts, &self.key, || self.service.picks.attempts(target, endpoint));
    }

    fn count_rewrite(&mut self, record: &RequestRecord) {
        let Some(rewrite) = &record.rewritten_by else { return };
        let [model, target] = [&record.model, record.target_model()].map(label_value);
        write_key(&mut self.key, &[rewrite, model, target]);
        let picks = &self.service.picks;
        count(&mut self.decisions, &self.key, || picks.rewrites(rewrite, model, target));
    }

    fn count_stages(&mut self, record: &RequestRecord, split: &SplitStages<'_>) {
        let model = label_value(record.target_model());
        let stage = |is_split, name| if is_split { name } else { "" };
        // The empty first part distinguishes this key from a rewrite's, which starts with a name.
        let (encode, prefill) = (stage(split.encode, "encode"), stage(split.prefill, "prefill"));
        write_key(&mut self.key, &["", encode, prefill, model]);
        let picks = &self.service.picks;
        count(&mut self.decisions, &self.key, || picks.stages(split, model));
    }
}

/// Builds a cache key from `parts`, each terminated by a byte that cannot occur in a label.
fn write_key(key: &mut String, parts: &[&str]) {
    key.clear();
    for part in parts {
        key.push_str(part);
        key.push('\0');
    }
}

/// Increments the cached counter for `key`, creating it if necessary.
fn count(
    counters: &mut HashMap<String, SeriesCounter>,
    key: &str,
    new: impl FnOnce() -> SeriesCounter,
) {
    if let Some(counter) = counters.get(key) {
        counter.count();
        return;
    }
    if counters.len() >= HANDLES_MAX {
        counters.clear();
    }
    let counter = new();
    counter.count();
    counters.insert(key.to_owned(), counter);
}

pub(super) fn on_response_end(record: &RequestRecord, recorder: &Recorder) {
    let response = &record.response;
    let Some(ended_at) = response.ended_at else { return };
    let since_started = |at: Instant| at.saturating_duration_since(record.started_at);
    recorder.finished(&Finished {
        weight: response.weight,
        streaming: response.streaming,
        response_bytes: response.bytes,
        first_token_after: response.first_token_at.map(since_started),
        last_byte_after: since_started(ended_at),
        prompt_tokens: response.usage.prompt_tokens.unwrap_or_default(),
        completion_tokens: response.output_tokens,
        sequence_tokens: response.sequence_tokens,
        decoded_tokens: response.decoded_tokens,
        cached_tokens: response.usage.cached_tokens,
    });
}
