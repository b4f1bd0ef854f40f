//! Distinguishes a cluster key that the operator has supplied from one that may exist only on a server's disk.

use std::fs::{self, File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::Context;
use hay_common::disk::{Disk, atomic_publish};
use hay_filer::OwnKey;
use hay_rpc::credential::ClusterKey;

use crate::directory::DataDirectory;

/// Exists from before a key is generated until the first start has completed. Without it, the second attempt at a
/// first start would find the key, and take it for the operator's.
const GENERATED_FILE: &str = "key-generated";

/// Called before a new single server generates its key.
pub(crate) fn mark_generated(disk: &dyn Disk, directory: &DataDirectory) -> anyhow::Result<()> {
    let marker = directory.join(GENERATED_FILE);
    atomic_publish(disk, &marker, b"").with_context(|| format!("cannot write {}", marker.display()))
}

/// Describes a single server's key to its filer.
pub(crate) fn own_key(
    disk: &dyn Disk,
    directory: &DataDirectory,
    key: &ClusterKey,
) -> anyhow::Result<OwnKey> {
    let is_supplied = directory.is_new() && disk.file_len(&directory.join(GENERATED_FILE))?.is_none();
    Ok(OwnKey { fingerprint: key.seeds().current().fingerprint(), is_supplied })
}

/// Called once the first start has completed. A marker that stays is ignored.
pub(crate) fn remove_marker(directory: &DataDirectory) {
    drop(fs::remove_file(directory.join(GENERATED_FILE)));
}

/// Holds a shared lock on this process's key file until it exits, by which [`server_use`] recognises a file outside the
/// data directory. A file system without locks loses only that check.
pub(crate) fn mark_in_use(path: &Path) {
    static LOCKED: OnceLock<Option<File>> = OnceLock::new();
    LOCKED.get_or_init(|| File::open(path).ok().filter(|file| file.try_lock_shared().is_ok()));
}

/// Returns why the key file at `path` may be a server's own, and so does not count as a saved key.
pub fn server_use(path: &Path) -> std::io::Result<Option<&'static str>> {
    let is_data_directory = |dir: &Path| dir.join("format").is_file() && dir.join("lock").is_file();
    // The file itself may be a symbolic link, into a data directory or out of one.
    let folder = std::path::absolute(path)?.parent().map(fs::canonicalize).transpose()?;
    let places = [Some(fs::canonicalize(path)?), folder];
    let file = File::open(path)?;
    Ok(if places.iter().flatten().flat_map(|place| place.ancestors()).any(is_data_directory) {
        Some("is in a server's data directory")
    } else if file.metadata()?.nlink() > 1 {
        Some("has another hard link, which may be a server's own file")
    } else if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        Some("is the file that a running server uses")
    } else {
        None
    })
}
