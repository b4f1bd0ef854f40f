//! The error type of operations on the metadata.

use hay_common::error::{ErrorCode, Failure};

use crate::rows::RowsError;
use crate::schema::path;

/// Why an operation failed.
#[derive(Debug)]
pub enum Refusal {
    /// The request is invalid or the state forbids it. Returned to the caller.
    Failure(Failure),
    /// The rows could not be read, so the outcome is unknown.
    Rows(RowsError),
}

impl From<RowsError> for Refusal {
    fn from(error: RowsError) -> Self {
        Self::Rows(error)
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl From<path::PathError> for Refusal {
    fn from(error: path::PathError) -> Self {
        Self::Failure(error.into())
    }
}

/// The result of an operation.
pub type OpResult<T> = Result<T, Refusal>;

/// Returns a refusal with the error `code`.
pub(crate) fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> OpResult<T> {
    Err(Refusal::Failure(Failure::new(code, message)))
}

/// Turns a refusal into `None`, and passes on storage errors.
pub(crate) fn unless_refused<T>(result: OpResult<T>) -> Result<Option<T>, RowsError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Refusal::Failure(_)) => Ok(None),
        Err(Refusal::Rows(error)) => Err(error),
    }
}
