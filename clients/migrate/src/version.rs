//! Versions as listings and the version map describe them.

use serde::{Deserialize, Serialize};

/// The id of a version that was written while versioning was off or suspended.
pub(crate) const NULL_ID: &str = "null";

pub(crate) fn unquoted(etag: &str) -> String {
    etag.trim().trim_matches('"').to_owned()
}

/// A version of an object, or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Version {
    pub id: String,
    pub modified_ms: u64,
    pub size: u64,
    /// Without quotes. A delete marker has none.
    pub etag: Option<String>,
}

/// What a copy always shares with its original. Any other write to the target gets the current time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint {
    modified_ms: u64,
    size: u64,
    is_delete_marker: bool,
}

impl Version {
    pub fn is_delete_marker(&self) -> bool {
        self.etag.is_none()
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint {
            modified_ms: self.modified_ms,
            size: self.size,
            is_delete_marker: self.is_delete_marker(),
        }
    }
}

/// A version of the source and its copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mapping {
    pub source: Version,
    /// `None` from before the copy is written until its outcome is known.
    pub target: Option<Version>,
}

/// The versions or mappings of one key, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History<T> {
    pub key: String,
    pub versions: Vec<T>,
}
