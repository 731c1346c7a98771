//! `vllmgrpc-parser`: reads the requests of vLLM's gRPC service.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::Parser,
};

pub(crate) fn build() -> Plugin {
    PluginRole::Parser(Parser::VllmGrpc).into()
}
