//! Reads symlinks, and verifies those that a thread has followed from the cache.

use bytes::Bytes;
use fuser::Errno;
use futures::future::try_join_all;

use crate::FileSystem;
use crate::consistency::{Caller, UsedSymlink};
use crate::limits::SYMLINK_BYTES_MAX;
use crate::operations::files::OpenMode;
use crate::server::Result;

impl FileSystem {
    pub(crate) async fn read_symlink(&self, caller: Caller, number: u64) -> Result<Bytes> {
        let cached = self.with_inode(number, |inode| inode.symlink_target.clone())?;
        let target = match cached {
            Some(target) if self.options.is_snapshot() => target,
            Some(target) if caller.is_identified() => {
                self.names.lock().use_symlink(caller, UsedSymlink { number, target: target.clone() });
                target
            }
            Some(_) | None => self.fetch_symlink(caller, number).await?,
        };
        let parent = self.with_inode(number, |inode| inode.parent)?;
        self.check_symlink(parent, number, &target).await?;
        Ok(target)
    }

    async fn fetch_symlink(&self, caller: Caller, number: u64) -> Result<Bytes> {
        if self.check_not_read_only().is_ok() {
            // A write may follow, which `--open-ttl` does not cover.
            self.data.forget(&self.path(number)?);
        }
        self.open(number, OpenMode { reads: true, caller: Some(caller), ..OpenMode::default() }).await?;
        let target = self.read(number, 0..SYMLINK_BYTES_MAX).await.and_then(|read| read.ok_or(Errno::EIO));
        self.with_inode(number, |inode| inode.symlink_target = target.clone().ok())?;
        self.release(number, false).await?;
        target
    }

    /// Refuses the caller if it has followed a symlink that has changed. May be cancelled.
    pub(crate) async fn verify_symlinks(&self, caller: Caller) -> Result<()> {
        let used = self.names.lock().take_symlinks(caller);
        try_join_all(used.iter().map(|symlink| self.verify_symlink(caller, symlink))).await.map(drop)
    }

    async fn verify_symlink(&self, caller: Caller, used: &UsedSymlink) -> Result<()> {
        // The symlink may belong to an earlier system call, so its error is left to the retry.
        self.revalidate(used.number)
            .await
            .map_err(|errno| if errno == Errno::EIO { errno } else { Errno::ESTALE })?;
        self.check_names(Some(caller), used.number)?;
        let is_same = self.with_inode(used.number, |inode| {
            !inode.has_left() && inode.symlink_target.as_ref() == Some(&used.target)
        })?;
        if is_same { Ok(()) } else { Err(Errno::ESTALE) }
    }
}
