//! The errors of reading a request body, as the client sees them.

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::FILE_BYTES_MAX;

use crate::admission::Suspended;

/// Why a body could not be read to its end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyError {
    /// The body fell below the minimum rate, or was idle under memory pressure.
    #[error("the body arrived too slowly; send it again at more than {0} bytes per second")]
    TooSlow(u64),
    /// The connection closed or violated HTTP.
    #[error("the body ended after {received} bytes{}; nothing was stored", of_length(*declared_length))]
    Incomplete { received: u64, declared_length: Option<u64> },
    /// The body exceeds the maximum file size.
    #[error("the file exceeds the limit of {FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// No buffer became free within the maximum wait.
    #[error("no buffer memory became available for the body; nothing was stored, try again later")]
    OutOfMemory,
    /// Spilled data could not be read back intact.
    #[error("cannot read the spilled body back from disk; nothing was stored, send it again")]
    SpillLost,
    /// The body stalled during shutdown.
    #[error("the server is shutting down; nothing was stored, send the request again")]
    Stopping,
    #[error("{}", Suspended)]
    Suspended,
}

fn of_length(declared_length: Option<u64>) -> String {
    declared_length.map(|length| format!(" of {length}")).unwrap_or_default()
}

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        let code = match error {
            BodyError::TooSlow(_) => ErrorCode::TooSlow,
            BodyError::Incomplete { .. } => ErrorCode::IncompleteBody,
            BodyError::TooLarge => ErrorCode::TooLarge,
            BodyError::Suspended => ErrorCode::Forbidden,
            BodyError::OutOfMemory => ErrorCode::Overloaded,
            BodyError::SpillLost | BodyError::Stopping => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}
