//! Gives entries below a [`LocalRoot`] their final names.

use std::os::fd::OwnedFd;

use hay_common::random::Random;
use rustix::fs::{AtFlags, RenameFlags, renameat, renameat_with, statat};
use rustix::io::Errno;

use super::LocalRoot;
use crate::local::error::LocalError;

/// What a download does with an entry at its destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    /// See [`crate::local::overwrite`].
    Overwrite,
    /// See [`LocalRoot::replacing`].
    Replace,
    /// See [`LocalRoot::creating`].
    Create,
}

impl Placement {
    pub fn overwrites(self) -> bool {
        self == Self::Overwrite
    }

    pub fn rename(self, directory: &OwnedFd, from: &str, to: &str) -> Result<(), LocalError> {
        let renamed = match self {
            Self::Create => rename_to_new(directory, from, to),
            Self::Overwrite | Self::Replace => renameat(directory, from, directory, to),
        };
        renamed.map_err(|error| match error {
            Errno::EXIST if self == Self::Create => LocalError::Appeared,
            Errno::ISDIR | Errno::EXIST | Errno::NOTEMPTY => LocalError::IsDirectory,
            error => LocalError::of_name(to, error),
        })
    }
}

fn rename_to_new(directory: &OwnedFd, from: &str, to: &str) -> Result<(), Errno> {
    match renameat_with(directory, from, directory, to, RenameFlags::NOREPLACE) {
        // NFS and many FUSE file systems lack the flag.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {
            match statat(directory, to, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(_) => Err(Errno::EXIST),
                Err(_) => renameat(directory, from, directory, to),
            }
        }
        renamed => renamed,
    }
}

impl LocalRoot {
    /// Changes the name `listed` to the last name of `relative`, which the disk treats as equal. Blocks.
    pub fn respell(&self, relative: &str, listed: &str, random: &dyn Random) -> std::io::Result<()> {
        let (directory, name) = self.open_parent(relative)?;
        // Linux ignores a rename between two names of one entry.
        let temporary = format!(".hay-{:016x}.renamed", random.u64());
        renameat(&directory, listed, &directory, &temporary)?;
        if let Err(error) = renameat(&directory, &temporary, &directory, name) {
            renameat(&directory, &temporary, &directory, listed)?;
            return Err(error.into());
        }
        self.mark_unsynced(relative.trim_end_matches('/'));
        Ok(())
    }
}
