//! The one way in which a file is replaced.

use std::io;
use std::path::Path;

use super::{Disk, DiskFile, OpenMode};

/// Replaces `path` by `bytes`. See [`publish_with`].
///
/// # Errors
/// Those of the disk. The old content stands unless the rename was reached.
#[track_caller]
pub fn atomic_publish(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    publish_with(disk, path, |file| file.write_all_at(&[io::IoSlice::new(bytes)], 0))
}

/// Replaces `path` by what `write` writes, so that a crash at any moment leaves the old or the new whole:
/// write beside it, fsync, rename over it, fsync the directory. Mode 0600.
///
/// # Errors
/// Those of `write` and of the disk. The old content stands unless the rename was reached.
#[track_caller]
pub fn publish_with(
    disk: &dyn Disk,
    path: &Path,
    write: impl FnOnce(&dyn DiskFile) -> io::Result<()>,
) -> io::Result<()> {
    let dir = match path.parent().ok_or(io::ErrorKind::InvalidInput)? {
        // A bare name is a file of the working directory.
        bare if bare.as_os_str().is_empty() => Path::new("."),
        dir => dir,
    };
    let mut name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
    name.push(".new");
    let beside = dir.join(name);
    // What a crash left of an earlier try.
    if disk.file_len(&beside)?.is_some() {
        disk.remove_file(&beside)?;
    }
    let file = disk.open(&beside, OpenMode::CreateNew)?;
    write(file.as_ref())?;
    file.sync_data()?;
    disk.rename(&beside, path)?;
    disk.sync_dir(dir)
}
