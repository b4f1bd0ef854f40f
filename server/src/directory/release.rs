//! Records which protocol number has been used on a data directory. The number is in the name of an empty file, which
//! cannot become corrupt.

use std::io;
use std::path::{Path, PathBuf};

use hay_common::disk::{DirLock, Disk, atomic_publish, is_full};
use hay_rpc::protocol;

use super::{DirectoryError, Format, read_format};

/// The start of the name of the file that records a protocol number.
pub(super) const PROTOCOL_FILE_PREFIX: &str = "protocol-";

/// Takes the lock of the data directory `dir`.
pub(crate) fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DirLock>, DirectoryError> {
    disk.lock(&dir.join("lock")).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => DirectoryError::InUse(dir.to_owned()),
        _ => DirectoryError::Io { path: dir.to_owned(), source },
    })
}

/// Which releases have run on a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DirectoryRelease {
    /// No server has completed a start on it. It is new, or a restore has filled it.
    Unused,
    /// Only releases with another protocol number, or with none.
    Older,
    Current,
}

fn protocol_file(dir: &Path) -> PathBuf {
    dir.join(format!("{PROTOCOL_FILE_PREFIX}{}", protocol::NUMBER))
}

/// Finds out which releases have run on `dir`, without changing it.
pub(crate) fn of(disk: &dyn Disk, dir: &Path) -> Result<DirectoryRelease, DirectoryError> {
    if !dir.is_dir() {
        return Ok(DirectoryRelease::Unused);
    }
    Ok(match read_format(disk, dir)? {
        Some(_) if protocol_file(dir).exists() => DirectoryRelease::Current,
        Some(Format { is_new: false, .. }) => DirectoryRelease::Older,
        Some(_) | None => DirectoryRelease::Unused,
    })
}

/// Records that this release uses `dir`, so that it never waits for the upgrade again. A server must also start on
/// a full or read-only disk, and then records it at a later start.
pub(crate) fn record_protocol(disk: &dyn Disk, dir: &Path) -> Result<(), DirectoryError> {
    let path = protocol_file(dir);
    if path.exists() {
        return Ok(());
    }
    match atomic_publish(disk, &path, b"") {
        Err(error) if is_full(&error) || error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            tracing::warn!(path = %path.display(), %error, "cannot record the protocol number");
            Ok(())
        }
        published => published.map_err(|source| DirectoryError::Io { path, source }),
    }
}
