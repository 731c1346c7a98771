//! Real processes: replicas behind Envoy, whose faults are real ones.

mod environment;

mod fault;

mod replicas;

mod separate;

mod proxy;

mod sockets;

mod violations;

pub mod troubles;

use std::io;

use convoy_tests::{
    binaries::BuildError,
    cluster::TestClusterError,
    envoy::EnvoyError,
    epp::EppError,
    model_server::{ControlError, ModelServerStartError},
};

pub use self::environment::ProcessEnvironment;

/// Why the faults cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum ProcessesError {
    #[error("cannot build the programs of this repository")]
    Build(#[from] BuildError),
    #[error("cannot write below the target directory, or signal a process")]
    Files(#[from] io::Error),
    #[error("cannot start the model servers")]
    Servers(#[from] ModelServerStartError),
    #[error("cannot send a command to a model server")]
    Command(#[from] ControlError),
    #[error(transparent)]
    Cluster(#[from] TestClusterError),
    #[error("cannot start {name}")]
    Picker { name: String, source: EppError },
    #[error("cannot talk to Envoy")]
    Envoy(#[from] EnvoyError),
}
