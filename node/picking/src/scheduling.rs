//! A pick as a pure function: filters, scorers and a picker run over a snapshot of the pool.

pub mod tie_break;

mod adapter;
mod candidates;
mod cost;
mod eviction;
mod plugin;
mod profile;
mod scheduler;
mod scratch;
mod stages;

pub use adapter::record_adapter_use;
pub use candidates::{Candidates, Subset, candidates};
pub use cost::{CandidateLoads, RequestCost};
pub use plugin::{
    Candidate, Decider, Filter, NOISE, PickContext, Picker, PromptMatch, Scored, Scorer,
    SessionMatches, score_min,
};
pub use profile::{ExtensionPoint, Named, NoEndpoint, Profile, Weight, Weighted};
pub use scheduler::{Decision, Scheduler, ScorerScores};
pub use scratch::PickScratch;
pub use stages::{
    ByHeader, Disaggregation, Handler, LEGACY_ROLE, ROLE_LABEL, ServingStage, SplitStages, Stage,
    always,
};

pub mod fixture;

#[cfg(test)]
mod tests;
