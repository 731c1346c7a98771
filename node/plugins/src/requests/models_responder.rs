//! `models-responder`: makes the picker answer `GET /v1/models`, with the models of all endpoints.

use convoy_notation::document::{Fault, Mapping};
use convoy_picking::registry::{Plugin, PluginRole};

pub(crate) fn build(parameters: &mut Mapping<'_>) -> Result<Plugin, Fault> {
    let all_pools = parameters.flag("allPools")?.unwrap_or(false);
    Ok(PluginRole::ModelsResponder { all_pools }.into())
}
