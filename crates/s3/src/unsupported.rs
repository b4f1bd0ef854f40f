//! The refusal of an S3 feature that Haystore lacks.

use hay_common::error::Failure;
use hay_metadata::s3::S3Code;

/// Fails with `NotImplemented`.
pub(crate) fn unsupported<T>(feature: impl std::fmt::Display) -> Result<T, Failure> {
    S3Code::NotImplemented
        .fail(format_args!("{feature} is not supported; docs/reference/s3.md lists what is"))
}
