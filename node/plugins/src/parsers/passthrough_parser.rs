//! `passthrough-parser`: accepts requests that no other parser does, without reading the body.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::Parser,
};

pub(crate) fn build() -> Plugin {
    PluginRole::Parser(Parser::Passthrough).into()
}
