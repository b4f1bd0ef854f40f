//! What the file system shows about whether a directory is a copy. The buckets decide the rest
//! (docs/design/volumes.md).

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use hay_common::random::Random;

use crate::limits::FRESH_COPY_USE_MAX;

const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// A name that a directory keeps until its machine restarts, and that no copy has meanwhile. A block-level clone has
/// the same inode, but another device or another kernel.
///
/// If the system does not provide one, the name is random, and each start is treated like one after a move.
pub(crate) fn directory_identity(dir: &Path, random: &dyn Random) -> String {
    let identity = || {
        let (boot_id, metadata) = (fs::read_to_string(BOOT_ID_FILE)?, dir.metadata()?);
        io::Result::Ok(format!("{}-{}-{}", boot_id.trim(), metadata.dev(), metadata.ino()))
    };
    identity().unwrap_or_else(|_| format!("{:032x}", random.u128()))
}

/// When the first file in `dir` was created, in milliseconds since 1970. `None` if the file system does not record
/// that, or if the directory has been in use for longer than a copy would be before its first start.
pub(crate) fn newly_filled_ms(dir: &Path) -> Option<u64> {
    let entries = fs::read_dir(dir).ok()?.filter_map(|entry| entry.ok()?.metadata().ok());
    let files: Vec<_> = entries.filter(fs::Metadata::is_file).collect();
    let filled = files.iter().filter_map(|file| file.created().ok()).min()?;
    let written = files.iter().filter_map(|file| file.modified().ok()).max()?;
    let filled_ms = filled.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64;
    (written < filled + FRESH_COPY_USE_MAX).then_some(filled_ms)
}
