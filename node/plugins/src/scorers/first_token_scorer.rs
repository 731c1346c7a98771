//! `first-token-scorer`: prefers the endpoints with the lowest estimated TTFT.
//!
//! ```text
//! score = (lowest TTFT among the candidates + 20 ms) / (this candidate's TTFT + 20 ms)
//! TTFT  = prefill backlog + own prefill time + queueing delay + one decode step (TPOT)
//! ```
//!
//! The `ttft` module has the estimate. This scorer also serves as llm-d-router's `latency-scorer`,
//! which needs an external predictor there.

use convoy_picking::scheduling::CandidateLoads;

use super::normalize::score_lowest;
use crate::{prelude::*, ttft};

pub(crate) fn build() -> Plugin {
    let scorer = PluginRole::scorer(FirstTokenScorer);
    [scorer, PluginRole::PrefixReader(None), PluginRole::InFlightReader].into()
}

pub(crate) fn build_latency_scorer(parameters: &mut Mapping<'_>) -> Result<Plugin, DocumentError> {
    let predictor_keys = [
        "ttftWeight",
        "tpotWeight",
        "compositeKVWeight",
        "compositeQueueWeight",
        "compositePrefixWeight",
        "headroomSelectionStrategy",
        "latencyPredictionInfoProducerName",
    ];
    for key in predictor_keys {
        parameters.ignore(key, ttft::NO_PREDICTOR);
    }
    parameters.text("prefixMatchInfoProducerName")?;
    Ok(build().with_notice(ttft::NO_PREDICTOR))
}

/// Added to every TTFT, so that smaller differences, which are noise, hardly affect the scores.
const FLOOR_S: f64 = 0.02;

#[derive(Debug)]
struct FirstTokenScorer;

impl Scorer for FirstTokenScorer {
    fn score(&self, context: &PickContext<'_>, candidates: &[Candidate], scores: &mut [f64]) {
        let among = CandidateLoads::of(context, candidates.iter().copied());
        score_lowest(candidates, scores, |candidate| {
            // The estimate has no queue for an unknown load, which must not look idle.
            let cost = context.cost(candidate, among).unwrap_or_default();
            FLOOR_S + ttft::estimate_s(context, candidate) + cost.unknown_load_s
        });
    }
}
