//! Admission by working set: a thrashing pool takes on only the conversations that its KV caches
//! can keep.
//!
//! Once the agents' contexts exceed the caches, LRU evicts each one shortly before it returns, and
//! no choice of endpoint helps. The remedy is Denning's load control: some agents wait, so that the
//! others hit. With W an endpoint's working set including the request, and C its capacity:
//!
//! | request | may go to |
//! |---|---|
//! | a running conversation | its endpoint, if W ≤ C. Otherwise it is paused, and waits like a new one |
//! | a new or paused conversation | any endpoint where W ≤ 0.9 C, when it is first in the queue |
//! | the first turn of a small conversation or of a chat | any endpoint, at once |
//!
//! The tenth that is left is for the running conversations to grow into. Small requests, such as
//! those of sub-agents, and chats would wait for minutes to save little. They count in W, so they
//! delay the next admission instead.
//!
//! The rule applies only while [`WorkingSetModel::limits_admission`] is set.
//!
//! Source: Denning, "Thrashing: its causes and prevention", AFIPS Fall Joint Computer Conference,
//! 1968.

mod queue;

use std::time::Duration;

use convoy_endpoint_state::working_set::{LeaseState, ReturnStats, WorkingSet};

pub use self::queue::{
    HeldPrompt, HeldSummary, HoldQueue, HoldRank, HoldTicket, QueueChange, QueuePosition,
};
#[cfg(doc)]
use crate::endpoints::WorkingSetModel;
use crate::{
    endpoints::Fingerprint,
    scheduling::{Candidate, PickContext},
};

/// The share of the capacity up to which conversations are admitted.
const ADMITTED_FILL_MAX: f64 = 0.9;

/// A request is small if it adds less than this share of a typical conversation.
const SMALL_SHARE: f64 = 1.0 / 8.0;

/// The conversations of an application that are needed to recognise it as a chat.
const SIMILAR_MIN: u32 = 8;

/// The parameters of the plugin `working-set-admission`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionSettings {
    /// How long a request is held before it is rejected; `None` for no limit.
    pub wait_max: Option<Duration>,
}

impl Default for AdmissionSettings {
    /// Envoy resets a stream that has been idle for five minutes.
    fn default() -> Self {
        Self { wait_max: Some(Duration::from_mins(4)) }
    }
}

/// A request that asks for admission.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionRequest<'a> {
    pub prompt: &'a Fingerprint,
    /// Whether no held request comes before it.
    pub is_first: bool,
    /// Whether a request of higher priority is waiting, for which its conversation must be paused.
    pub must_yield: bool,
}

impl AdmissionRequest<'_> {
    /// Fills `admitted` with the `candidates` that the request may go to now.
    pub fn admit(
        &self,
        context: &PickContext<'_>,
        candidates: &[Candidate],
        admitted: &mut Vec<Candidate>,
    ) {
        admitted.clear();
        let mut is_known_agent = false;
        for (candidate, set) in working_sets(context, candidates) {
            let conversation = self.conversation(context, candidate, set);
            is_known_agent |= conversation != ConversationState::New;
            let is_admitted = match conversation {
                ConversationState::Running => !self.must_yield && self.may_stay(set, context),
                ConversationState::Paused | ConversationState::New => {
                    self.is_first && self.fits(set, context)
                }
            };
            if is_admitted {
                admitted.push(candidate);
            }
        }
        if admitted.is_empty() && !is_known_agent && self.is_exempt(context, candidates) {
            let fitting =
                working_sets(context, candidates).filter(|(_, set)| self.fits(set, context));
            admitted.extend(fitting.map(|(candidate, _)| candidate));
            if admitted.is_empty() {
                admitted.extend(candidates);
            }
        }
    }

    /// Pauses the conversation of a request that is held, so that the others can go on. Returns the
    /// tokens that it counts as needing.
    pub fn pause(&self, context: &PickContext<'_>, candidates: &[Candidate]) -> u32 {
        for (_, set) in working_sets(context, candidates) {
            let earlier = set.earlier_turn(self.prompt, context.now);
            if earlier.is_some_and(|earlier| earlier.state == LeaseState::Active) {
                set.pause(self.prompt, context.now);
            }
        }
        let added = self.added_tokens(context, candidates);
        let capacity = context.working_sets.capacity_tokens;
        capacity.map_or(added, |capacity| counted_tokens(added, capacity, context))
    }

    fn conversation(
        &self,
        context: &PickContext<'_>,
        candidate: Candidate,
        set: &WorkingSet,
    ) -> ConversationState {
        let Some(earlier) = set.earlier_turn(self.prompt, context.now) else {
            return ConversationState::New;
        };
        let tokens = self.prompt.tokens();
        let cached = context.prompt.map_or(0, |prompt| prompt.matched_tokens(candidate));
        match earlier.state {
            LeaseState::Active => ConversationState::Running,
            // Holding a conversation that is still cached would only turn its hit into a miss.
            LeaseState::Expired if cached >= tokens / 4 * 3 => ConversationState::Running,
            LeaseState::Expired => ConversationState::New,
            LeaseState::Paused => ConversationState::Paused,
        }
    }

    /// Whether a running conversation may go on. One that is most of the working set always may,
    /// since pausing it would help nobody.
    fn may_stay(&self, set: &WorkingSet, context: &PickContext<'_>) -> bool {
        let added = set.added_tokens(self.prompt, context.now);
        let is_largest = u64::from(self.prompt.tokens() - added) * 2 > set.tokens();
        is_largest || set.fill_with(added.into()).is_none_or(|fill| fill <= 1.0)
    }

    /// Whether a new conversation fits.
    fn fits(&self, set: &WorkingSet, context: &PickContext<'_>) -> bool {
        // A server that has not reported its size yet must not get all held requests at once.
        #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 tokens")]
        let (tokens, own) = (set.tokens() as f64, set.capacity_tokens().map(|it| it as f64));
        let Some(capacity) = own.or(context.working_sets.capacity_tokens) else { return true };
        let added = counted_tokens(set.added_tokens(self.prompt, context.now), capacity, context);
        tokens + f64::from(added) <= ADMITTED_FILL_MAX * capacity
    }

    /// Whether the request is small, or begins like conversations that rarely return.
    fn is_exempt(&self, context: &PickContext<'_>, candidates: &[Candidate]) -> bool {
        let small_tokens = SMALL_SHARE * context.working_sets.context_tokens;
        if f64::from(self.added_tokens(context, candidates)) < small_tokens {
            return true;
        }
        let mut all = ReturnStats::default();
        for (_, set) in working_sets(context, candidates) {
            let stats = set.return_stats(self.prompt, context.now);
            all.conversations += stats.conversations;
            all.returned += stats.returned;
        }
        all.conversations >= SIMILAR_MIN && all.returned * 4 < all.conversations
    }

    /// The fewest tokens that the request would add to the working set of any candidate.
    fn added_tokens(&self, context: &PickContext<'_>, candidates: &[Candidate]) -> u32 {
        let sets = working_sets(context, candidates);
        let added = sets.map(|(_, set)| set.added_tokens(self.prompt, context.now)).min();
        added.unwrap_or(self.prompt.tokens())
    }
}

/// What a request's conversation is to one endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConversationState {
    Running,
    Paused,
    New,
}

/// What a prompt that adds `tokens` counts as. A very long one counts as two typical ones, so that
/// the whole pool does not drain, or scale up, for it. Its endpoint pauses others instead.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn counted_tokens(tokens: u32, capacity: f64, context: &PickContext<'_>) -> u32 {
    let typical = context.working_sets.context_tokens;
    tokens.min((2.0 * typical).clamp(capacity / 8.0, capacity / 2.0) as u32)
}

fn working_sets<'a>(
    context: &'a PickContext<'a>,
    candidates: &'a [Candidate],
) -> impl Iterator<Item = (Candidate, &'a WorkingSet)> {
    candidates.iter().filter_map(|&candidate| {
        Some((candidate, &context.member(candidate)?.endpoint.state.working_set))
    })
}

#[cfg(test)]
mod tests;
