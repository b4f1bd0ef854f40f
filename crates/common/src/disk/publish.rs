//! Atomic file replacement. All code that replaces a file uses this module.

use std::io;
use std::path::Path;

use super::{Disk, DiskFile, OpenMode};

/// Atomically replaces the content of `path` with `bytes`. See [`publish_with`].
///
/// # Errors
/// After a disk error the old content remains, unless the rename was reached.
#[track_caller]
pub fn atomic_publish(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    publish_with(disk, path, |file| file.write_all_at(&[io::IoSlice::new(bytes)], 0))
}

/// Atomically replaces `path` with the output of `write`, so that a crash leaves either the old or the new
/// content intact. Writes a temporary file with mode 0600, syncs it, renames it over `path` and syncs the
/// directory.
///
/// # Errors
/// After an error from `write` or the disk the old content remains, unless the rename was reached.
#[track_caller]
pub fn publish_with(
    disk: &dyn Disk,
    path: &Path,
    write: impl FnOnce(&dyn DiskFile) -> io::Result<()>,
) -> io::Result<()> {
    let dir = match path.parent().ok_or(io::ErrorKind::InvalidInput)? {
        // A bare file name refers to the working directory.
        bare if bare.as_os_str().is_empty() => Path::new("."),
        dir => dir,
    };
    let mut name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
    name.push(".new");
    let temporary = dir.join(name);
    // Remove a temporary file left by a crash.
    if disk.file_len(&temporary)?.is_some() {
        disk.remove_file(&temporary)?;
    }
    let file = disk.open(&temporary, OpenMode::CreateNew)?;
    write(file.as_ref())?;
    file.sync_data()?;
    disk.rename(&temporary, path)?;
    disk.sync_dir(dir)
}
