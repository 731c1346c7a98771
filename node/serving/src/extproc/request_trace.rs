//! Builds the OpenTelemetry spans of a sampled request from its record. That is the
//! `RequestRecord`, which the request's ext_proc stream fills in. A profile is a configured
//! sequence of filters, scorers and a picker.

use std::time::{Duration, Instant};

use convoy_formats::Api;
use convoy_picking::scheduling::{Decision, ExtensionPoint, Profile, ScorerScores};
use convoy_proto::{admin::PickStats, hot::HeaderList};
use convoy_runtime::clock;
use opentelemetry::ContextGuard;

use super::{
    incoming_request::IncomingRequest,
    record::{PickOutcome, RequestRecord},
    thread_context::ThreadContext,
};
use crate::{
    metrics::to_i64,
    spans::{OpenSpan, TraceParent, Traces},
};

/// The root span of one request.
#[derive(Debug)]
pub(super) struct RequestTrace {
    span: OpenSpan,
}

impl RequestTrace {
    /// Starts the span if the request is sampled, and records the `traceparent` header to forward.
    /// The parent is the gateway's span if there is one, otherwise the client's.
    pub(super) fn begin(
        traces: &Traces,
        gateway: Option<TraceParent>,
        headers: &HeaderList,
        record: &mut RequestRecord,
        random: &mut fastrand::Rng,
    ) -> Option<Box<Self>> {
        let client = || TraceParent::parse(headers.get(TraceParent::HEADER)?);
        let parent = gateway.or_else(client);
        let Some(mut span) = traces.begin("request", parent, record.started_at, random) else {
            // Without a `traceparent`, the model server would make its own sampling decision.
            let unscraped = parent.is_none().then(|| TraceParent::unscraped(random).header());
            record.traceparent = unscraped;
            return None;
        };
        traces.add_baggage(&mut span, |name| headers.get(name));
        record.traceparent = Some(span.header());
        Some(Box::new(Self { span }))
    }

    /// Makes this the thread's current span.
    pub(super) fn enter(&self) -> ContextGuard {
        self.span.enter()
    }

    /// Adds the spans of the pick: the plugins that ran, with their durations.
    pub(super) fn on_pick(
        &mut self,
        request: &IncomingRequest,
        record: &RequestRecord,
        context: &ThreadContext,
    ) {
        let now = clock::now();
        if let Some(operation) = request.scanned().and_then(|scanned| operation(scanned.api)) {
            self.span.set("gen_ai.operation.name", operation);
        }
        let Some(pick) = &record.pick else { return };
        let orchestration = self.span.child("request_orchestration", pick.started_at);
        let profiles = context.service.config.scheduler.profiles().iter();
        // No profile runs for a request without a body, and a skipped profile has no durations.
        let ran = profiles.zip(context.scheduling.durations()).enumerate();
        let ran: Vec<_> =
            ran.filter(|(_, (_, durations))| record.has_body && !durations.is_empty()).collect();
        let took: Duration = ran.iter().flat_map(|(_, (_, durations))| durations.iter()).sum();
        let scheduler = &context.service.config.scheduler;
        let decision = if record.has_body { scheduler.decision(&context.scheduling) } else { None };
        let mut at = now.checked_sub(took).unwrap_or(now);
        for (number, (profile, durations)) in ran {
            let decision = decision.filter(|decision| decision.profile() == number);
            let ran = ProfileRun { profile, durations, decision, stats: pick.stats };
            at = ran.trace(&orchestration, at);
        }
        if let Some(split) = decision.and_then(|decision| decision.split()) {
            let mut stages = orchestration.child("prepare_disaggregation", at);
            stages.set("llm_d.epp.pd.disaggregation_used", split.prefill);
            stages.set("llm_d.epp.encode.disaggregation_used", split.encode);
            stages.end(now);
        }
        orchestration.end(now);
    }

    /// Ends the span, with attributes from the record.
    pub(super) fn finish(self, record: &RequestRecord, now: Instant) {
        let Self { mut span } = self;
        let response = &record.response;
        if !record.model.is_empty() {
            span.set("gen_ai.request.model", record.model.clone());
            span.set("gen_ai.response.model", record.target_model().to_owned());
        }
        span.set("llm_d.request_id", record.request_id.clone());
        span.set("target_model", record.target_model().to_owned());
        span.set("request_prio", i64::from(record.priority));
        if let Some(queued) = record.waited().filter(|queued| !queued.is_zero()) {
            span.set("llm_d.queue.duration_ms", to_i64(queued.as_millis()));
        }
        if let Some(PickOutcome::Picked(endpoint)) = record.pick.as_ref().map(|pick| &pick.outcome)
        {
            span.set("server.address", endpoint.ip().to_string());
            span.set("server.port", i64::from(endpoint.port()));
        }
        let tokens = [
            ("gen_ai.usage.input_tokens", response.usage.prompt_tokens),
            ("gen_ai.usage.output_tokens", response.usage.completion_tokens),
            ("gen_ai.usage.cache_read.input_tokens", response.usage.cached_tokens),
        ];
        for (key, tokens) in tokens {
            if let Some(tokens) = tokens {
                span.set(key, to_i64(tokens));
            }
        }
        if let Some(at) = response.first_token_at {
            span.event("first_token", at);
        }
        if let Some(rejection) = &record.rejection {
            span.set("http.response.status_code", i64::from(rejection.status()));
            span.fail(rejection.to_string());
        } else if response.failure.is_some() {
            span.fail("the model server responded with an error".to_owned());
        }
        span.end(response.ended_at.unwrap_or(now));
    }
}

/// One run of a scheduling profile.
#[derive(Clone, Copy)]
struct ProfileRun<'a> {
    profile: &'a Profile,
    durations: &'a [Duration],
    /// Set if this profile chose the request's destination.
    decision: Option<Decision<'a>>,
    stats: PickStats,
}

impl ProfileRun<'_> {
    /// Writes the profile's spans back to back, starting at `at`. Returns their end time.
    fn trace(&self, parent: &OpenSpan, mut at: Instant) -> Instant {
        let mut run = parent.child("run_scheduler_profile", at);
        run.set("llm_d.epp.scheduling.profile.name", self.profile.name.clone());
        let mut rows = self.decision.as_ref().into_iter().flat_map(Decision::scores);
        let mut stage: Option<(ExtensionPoint, OpenSpan)> = None;
        for ((point, plugin_type, name), &duration) in self.profile.plugins().zip(self.durations) {
            if stage.as_ref().is_none_or(|(current, _)| *current != point) {
                let mut span = run.child(stage_name(point), at);
                self.describe(point, &mut span);
                if let Some((_, ended)) = stage.replace((point, span)) {
                    ended.end(at);
                }
            }
            if let Some((ExtensionPoint::Scorer, scoring)) = &stage {
                let mut scorer = scoring.child(format!("llm_d.epp.scorer.{plugin_type}"), at);
                scorer.set("llm_d.epp.scorer.type", plugin_type);
                scorer.set("llm_d.epp.scorer.name", name.to_owned());
                if let Some(row) = rows.next() {
                    describe_scores(&row, &mut scorer);
                }
                scorer.end(at + duration);
            }
            at += duration;
        }
        if let Some((_, last)) = stage {
            last.end(at);
        }
        run.end(at);
        at
    }

    /// Sets the endpoint counts on a stage's span.
    fn describe(&self, point: ExtensionPoint, span: &mut OpenSpan) {
        let Some(decision) = self.decision else { return };
        let kept = i64::from(self.stats.candidates_total);
        match point {
            ExtensionPoint::Filter => {
                let all =
                    kept + i64::from(self.stats.filtered_out) + i64::from(self.stats.not_admitted);
                span.set("llm_d.epp.filter.candidate_endpoints", all);
                span.set("llm_d.epp.filter.filtered_endpoints", kept);
            }
            ExtensionPoint::Scorer => {
                span.set("llm_d.epp.scoring.candidate_endpoints", kept);
                span.set("llm_d.epp.scorer.count", to_i64(decision.scores().count()));
            }
            ExtensionPoint::Picker => span.set("llm_d.epp.picker.candidate_endpoints", kept),
        }
    }
}

fn describe_scores(scored: &ScorerScores<'_>, span: &mut OpenSpan) {
    let count = to_i64(scored.scores.len());
    span.set("llm_d.epp.scorer.weight", scored.weight.get());
    span.set("llm_d.epp.scorer.candidate_endpoints", count);
    span.set("llm_d.epp.scorer.endpoints_scored", count);
    span.set("llm_d.epp.scorer.score.max", scored.scores.iter().copied().fold(0.0, f64::max));
    #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 endpoints")]
    let mean = scored.scores.iter().sum::<f64>() / scored.scores.len().max(1) as f64;
    span.set("llm_d.epp.scorer.score.avg", mean);
}

fn stage_name(point: ExtensionPoint) -> &'static str {
    match point {
        ExtensionPoint::Filter => "filter_endpoints",
        ExtensionPoint::Scorer => "llm_d.epp.scoring",
        ExtensionPoint::Picker => "pick_endpoints",
    }
}

/// The `gen_ai.operation.name` from OpenTelemetry's semantic conventions, if they define one.
fn operation(api: Api) -> Option<&'static str> {
    match api {
        Api::Chat
        | Api::Responses
        | Api::Conversations
        | Api::Messages
        | Api::VertexChat
        | Api::VertexPredict => Some("chat"),
        Api::Completions
        | Api::Generate
        | Api::VllmGenerate
        | Api::VllmGrpc
        | Api::VllmInference => Some("text_completion"),
        Api::Embeddings => Some("embeddings"),
        Api::Images
        | Api::Pooling
        | Api::Scoring
        | Api::Tokenization
        | Api::Transcription
        | Api::MessageTokens
        | Api::Passthrough => None,
    }
}
