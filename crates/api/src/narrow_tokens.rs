//! Narrow tokens, with which a browser reads or uploads below one path.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// What a narrow token may do in its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NarrowAccess {
    /// Reads files and lists directories.
    Read,
    /// Also creates and replaces files. It does not delete.
    Write,
    /// Only creates files. It does not read, list or replace.
    Create,
}

impl NarrowAccess {
    pub(crate) const READERS: &[Self] = &[Self::Read, Self::Write];
    pub(crate) const WRITERS: &[Self] = &[Self::Write, Self::Create];
}

/// A request for a narrow token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NarrowTokenRequest {
    /// One file or, with a trailing slash, a directory and everything below it. It need not exist.
    pub path: String,
    pub access: NarrowAccess,
    /// The most bytes in each written file. Required for `write` and `create`, and refused for `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "hay_common::units::json::size")]
    pub max_size: Option<u64>,
    /// The token's lifetime in seconds, at most 43,200 (12 hours). Default: 3,600. It is shortened like that of a
    /// presigned URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "hay_common::units::json::seconds")]
    pub expires_in: Option<u64>,
}

/// A new narrow token. It is shown only in this response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NarrowToken {
    /// The secret, for the header `Authorization: Bearer`.
    pub token: String,
    /// Identifies the token in the audit log.
    pub id: String,
    /// The path with which the token's requests must start.
    pub path: String,
    pub access: NarrowAccess,
    /// `null` for `read`.
    pub max_size: Option<u64>,
    pub expires_at: Timestamp,
}

impl std::fmt::Debug for NarrowToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NarrowToken").field("id", &self.id).finish_non_exhaustive()
    }
}
