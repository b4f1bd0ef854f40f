//! The state of an open file.

use std::sync::Arc;

use hay_common::ids::ContentHash;

use crate::data::StoredFile;
use crate::draft::Draft;

/// Where a file lives on after it was removed while open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Orphan {
    /// In its draft, which is never committed.
    Local,
    /// On the server, under a hidden name.
    Hidden,
}

/// The state that all handles of an inode share.
#[derive(Default)]
pub struct OpenFile {
    /// The stored version that the handles read and the draft changes.
    pub version: Option<Arc<StoredFile>>,
    pub draft: Option<Box<Draft>>,
    pub writers: u32,
    /// Whether a writer emptied the file, so that commits replace any version.
    pub overwrites: bool,
    /// Whether a writer has been told that the draft could not be committed.
    pub has_failed: bool,
    pub orphan: Option<Orphan>,
    /// The ETag and size of the version in the kernel's page cache.
    pub paged: Option<(ContentHash, u64)>,
}

impl OpenFile {
    /// Returns whether the page cache already held this version.
    pub fn set_version(&mut self, version: Arc<StoredFile>) -> bool {
        let paged = version.node().etag.map(|etag| (etag, version.node().size));
        self.version = Some(version);
        std::mem::replace(&mut self.paged, paged) == paged && paged.is_some()
    }
}
