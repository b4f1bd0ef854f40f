//! The local working directory of a run, which must be empty at the start and is cleaned up afterwards.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use hay_command::{Output, Stop};
use hay_common::disk::{Disk, RealDisk, Space};
use hay_common::limits::OPEN_FILES_WANTED;
use hay_server::open_files;
use rustix::fs::{Advice, fadvise, syncfs};

/// Subdirectory for the filled store.
pub const VOLUMES: &str = "volumes";
/// Subdirectory for the append benchmarks, removed after each one.
pub const APPENDS: &str = "appends";

/// A directory that this run owns until `leave` is called.
pub struct Ground {
    dir: PathBuf,
    is_new: bool,
}

impl Ground {
    /// Claims an empty directory, creating it if necessary. Also raises the open-file limit to a server's.
    pub fn take(dir: &Path) -> Result<Self, Stop> {
        let about = |error: io::Error| Stop::usage(format!("--dir {}: {error}", dir.display()));
        open_files::raise(OPEN_FILES_WANTED);
        let is_new = match fs::read_dir(dir).map(|mut names| names.next().is_none()) {
            Ok(true) => false,
            Ok(false) => {
                return Err(Stop::usage(format!(
                    "{0} is not empty, and what is there is left alone: name a new directory, as in --dir {0}/bench",
                    dir.display()
                )));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir(dir).map_err(about)?;
                true
            }
            Err(error) => return Err(about(error)),
        };
        // If two runs both found it empty, only one gets past this, so neither removes the other's files.
        fs::create_dir(dir.join(VOLUMES)).map_err(about)?;
        Ok(Self { dir: dir.to_owned(), is_new })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of a subdirectory.
    pub fn part(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Free and total space of the directory's disk.
    pub fn space(&self) -> io::Result<Space> {
        RealDisk.space(&self.dir)
    }

    /// Returns the total size of the volumes' data files, and of all their files.
    pub fn volume_bytes(&self) -> io::Result<(u64, u64)> {
        let (mut data, mut all) = (0, 0);
        for entry in fs::read_dir(self.part(VOLUMES))? {
            let entry = entry?;
            let bytes = entry.metadata()?.len();
            all += bytes;
            if entry.path().extension().is_some_and(|ending| ending == "vol") {
                data += bytes;
            }
        }
        Ok((data, all))
    }

    /// Evicts the volumes from the page cache. Dirty pages would stay, but nothing writes to the volumes any
    /// more.
    pub fn forget_volumes(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.part(VOLUMES))? {
            fadvise(File::open(entry?.path())?, 0, None, Advice::DontNeed)?;
        }
        Ok(())
    }

    /// Syncs the file system, so that the next measurement does not pay for earlier writes.
    pub fn settle(&self) -> io::Result<()> {
        Ok(syncfs(File::open(&self.dir)?)?)
    }

    /// Removes a subdirectory if it exists.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_dir_all(self.part(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes everything that this run created, except the volumes if `keep` is set.
    pub fn leave(self, keep: bool, out: Output) {
        let removed = self.remove(APPENDS).and_then(|()| match keep {
            true => {
                out.note(format_args!("kept in {}", self.part(VOLUMES).display()));
                Ok(())
            }
            false => self.remove(VOLUMES).and_then(|()| match self.is_new {
                true => fs::remove_dir(&self.dir),
                false => Ok(()),
            }),
        });
        if let Err(error) = removed {
            out.note(format_args!("hay: {} could not be emptied: {error}", self.dir.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_run_has_made_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let ground = Ground::take(&new).unwrap();
        fs::write(ground.part(VOLUMES).join("1.vol"), b"12345").unwrap();
        fs::write(ground.part(VOLUMES).join("1.checkpoint"), b"123").unwrap();
        assert_eq!(ground.volume_bytes().unwrap(), (5, 8));
        ground.forget_volumes().unwrap();
        ground.settle().unwrap();
        assert!(Ground::take(&new).err().unwrap().message.contains("not empty"));
        ground.leave(true, Output::new(true));
        assert!(new.join(VOLUMES).join("1.vol").is_file());

        // An existing directory is kept, along with unrelated files added to it.
        fs::remove_dir_all(new.join(VOLUMES)).unwrap();
        let ground = Ground::take(&new).unwrap();
        fs::create_dir(ground.part(APPENDS)).unwrap();
        fs::write(new.join("thesis.tex"), b"years of work").unwrap();
        ground.leave(false, Output::new(true));
        assert_eq!(fs::read_dir(&new).unwrap().count(), 1);
    }
}
