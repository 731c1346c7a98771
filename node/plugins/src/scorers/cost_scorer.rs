//! `cost-scorer`: prefers the endpoint where the request adds the least waiting to the pool.
//!
//! ```text
//! score = lowest cost among the candidates / this candidate's cost
//! ```
//!
//! The cost is the request's own latency plus what it costs others: its prefill slows their decode,
//! delays later arrivals, and competes for KV cache. `convoy_picking`'s `scheduling/cost.rs`
//! derives the formula.

use convoy_picking::scheduling::{CandidateLoads, record_adapter_use};

use super::normalize::score_lowest;
use crate::prelude::*;

pub(crate) fn build() -> Plugin {
    [PluginRole::scorer(CostScorer), PluginRole::PrefixReader(None)].into()
}

#[derive(Debug)]
struct CostScorer;

impl Scorer for CostScorer {
    fn score(&self, context: &PickContext<'_>, candidates: &[Candidate], scores: &mut [f64]) {
        let among = CandidateLoads::of(context, candidates.iter().copied());
        score_lowest(candidates, scores, |candidate| {
            context.cost(candidate, among).map_or(f64::INFINITY, |cost| cost.total())
        });
    }

    fn uses_cost(&self) -> bool {
        true
    }

    fn picked(&self, context: &PickContext<'_>, candidate: Candidate) {
        if let Some(member) = context.member(candidate) {
            record_adapter_use(member, context.model);
        }
    }
}
