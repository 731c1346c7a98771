//! `sglanghttp-parser`: reads `/generate`, as SGLang, TGI and Triton have it.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::Parser,
};

pub(crate) fn build() -> Plugin {
    PluginRole::Parser(Parser::SglangHttp).into()
}
