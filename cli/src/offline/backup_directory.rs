//! The local directory that holds a backup.
//!
//! ```text
//! DIR/rows          a consistent snapshot of all metadata rows
//! DIR/backup.json   the manifest, with the SHA-256 of `rows`; written last, it marks the backup as complete
//! ```

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use hay_command::CommandError;
use hay_common::hashing::Sha256;
use serde::{Deserialize, Serialize};

/// Name of the file with the rows.
pub const ROWS: &str = "rows";
/// Name of the manifest file.
pub const MANIFEST: &str = "backup.json";
/// Format version of a backup directory.
pub const FORMAT: u32 = 1;

/// Describes a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// Format version of the directory, currently 1.
    pub format: u32,
    /// The backup's id.
    pub id: String,
    /// The cluster's id.
    pub cluster: String,
    /// When the backup was started.
    pub taken: String,
    /// When the protection of its contents expires, unless it is released earlier. `None` if unknown.
    pub kept_until: Option<String>,
    /// Size of the rows file.
    pub bytes: u64,
    /// SHA-256 of the rows file.
    pub sha256: String,
    /// Name of the master key, for an encrypted backup in volumes. Backup directories are never encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_key: Option<String>,
}

/// Computes a file's SHA-256.
pub fn sha256_file(path: &Path) -> Result<[u8; 32], CommandError> {
    let io_error = |error: std::io::Error| CommandError::local(format!("{}: {error}", path.display()));
    let mut file = BufReader::with_capacity(1 << 20, File::open(path).map_err(io_error)?);
    let mut hasher = Sha256::new();
    loop {
        let piece = file.fill_buf().map_err(io_error)?;
        if piece.is_empty() {
            return Ok(hasher.finalize());
        }
        hasher.update(piece);
        let read = piece.len();
        file.consume(read);
    }
}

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
