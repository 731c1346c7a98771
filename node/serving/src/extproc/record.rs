//! The record of one request, from the first message of its stream to the end of its response.
//!
//! The stream's `Exchange` fills it in. It is the only source from which
//! [`super::reporting::Reporter`] feeds metrics, the admin port and the log. A response is observed
//! if the gateway streams it through the picker.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use convoy_formats::Usage;
use convoy_picking::endpoints::Avoidance;
use convoy_proto::admin::{HeldStats, PickStats, QueuedBehind};

use super::rejection::Rejection;
use crate::{
    metrics::{DEFAULT_TENANT, Failure},
    prefix::PromptLength,
    spans::TraceHeader,
};

/// Client-supplied names are truncated to this length once the request is forwarded.
pub(super) const NAME_BYTES_MAX: usize = 128;

#[derive(Clone, Debug)]
pub(super) struct RequestRecord {
    /// Arrival time of the stream's first message.
    pub(super) started_at: Instant,
    /// Received or generated, and truncated to [`NAME_BYTES_MAX`].
    pub(super) request_id: String,
    /// The requested model; empty if there is none.
    pub(super) model: String,
    /// The replacement model from the operator's rewrite, or else from a header.
    pub(super) model_rewrite: Option<String>,
    /// The name of the operator's rewrite that applied.
    pub(super) rewritten_by: Option<String>,
    pub(super) fairness_id: Option<String>,
    /// The `traceparent` header to send to the model server.
    pub(super) traceparent: Option<TraceHeader>,
    /// From the request's `InferenceObjective`; 0 if none applies.
    pub(super) priority: i32,
    pub(super) has_body: bool,
    /// Time spent in the admission queue; `None` if the request has not passed flow control.
    pub(super) queued: Option<Duration>,
    /// The requests ahead of this one when it was queued.
    pub(super) queued_behind: Option<QueuedBehind>,
    /// `None` unless admission by working set has held the request.
    pub(super) held: Option<HeldStats>,
    /// Body bytes received so far, or the new length after a rewrite.
    pub(super) request_bytes: u64,
    /// Those of them by which `\u` escapes make the prompt longer than its text.
    pub(super) escape_bytes: u64,
    pub(super) pick: Option<PickRecord>,
    pub(super) rejection: Option<Rejection>,
    pub(super) response: ResponseRecord,
}

/// The record of one pick. [`super::RecentPicks`] keeps copies for the admin port.
#[derive(Clone, Debug, PartialEq)]
pub struct PickRecord {
    pub started_at: Instant,
    pub took: Duration,
    pub outcome: PickOutcome,
    /// Further details for the admin port.
    pub stats: PickStats,
    /// Predicted cached blocks at the best endpoint; `None` if no endpoint was left.
    pub matched_blocks: Option<u32>,
    /// Whether those blocks are in the older half of the endpoint's LRU cache.
    pub is_old: bool,
    /// Whether the request is a circuit breaker probe of its decode or prefill endpoint.
    pub is_probe: bool,
    /// Whether its endpoint seems slow, but was priced like the fastest one to measure it again.
    pub is_speed_probe: bool,
    /// An endpoint that was skipped because similar requests have failed there.
    pub avoided: Option<(SocketAddr, Avoidance)>,
    /// All zero if the prompt was not parsed.
    pub prompt: PromptLength,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PickOutcome {
    Picked(SocketAddr),
    Rejected(Rejection),
}

/// The record of an observed response.
#[derive(Clone, Debug, Default)]
pub(super) struct ResponseRecord {
    /// Sampling weight: the number of requests that this one represents. It is 0 for a response
    /// that is observed only as a circuit breaker probe.
    pub(super) weight: u32,
    pub(super) failure: Option<Failure>,
    pub(super) streaming: bool,
    /// The serving endpoint according to Envoy's metadata: `None` without metadata, empty if it
    /// names no endpoint.
    pub(super) served_by: Option<String>,
    /// Whether the serving endpoint differs from the picked one.
    pub(super) is_rerouted: bool,
    pub(super) bytes: u64,
    pub(super) first_token_at: Option<Instant>,
    /// The time of the API's end marker, or else of the end of the body.
    pub(super) ended_at: Option<Instant>,
    /// What the engine has reported. This and the counts below are set when the response stops.
    pub(super) usage: Usage,
    /// The output tokens of all sequences, reported or else estimated.
    pub(super) output_tokens: u64,
    /// The output tokens of the longest sequence, and those of them after its first chunk.
    pub(super) sequence_tokens: u64,
    pub(super) decoded_tokens: u64,
}

impl RequestRecord {
    pub(super) fn new(started_at: Instant) -> Self {
        Self {
            started_at,
            request_id: String::new(),
            model: String::new(),
            model_rewrite: None,
            rewritten_by: None,
            fairness_id: None,
            traceparent: None,
            priority: 0,
            has_body: false,
            queued: None,
            queued_behind: None,
            held: None,
            request_bytes: 0,
            escape_bytes: 0,
            pick: None,
            rejection: None,
            response: ResponseRecord { weight: 1, ..ResponseRecord::default() },
        }
    }

    /// The model after any rewrite.
    pub(super) fn target_model(&self) -> &str {
        self.model_rewrite.as_deref().unwrap_or(&self.model)
    }

    /// Starts a pick record with this request's queueing details.
    pub(super) fn new_pick(&self, started_at: Instant) -> PickRecord {
        let mut pick = PickRecord::new(started_at);
        let queued = self.queued.map(|queued| queued.as_millis());
        pick.stats.queued_ms = queued.map(|queued| u64::try_from(queued).unwrap_or(u64::MAX));
        pick.stats.queued_behind = self.queued_behind;
        pick.stats.held = self.held;
        pick
    }

    /// How long admission by working set has held the request, if it has.
    pub(super) fn held_for(&self) -> Option<Duration> {
        self.held.map(|held| Duration::from_millis(held.waited_ms))
    }

    /// The request's wait in the picker, queued or held; `None` if it was subject to neither.
    pub(super) fn waited(&self) -> Option<Duration> {
        [self.queued, self.held_for()].into_iter().flatten().reduce(Duration::saturating_add)
    }

    pub(super) fn fairness_id(&self) -> &str {
        self.fairness_id.as_deref().unwrap_or(DEFAULT_TENANT)
    }

    /// Truncates client-supplied names to [`NAME_BYTES_MAX`]. A response may take minutes, and
    /// names count against no memory limit.
    pub(super) fn truncate_names(&mut self) {
        let names = [Some(&mut self.model), self.model_rewrite.as_mut(), self.fairness_id.as_mut()];
        for name in names.into_iter().flatten().filter(|name| name.len() > NAME_BYTES_MAX) {
            *name = truncate_name(name).to_owned();
        }
    }
}

impl PickRecord {
    pub(super) fn new(started_at: Instant) -> Self {
        Self {
            started_at,
            took: Duration::ZERO,
            outcome: PickOutcome::Rejected(Rejection::NoCandidates),
            stats: PickStats::default(),
            matched_blocks: None,
            is_old: false,
            is_probe: false,
            is_speed_probe: false,
            avoided: None,
            prompt: PromptLength::default(),
        }
    }
}

/// Truncates `name` to at most [`NAME_BYTES_MAX`] bytes, at a character boundary.
pub(super) fn truncate_name(name: &str) -> &str {
    name.get(..name.floor_char_boundary(NAME_BYTES_MAX)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use convoy_runtime::clock;

    #[test]
    fn the_wait_is_the_time_queued_plus_the_time_held() {
        let mut record = RequestRecord::new(clock::now());
        assert_eq!(record.waited(), None);
        record.held = Some(HeldStats { waited_ms: 2000, total_ms: 9000, behind: 1 });
        assert_eq!(record.waited(), Some(Duration::from_secs(2)));
        record.queued = Some(Duration::from_secs(3));
        assert_eq!(record.waited(), Some(Duration::from_secs(5)));
    }

    #[test]
    fn long_names_are_truncated() {
        let mut record = RequestRecord::new(clock::now());
        record.model = "é".repeat(NAME_BYTES_MAX);
        record.model_rewrite = Some("short".to_owned());
        record.fairness_id = Some("x".repeat(NAME_BYTES_MAX + 1));
        record.truncate_names();
        assert_eq!((record.model.capacity(), record.target_model()), (NAME_BYTES_MAX, "short"));
        assert_eq!(record.fairness_id().len(), NAME_BYTES_MAX);
    }
}
