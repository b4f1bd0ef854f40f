//! What an offline check or the recovery of a log finds, and how it is resolved.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::error::StartError;

/// One problem or note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub path: PathBuf,
    pub offset: Option<u64>,
    pub message: String,
    pub remedy: Remedy,
}

/// How a finding is resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// The finding is a note.
    NotNeeded,
    /// The next start repairs it without loss.
    NextStart,
    /// The running member repairs it without loss, at the latest at its next scrub.
    NextScrub,
    /// The next start cuts the log and keeps the bytes. That loses writes if they had been acknowledged.
    CutAtStart,
    /// The member rejoins its group when it starts, if the others have a quorum.
    Rejoin,
    /// [`accept_loss`](crate::check::MemberDirectory::accept_loss) lets the member start.
    AcceptLoss,
    /// Only a backup helps.
    Restore,
}

impl Finding {
    pub fn new(path: &Path, message: impl Into<String>, remedy: Remedy) -> Self {
        Self { path: path.to_owned(), offset: None, message: message.into(), remedy }
    }

    pub(crate) fn into_error(self) -> StartError {
        let at = self.offset.map(|offset| format!("at byte {offset}, ")).unwrap_or_default();
        StartError::Corrupt { path: self.path, what: format!("{at}{}", self.message) }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.offset.map(|offset| format!(" at byte {offset}")).unwrap_or_default();
        write!(f, "{}{at}: {}", self.path.display(), self.message)
    }
}
