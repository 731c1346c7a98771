//! `models-responder`: makes the picker answer `GET /v1/models`, with the models of all endpoints.

use convoy_picking::registry::{Plugin, PluginRole};

pub(crate) fn build() -> Plugin {
    PluginRole::ModelsResponder.into()
}
