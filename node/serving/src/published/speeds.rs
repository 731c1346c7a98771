//! How fast a pool's engines read prompts and write answers, as far as is known.

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_picking::endpoints::PoolSpeeds;

/// The speeds as picks read them. Clones read the same.
#[derive(Clone, Debug, Default)]
pub struct PublishedSpeeds(Arc<ArcSwap<PoolSpeeds>>);

impl PublishedSpeeds {
    pub fn load(&self) -> PoolSpeeds {
        **self.0.load()
    }

    pub fn store(&self, speeds: PoolSpeeds) {
        self.0.store(Arc::new(speeds));
    }
}
