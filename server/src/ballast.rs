//! Finds the disk space that a server needs to start on a full disk.
//!
//! Every start of a master or filer writes: a Raft vote, a new manifest of the metadata engine. The free-space
//! reserve cannot guarantee that space, because other programs ignore it. The file `ballast` holds allocated
//! blocks beyond its length of 0, so copies of the directory do not grow.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use hay_common::disk::Disk;
use rustix::fs::{FallocateFlags, fallocate};

use crate::limits::{BALLAST_BYTES, START_FREE_BYTES_MIN};

pub(crate) const FILE: &str = "ballast";
/// The directories of the Raft members that a data directory can hold.
const MEMBERS: [&str; 2] = ["master", "filer/raft"];

/// Frees space in the locked data directory `dir` if its disk is full, and restores the ballast if it has plenty.
/// A failure is only logged, because the start may not need the space.
pub(crate) fn adjust(disk: &dyn Disk, dir: &Path) {
    let path = dir.join(FILE);
    let Ok(free_bytes) = disk.space(dir).map(|space| space.free) else { return };
    let held_bytes = fs::metadata(&path).map_or(0, |metadata| metadata.blocks() * 512);
    let bytes = wanted_bytes(free_bytes, held_bytes);
    match resize(&path, held_bytes, bytes) {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => {
            tracing::warn!(path = %path.display(), %error, "cannot resize the ballast");
        }
        _ => {}
    }
    // A directory of an older release has no ballast, nor has one on a file system without `fallocate`.
    if free_bytes + held_bytes.saturating_sub(bytes) < START_FREE_BYTES_MIN {
        for member in MEMBERS.map(|member| dir.join(member)).iter().filter(|member| member.is_dir()) {
            if let Err(error) = hay_consensus::shrink_log(disk, member) {
                tracing::warn!(%error, "cannot free the unused space of the Raft log");
            }
        }
    }
}

/// A start releases only half, so that some is left for another one if the disk fills again.
fn wanted_bytes(free_bytes: u64, held_bytes: u64) -> u64 {
    match free_bytes {
        free if free < BALLAST_BYTES / 2 => held_bytes / 2,
        free if free < 4 * BALLAST_BYTES => held_bytes,
        _ => held_bytes.max(BALLAST_BYTES),
    }
}

fn resize(path: &Path, held_bytes: u64, bytes: u64) -> io::Result<()> {
    if bytes < held_bytes {
        tracing::warn!(path = %path.display(), "disk is full; releasing half of the ballast for the start");
        fs::remove_file(path)?;
    }
    if bytes != held_bytes {
        let file = File::options().create(true).append(true).open(path)?;
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballast_grows_only_on_a_disk_with_plenty_of_space() {
        let sizes = [0, 2 * BALLAST_BYTES, 4 * BALLAST_BYTES];
        assert_eq!(sizes.map(|free| wanted_bytes(free, 0)), [0, 0, BALLAST_BYTES]);
        assert_eq!(sizes.map(|free| wanted_bytes(free, 8_192)), [4_096, 8_192, BALLAST_BYTES]);
    }
}
