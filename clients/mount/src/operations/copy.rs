//! Copies a file on the server. The copy is a draft whose stored ranges are those of its source.

use std::ops::Range;
use std::sync::Arc;

use fuser::Errno;

use crate::FileSystem;
use crate::cache::open_file::OpenFile;
use crate::limits::REWRITTEN_BYTES_MAX;
use crate::publish::Base;
use crate::server::Result;

/// On this error, the kernel copies by reading and writing.
pub const NOT_ON_SERVER: Errno = Errno::EXDEV;

impl FileSystem {
    /// Copies a range to the same offsets of `target`, and returns the number of bytes.
    pub(crate) async fn copy(&self, source: u64, target: u64, range: Range<u64>) -> Result<u64> {
        let _paths = self.paths.read().await;
        let base = self.copy_source(source).await?;
        let range = range.start..range.end.min(base.version.node().size);
        let mut file = self.file(target)?.write_owned().await;
        if range.is_empty() || self.top(source) != self.top(target) || !continues(&file, &base, range.start) {
            return Err(NOT_ON_SERVER);
        }
        if range.start == 0 && !self.hold_source(source, &base).await? {
            return Err(NOT_ON_SERVER);
        }
        let claimed = self.claim_quota(target, &mut file, range.end, false).await;
        claimed.inspect_err(|errno| file.changes.failed_writes.insert(range.clone(), *errno))?;
        self.draft(&mut file)?.extents.copy(range.clone());
        file.changes.failed_writes.remove(range.clone());
        file.changes.appended_from = None;
        file.changes.copied_from = Some(base);
        self.mark_written(target, &mut file, |pages| pages.write_direct(range.clone(), range.end))?;
        Ok(range.end - range.start)
    }

    async fn copy_source(&self, source: u64) -> Result<Base> {
        let file = self.file(source)?.read_owned().await;
        // The open has fetched a small file already, and its commit is a single request.
        let is_suitable = file.draft.is_none() && !file.is_orphan && file.stored_size() > REWRITTEN_BYTES_MAX;
        let version = file.version.clone().filter(|_| is_suitable).ok_or(NOT_ON_SERVER)?;
        Ok(Base { version, path: self.path(source)? })
    }

    /// Keeps the source readable until the commit. Returns false for an import, because a copy on the server would
    /// be revoked with it.
    async fn hold_source(&self, source: u64, base: &Base) -> Result<bool> {
        base.version.hold(&self.server, &self.real_path(source)?).await;
        let Some(address) = base.version.address() else { return Ok(false) };
        let last_byte = base.version.node().size - 1;
        let page = self.server.attempt(self.client().base_chunks_page(&address, Some(last_byte))).await;
        Ok(page.is_ok_and(|page| page.reusable))
    }
}

/// Whether the file is empty, or a copy of `base` that has reached `offset`.
fn continues(file: &OpenFile, base: &Base, offset: u64) -> bool {
    let is_same =
        file.changes.copied_from.as_ref().is_some_and(|old| Arc::ptr_eq(&old.version, &base.version));
    !file.is_orphan && file.size() == offset && (offset == 0 || is_same)
}
