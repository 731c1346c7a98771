//! `openai-parser`: reads requests to OpenAI's paths, and to those that servers have beside them.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::Parser,
};

pub(crate) fn build() -> Plugin {
    PluginRole::Parser(Parser::OpenAi).into()
}
