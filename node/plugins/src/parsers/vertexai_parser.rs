//! `vertexai-parser`: reads the requests of Vertex AI's gRPC service.

use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::Parser,
};

pub(crate) fn build() -> Plugin {
    PluginRole::Parser(Parser::VertexAi).into()
}
