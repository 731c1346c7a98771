//! The result of a pick, and its representation in replies to Envoy.

use std::{sync::Arc, time::Instant};

use convoy_picking::endpoints::{
    LeaseRequest, LeaseTracker, PoolEndpoint, PrefillEstimate, Signature, TOKENS_MIN,
};
use convoy_proto::hot::reply::{Picked, ReplyMutations};
use convoy_runtime::clock;
use smallvec::SmallVec;

use super::names;
use crate::prefix::Sighting;

/// A response header's name, and the token in it that identifies the session's endpoint.
pub(super) type SessionToken = (String, String);

#[derive(Debug)]
pub(super) struct PickedEndpoint {
    pub(super) endpoint: Arc<PoolEndpoint>,
    /// The value sent to Envoy: comma-separated `ip:port` addresses, best first.
    pub(super) destination: String,
    /// Each candidate's score, if scores are sent to Envoy.
    pub(super) scores: Vec<(Arc<PoolEndpoint>, f64)>,
    /// Estimated tokens that the endpoint must compute and store for the request.
    pub(super) tokens: u32,
    /// The expected prefill, at the endpoint that performs it.
    pub(super) prefill_estimate: PrefillEstimate,
    /// The endpoint's KV cache block size in tokens; 0 if unknown.
    pub(super) block_tokens: u32,
    /// The pick's sightings, the decode endpoint's last. Empty if the prompt has no full block.
    pub(super) sightings: SmallVec<[Sighting; 1]>,
    /// The prompt's part of the endpoint's working set; `None` if it is too short to have one.
    pub(super) lease: Option<LeaseRequest>,
    /// The prefill endpoint, if the request is disaggregated.
    pub(super) prefill: Option<Arc<PoolEndpoint>>,
    /// Session tokens for the endpoints of named scheduling profiles, such as prefill.
    pub(super) session_tokens: Vec<SessionToken>,
    /// Comma-separated addresses of the endpoints that encode the prompt's images; empty if none.
    pub(super) encoders: String,
    pub(super) signature: Signature,
    /// Whether the request goes where its prompt is cached best, or where its session is.
    pub(super) has_affinity: bool,
}

impl PickedEndpoint {
    /// The decode endpoint, followed by the prefill endpoint if there is one.
    pub(super) fn stages(&self) -> impl Iterator<Item = &PoolEndpoint> {
        std::iter::once(&*self.endpoint).chain(self.prefill.as_deref())
    }

    /// The headers that name the prefill and encode endpoints.
    pub(super) fn stage_headers(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let prefill = self.prefill.as_ref().map_or("", |endpoint| &endpoint.address_text);
        let prefill = names::PREFILLER.map(|name| (name, prefill));
        let encoders = names::ENCODERS.map(|name| (name, self.encoders.as_str()));
        let headers = prefill.into_iter().chain(encoders).filter(|(_, value)| !value.is_empty());
        headers.map(|(name, value)| (name.as_bytes(), value.as_bytes()))
    }

    /// Adds the prompt to the endpoint's working set, as running until the tracker is dropped.
    pub(super) fn start_lease(&self, now: Instant) -> Option<LeaseTracker> {
        LeaseTracker::start(&self.endpoint.state, self.lease.clone()?, now, clock::now)
    }

    /// Adds the request to its endpoints' load when the response will not pass through the picker.
    /// A decode-only endpoint is charged `TOKENS_MIN`, the least that any request counts as.
    pub(super) fn sent_unobserved(&self, now: Instant) {
        // The lease is idle from now on. The pauses that set its length then include the responses.
        drop(self.start_lease(now));
        let prefiller = self.prefill.as_ref().unwrap_or(&self.endpoint);
        prefiller.state.latency.unobserved_prefill_started(self.prefill_estimate.prefill_s, now);
        match &self.prefill {
            None => self.endpoint.state.load.unobserved_request_sent(self.tokens),
            Some(prefill) => {
                prefill.state.load.unobserved_request_sent(self.tokens);
                self.endpoint.state.load.unobserved_request_sent(TOKENS_MIN);
            }
        }
    }

    /// Calls `write` with the pick's metadata and the removal of the headers `removed`.
    pub(super) fn with_mutations(&self, removed: &[&str], write: impl FnOnce(&ReplyMutations<'_>)) {
        let scores: Vec<(&str, f64)> = self
            .scores
            .iter()
            .map(|(endpoint, score)| (endpoint.address_text.as_str(), *score))
            .collect();
        write(&ReplyMutations {
            remove_headers: removed,
            clear_route_cache: true,
            picked: Some(Picked { endpoint: &self.destination, scores: &scores }),
        });
    }
}
