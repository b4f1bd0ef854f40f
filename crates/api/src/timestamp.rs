//! Timestamps in responses.

use std::fmt;

use hay_common::date::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An RFC 3339 timestamp, such as `2026-01-31T08:15:30.123Z`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline, extend("format" = "date-time"))]
pub struct Timestamp(pub String);

impl Timestamp {
    pub fn from_unix_ms(ms: u64) -> Self {
        Self(rfc3339(ms))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
