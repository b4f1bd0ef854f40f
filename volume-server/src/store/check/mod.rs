//! The offline check (`hay fsck`) of a stopped server's directory. It reads every byte and compares the files
//! with each other. Only [`Directory::repair`] changes files, and it does what a server startup would do.

mod files;
mod repair;
mod report;
mod scan;
mod volume;

use std::io;
use std::path::{Path, PathBuf};

use hay_common::clock::SharedClock;
use hay_common::disk::{DirLock, Disk, SharedDisk};

pub use report::{Finding, Fix, Report, VolumeReport};
pub use scan::{RecordStats, Records};

use super::error::{At, StoreError};
use super::index_db::{self, IndexDb};
use super::layout;

/// A volume server's directory, locked so that no server can start on it.
pub struct Directory {
    disk: SharedDisk,
    dir: PathBuf,
    _lock: Option<Box<dyn DirLock>>,
}

impl Directory {
    /// Locks a volume server's directory. `path` may also be its parent, the data directory of a standalone
    /// server.
    ///
    /// # Errors
    /// Returns `InUse` if a server is running there, and `Unusable` if it is not a volume server's directory.
    pub fn open(disk: SharedDisk, path: &Path) -> Result<Self, StoreError> {
        let dir = find(disk.as_ref(), path)?;
        let lock = match disk.lock(&dir.join("lock")) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(StoreError::InUse(dir)),
            // For example a snapshot. No server can be running there.
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => None,
            Err(source) => return Err(StoreError::Io { path: dir.join("lock"), source }),
        };
        Ok(Self { disk, dir, _lock: lock })
    }

    /// The directory that holds the volumes.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The number of bytes that a check reads.
    pub fn data_bytes(&self) -> Result<u64, StoreError> {
        let mut bytes = 0;
        for id in files::volumes(self.disk.as_ref(), &self.dir)? {
            let path = files::startup_paths(self.disk.as_ref(), &self.dir, id)?.data;
            bytes += self.disk.file_len(&path).at(&path)?.unwrap_or_default();
        }
        Ok(bytes)
    }

    /// Checks everything, calling `progress` with the size of each read.
    ///
    /// # Errors
    /// Fails only if the directory itself is unreadable. Problems with its files are in the report.
    pub fn check(&self, progress: &dyn Fn(u64)) -> Result<Report, StoreError> {
        let disk = self.disk.as_ref();
        let mut report = files::check(disk, &self.dir)?;
        let index_db = IndexDb::open_read_only(&self.disk, &self.dir).unwrap_or_else(|error| {
            let message = format!("{error}; the next start reads all volumes to rebuild the needle index");
            report.findings.push(Finding::error(
                &index_db::found(&self.dir).unwrap_or_else(|| self.dir.clone()),
                message,
            ));
            None
        });
        for id in files::volumes(disk, &self.dir)? {
            let paths = files::startup_paths(disk, &self.dir, id)?;
            report.volumes.push(volume::check(disk, &paths, index_db.as_ref(), id, report.cluster, progress));
        }
        Ok(report)
    }

    /// Applies the fixes that the report's findings name, and marks them as fixed. Idempotent. The inventory
    /// is recreated only if `recreate_inventory` is set, because missing volumes go unnoticed afterwards.
    ///
    /// # Errors
    /// Fails if the directory itself is not writable.
    pub fn repair(
        &self,
        report: &mut Report,
        recreate_inventory: bool,
        clock: &SharedClock,
    ) -> Result<(), StoreError> {
        repair::repair(&self.disk, &self.dir, report, recreate_inventory, clock)
    }
}

fn find(disk: &dyn Disk, path: &Path) -> Result<PathBuf, StoreError> {
    for dir in [path.to_owned(), path.join("volume")] {
        let names = match disk.read_dir(&dir) {
            Err(error) if dir != path && error.kind() == io::ErrorKind::NotFound => continue,
            names => names.at(&dir)?,
        };
        let is_ours =
            |name: &PathBuf| name == Path::new("inventory") || name.extension().is_some_and(|e| e == "vol");
        if names.iter().any(is_ours) || matches!(layout::identity(disk, &dir), Ok(Some(_))) {
            return Ok(dir);
        }
    }
    let reason = "not the data directory of a volume server or a standalone server".to_owned();
    Err(StoreError::Unusable { path: path.to_owned(), reason })
}
