//! Describes a commit. Pending writes store these types on local disk.

use std::collections::BTreeMap;

use hay_common::ids::ContentHash;
use hay_http_client::{Attributes, Precondition};
use serde::{Deserialize, Serialize};

use crate::server::LeaseId;

/// What a commit does with its draft.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub path: String,
    /// The same without links.
    pub real_path: String,
    pub content_type: Option<String>,
    pub metadata: BTreeMap<String, String>,
    /// The ETag of the *base*, the version that the draft changes, or `None` for a new file.
    pub base: Option<ContentHash>,
    pub method: Method,
    /// The lock that must still be held.
    pub lease: Option<LeaseId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    /// Replaces any version.
    Overwrite,
    /// Replaces only the base.
    Replace,
    /// Adds the bytes from this offset on to any version.
    Append(u64),
    /// Adds them only to the base.
    Extend(u64),
}

impl Plan {
    pub fn attributes(&self) -> Attributes {
        Attributes { content_type: self.content_type.clone(), metadata: self.metadata.clone() }
    }

    pub(super) fn condition(&self) -> Precondition {
        match self.method {
            Method::Overwrite | Method::Append(_) => Precondition::None,
            Method::Replace | Method::Extend(_) => {
                self.base.map_or(Precondition::Absent, Precondition::Matches)
            }
        }
    }
}
