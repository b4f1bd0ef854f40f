//! The directory of a run: it is empty before, and after.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use hay_command::{Output, Stop};
use hay_common::disk::{Disk, RealDisk, Space};
use hay_common::limits::OPEN_FILES_WANTED;
use hay_server::open_files;
use rustix::fs::{Advice, fadvise, syncfs};

/// Below the directory: what was filled.
pub const VOLUMES: &str = "volumes";
/// … and what the measuring of appends writes, gone after each.
pub const APPENDS: &str = "appends";

/// A directory that is this run's own until it is left.
pub struct Ground {
    dir: PathBuf,
    is_new: bool,
}

impl Ground {
    /// Takes an empty directory, or makes one. What is opened there may have as many files open as that of a server.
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
        // Of two runs that found it empty one gets no further. What is not this run's own it never removes.
        fs::create_dir(dir.join(VOLUMES)).map_err(about)?;
        Ok(Self { dir: dir.to_owned(), is_new })
    }

    /// The directory itself.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// One of its parts.
    pub fn part(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Room on its disk.
    pub fn space(&self) -> io::Result<Space> {
        RealDisk.space(&self.dir)
    }

    /// Bytes of the data files of the volumes, and of all their files.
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

    /// Has the page cache forget the volumes. What is dirty stays: nothing writes to them any more.
    pub fn forget_volumes(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.part(VOLUMES))? {
            fadvise(File::open(entry?.path())?, 0, None, Advice::DontNeed)?;
        }
        Ok(())
    }

    /// Waits until the disk has all that was written: what is measured next must not pay for what came before.
    pub fn settle(&self) -> io::Result<()> {
        Ok(syncfs(File::open(&self.dir)?)?)
    }

    /// Removes a part, if it is there.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_dir_all(self.part(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes all that this run has made, but for the volumes where they are kept.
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

        // One that was there stays, and whatever somebody else has put into it.
        fs::remove_dir_all(new.join(VOLUMES)).unwrap();
        let ground = Ground::take(&new).unwrap();
        fs::create_dir(ground.part(APPENDS)).unwrap();
        fs::write(new.join("thesis.tex"), b"years of work").unwrap();
        ground.leave(false, Output::new(true));
        assert_eq!(fs::read_dir(&new).unwrap().count(), 1);
    }
}
