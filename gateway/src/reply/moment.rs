//! Timestamps in JSON responses.

use hay_common::date::rfc3339;
use schemars::JsonSchema;
use serde::Serialize;

/// An RFC 3339 timestamp, such as `2026-01-31T08:15:30.123Z`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline, extend("format" = "date-time"))]
pub(crate) struct Moment(String);

impl Moment {
    /// Converts Unix milliseconds.
    pub(crate) fn of(ms: u64) -> Self {
        Self(rfc3339(ms))
    }
}
