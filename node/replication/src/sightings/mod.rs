//! The two roads of a sighting to other replicas.
//!
//! The `overlay` adds it to its index of recent sightings and sends it to the others as a hint, within milliseconds. When
//! the endpoint answers, the `proposer` offers it to the log, whose index is the same on all replicas.

mod overlay;

pub use overlay::{Msg, OverlayKeeper};

mod proposer;

mod arguments;

pub use arguments::Arguments;

mod proposals;

mod hints;

mod ledger;

mod slots;

use convoy_supervision::{ChildSpec, Policy};

/// How often a sighting is offered that an index refuses for the time being. Each time evicts some thousand
/// blocks of an endpoint whose capacity shrank.
const OFFERS_MAX: u8 = 64;

impl Arguments {
    /// The actors of the prefix index, in the order of their start.
    pub fn children(self, policy: Policy) -> Vec<ChildSpec> {
        vec![proposer::child(self.clone(), policy), overlay::child(self, policy)]
    }
}
