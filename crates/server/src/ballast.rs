//! Disk space that is set apart so that a server can start on a full disk.
//!
//! Every start writes: a Raft vote, a new manifest of the metadata engine, the repair of a torn write. The
//! free-space reserve cannot guarantee that space, because other programs ignore it. The file `ballast` holds
//! allocated blocks beyond its length of 0, so copies of the directory do not grow.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use hay_common::disk::Disk;
use rustix::fs::{FallocateFlags, fallocate};

use crate::limits::BALLAST_BYTES;

pub(crate) const FILE: &str = "ballast";

/// Resizes the ballast in `dir` for a start. A failure is only logged, because the start may not need it.
pub(crate) fn adjust(disk: &dyn Disk, dir: &Path) {
    let path = dir.join(FILE);
    match disk.space(dir).and_then(|space| resize(&path, space.free)) {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => {
            tracing::warn!(path = %path.display(), %error, "cannot keep space for a start on a full disk");
        }
        _ => {}
    }
}

/// Takes at most half of the available space, so that some is left for another start if the disk fills again.
fn resize(path: &Path, free_bytes: u64) -> io::Result<()> {
    let held_bytes = fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512);
    let bytes = BALLAST_BYTES.min(free_bytes.saturating_add(held_bytes) / 2);
    if bytes < held_bytes.min(BALLAST_BYTES) {
        tracing::warn!(path = %path.display(), free_bytes, "disk is full; releasing space for the start");
        fs::remove_file(path)?;
    }
    let file = File::options().create(true).append(true).open(path)?;
    if bytes > 0 {
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes)?;
    }
    Ok(())
}
