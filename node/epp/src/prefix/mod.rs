//! The prefix index: which endpoint is believed to hold which prompt prefix.
//!
//! A pick hashes its prompt into chains, looks up how much of them each endpoint holds, and leaves a
//! sighting: the belief that the picked endpoint now holds them. It waits for nothing: all of that is in this
//! process.
//!
//! A sighting counts at once, from `latest`. Within a moment the `overlay` adds it to its index of recent
//! sightings, here and elsewhere, and sends it to the other replicas (`hints`). When the endpoint answers, the `proposer`
//! offers it to the log, whose index is the same on all replicas; if it does not, the sighting is taken back
//! (`confirmation`). A match is the longest that any of them has.
//!
//! Below the two actors stands what both use; a module uses only those below it.

mod overlay;

pub use overlay::{Msg, OverlayKeeper};

mod proposer;

mod arguments;

pub use arguments::Arguments;

mod proposals;

mod hints;

mod answer_chain;

pub use answer_chain::AnswerChain;

mod lookup;

pub use lookup::{Prefixes, PromptQuery, SessionName};

mod scratch;

pub use scratch::{ChainSubject, PromptLength, PromptScratch};

mod last_uses;

mod confirmation;

mod latest;

mod metrics;

mod ledger;

mod published;

mod sighting;

pub use sighting::Sighting;

mod chains;

use crate::supervision::{ChildSpec, Policy};

/// How often a sighting is offered that an index refuses for the time being. Each time evicts some thousand
/// blocks of an endpoint whose capacity shrank.
const OFFERS_MAX: u8 = 64;

/// Bounds on sightings, beside those of the configuration's plugins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SightingLimits {
    /// (block, endpoint) pairs that the overlay holds, over all endpoints.
    pub memberships_max: u64,
    /// Sightings that wait for the overlay. A further one is dropped, and costs one cache miss: the next
    /// request with that prompt may go elsewhere.
    pub sightings_waiting_max: usize,
    /// Memory of chains whose sightings are still needed: to be added to an index, or to be moved when
    /// another endpoint turns out to have served the request. Beyond it sightings are dropped too.
    pub sightings_bytes_max: usize,
}

impl Arguments {
    /// The actors of the prefix index, in the order of their start.
    pub fn children(self, policy: Policy) -> Vec<ChildSpec> {
        vec![proposer::child(self.clone(), policy), overlay::child(self, policy)]
    }
}

#[cfg(test)]
pub(crate) mod tests;
