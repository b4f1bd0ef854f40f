//! Expires what the kernel has cached of a mount.

use std::ffi::OsStr;
use std::path::Path;

use fuser::{INodeNo, Notifier};
use rustix::fs::{AtFlags, CWD, Dev, StatxFlags};

use crate::cache::inodes::Inodes;

/// Errors are ignored: they mean that the kernel has nothing cached, or that the mount is gone.
#[derive(Clone)]
pub(crate) struct KernelCache(pub Notifier);

impl KernelCache {
    /// Never blocks, so an operation may call it. The lock on `inodes` keeps an open from overtaking it.
    pub fn expire_status(&self, inodes: &Inodes, number: u64) {
        if inodes.get(number).is_ok_and(|inode| !inode.is_status_uncached) {
            let _ = self.0.inval_inode(INodeNo(number), -1, 0);
        }
    }

    /// Blocks until the file's reads and writes have ended.
    pub fn drop_pages(&self, number: u64) {
        let _ = self.0.inval_inode(INodeNo(number), 0, 0);
    }

    /// Blocks until the operations in `parent` have ended.
    pub fn expire_name(&self, parent: u64, name: &str, is_directory: bool) {
        let (parent, name) = (INodeNo(parent), OsStr::new(name));
        // Before Linux 6.2 a name can only be dropped, which breaks `getcwd` and mounts in a directory.
        if self.0.expire_entry(parent, name).is_err() && !is_directory {
            let _ = self.0.inval_entry(parent, name);
        }
    }
}

/// Identifies the file system of `path`, also through a bind mount, without sending it a request.
pub(crate) fn device_of(path: &Path) -> Option<Dev> {
    let status = rustix::fs::statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::empty()).ok()?;
    Some(rustix::fs::makedev(status.stx_dev_major, status.stx_dev_minor))
}
