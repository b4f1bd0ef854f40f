//! Classifies transaction failures and maps them to the errors that callers see.

use std::error::Error as _;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::rows::RowsError;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

use super::connect::{ConnectError, PoolError};

/// Why a transaction failed.
#[derive(Debug)]
pub(super) enum Failed {
    /// A serialization conflict or deadlock. Nothing was written, and a retry may succeed.
    Conflict(String),
    /// A row that was assumed to be new already exists. Nothing was written, and an exclusive rerun will look
    /// the row up.
    Known(String),
    /// The database is unreachable or shutting down. The transaction may or may not have committed.
    Gone(String),
    /// A failure that is not retried.
    Refused(Failure),
}

/// Formats an error with its cause. The text contains no secret, because it omits the connection string.
pub(super) fn told(error: &Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::of(&error)
    }
}

impl From<RowsError> for Failed {
    fn from(error: RowsError) -> Self {
        match &error {
            RowsError::Engine(source) => match source.downcast_ref::<Error>() {
                Some(source) => Self::of(source),
                None => Self::Refused(Failure::new(ErrorCode::Internal, error.to_string())),
            },
            // A filer of a newer release can handle these rows.
            RowsError::Newer { .. } => Self::Refused(Failure::new(
                ErrorCode::Unavailable,
                format!("the metadata can't be changed here: {error}"),
            )),
            _ => Self::Refused(Failure::new(
                ErrorCode::Corrupt,
                format!("the metadata can't be read: {error}"),
            )),
        }
    }
}

impl From<PoolError> for Failed {
    fn from(error: PoolError) -> Self {
        match &error {
            PoolError::Backend(ConnectError { refusal: Some(refusal), .. }) => Self::of(refusal),
            PoolError::Backend(source) => Self::Gone(source.to_string()),
            _ => Self::Gone(error.to_string()),
        }
    }
}

impl Failed {
    pub fn of(error: &Error) -> Self {
        let text = told(error);
        let Some(code) = error.code() else { return Self::Gone(text) };
        let refused = |code, text| Self::Refused(Failure::new(code, text));
        match *code {
            SqlState::UNIQUE_VIOLATION => Self::Known(text),
            // In a pipeline, the statements after a failed one report `IN_FAILED_SQL_TRANSACTION`.
            SqlState::T_R_SERIALIZATION_FAILURE
            | SqlState::T_R_DEADLOCK_DETECTED
            | SqlState::IN_FAILED_SQL_TRANSACTION => Self::Conflict(text),
            SqlState::DISK_FULL => {
                refused(ErrorCode::StorageFull, format!("the database's disk is full: {text}"))
            }
            SqlState::QUERY_CANCELED | SqlState::LOCK_NOT_AVAILABLE | SqlState::OUT_OF_MEMORY => {
                refused(ErrorCode::Overloaded, format!("the database is too busy: {text}"))
            }
            // The server is a demoted primary, or has no free connection slot.
            SqlState::READ_ONLY_SQL_TRANSACTION | SqlState::TOO_MANY_CONNECTIONS => Self::Gone(text),
            // Server shutdown or startup, a terminated session, or any connection error.
            _ if ["57P", "08", "25P03"].iter().any(|class| code.code().starts_with(class)) => {
                Self::Gone(text)
            }
            _ => {
                tracing::error!(code = code.code(), error = text, "the database refused a statement");
                refused(
                    ErrorCode::Internal,
                    "the database refused a statement: see the filer's log".to_owned(),
                )
            }
        }
    }

    /// Converts to the error for the caller, after any retries.
    pub fn into_failure(self) -> Failure {
        match self {
            Self::Refused(failure) => failure,
            Self::Conflict(text) | Self::Known(text) => Failure::new(
                ErrorCode::Overloaded,
                format!("others changed the same again and again: {text}"),
            ),
            Self::Gone(text) => Failure::new(
                ErrorCode::Unavailable,
                format!("the metadata's database does not answer: {text}"),
            ),
        }
    }
}
