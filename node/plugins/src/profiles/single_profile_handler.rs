//! `single-profile-handler`: uses the only scheduling profile for every request.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::HandlerSettings,
};

pub(crate) fn build() -> Plugin {
    PluginRole::ProfileHandler(HandlerSettings::Single).into()
}
