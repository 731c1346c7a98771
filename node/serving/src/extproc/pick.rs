//! Picks the endpoint for a parsed request: finds the candidates, looks up the prompt's cached
//! prefixes, runs the scheduling plugins and records the result. This is the hot path. The view is
//! the snapshot of the pool's endpoints (its members) and their loads. A `Candidate` is a position
//! in it. Ejected candidates, such as those with an open circuit breaker, are a last resort; the
//! others are preferred.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_picking::{
    endpoints::{
        PickerWait, PoolEndpoint, PrefillEstimate, PrefillWork, Signature, TOKENS_MIN, View,
    },
    scheduling::{Candidate, Decision, NoEndpoint, PickContext, PickScratch, SessionMatches},
    working_set_admission::AdmissionRequest,
};
use convoy_runtime::clock;
use smallvec::SmallVec;

use super::{
    conversation::Conversation,
    incoming_request::IncomingRequest,
    outcome,
    picked_endpoint::PickedEndpoint,
    recent_picks::PickScores,
    record::{PickOutcome, PickRecord, RequestRecord},
    rejection::Rejection,
    service::PoolService,
    sessions,
    signature::signature,
    thread_context::ThreadContext,
};
use crate::prefix::{PromptQuery, PromptScratch, Sighting};

/// Why a request has no endpoint.
#[derive(Debug)]
pub(super) enum Unpicked {
    Rejected(Rejection),
    Held(NotAdmitted),
}

/// A request that does not fit in any working set.
#[derive(Debug)]
pub(super) struct NotAdmitted {
    pub(super) conversation: Conversation,
    /// The tokens that it would add to a working set.
    pub(super) added_tokens: u32,
}

/// A request's wait before its pick.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waited {
    pub(super) time: PickerWait,
    /// Whether it was held, and is now the first of the held requests.
    pub(super) is_first: bool,
}

impl From<Rejection> for Unpicked {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

/// Picks an endpoint for `request`, whose buffered body is `chunks`, and reports the pick. Nothing is
/// reported for a request that must be held.
pub(super) fn pick(
    request: &IncomingRequest,
    chunks: &[Bytes],
    waited: Waited,
    record: &mut RequestRecord,
    context: &mut ThreadContext,
    now: Instant,
) -> Result<PickedEndpoint, Unpicked> {
    let service = Arc::clone(&context.service);
    let view = service.view.load();
    let subset = if service.options.apply_subset { request.subset.as_ref() } else { None };
    context.candidates.find(&view, subset, now, service.options.load_age_max);
    let has_candidates = !context.candidates.preferred().is_empty();
    let mut pick = record.new_pick(now);
    if !has_candidates || !record.has_body {
        let picked = pick_any(&view, context);
        record.pick = Some(with_outcome(pick, picked.as_ref()));
        if record.has_body {
            context.reporter.on_pick(record, None, None, None);
        }
        return Ok(picked?);
    }
    let started_at = clock::now();
    let ThreadContext { candidates, scheduling, random, prompt, reporter, .. } = context;
    if let Some(prefixes) = &service.prefixes {
        let query = PromptQuery {
            request: request.scanned(),
            model: record.target_model(),
            chunks,
            sessions: &sessions::request_sessions(request, &service.config.sessions),
        };
        prefixes.look_up(&query, &view, now, prompt);
    }
    let lookup = service.prefixes.is_some().then_some(&*prompt);
    let matched = lookup.and_then(PromptScratch::matched);
    let signature = signature(request, chunks, record, matched, &service);
    pick.avoided = candidates.avoid_failures(&view, &signature, affinity(lookup, &view), now);
    let context = PickContext {
        ejected: candidates.ejected(),
        priority: record.priority,
        random: random.u64(..),
        ..PickContext::new(&view, now, service.options.load_age_max, &request.headers)
    };
    let steps = PickSteps::new(request, &service, prompt, &context, candidates.preferred(), waited);
    let picked = match steps.pick_best(record.target_model(), random, scheduling, &mut pick) {
        Ok(picked) => Ok(PickedEndpoint { signature, ..picked }),
        Err(Unpicked::Rejected(rejection)) => Err(rejection),
        Err(held @ Unpicked::Held(_)) => return Err(held),
    };
    pick.took = clock::now().saturating_duration_since(started_at);
    record.pick = Some(with_outcome(pick, picked.as_ref()));
    let decision = service.config.scheduler.decision(scheduling);
    let context = &PickContext { model: record.target_model(), ..steps.context };
    let scores = decision.map(|decision| PickScores { decision, context });
    let endpoint = picked.as_ref().ok().map(|picked| &*picked.endpoint);
    reporter.on_pick(record, endpoint, Some(scheduling), scores);
    Ok(picked?)
}

/// Whether a request would lose something by avoiding a candidate: no endpoint has more of its
/// prompt cached, or the candidate has served its session.
fn affinity<'a>(lookup: Option<&'a PromptScratch>, view: &View) -> impl Fn(Candidate) -> bool + 'a {
    let prompt = lookup.and_then(PromptScratch::matched);
    let longest = prompt.and_then(|prompt| prompt.matched.iter().copied().max()).unwrap_or(0);
    let sessions = lookup.map(PromptScratch::sessions).unwrap_or_default();
    let members = view.members.len().max(1);
    move |candidate| {
        let mut served = sessions.iter().skip(candidate.0 as usize).step_by(members);
        let is_longest = prompt.is_some_and(|prompt| prompt.matched_blocks(candidate) == longest);
        (longest > 0 && is_longest) || served.any(|&served| served > 0)
    }
}

fn with_outcome(mut pick: PickRecord, picked: Result<&PickedEndpoint, &Rejection>) -> PickRecord {
    pick.outcome = match picked {
        Ok(picked) => PickOutcome::Picked(picked.endpoint.key.address),
        Err(rejection) => PickOutcome::Rejected(rejection.clone()),
    };
    pick
}

/// The prefill time of `request` at the endpoint that has most of its prompt cached.
pub(super) fn min_prefill_time(
    request: &IncomingRequest,
    chunks: &[Bytes],
    record: &RequestRecord,
    service: &PoolService,
    scratch: &mut PromptScratch,
    now: Instant,
) -> Duration {
    let lookup = service.prefixes.as_ref().map(|prefixes| {
        let model = record.target_model();
        let query = PromptQuery { request: request.scanned(), model, chunks, sessions: &[] };
        prefixes.look_up(&query, &service.view.load(), now, scratch);
        &*scratch
    });
    let tokens = prompt_tokens(request, lookup);
    let uncached = lookup
        .and_then(PromptScratch::matched)
        .and_then(|prompt| Some(prompt.uncached_tokens(prompt.longest()?, tokens)));
    let work = PrefillWork::new(uncached.unwrap_or(tokens), tokens);
    Duration::try_from_secs_f64(service.latency.load().prefill_s(work)).unwrap_or_default()
}

/// A request without a body generates no tokens, so any candidate will do.
fn pick_any(view: &View, context: &mut ThreadContext) -> Result<PickedEndpoint, Rejection> {
    let candidates = context.candidates.preferred();
    let endpoint =
        context.random.choice(candidates).and_then(|&candidate| endpoint(view, candidate));
    let endpoint = endpoint.ok_or(Rejection::NoCandidates)?;
    Ok(PickedEndpoint {
        destination: endpoint.address_text.clone(),
        endpoint: Arc::clone(endpoint),
        scores: Vec::new(),
        tokens: 0,
        prefill_estimate: PrefillEstimate::default(),
        block_tokens: 0,
        sightings: SmallVec::new(),
        lease: None,
        prefill: None,
        session_tokens: Vec::new(),
        encoders: String::new(),
        signature: Signature::default(),
        has_affinity: false,
    })
}

/// The steps of a pick for a request whose prompt has been looked up, with the inputs they share.
struct PickSteps<'a> {
    request: &'a IncomingRequest,
    service: &'a PoolService,
    view: &'a View,
    /// The result of the prefix lookup; `None` if there is no prefix index.
    lookup: Option<&'a PromptScratch>,
    context: PickContext<'a>,
    candidates: &'a [Candidate],
    /// `None` if the prompt is too short to matter to the working sets.
    conversation: Option<Conversation>,
    waited: Waited,
}

impl<'a> PickSteps<'a> {
    /// Completes `context` with what is known about the prompt and the pool.
    fn new(
        request: &'a IncomingRequest,
        service: &'a PoolService,
        scratch: &'a PromptScratch,
        context: &PickContext<'a>,
        candidates: &'a [Candidate],
        waited: Waited,
    ) -> Self {
        let (view, working_sets) = (context.view, service.working_sets.model());
        let lookup = service.prefixes.is_some().then_some(scratch);
        let (prompt, tokens) =
            (lookup.and_then(PromptScratch::matched), prompt_tokens(request, lookup));
        let conversation = prompt.and_then(|prompt| {
            Conversation::find(prompt, tokens, &working_sets, view, context.now)
        });
        let context = PickContext {
            prompt,
            prompt_tokens: tokens,
            has_media: request.scanned().is_some_and(|scanned| scanned.prompts.has_media()),
            sessions: SessionMatches {
                bindings: &service.config.sessions,
                served: scratch.sessions(),
            },
            topology: &service.config.topology,
            latency: service.latency.load(),
            working_sets,
            is_new_conversation: conversation.as_ref().is_some_and(Conversation::is_new),
            is_concurrent: conversation.as_ref().is_some_and(Conversation::is_concurrent),
            ..*context
        };
        Self { request, service, view, lookup, context, candidates, conversation, waited }
    }

    /// Picks the best candidate for a request for `model`.
    fn pick_best(
        &self,
        model: &str,
        random: &mut fastrand::Rng,
        scratch: &mut PickScratch,
        pick: &mut PickRecord,
    ) -> Result<PickedEndpoint, Unpicked> {
        let context = &PickContext { model, ..self.context };
        self.record_inputs(pick);
        self.shed_load()?;
        self.schedule_admitted(context, random, scratch, pick)?;
        let decision =
            self.service.config.scheduler.decision(scratch).ok_or(Rejection::FilteredOut)?;
        let best = endpoint(self.view, decision.first()).ok_or(Rejection::FilteredOut)?;
        let prefill = decision.prefill().and_then(|prefill| endpoint(self.view, prefill));
        pick.is_probe = [best].into_iter().chain(prefill).any(|stage| outcome::is_failing(stage));
        pick.is_speed_probe = best.state.latency.is_probe_due();
        self.predict_cache_hit(&decision, best, pick)?;
        // The request can no longer be rejected, so plugins and the index may learn of the pick.
        decision.confirm(context);
        let sightings = self.record_sightings(&decision);
        Ok(self.finish(&decision, best, prefill, sightings))
    }

    /// Records what is known before scheduling, so that a rejected pick shows it too.
    fn record_inputs(&self, pick: &mut PickRecord) {
        pick.stats.unparsed = self.request.unparsed();
        pick.stats.ejected = to_u32(self.context.ejected.len());
        pick.prompt = self.lookup.map(PromptScratch::length).unwrap_or_default();
        if let Some(prompt) = self.context.prompt {
            pick.stats.prompt_blocks = prompt.blocks;
            pick.stats.block_tokens = prompt.block_tokens;
        }
    }

    /// Admission control: rejects the request if the pool is too loaded for it.
    fn shed_load(&self) -> Result<(), Rejection> {
        // With flow control, requests of negative priority are queued instead of shed.
        let sheds = self.service.queue.is_none();
        let admits = self.service.config.admission.admits(&self.context, self.candidates, sheds);
        if admits { Ok(()) } else { Err(Rejection::Shed) }
    }

    /// Schedules the request among the candidates that admission by working set allows.
    fn schedule_admitted(
        &self,
        context: &PickContext<'_>,
        random: &mut fastrand::Rng,
        scratch: &mut PickScratch,
        pick: &mut PickRecord,
    ) -> Result<(), Unpicked> {
        let (true, Some(conversation)) =
            (context.working_sets.limits_admission, &self.conversation)
        else {
            return Ok(self.schedule(context, self.candidates, random, scratch, pick)?);
        };
        let sets = &self.service.working_sets;
        let admission = AdmissionRequest {
            prompt: &conversation.prompt,
            is_first: self.waited.is_first || sets.is_first(context.priority),
            must_yield: sets.must_yield(context.priority),
        };
        let mut admitted = Vec::new();
        admission.admit(context, self.candidates, &mut admitted);
        // Being held is better than going to an endpoint that is failing.
        let without_ejected = PickContext { ejected: &[], ..*context };
        if self.schedule(&without_ejected, &admitted, random, scratch, pick).is_ok() {
            pick.stats.not_admitted = to_u32(self.candidates.len() - admitted.len());
            return Ok(());
        }
        // A request that no candidate can serve is not worth holding. If only an ejected endpoint
        // can, the working sets of the others have no say.
        self.schedule(context, self.candidates, random, scratch, pick)?;
        let decision = self.service.config.scheduler.decision(scratch);
        if decision.is_some_and(|decision| context.ejected.contains(&decision.first())) {
            return Ok(());
        }
        let added_tokens = admission.pause(context, self.candidates);
        Err(Unpicked::Held(NotAdmitted { conversation: conversation.clone(), added_tokens }))
    }

    /// Runs the configured filters, scorers and pickers on `candidates`.
    fn schedule(
        &self,
        context: &PickContext<'_>,
        candidates: &[Candidate],
        random: &mut fastrand::Rng,
        scratch: &mut PickScratch,
        pick: &mut PickRecord,
    ) -> Result<(), Rejection> {
        let all = to_u32(candidates.len());
        match self.service.config.scheduler.pick(context, candidates, random, scratch) {
            Ok(decision) => {
                let kept = to_u32(decision.totals().len());
                pick.stats.candidates_total = kept;
                pick.stats.filtered_out = all.saturating_sub(kept);
                Ok(())
            }
            Err(NoEndpoint::NoCandidates | NoEndpoint::Screened) => Err(Rejection::NoCandidates),
            Err(NoEndpoint::Filtered { .. }) => {
                pick.stats.filtered_out = all;
                Err(Rejection::FilteredOut)
            }
            Err(NoEndpoint::Unpicked { .. } | NoEndpoint::NoProfile) => Err(Rejection::FilteredOut),
        }
    }

    /// Records the predicted cache hit at `best`, and rejects a miss if the client requires a hit.
    fn predict_cache_hit(
        &self,
        decision: &Decision<'_>,
        best: &PoolEndpoint,
        pick: &mut PickRecord,
    ) -> Result<(), Rejection> {
        let matched =
            self.context.prompt.map_or(0, |prompt| prompt.matched_blocks(decision.first()));
        pick.matched_blocks = Some(matched);
        if let (Some(prefixes), Some(prompt)) = (&self.service.prefixes, self.context.prompt) {
            pick.is_old = prefixes.last_uses.is_old(best, prompt.hashes, matched, pick.started_at);
        }
        if matched == 0 && self.request.wants_cached() {
            return Err(Rejection::NotCached);
        }
        Ok(())
    }

    /// Records in the prefix index which endpoints are about to cache the prompt and serve its
    /// sessions.
    fn record_sightings(&self, decision: &Decision<'_>) -> SmallVec<[Sighting; 1]> {
        let mut sightings = SmallVec::new();
        if let (Some(prefixes), Some(lookup)) = (&self.service.prefixes, self.lookup) {
            let bindings = &self.service.config.sessions;
            sessions::for_each_stage(self.request, decision, bindings, |candidate, keeps| {
                let Some(endpoint) = endpoint(self.view, candidate) else { return };
                sightings.extend(prefixes.sighted_part(endpoint, self.context.now, lookup, keeps));
            });
        }
        sightings
    }

    /// Builds the result: the addresses for Envoy, and the work expected of the endpoints.
    fn finish(
        &self,
        decision: &Decision<'_>,
        best: &Arc<PoolEndpoint>,
        prefill: Option<&Arc<PoolEndpoint>>,
        sightings: SmallVec<[Sighting; 1]>,
    ) -> PickedEndpoint {
        let Self { service, view, context, conversation, waited, .. } = self;
        let prefiller = decision.prefill().unwrap_or(decision.first());
        let uncached_tokens = context.prompt.map_or(0, |prompt| prompt.unmatched_tokens(prefiller));
        let sample = context.member(decision.first()).and_then(|member| member.sample.as_deref());
        let mut scores = Vec::new();
        if service.options.emit_scores {
            scores.extend(decision.totals().filter_map(|scored| {
                Some((Arc::clone(endpoint(view, scored.candidate)?), scored.score))
            }));
        }
        PickedEndpoint {
            endpoint: Arc::clone(best),
            destination: addresses(view, decision.picked()),
            scores,
            tokens: TOKENS_MIN.saturating_add(uncached_tokens),
            prefill_estimate: estimate_prefill(context, prefiller),
            block_tokens: sample.and_then(|sample| sample.load.cache_block_tokens).unwrap_or(0),
            sightings,
            lease: conversation.as_ref().map(|it| it.lease(context, decision.first(), waited.time)),
            prefill: prefill.cloned(),
            session_tokens: sessions::profile_tokens(decision, &service.config.sessions, view),
            encoders: addresses(view, decision.encoders()),
            signature: Signature::default(),
            has_affinity: affinity(self.lookup, view)(decision.first()),
        }
    }
}

fn estimate_prefill(context: &PickContext<'_>, prefiller: Candidate) -> PrefillEstimate {
    let Some(member) = context.member(prefiller) else { return PrefillEstimate::default() };
    let (work, tokens) = (context.work(prefiller), context.prompt_tokens);
    PrefillEstimate {
        is_lower_bound: context.prompt.is_some_and(|prompt| prompt.has_unknown_tail(prefiller)),
        ..member.endpoint.state.latency.estimate(work, tokens, &context.latency, context.now)
    }
}

/// The token count of all prompts of `request`. `lookup` is `None` if there is no prefix index.
fn prompt_tokens(request: &IncomingRequest, lookup: Option<&PromptScratch>) -> u32 {
    match lookup {
        Some(lookup) => lookup.length().tokens,
        None => request.scanned().map_or(0, |scanned| scanned.prompts.tokens()),
    }
}

fn to_u32(endpoints: usize) -> u32 {
    u32::try_from(endpoints).unwrap_or(u32::MAX)
}

/// The comma-separated addresses of `picked`.
fn addresses(view: &View, picked: &[Candidate]) -> String {
    let mut addresses = String::new();
    for endpoint in picked.iter().filter_map(|&picked| endpoint(view, picked)) {
        if !addresses.is_empty() {
            addresses.push(',');
        }
        addresses.push_str(&endpoint.address_text);
    }
    addresses
}

fn endpoint(view: &View, candidate: Candidate) -> Option<&Arc<PoolEndpoint>> {
    view.members.get(candidate.0 as usize).map(|member| &member.endpoint)
}
