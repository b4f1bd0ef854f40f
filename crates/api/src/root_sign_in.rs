//! Signing in with MinIO's root credentials, in the drop-in mode.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// Whether the server accepts root credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RootSignInStatus {
    /// True in the drop-in mode for MinIO.
    pub enabled: bool,
}

/// A temporary token for the root credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RootToken {
    /// The bearer token. It has access to the first tenant's files, and is not an administrator's.
    pub token: String,
    /// A change of the root credentials ends the token earlier.
    pub expires_at: Timestamp,
    /// A text to show to the user if the password is weak.
    pub warning: Option<String>,
}
