//! `decode-filter`, `prefill-filter` and `encode-filter`: keep the endpoints whose label
//! `llm-d.ai/role` names that stage of serving, alone or with others.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    scheduling::{Candidate, Filter, PickContext, ServingStage},
};

pub(crate) fn build(stage: ServingStage) -> Plugin {
    PluginRole::filter(RoleFilter(stage)).into()
}

#[derive(Debug)]
struct RoleFilter(ServingStage);

impl Filter for RoleFilter {
    fn filter(&self, context: &PickContext<'_>, candidates: &mut Vec<Candidate>) {
        candidates.retain(|&candidate| self.0.is_served_by(context, candidate));
    }
}
