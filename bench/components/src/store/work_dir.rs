//! The local working directory of a run, which must be empty at the start and is cleaned up afterwards.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use hay_command::{CommandError, Output};
use hay_common::disk::{Disk, RealDisk, Space};
use hay_common::limits::OPEN_FILES_TARGET;
use hay_server::open_files;
use rustix::fs::{Advice, fadvise, syncfs};

/// Subdirectory for the filled store.
pub const VOLUMES_DIR: &str = "volumes";
/// Subdirectory for the append benchmarks, removed after each one.
pub const APPENDS_DIR: &str = "appends";

/// A directory that this run owns until `clean_up` is called.
pub struct WorkDir {
    dir: PathBuf,
    is_new: bool,
}

impl WorkDir {
    /// Claims an empty directory, creating it if necessary. Also raises the open-file limit to a server's.
    pub fn claim(dir: &Path) -> Result<Self, CommandError> {
        let dir_error = |error: io::Error| CommandError::usage(format!("--dir {}: {error}", dir.display()));
        open_files::raise(OPEN_FILES_TARGET);
        let is_new = match fs::read_dir(dir).map(|mut names| names.next().is_none()) {
            Ok(true) => false,
            Ok(false) => {
                return Err(CommandError::usage(format!(
                    "{0} is not empty; choose a new directory, such as --dir {0}/bench",
                    dir.display()
                )));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir(dir).map_err(dir_error)?;
                true
            }
            Err(error) => return Err(dir_error(error)),
        };
        // If two runs both found it empty, only one gets past this, so neither removes the other's files.
        fs::create_dir(dir.join(VOLUMES_DIR)).map_err(dir_error)?;
        Ok(Self { dir: dir.to_owned(), is_new })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of a subdirectory.
    pub fn join(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Free and total space of the directory's disk.
    pub fn space(&self) -> io::Result<Space> {
        RealDisk.space(&self.dir)
    }

    /// Returns the total size of the volumes' data files, and of all their files.
    pub fn volume_bytes(&self) -> io::Result<(u64, u64)> {
        let (mut data, mut all) = (0, 0);
        for entry in fs::read_dir(self.join(VOLUMES_DIR))? {
            let entry = entry?;
            let bytes = entry.metadata()?.len();
            all += bytes;
            if entry.path().extension().is_some_and(|extension| extension == "vol") {
                data += bytes;
            }
        }
        Ok((data, all))
    }

    /// Evicts the volumes from the page cache. Dirty pages would stay, but nothing writes to the volumes any
    /// more.
    pub fn evict_volumes(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.join(VOLUMES_DIR))? {
            fadvise(File::open(entry?.path())?, 0, None, Advice::DontNeed)?;
        }
        Ok(())
    }

    /// Syncs the file system, so that the next measurement does not pay for earlier writes.
    pub fn sync_file_system(&self) -> io::Result<()> {
        Ok(syncfs(File::open(&self.dir)?)?)
    }

    /// Removes a subdirectory if it exists.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_dir_all(self.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes everything that this run created, except the volumes if `keep` is set.
    pub fn clean_up(self, keep: bool, out: Output) {
        let removed = self.remove(APPENDS_DIR).and_then(|()| match keep {
            true => {
                out.note(format_args!("files kept in {}", self.join(VOLUMES_DIR).display()));
                Ok(())
            }
            false => self.remove(VOLUMES_DIR).and_then(|()| match self.is_new {
                true => fs::remove_dir(&self.dir),
                false => Ok(()),
            }),
        });
        if let Err(error) = removed {
            out.note(format_args!("hay: {} could not be cleaned up: {error}", self.dir.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleanup_removes_only_own_files() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let work_dir = WorkDir::claim(&new).unwrap();
        fs::write(work_dir.join(VOLUMES_DIR).join("1.vol"), b"12345").unwrap();
        fs::write(work_dir.join(VOLUMES_DIR).join("1.checkpoint"), b"123").unwrap();
        assert_eq!(work_dir.volume_bytes().unwrap(), (5, 8));
        work_dir.evict_volumes().unwrap();
        work_dir.sync_file_system().unwrap();
        assert!(WorkDir::claim(&new).err().unwrap().message.contains("not empty"));
        work_dir.clean_up(true, Output::new(true));
        assert!(new.join(VOLUMES_DIR).join("1.vol").is_file());

        // An existing directory is kept, along with unrelated files added to it.
        fs::remove_dir_all(new.join(VOLUMES_DIR)).unwrap();
        let work_dir = WorkDir::claim(&new).unwrap();
        fs::create_dir(work_dir.join(APPENDS_DIR)).unwrap();
        fs::write(new.join("thesis.tex"), b"years of work").unwrap();
        work_dir.clean_up(false, Output::new(true));
        assert_eq!(fs::read_dir(&new).unwrap().count(), 1);
    }
}
