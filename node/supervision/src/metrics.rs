//! How often each actor was restarted.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

/// Restarts, by the actor's name.
#[derive(Clone, Debug, Default)]
pub struct ActorMetrics {
    restarts: Family<ByActor, Counter>,
    /// The same counters: a family cannot list its members.
    known: Arc<Mutex<BTreeMap<&'static str, Counter>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByActor {
    actor: &'static str,
}

impl ActorMetrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "convoy_actor_restarts",
            "Restarts of actors that failed, by actor",
            self.restarts.clone(),
        );
    }

    /// Shows `actor`, with no restarts yet.
    pub fn started(&self, actor: &'static str) {
        drop(self.counter(actor));
    }

    /// Counts a restart.
    pub fn restarted(&self, actor: &'static str) {
        self.counter(actor).inc();
    }

    /// The restarts of every actor, by name.
    pub fn all(&self) -> Vec<(&'static str, u64)> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.iter().map(|(actor, restarts)| (*actor, restarts.get())).collect()
    }

    fn counter(&self, actor: &'static str) -> Counter {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let made = || self.restarts.get_or_create(&ByActor { actor }).clone();
        known.entry(actor).or_insert_with(made).clone()
    }

    /// How often `actor` was restarted.
    pub fn restarts(&self, actor: &'static str) -> u64 {
        self.restarts.get(&ByActor { actor }).map_or(0, |counter| counter.get())
    }
}
