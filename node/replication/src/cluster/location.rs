//! The location of this replica's log.

use std::path::PathBuf;

/// The location of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LogLocation {
    /// In the data directory, or about to be.
    #[default]
    Configured,
    /// In a directory that is removed when this replica stops.
    Temporary { directory: PathBuf, why: String },
    /// In files that were deleted while they are in use: the log is lost when this replica stops.
    Deleted { directory: PathBuf },
    /// Nowhere, until the next attempt to open it.
    Unavailable { why: String },
}

impl LogLocation {
    /// A message for operators, unless the log is where they configured it.
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Configured => None,
            Self::Temporary { directory, why } => {
                let directory = directory.display();
                Some(format!(
                    "the log is in {directory}, which is removed when this replica stops: {why}"
                ))
            }
            Self::Deleted { directory } => {
                let directory = directory.display();
                Some(format!(
                    "the data directory {directory} was deleted, so the log is lost when this replica stops; restart it to write a new one"
                ))
            }
            Self::Unavailable { why } => Some(format!("the log cannot be kept: {why}")),
        }
    }
}
