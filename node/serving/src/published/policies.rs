//! The priorities and rewrites in force, swapped whole by the source and read by every request.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use convoy_picking::policies::Policies;

/// Where priorities and rewrites are read. Clones read the same.
#[derive(Clone, Debug, Default)]
pub struct PublishedPolicies(Arc<ArcSwap<Policies>>);

impl PublishedPolicies {
    pub fn load(&self) -> Guard<Arc<Policies>> {
        self.0.load()
    }

    pub fn publish(&self, policies: Policies) {
        self.0.store(Arc::new(policies));
    }
}
