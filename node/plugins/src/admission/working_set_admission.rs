//! `working-set-admission`: holds new conversations while the pool's KV caches thrash, so that those
//! already running keep their hits. `convoy_picking::working_set_admission` has the rule.
//!
//! llm-d-router's `thunder-agent` does the same job by session ids, and is mapped to this plugin.

use std::sync::Arc;

use convoy_picking::{
    admission::{PoolCapacity, SaturationDetector},
    flow_control::Fairness,
    working_set_admission::AdmissionSettings,
};

use crate::{prelude::*, scorers::cost_scorer};

pub(crate) fn build(parameters: &mut Mapping<'_>) -> Result<Plugin, DocumentError> {
    let settings = match parameters.duration("maxWait")? {
        None => AdmissionSettings::default(),
        Some(wait) => AdmissionSettings { wait_max: (!wait.is_zero()).then_some(wait) },
    };
    Ok([PluginRole::WorkingSetAdmission(settings), PluginRole::PrefixReader(None)].into())
}

/// Configurations also name `thunder-agent` as their scorer, saturation detector and fairness
/// policy. The cost keeps a conversation on its endpoint, and the other two roles do nothing.
pub(crate) fn thunder_agent(parameters: &mut Mapping<'_>) -> Plugin {
    let notice = "thunder-agent is replaced by working-set-admission, and in a profile by \
                  cost-scorer; they need no session ids and no parameters";
    parameters.ignore_all(notice);
    let mut plugin = cost_scorer::build().with_notice(notice);
    plugin.roles.extend([
        PluginRole::WorkingSetAdmission(AdmissionSettings::default()),
        PluginRole::SaturationDetector(Arc::new(NeverSaturated)),
        PluginRole::Fairness(Fairness::None),
    ]);
    plugin
}

#[derive(Debug)]
struct NeverSaturated;

impl SaturationDetector for NeverSaturated {
    fn saturation(&self, context: &PickContext<'_>, candidates: &[Candidate]) -> f64 {
        self.capacity(context, candidates).saturation()
    }

    fn capacity(&self, _context: &PickContext<'_>, candidates: &[Candidate]) -> PoolCapacity {
        if candidates.is_empty() { PoolCapacity::default() } else { PoolCapacity::UNLIMITED }
    }

    fn sees_all_requests(&self) -> bool {
        true
    }
}
