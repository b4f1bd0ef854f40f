//! Request parsing and validation. The parsers are pure functions with table-driven tests.

pub(crate) mod attributes;
pub(crate) mod batch;
pub(crate) mod conditions;
pub(crate) mod digest;
pub(crate) mod expiry;
pub(crate) mod forwarded;
pub(crate) mod headers;
pub(crate) mod idempotency;
pub(crate) mod path;
pub(crate) mod prefix;
pub(crate) mod query;
pub(crate) mod range;
pub(crate) mod write_options;

use hay_common::error::{ErrorCode, Failure};

pub(crate) fn invalid_argument(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}
