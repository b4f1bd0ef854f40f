//! Errors that the offline commands share.

use std::path::Path;

use hay_command::{CommandError, Exit};

/// Wraps a local failure, including its chain of causes.
pub fn local_error(error: impl Into<anyhow::Error>) -> CommandError {
    CommandError::local(format!("{:#}", error.into()))
}

/// The error for a file that could not be examined, as opposed to one found to be corrupt.
pub fn unreadable(path: &Path, cause: impl std::fmt::Display) -> CommandError {
    CommandError {
        exit: Exit::Usage,
        code: "unreadable".into(),
        message: format!("{}: {cause}", path.display()),
    }
}
