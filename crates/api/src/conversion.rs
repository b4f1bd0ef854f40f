//! Encryption of the files that a directory already has.

use std::ops::AddAssign;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Encrypts the next batch of a directory's existing files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyEncryptionRequest {
    /// A directory, or `/` for the entire tree.
    pub path: String,
    /// The previous batch's `next`.
    #[serde(default)]
    pub after: Option<String>,
    /// Only counts, and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// What a batch found before it changed anything. Empty files are not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EncryptionCounts {
    /// Current files.
    pub files: u64,
    /// Noncurrent versions.
    pub versions: u64,
    /// Files in the trash or in snapshots, and removed files that are still open.
    pub saved_files: u64,
    /// Those of the three kinds whose policy is `none`. They are skipped.
    pub exempt: u64,
    /// Those whose encryption is below their policy.
    pub unencrypted: u64,
    /// The size of the chunks to encrypt.
    pub unencrypted_bytes: u64,
    /// Those with data that another tenant also stores, with encryption below this file's policy.
    pub held_by_others: u64,
    /// Those with such a copy that awaits garbage collection.
    pub awaiting_deletion: u64,
    /// Links and shared namespaces, which are not followed.
    pub links: u64,
    /// Resumable and multipart uploads, whose data is not examined.
    pub open_uploads: u64,
}

impl AddAssign for EncryptionCounts {
    fn add_assign(&mut self, other: Self) {
        for (total, count) in [
            (&mut self.files, other.files),
            (&mut self.versions, other.versions),
            (&mut self.saved_files, other.saved_files),
            (&mut self.exempt, other.exempt),
            (&mut self.unencrypted, other.unencrypted),
            (&mut self.unencrypted_bytes, other.unencrypted_bytes),
            (&mut self.held_by_others, other.held_by_others),
            (&mut self.awaiting_deletion, other.awaiting_deletion),
            (&mut self.links, other.links),
            (&mut self.open_uploads, other.open_uploads),
        ] {
            *total = total.saturating_add(count);
        }
    }
}

/// A chunk that could not be read, and so was not encrypted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionFailure {
    /// A file that has the chunk. For a version or a saved file, this is its address.
    pub path: String,
    /// The chunk's size in bytes.
    pub bytes: u64,
    pub message: String,
}

/// The result of one batch. Its work is bounded, so it can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionBatch {
    pub found: EncryptionCounts,
    pub failures: Vec<EncryptionFailure>,
    /// Pass this as `after`. Null after the last batch.
    pub next: Option<String>,
}
