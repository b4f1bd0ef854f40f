//! Deletes and changes existing entries below a [`LocalRoot`]. No symlink is followed.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags, flock, openat, unlinkat};
use rustix::io::Errno;

use super::{DIRECTORY_FLAGS, LocalRoot, local_segments};

impl LocalRoot {
    /// Opens an entry's existing parent directory, and returns it with the entry's name.
    pub(super) fn open_parent<'a>(&self, relative: &'a str) -> io::Result<(Arc<OwnedFd>, &'a str)> {
        let segments = local_segments(relative).map_err(io::Error::other)?;
        let (name, parents) = segments.split_last().ok_or(io::ErrorKind::InvalidInput)?;
        let mut current = self.directory.clone();
        for parent in parents {
            current = Arc::new(openat(&current, *parent, DIRECTORY_FLAGS | OFlags::NOFOLLOW, Mode::empty())?);
        }
        Ok((current, name))
    }

    /// Opens an entry for reading.
    pub fn open_entry(&self, relative: &str) -> io::Result<File> {
        let (directory, name) = self.open_parent(relative)?;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(openat(&directory, name, flags, Mode::empty())?.into())
    }

    /// Deletes a partial download, unless a running command holds its lock. Returns whether it did.
    pub fn remove_partial(&self, relative: &str) -> io::Result<bool> {
        let file = self.open_entry(relative)?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Ok(false);
        }
        self.remove(relative).map(|()| true)
    }

    /// Deletes a file, or an empty directory if `relative` ends in a slash.
    pub fn remove(&self, relative: &str) -> io::Result<()> {
        let (directory, name) = self.open_parent(relative)?;
        let flags = if relative.ends_with('/') { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        Ok(unlinkat(&directory, name, flags)?)
    }
}
