//! Expires what the kernel has cached of a mount.

use std::ffi::OsStr;
use std::ops::Range;
use std::path::Path;

use fuser::{INodeNo, Notifier};
use rustix::fs::{AtFlags, CWD, Dev, StatxFlags};

/// Errors are ignored: they mean that the kernel has nothing cached, or that the mount is gone.
#[derive(Clone)]
pub(crate) struct KernelCache(pub Notifier);

impl KernelCache {
    /// Never blocks, so an operation may call it.
    pub fn expire_status(&self, number: u64) {
        let _ = self.0.inval_inode(INodeNo(number), -1, 0);
    }

    /// Blocks until the reads and writes of these pages have ended.
    pub fn drop_pages(&self, number: u64, range: Range<u64>) {
        let start = range.start.cast_signed();
        // The length 0 means the rest of the file.
        let length = i64::try_from(range.end).map_or(0, |end| end - start);
        let _ = self.0.inval_inode(INodeNo(number), start, length);
    }

    /// Raises the size to the end of `bytes`, without the truncation of the last page that a reply causes. Blocks
    /// like [`Self::drop_pages`].
    pub fn store(&self, number: u64, offset: u64, bytes: &[u8]) {
        let _ = self.0.store(INodeNo(number), offset, bytes);
    }

    /// Makes the kernel forget a file once it is closed. Blocks like [`Self::expire_name`].
    pub fn drop_name(&self, parent: u64, name: &str) {
        let _ = self.0.inval_entry(INodeNo(parent), OsStr::new(name));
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
