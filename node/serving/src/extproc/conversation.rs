//! Recognises the conversation that a prompt continues, for the working sets of the pool. A *lease*
//! is a prompt's part of an endpoint's working set (see `convoy_endpoint_state::working_set`).

use std::{sync::Arc, time::Instant};

use convoy_picking::{
    endpoints::{EarlierTurn, Fingerprint, LeaseRequest, PickerWait, View, WorkingSetModel},
    scheduling::{Candidate, PickContext, PromptMatch},
};

/// A prompt that is long enough to get a lease.
#[derive(Clone, Debug)]
pub(super) struct Conversation {
    pub(super) prompt: Arc<Fingerprint>,
    /// The hash of the prompt's last block, which covers all of it.
    pub(super) hash: u64,
    /// The previous turn, and the endpoint that it went to.
    earlier: Option<(Candidate, EarlierTurn)>,
}

impl Conversation {
    /// Looks for the previous turn at every endpoint, since the prefix index may have evicted it.
    pub(super) fn find(
        prompt: PromptMatch<'_>,
        tokens: u32,
        model: &WorkingSetModel,
        view: &View,
        now: Instant,
    ) -> Option<Self> {
        if !model.tracks(tokens) {
            return None;
        }
        let hash = |block: usize| prompt.hashes.get(block).map(|hash| hash.get());
        let fingerprint = Fingerprint::new(hash, prompt.block_tokens, tokens)?;
        let turns = (0..).map(Candidate).zip(&view.members).filter_map(|(candidate, member)| {
            Some((candidate, member.endpoint.state.working_set.earlier_turn(&fingerprint, now)?))
        });
        let earlier =
            turns.max_by_key(|(_, turn)| (turn.repeated_tokens, std::cmp::Reverse(turn.idle_for)));
        // An endpoint with one conversation cannot tell a long system prompt from a context whose end
        // was rewritten. One with several can, and does not take the prompt for a later turn.
        let earlier = earlier.filter(|(_, turn)| {
            let mut sets = view.members.iter().map(|member| &member.endpoint.state.working_set);
            !sets.any(|set| {
                set.common_tokens(&fingerprint) >= turn.repeated_tokens
                    && set.earlier_turn(&fingerprint, now).is_none()
            })
        });
        Some(Self { prompt: Arc::new(fingerprint), hash: prompt.hashes.last()?.get(), earlier })
    }

    pub(super) fn is_new(&self) -> bool {
        self.earlier.is_none()
    }

    /// Whether the response to the previous turn is still running.
    pub(super) fn is_concurrent(&self) -> bool {
        self.earlier.is_some_and(|(_, turn)| turn.idle_for.is_zero())
    }

    /// The lease for a request that goes to `picked`, after it has `waited` in the picker.
    pub(super) fn lease(
        &self,
        context: &PickContext<'_>,
        picked: Candidate,
        waited: PickerWait,
    ) -> LeaseRequest {
        let home = self.earlier.map(|(candidate, _)| candidate);
        let uncached = home.map_or(context.prompt_tokens, |home| context.uncached_tokens(home));
        LeaseRequest {
            id: context.random,
            prompt: Arc::clone(&self.prompt),
            earlier: self.earlier.map(|(_, turn)| turn),
            is_same_endpoint: home == Some(picked),
            predicted_tokens: context.prompt_tokens.saturating_sub(uncached),
            waited,
        }
    }
}
