//! The file in which a clean stop records the end of the log. It proves that the last records were complete.

use std::io;
use std::path::Path;

use hay_common::disk::Disk;
use serde::{Deserialize, Serialize};

use crate::error::StartError;
use crate::storage::checked_file::FileFormat;

/// Every release deletes the `.new` files of the log before it writes. The mark therefore cannot go stale,
/// even if a release that does not know it runs in between.
pub(crate) const END_MARK_FILE: &str = "clean-stop.new";

const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayRaftE", version: 1 };

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndMark {
    /// One more than the index of the last durable entry.
    pub(super) end_index: u64,
}

impl EndMark {
    /// Reads the mark. An undecodable one counts as absent, as after a crash.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StartError> {
        match FILE_FORMAT.read(disk, &dir.join(END_MARK_FILE)) {
            Err(StartError::Corrupt { .. }) => Ok(None),
            other => other,
        }
    }

    pub(super) fn write(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        FILE_FORMAT.publish(disk, &dir.join(END_MARK_FILE), &self)
    }

    /// Durably removes the mark, if there is one.
    pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let path = dir.join(END_MARK_FILE);
        if disk.file_len(&path)?.is_none() {
            return Ok(());
        }
        disk.remove_file(&path)?;
        disk.sync_dir(dir)
    }
}
