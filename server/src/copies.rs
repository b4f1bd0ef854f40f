//! What the file system shows about whether a directory is a copy. The buckets decide the rest (docs/design/tiers.md).

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use hay_common::random::Random;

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

/// Whether the newest file in `dir` was created after its last modification, as by `cp -a`, `rsync -a` and `tar`.
pub(crate) fn is_fresh_copy(dir: &Path) -> bool {
    let files = fs::read_dir(dir).into_iter().flatten().filter_map(|entry| entry.ok()?.metadata().ok());
    let written = files.filter(|file| file.is_file() && file.len() > 0);
    let times = written.filter_map(|file| Some((file.modified().ok()?, file.created().ok()?)));
    times.max().is_some_and(|(modified, created)| created > modified)
}
