//! Why a replica cannot take part in a cluster.

use std::{io, net::SocketAddr};

use convoy_credentials::CredentialsError;

use super::secret::SecretError;

/// Why a replica cannot take part in a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cannot listen for other replicas on {address}")]
    Bind { address: SocketAddr, source: io::Error },
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error("the system gives no random bytes")]
    Random(#[source] io::Error),
}

impl ClusterError {
    /// The remedy, if that is known.
    pub fn remedy(&self) -> Option<&'static str> {
        match self {
            Self::Bind { .. } => {
                Some("stop the process that has it, or choose another with --cluster-listen")
            }
            Self::Secret(fault) => Some(fault.remedy()),
            Self::Credentials(fault) => Some(fault.remedy()),
            Self::Random(_) => None,
        }
    }
}
