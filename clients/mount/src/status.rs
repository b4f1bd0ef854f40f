//! What `stat` reports about an entry, and how that is stored.

use std::collections::BTreeMap;
use std::time::SystemTime;

use hay_common::model::EntryKind;
use hay_http_client::Node;

use crate::attributes::{FileAttributes, FileKind};
use crate::limits::SYMLINK_BYTES_MAX;

/// The modes of entries that have none stored.
pub const DIRECTORY_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    pub kind: FileKind,
    pub size: u64,
    pub mode: u32,
    pub modified: SystemTime,
}

impl Status {
    pub fn of(node: &Node) -> Self {
        let stored = |kind| FileAttributes::from_metadata_of(kind, &node.attributes.metadata);
        let (kind, default_mode) = if node.kind != EntryKind::File {
            (FileKind::Directory, DIRECTORY_MODE)
        } else if (1..=SYMLINK_BYTES_MAX).contains(&node.size) && stored(FileKind::Symlink).mode.is_some() {
            (FileKind::Symlink, FILE_MODE)
        } else {
            (FileKind::Regular, FILE_MODE)
        };
        let FileAttributes { mode, modified } = stored(kind);
        Self {
            kind,
            size: node.size,
            mode: mode.unwrap_or(default_mode),
            modified: modified.unwrap_or(node.modified),
        }
    }

    pub fn is_directory(self) -> bool {
        self.kind == FileKind::Directory
    }

    pub fn to_metadata(self) -> BTreeMap<String, String> {
        FileAttributes { mode: Some(self.mode), modified: Some(self.modified) }.to_metadata_of(self.kind)
    }
}
