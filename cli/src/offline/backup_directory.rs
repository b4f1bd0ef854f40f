//! The local directory that a backup is downloaded into.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::{MANIFEST, ROWS};

/// A new backup directory. Dropping it removes it, unless it has the manifest that marks a complete backup.
pub struct BackupDirectory<'p>(&'p Path);

impl<'p> BackupDirectory<'p> {
    /// Creates the directory for its owner only, because a backup lists every tenant's files.
    pub fn create(path: &'p Path) -> io::Result<Self> {
        fs::DirBuilder::new().mode(0o700).create(path).map(|()| Self(path))
    }
}

impl Drop for BackupDirectory<'_> {
    fn drop(&mut self) {
        if matches!(self.0.join(MANIFEST).try_exists(), Ok(false)) {
            // The command is already failing, and a restore rejects whatever remains.
            let _ = fs::remove_file(self.0.join(ROWS));
            let _ = fs::remove_dir(self.0);
        }
    }
}
