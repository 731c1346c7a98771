//! What a request says of its sessions, which endpoints they are bound to, and what clients are told.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use convoy_picking::{
    endpoints::{PoolEndpoint, View},
    scheduling::{Candidate, Decision},
    settings::{SessionBinding, SessionPlace},
};
use smallvec::SmallVec;

use super::{incoming_request::IncomingRequest, picked_endpoint::SessionToken};
use crate::prefix::{ChainSubject, SessionName};

/// The sessions of `request`, one for each of `bindings`.
pub(super) fn named<'r>(
    request: &'r IncomingRequest,
    bindings: &'r [SessionBinding],
) -> SmallVec<[SessionName<'r>; 2]> {
    let name = |binding: &'r SessionBinding| SessionName {
        id: request.session_id(&binding.places),
        profile: binding.settings.profile.as_deref().unwrap_or_default(),
    };
    bindings.iter().map(name).collect()
}

/// Calls `sighted` for every endpoint that serves a part of `request`, with what it keeps. The one that answers is last.
pub(super) fn sight(
    request: &IncomingRequest,
    decision: &Decision<'_>,
    bindings: &[SessionBinding],
    mut sighted: impl FnMut(Candidate, &dyn Fn(ChainSubject) -> bool),
) {
    let is_bound = |session: usize, to: Candidate| {
        // A response is where it was made, not where a request for it had to go.
        let binding =
            bindings.get(session).filter(|binding| !request.continues_response(&binding.places));
        binding.and_then(|binding| endpoint_of(binding, decision)) == Some(to)
    };
    let mut sighted = |candidate: Candidate, keeps_prompt: bool| {
        sighted(candidate, &|subject| match subject {
            ChainSubject::Prompt => keeps_prompt,
            ChainSubject::Session(session) => is_bound(session, candidate),
        });
    };
    let (first, prefill) = (decision.first(), decision.prefill());
    // The endpoint that reads the prompt keeps it, and hands it to the one that answers.
    if let Some(prefill) = prefill {
        sighted(prefill, true);
    }
    // One that only encodes keeps nothing but the session that is bound to it.
    let encoder = decision.encoders().first().copied();
    if let Some(encoder) = encoder.filter(|_| encoder != Some(first) && encoder != prefill) {
        sighted(encoder, false);
    }
    sighted(first, true);
}

fn endpoint_of(binding: &SessionBinding, decision: &Decision<'_>) -> Option<Candidate> {
    decision.first_of(binding.settings.profile.as_deref())
}

/// The profiles whose sessions are responses that later requests continue; an empty text stands for the answering one.
pub(super) fn following_responses(bindings: &[SessionBinding]) -> Vec<String> {
    let follows =
        |binding: &&SessionBinding| binding.places.contains(&SessionPlace::PreviousResponse);
    let profile = |binding: &SessionBinding| binding.settings.profile.clone().unwrap_or_default();
    bindings.iter().filter(follows).map(profile).collect()
}

/// The tokens of sessions that stay with the endpoint of a certain profile.
pub(super) fn tokens_of_profiles(
    decision: &Decision<'_>,
    bindings: &[SessionBinding],
    view: &View,
) -> Vec<SessionToken> {
    let of_profiles = bindings.iter().filter(|binding| binding.settings.profile.is_some());
    let told = |binding: &SessionBinding| {
        let header = binding.token_header()?;
        let member = view.members.get(endpoint_of(binding, decision)?.0 as usize)?;
        Some((header.to_owned(), token(&member.endpoint)))
    };
    of_profiles.filter_map(told).collect()
}

/// The headers in which clients are told the endpoint that answered.
pub(super) fn answering_headers(bindings: &[SessionBinding]) -> impl Iterator<Item = &str> {
    let answering = bindings.iter().filter(|binding| binding.settings.profile.is_none());
    answering.filter_map(SessionBinding::token_header)
}

/// The token by which a client names `endpoint`.
pub(super) fn token(endpoint: &PoolEndpoint) -> String {
    let key = &endpoint.key;
    STANDARD.encode(format!("{}/{}", key.namespace, key.name))
}

#[cfg(test)]
mod tests;
