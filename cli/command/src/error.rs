//! Exit codes and the error type of commands.

use hay_common::error::ErrorCode;
use hay_transfer_types::{Error, ErrorKind};

/// Exit codes. They are documented in `hay --help` and never change their meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// The command failed, or found a difference or corruption.
    Failed = 1,
    /// Invalid command line or unusable credentials.
    Usage = 2,
    /// A path, tenant, volume or other named item was not found.
    NotFound = 3,
    /// Missing or invalid token, or permission denied.
    Denied = 4,
    /// The server is unreachable, or the connection was lost.
    Unreachable = 5,
    /// Some of the work succeeded and some failed.
    Partial = 6,
    /// `hay apply --dry-run` found changes.
    ChangesPending = 7,
}

/// An error that ends a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandError {
    pub exit: Exit,
    /// A stable, machine-readable error code.
    pub code: String,
    /// Says what failed, why, and what to do next. If empty, nothing is printed.
    pub message: String,
}

impl CommandError {
    /// An error in the command line.
    pub fn usage(message: impl Into<String>) -> Self {
        Self { exit: Exit::Usage, code: "usage".into(), message: message.into() }
    }

    /// A local failure, such as a file, terminal or system error.
    pub fn local(message: impl Into<String>) -> Self {
        Self { exit: Exit::Failed, code: "local".into(), message: message.into() }
    }

    /// Whether a batch should be abandoned, because its remaining items would fail in the same way.
    pub fn is_fatal(&self) -> bool {
        self.exit == Exit::Unreachable || self.code == ErrorCode::Unauthenticated.as_str()
    }

    /// Prefixes the message with what it concerns, such as a path or an id.
    pub fn about(mut self, subject: &str) -> Self {
        // An error without a message stays silent.
        if !self.message.is_empty() {
            self.message = format!("{subject}: {}", self.message);
        }
        self
    }
}

impl From<ErrorKind> for Exit {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Closed => Self::Ok,
            ErrorKind::Usage | ErrorKind::Credentials => Self::Usage,
            ErrorKind::Server(ErrorCode::NotFound) | ErrorKind::Http(404) => Self::NotFound,
            ErrorKind::Server(ErrorCode::Unauthenticated | ErrorCode::Forbidden)
            | ErrorKind::Http(401 | 403) => Self::Denied,
            ErrorKind::Unreachable | ErrorKind::Tls => Self::Unreachable,
            _ => Self::Failed,
        }
    }
}

impl<E: Into<Error>> From<E> for CommandError {
    fn from(error: E) -> Self {
        let error = error.into();
        Self { exit: error.kind.into(), code: error.kind.to_string(), message: error.message }
    }
}

#[cfg(test)]
mod tests {
    use hay_http_client::ApiError;

    use super::*;

    #[test]
    fn server_errors_map_to_documented_exit_codes() {
        let exit_of = |code: ErrorCode| {
            CommandError::from(ApiError::Server {
                status: code.http_status(),
                code: Some(code),
                message: "x".into(),
            })
            .exit
        };
        assert_eq!(exit_of(ErrorCode::NotFound), Exit::NotFound);
        assert_eq!(exit_of(ErrorCode::Unauthenticated), Exit::Denied);
        assert_eq!(exit_of(ErrorCode::Forbidden), Exit::Denied);
        assert_eq!(exit_of(ErrorCode::StorageFull), Exit::Failed);
        let unreachable =
            ApiError::Connection { server: "http://x".into(), cause: "refused".into(), reached: false };
        assert_eq!(CommandError::from(unreachable).exit, Exit::Unreachable);
    }

    #[test]
    fn broken_pipe_is_not_a_failure() {
        let error = CommandError::from(std::io::Error::from(std::io::ErrorKind::BrokenPipe));
        assert_eq!((error.exit, error.message.as_str()), (Exit::Ok, ""));
    }
}
