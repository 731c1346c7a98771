//! The traits of scheduling plugins, and the request context that they get.

use std::{
    fmt,
    time::{Duration, Instant},
};

use convoy_prefix_index::BlockHash;
use convoy_proto::hot::HeaderList;

use crate::{
    endpoints::{
        InFlightRequests, Member, PoolLatency, PrefillWork, ProjectedLoad, View, WorkingSetModel,
    },
    settings::{KUBERNETES_TOPOLOGY, SessionBinding, SessionSettings, TopologyLabels},
};

/// The input of a pick. It is built once for each request and borrowed by every plugin.
#[derive(Clone, Copy, Debug)]
pub struct PickContext<'a> {
    pub view: &'a View,
    pub now: Instant,
    /// The age beyond which a load counts as unknown.
    pub load_age_max: Duration,
    /// The model after rewrite; empty if the request names none.
    pub model: &'a str,
    pub headers: &'a HeaderList,
    /// `None` when the request carries no prompt.
    pub prompt: Option<PromptMatch<'a>>,
    /// The length of the prompt, estimated from its text.
    pub prompt_tokens: u32,
    /// Whether the prompt has images, video or audio.
    pub has_media: bool,
    /// Where the sessions that the request names were served.
    pub sessions: SessionMatches<'a>,
    /// The endpoints that are failing, asleep or held back by slow start. They are candidates only
    /// if no other can serve the request.
    pub ejected: &'a [Candidate],
    /// The endpoint that was picked for another stage of the same request.
    pub peer: Option<Candidate>,
    pub topology: &'a TopologyLabels,
    /// A request with a negative priority may be shed when the pool is saturated.
    pub priority: i32,
    /// One random number per pick, for plugins that need one.
    pub random: u64,
    /// Sums of scores within this fraction of the best are equally good.
    pub noise: f64,
    pub latency: PoolLatency,
    pub working_sets: WorkingSetModel,
    /// Whether the prompt would start a lease of its own in a working set, rather than continue one.
    pub is_new_conversation: bool,
    /// Whether the prompt continues one whose response is still running, as in a burst of requests
    /// with one prefix.
    pub is_concurrent: bool,
}

/// The predicted prefix cache hit of the request's prompt at each endpoint.
#[derive(Clone, Copy, Debug)]
pub struct PromptMatch<'a> {
    /// Blocks in the request's chains, all chains together.
    pub blocks: u32,
    /// Engine tokens in one block, rounded. Over thousands of blocks the error exceeds what a turn
    /// adds to a conversation, so amounts of work are derived from `tokens`.
    pub block_tokens: u32,
    /// Engine tokens in all blocks together.
    pub tokens: u32,
    /// Whether the prompt goes on beyond the longest prefix that is matched.
    pub is_truncated: bool,
    /// Matched blocks by position in [`View::members`].
    pub matched: &'a [u32],
    /// The hashes of the blocks, one chain after the other.
    pub hashes: &'a [BlockHash],
}

impl PromptMatch<'_> {
    /// The blocks that `candidate` is predicted to have cached; 0 if nothing is known.
    pub fn matched_blocks(&self, candidate: Candidate) -> u32 {
        self.matched.get(candidate.0 as usize).copied().unwrap_or(0)
    }

    pub fn matched_tokens(&self, candidate: Candidate) -> u32 {
        let scaled = u64::from(self.tokens) * u64::from(self.matched_blocks(candidate));
        u32::try_from(scaled.checked_div(self.blocks.into()).unwrap_or(0)).unwrap_or(u32::MAX)
    }

    /// The tokens of the full blocks that `candidate` is predicted not to have cached.
    pub fn unmatched_tokens(&self, candidate: Candidate) -> u32 {
        self.tokens.saturating_sub(self.matched_tokens(candidate))
    }

    /// Whether the match at `candidate` reaches the limit, so that any part of the rest may be
    /// cached. If it ends earlier, the rest is uncached: engines reuse only prefixes.
    pub fn has_unknown_tail(&self, candidate: Candidate) -> bool {
        self.is_truncated && self.matched_blocks(candidate) >= self.blocks
    }

    /// The tokens that `candidate` is known to lack, of a prompt of `prompt_tokens`. An
    /// [unknown tail](Self::has_unknown_tail) is not work: counting it would make the endpoint that
    /// has a long context cached look busy on every turn.
    pub fn uncached_tokens(&self, candidate: Candidate, prompt_tokens: u32) -> u32 {
        if self.has_unknown_tail(candidate) {
            return 0;
        }
        prompt_tokens.saturating_sub(self.matched_tokens(candidate))
    }

    /// The candidate with the longest match; `None` if the view is empty.
    pub fn longest(&self) -> Option<Candidate> {
        let (position, _) = (0..).zip(self.matched).max_by_key(|&(_, blocks)| blocks)?;
        Some(Candidate(position))
    }

    /// The share of the prompt that `candidate` is predicted to have cached.
    pub fn matched_share(&self, candidate: Candidate) -> f64 {
        if self.blocks == 0 {
            return 0.0;
        }
        f64::from(self.matched_blocks(candidate)) / f64::from(self.blocks)
    }
}

/// Which endpoints have served the sessions that a request names by their ids.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionMatches<'a> {
    pub bindings: &'a [SessionBinding],
    /// A matrix with a row per binding and a column per member of the view. A cell is 1 if the
    /// endpoint has served the session. It is empty if nothing is known.
    pub served: &'a [u32],
}

impl<'a> SessionMatches<'a> {
    /// The row of the session with these settings; empty if there is none.
    pub fn row(&self, session: &SessionSettings) -> &'a [u32] {
        let index = self.bindings.iter().position(|binding| binding.settings == *session);
        let width = self.served.len().checked_div(self.bindings.len()).unwrap_or(0);
        let row = index.and_then(|index| self.served.get(index * width..(index + 1) * width));
        row.unwrap_or_default()
    }
}

impl<'a> PickContext<'a> {
    /// A request that names neither a model nor a prompt.
    pub fn new(
        view: &'a View,
        now: Instant,
        load_age_max: Duration,
        headers: &'a HeaderList,
    ) -> Self {
        Self {
            view,
            now,
            load_age_max,
            model: "",
            headers,
            prompt: None,
            prompt_tokens: 0,
            has_media: false,
            sessions: SessionMatches::default(),
            ejected: &[],
            peer: None,
            topology: &KUBERNETES_TOPOLOGY,
            priority: 0,
            random: 0,
            noise: NOISE,
            latency: PoolLatency::PRIOR,
            working_sets: WorkingSetModel::PRIOR,
            is_new_conversation: false,
            is_concurrent: false,
        }
    }

    /// The endpoint at the candidate's position; `None` for a candidate of another view.
    pub fn member(&self, candidate: Candidate) -> Option<&'a Member> {
        self.view.members.get(candidate.0 as usize)
    }

    /// The candidate's load; `None` if there is no recent sample.
    pub fn load(&self, candidate: Candidate) -> Option<ProjectedLoad<'a>> {
        self.member(candidate)?.load(self.now, self.load_age_max)
    }

    /// The unfinished requests of all replicas at the candidate.
    pub fn in_flight(&self, candidate: Candidate) -> InFlightRequests {
        self.member(candidate)
            .map(|member| member.endpoint.state.load.in_flight())
            .unwrap_or_default()
    }

    /// The value of the candidate's label `key`.
    pub fn label(&self, candidate: Candidate, key: &str) -> Option<&'a str> {
        self.member(candidate)?.endpoint.labels.get(key).map(String::as_str)
    }

    /// The prompt tokens that the candidate would have to prefill, as far as that is known.
    pub fn uncached_tokens(&self, candidate: Candidate) -> u32 {
        let tokens = self.prompt_tokens;
        self.prompt.map_or(tokens, |prompt| prompt.uncached_tokens(candidate, tokens))
    }

    /// The prefill work of the prompt at the candidate.
    pub fn work(&self, candidate: Candidate) -> PrefillWork {
        PrefillWork::new(self.uncached_tokens(candidate), self.prompt_tokens)
    }

    /// The last value of the request header `name`, if it is text.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.text(name)
    }
}

/// A position in [`View::members`] of the view that the pick reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate(pub u32);

/// A candidate and its total score.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Scored {
    pub candidate: Candidate,
    /// The weighted sum of its scores; never NaN.
    pub score: f64,
}

/// Keeps the candidates that may serve the request.
pub trait Filter: Send + Sync + fmt::Debug {
    /// Removes candidates, and may reorder those that stay. It adds none.
    fn filter(&self, context: &PickContext<'_>, candidates: &mut Vec<Candidate>);
}

/// Rates how well each candidate suits the request.
pub trait Scorer: Send + Sync + fmt::Debug {
    /// Writes one score per candidate, 0.0 (worst) to 1.0 (best), into `scores`, which has the
    /// length of `candidates` and comes filled with 0.0.
    fn score(&self, context: &PickContext<'_>, candidates: &[Candidate], scores: &mut [f64]);

    /// Scores that differ by less than this fraction count as equal. A profile uses the smallest
    /// fraction of its scorers.
    fn noise(&self) -> f64 {
        NOISE
    }

    /// Whether the scores are derived from the [`RequestCost`](super::RequestCost).
    fn uses_cost(&self) -> bool {
        false
    }

    /// Called with the picked candidate, unless the request is rejected after its pick.
    fn picked(&self, _context: &PickContext<'_>, _candidate: Candidate) {}
}

/// Chooses among scored candidates.
pub trait Picker: Send + Sync + fmt::Debug {
    /// Appends the choice to `picked`, best first: at least one candidate if `ranking` has any.
    /// `ranking` is the picker's to reorder and overwrite.
    fn pick(
        &self,
        context: &PickContext<'_>,
        ranking: &mut [Scored],
        random: &mut fastrand::Rng,
        picked: &mut Vec<Candidate>,
    );
}

/// Decides whether a stage of a request, such as prefill, runs on a separate endpoint.
pub trait Decider: Send + Sync + fmt::Debug {
    /// `decode` is the decode endpoint, if it has been picked already.
    fn separates(&self, context: &PickContext<'_>, decode: Option<Candidate>) -> bool;
}

/// By default, scores within this fraction of the best count as equal. Loads that were scraped a
/// few milliseconds apart differ by more.
pub const NOISE: f64 = 0.02;

/// The lowest score that ties with `best`, given the relative tolerance `noise`.
pub fn score_min(best: f64, noise: f64) -> f64 {
    best - noise * best.abs()
}
