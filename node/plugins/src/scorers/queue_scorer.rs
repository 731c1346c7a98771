//! `queue-scorer`: prefers endpoints with fewer waiting requests.

use convoy_picking::{
    endpoints::ProjectedLoad,
    registry::{Plugin, PluginRole},
    scheduling::{Candidate, PickContext, Scorer},
};

use super::fewest::score_fewest;

pub(crate) fn build() -> Plugin {
    PluginRole::scorer(QueueScorer).into()
}

/// Scores `(most - waiting) / (most - least)`.
#[derive(Debug)]
struct QueueScorer;

impl Scorer for QueueScorer {
    fn score(&self, context: &PickContext<'_>, candidates: &[Candidate], scores: &mut [f64]) {
        score_fewest(context, candidates, scores, ProjectedLoad::waiting_requests);
    }
}
