//! The body of an error response.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Error")]
pub struct ErrorBody {
    pub error: ErrorFields,
}

/// The code and message of an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorFields {
    /// A stable identifier, such as `not_found`.
    pub code: String,
    /// A human-readable explanation. Its wording may change between releases.
    pub message: String,
}
