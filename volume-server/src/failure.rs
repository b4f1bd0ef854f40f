//! Maps the store's errors to error codes.
//!
//! `Lost` means that the needle may have been among unreadable records.

use hay_common::error::{ErrorCode, Failure};

use crate::store::{AppendError, DeleteError, ReadError};

pub(crate) fn append(error: AppendError) -> Failure {
    let code = match &error {
        AppendError::NoVolume(_) => ErrorCode::VolumeNotFound,
        AppendError::StaleEpoch { .. } => ErrorCode::StaleEpoch,
        AppendError::Exists { .. } => ErrorCode::NeedleExists,
        AppendError::Sealed(_) | AppendError::ReadOnly { .. } | AppendError::Full(_) => {
            ErrorCode::VolumeNotWritable
        }
        AppendError::TooLarge { .. } => ErrorCode::TooLarge,
        AppendError::Codec(_) => ErrorCode::InvalidArgument,
        AppendError::StorageFull => ErrorCode::StorageFull,
        AppendError::Overloaded(_) => ErrorCode::Overloaded,
        // Not `Unavailable`, which would make writers avoid this server. Only the volume is affected.
        AppendError::ReplicaFailed { .. } | AppendError::ReplicaRefused { .. } | AppendError::Filling(_) => {
            ErrorCode::VolumeNotWritable
        }
        AppendError::Closing | AppendError::Unconfirmed(_) => ErrorCode::Unavailable,
    };
    Failure::new(code, error.to_string())
}

pub(crate) fn delete(error: DeleteError) -> Failure {
    let code = match error {
        DeleteError::Refused(error) => return append(error),
        DeleteError::Broken { .. } => ErrorCode::VolumeNotWritable,
        DeleteError::Lost { .. } | DeleteError::Io { .. } => ErrorCode::Unavailable,
    };
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
    Failure::new(code, format!("{error}{cause}"))
}

pub(crate) fn read(error: ReadError) -> Failure {
    let code = match &error {
        ReadError::NoVolume(_) => ErrorCode::VolumeNotFound,
        ReadError::Absent(_) => ErrorCode::NotFound,
        ReadError::OutOfRange { .. } => ErrorCode::RangeNotSatisfiable,
        ReadError::Corrupt { .. } | ReadError::Lost(_) | ReadError::Broken { .. } => ErrorCode::Corrupt,
        // Another replica may have the needle, or this one after a restart.
        ReadError::Io { .. } | ReadError::Closing | ReadError::Unconfirmed(_) => ErrorCode::Unavailable,
    };
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
    Failure::new(code, format!("{error}{cause}"))
}

pub(crate) fn invalid(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}
