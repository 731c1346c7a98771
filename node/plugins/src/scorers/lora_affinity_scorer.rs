//! `lora-affinity-scorer`: prefers endpoints that have the request's LoRA adapter loaded, or a free
//! slot for it.
//!
//! ```text
//! 1.0  the adapter is running, or is probably still loaded
//! 0.8  there is a free adapter slot
//! 0.6  the adapter is waiting to be loaded
//! 0    otherwise, or if the endpoint serves no adapters
//! ```
//!
//! Engines' metrics list only the adapters with active requests, which can start and end between
//! two scrapes. So all replicas also track which adapters were recently sent to each endpoint.

use std::collections::BTreeSet;

use convoy_picking::{
    endpoints::{AdapterId, LoraAdapters},
    scheduling::record_adapter_use,
};

use crate::prelude::*;

pub(crate) fn build() -> Plugin {
    PluginRole::scorer(LoraAffinityScorer).into()
}

#[derive(Debug)]
struct LoraAffinityScorer;

impl Scorer for LoraAffinityScorer {
    fn score(&self, context: &PickContext<'_>, candidates: &[Candidate], scores: &mut [f64]) {
        for (score, &candidate) in scores.iter_mut().zip(candidates) {
            let lora = context.load(candidate).and_then(|load| load.lora());
            *score = lora.map_or(0.0, |lora| affinity(lora, context, candidate));
        }
    }

    fn picked(&self, context: &PickContext<'_>, candidate: Candidate) {
        if let Some(member) = context.member(candidate) {
            record_adapter_use(member, context.model);
        }
    }
}

fn affinity(lora: &LoraAdapters, context: &PickContext<'_>, candidate: Candidate) -> f64 {
    let lists_adapter =
        |adapters: &[String]| adapters.iter().any(|adapter| adapter == context.model);
    if lists_adapter(&lora.running) {
        return 1.0;
    }
    // An adapter with both running and waiting requests is in both lists.
    let active: BTreeSet<&String> = lora.running.iter().chain(&lora.waiting).collect();
    if active.len() < lora.adapters_max as usize {
        return if is_loaded(lora, context, candidate) { 1.0 } else { 0.8 };
    }
    if lists_adapter(&lora.waiting) { 0.6 } else { 0.0 }
}

/// Whether the adapter is probably still in the engine's LRU cache: it was sent there, and fewer
/// other adapters have been since than there are slots.
fn is_loaded(lora: &LoraAdapters, context: &PickContext<'_>, candidate: Candidate) -> bool {
    let others = context.member(candidate).and_then(|member| {
        member.endpoint.state.cache.adapters.rank(AdapterId::new(context.model))
    });
    others.is_some_and(|others| others < lora.adapters_max as usize)
}
