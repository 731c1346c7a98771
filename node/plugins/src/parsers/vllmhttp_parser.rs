//! `vllmhttp-parser`: reads vLLM's generations from token ids.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::Parser,
};

pub(crate) fn build() -> Plugin {
    PluginRole::Parser(Parser::VllmHttp).into()
}
