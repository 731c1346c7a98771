//! Why the driver of a replica does not start, or ended.

use std::path::PathBuf;

use super::data_directory::DataDirectoryError;
use crate::{
    identity::Seat,
    store::{OpenError, OpenRemedy, lacks_descriptors},
};

/// Why a driver does not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    #[error("cannot use the data directory")]
    DataDirectory(#[from] DataDirectoryError),
    #[error("the data directory {} was deleted while it was in use", directory.display())]
    Deleted { directory: PathBuf },
    #[error("{} was written by a newer version, and is left as it is", path.display())]
    Newer { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("cannot keep the log of {seat}")]
    Log { seat: String, source: std::io::Error },
    #[error("cannot start the machine of {seat}")]
    Machine { seat: String, source: crate::machine::ApplierStartError },
    #[error("the log's engine of {seat} stopped: {why}")]
    Engine { seat: String, why: String },
    #[error("timing {0} is not possible: {1}")]
    Timing(String, String),
    #[error("a blocking task was lost")]
    Lost(#[source] std::io::Error),
}

impl DriverError {
    /// Whether the disk is the cause: it is full, or fails.
    pub fn is_of_disk(&self) -> bool {
        matches!(self, Self::DataDirectory(_) | Self::Deleted { .. } | Self::Log { .. })
            && !self.is_in_use()
    }

    /// The remedy that needs no operator.
    pub fn remedy(&self) -> OpenRemedy {
        match self {
            Self::DataDirectory(DataDirectoryError::Directory(fault)) => fault.remedy(),
            // A newer version's files are not touched.
            Self::DataDirectory(DataDirectoryError::Format { .. }) | Self::Newer { .. } => {
                OpenRemedy::Temporary
            }
            Self::DataDirectory(
                DataDirectoryError::Io { .. } | DataDirectoryError::Damaged { .. },
            )
            | Self::Deleted { .. }
            | Self::Log { .. }
            | Self::Machine { .. }
            | Self::Engine { .. }
            | Self::Timing(..)
            | Self::Lost(_) => OpenRemedy::Stop,
        }
    }

    /// Whether another process has the data directory.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::DataDirectory(DataDirectoryError::Directory(OpenError::InUse { .. })))
    }

    /// What an operator can do, if that is known.
    pub fn advice(&self) -> Option<&'static str> {
        if lacks_descriptors(self) {
            return Some("raise the limit on open files (ulimit -n)");
        }
        match self {
            Self::DataDirectory(fault) => Some(fault.remedy()),
            Self::Newer { .. } => Some("start this replica with the newer version"),
            Self::Deleted { .. } => {
                Some("none is needed: it is made again, and the others have the state")
            }
            Self::Log { .. } => Some("check the disk and its free space"),
            Self::Machine { .. } | Self::Engine { .. } | Self::Timing(..) | Self::Lost(_) => None,
        }
    }
}

pub(super) fn log_error(seat: &Seat, source: std::io::Error) -> DriverError {
    DriverError::Log { seat: describe(seat), source }
}

pub(super) fn describe(seat: &Seat) -> String {
    format!("generation {} id {}", seat.generation, seat.id)
}
