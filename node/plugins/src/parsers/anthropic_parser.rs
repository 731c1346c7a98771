//! `anthropic-parser`: reads Anthropic messages.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::Parser,
};

pub(crate) fn build() -> Plugin {
    PluginRole::Parser(Parser::Anthropic).into()
}
