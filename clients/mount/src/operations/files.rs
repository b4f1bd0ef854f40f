//! Opens, reads, writes and closes files, and changes their attributes.

use std::ops::Range;
use std::time::SystemTime;

use bytes::Bytes;
use fuser::Errno;
use hay_common::limits::FILE_BYTES_MAX;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Node, Precondition};

use crate::FileSystem;
use crate::cache::inodes::Observed;
use crate::cache::open_file::{OpenFile, Orphan};
use crate::draft::{Draft, Source};
use crate::file_system::Entry;
use crate::limits::{CHUNK_BYTES, DIRTY_RANGES_MAX, SYMLINK_BYTES_MAX, WRITABLE_TTL};
use crate::server::{Result, is_gone};
use crate::status::Status;

#[derive(Debug, Clone, Copy, Default)]
pub struct OpenMode {
    pub reads: bool,
    pub writes: bool,
    pub appends: bool,
    pub truncates: bool,
    pub is_exclusive: bool,
}

impl FileSystem {
    /// Opens a file, and returns whether the kernel may keep its cached pages.
    pub(crate) async fn open(&self, number: u64, mode: OpenMode) -> Result<bool> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        let mut keeps_pages = true;
        if file.orphan.is_none() {
            if mode.writes {
                self.check_not_read_only()?;
                let parent = self.with_inode(number, |inode| inode.parent)?;
                self.check_writable(parent, &self.path(number)?).await?;
            }
            keeps_pages = self.open_version(number, &mut file, mode).await?;
        } else if self.with_inode(number, |inode| inode.handles == 0)? {
            // The file was removed or replaced after its lookup, and its data is gone. The kernel starts again.
            return Err(Errno::ESTALE);
        } else {
            self.with_inode(number, |inode| inode.handles += 1)?;
        }
        if mode.truncates
            && let Err(errno) = self.resize(number, &mut file, 0)
        {
            self.with_inode(number, |inode| inode.handles -= 1)?;
            return Err(errno);
        }
        file.writers += u32::from(mode.writes);
        Ok(keeps_pages)
    }

    /// Has the server authorise the open, moves to the current version, and counts the handle.
    async fn open_version(&self, number: u64, file: &mut OpenFile, mode: OpenMode) -> Result<bool> {
        let Some(known) = self.with_inode(number, |inode| inode.stored.clone())? else {
            if file.draft.is_none() {
                return Err(Errno::ESTALE);
            }
            return self.with_inode(number, |inode| inode.handles += 1).map(|()| true);
        };
        let (path, validity) = (self.path(number)?, self.validity());
        if mode.writes {
            self.data.forget(&path);
        }
        let version = if mode.reads && !mode.truncates {
            self.server.call(|| self.data.open(&path, Some(&known))).await
        } else {
            self.server.call(|| self.client().node(&path)).await.map(|node| self.data.written(node, None))
        };
        let version = version.map_err(|errno| self.detach_if_gone(number, errno))?;

        let mut inodes = self.inodes.lock();
        let observed = inodes.observe(number, version.node(), validity)?;
        if observed == Observed::Updated {
            self.expire_status(number);
        }
        let inode = inodes.get_mut(number)?;
        // A concurrent listing may have seen a later version.
        let is_outdated = inode.stored.as_ref().is_some_and(|node| node.etag != version.node().etag);
        if inode.is_detached || (is_outdated && !inode.is_dirty) {
            return Err(Errno::ESTALE);
        }
        inode.handles += 1;
        Ok(inode.is_dirty || file.set_version(version))
    }

    /// Fails at `open` if the caller may not write, because shells ignore the errors of `close`.
    pub(crate) async fn check_writable(&self, parent: u64, path: &RemotePath) -> Result<()> {
        if self.with_inode(parent, |directory| directory.writable_until > self.now())? {
            return Ok(());
        }
        match self.server.call(|| self.client().begin_stream_upload(path, WRITABLE_TTL, None)).await {
            Ok(id) => self.abort_upload(&id).await,
            Err(Errno::EACCES | Errno::ENOENT) => return Err(Errno::EACCES),
            Err(Errno::EIO) => return Err(Errno::EIO),
            // For example, a full quota still allows a file to shrink.
            Err(_) => return Ok(()),
        }
        self.with_inode(parent, |directory| directory.writable_until = self.now() + WRITABLE_TTL)
    }

    pub(crate) async fn read(&self, number: u64, range: Range<u64>) -> Result<Bytes> {
        let _paths = self.paths.read().await;
        let lock = self.file(number)?;
        let mut file = lock.read().await;
        // An unfinished upload cannot be read.
        if file.draft.as_ref().is_some_and(|draft| draft.extents.is_discarded(&range)) {
            drop(file);
            let mut exclusive = lock.write().await;
            self.commit(number, &mut exclusive).await?;
            file = exclusive.downgrade();
        }
        self.read_locked(number, &file, range).await
    }

    pub(crate) async fn read_locked(&self, number: u64, file: &OpenFile, range: Range<u64>) -> Result<Bytes> {
        let Some(draft) = &file.draft else { return self.read_version(number, file, range).await };
        if draft.extents.is_discarded(&range) {
            return Err(Errno::EIO);
        }
        let mut bytes = Vec::new();
        for extent in draft.extents.within(range) {
            match extent.source {
                Source::Stored => {
                    bytes.extend_from_slice(&self.read_version(number, file, extent.range).await?)
                }
                Source::Zeros => bytes.resize(bytes.len() + extent.size() as usize, 0),
                Source::Unsent | Source::Sent { .. } => draft.spill.read(extent.range, &mut bytes)?,
            }
        }
        Ok(bytes.into())
    }

    async fn read_version(&self, number: u64, file: &OpenFile, range: Range<u64>) -> Result<Bytes> {
        let (version, path) = (file.version.as_ref().ok_or(Errno::ESTALE)?, self.path(number)?);
        let length = (range.end - range.start) as usize;
        let bytes = self.server.call(|| version.read(&path, range.start, length)).await;
        bytes.map_err(|errno| if is_gone(errno) { Errno::ESTALE } else { errno })
    }

    pub(crate) async fn read_symlink(&self, number: u64) -> Result<Bytes> {
        let target = self.symlink_target(number).await?;
        let parent = self.with_inode(number, |inode| inode.parent)?;
        self.check_symlink(parent, number, &target).await?;
        Ok(target)
    }

    async fn symlink_target(&self, number: u64) -> Result<Bytes> {
        if let Some(target) = self.with_inode(number, |inode| inode.symlink_target.clone())? {
            return Ok(target);
        }
        self.open(number, OpenMode { reads: true, ..OpenMode::default() }).await?;
        let target = self.read(number, 0..SYMLINK_BYTES_MAX).await;
        self.with_inode(number, |inode| inode.symlink_target = target.clone().ok())?;
        self.release(number, false).await?;
        target
    }

    pub(crate) fn draft<'f>(&self, file: &'f mut OpenFile) -> Result<&'f mut Draft> {
        if file.draft.is_none() {
            let size = file.version.as_ref().map_or(0, |version| version.node().size);
            file.draft = Some(Box::new(Draft::new(&self.options.spill_directory, size)?));
        }
        file.draft.as_deref_mut().ok_or(Errno::EIO)
    }

    /// Rewrites ranges with their own content, so that the spill file has them.
    pub(crate) async fn copy_to_spill(
        &self,
        number: u64,
        file: &mut OpenFile,
        ranges: Vec<Range<u64>>,
    ) -> Result<()> {
        for range in ranges {
            for start in range.clone().step_by(CHUNK_BYTES as usize) {
                let bytes = self.read_locked(number, file, start..range.end.min(start + CHUNK_BYTES)).await?;
                self.draft(file)?.write(start, &bytes)?;
            }
        }
        Ok(())
    }

    fn mark_written(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        let size = self.draft(file)?.extents.size();
        file.has_failed = false;
        self.with_inode(number, |inode| {
            (inode.is_dirty, inode.changed) = (true, self.wall_time());
            (inode.status.size, inode.status.modified) = (size, inode.changed);
        })
    }

    /// With `appends`, `offset` is only the kernel's idea of the file's size, which may predate the open.
    pub(crate) async fn write(&self, number: u64, offset: u64, bytes: &[u8], appends: bool) -> Result<()> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        let is_local = file.orphan == Some(Orphan::Local);
        let draft = self.draft(&mut file)?;
        let start = if appends { draft.extents.size() } else { offset };
        if start.saturating_add(bytes.len() as u64) > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        if is_local && draft.extents.count() > 10 * DIRTY_RANGES_MAX {
            return Err(Errno::ENOSPC);
        }
        // Whatever can fail comes first, so that a failed write leaves the file as it was.
        if draft.extents.is_too_fragmented() {
            self.commit(number, &mut file).await?;
        } else if !is_local && let Some(chunk) = draft.extents.full_chunk_before(start) {
            self.stream_chunk(number, draft, chunk).await?;
        }
        self.draft(&mut file)?.write(start, bytes)?;
        self.mark_written(number, &mut file)?;
        if start != offset
            && let Some(kernel) = self.kernel.get().cloned()
        {
            // The kernel has cached these bytes in the wrong place, and keeps those pages locked for now.
            tokio::task::spawn_blocking(move || kernel.drop_pages(number));
        }
        Ok(())
    }

    fn resize(&self, number: u64, file: &mut OpenFile, size: u64) -> Result<()> {
        if size > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        self.draft(file)?.resize(size)?;
        file.overwrites |= size == 0;
        self.mark_written(number, file)
    }

    /// Resizes a file that is open for writing.
    pub(crate) async fn truncate(&self, number: u64, size: u64) -> Result<()> {
        let mut file = self.file(number)?.write_owned().await;
        self.resize(number, &mut file, size)
    }

    /// Resizes a file that the caller has not opened, and commits it.
    pub(crate) async fn truncate_by_name(&self, number: u64, size: u64) -> Result<()> {
        let keeps_pages = self.open(number, OpenMode { writes: true, ..OpenMode::default() }).await?;
        let mut result = self.truncate(number, size).await;
        if result.is_ok() {
            result = self.sync(number).await;
        }
        if !keeps_pages {
            self.file(number)?.write_owned().await.paged = None;
        }
        result.and(self.release(number, true).await)
    }

    /// Changes the mode or the time. On a changed file, they become part of the next commit.
    pub(crate) async fn set_status(
        &self,
        number: u64,
        mode: Option<u32>,
        modified: Option<SystemTime>,
    ) -> Result<Entry> {
        self.check_not_read_only()?;
        // The attribute that is not set is stored again, so it must be current.
        self.status(number).await?;
        let _paths = self.paths.read().await;
        let file = self.file(number)?.write_owned().await;
        let (old, stored) = self
            .with_inode(number, |inode| (inode.status, inode.stored.clone().filter(|_| !inode.is_dirty)))?;
        let status =
            Status { mode: mode.unwrap_or(old.mode), modified: modified.unwrap_or(old.modified), ..old };
        // The root of a tree has no id, and no entry that could hold attributes.
        if let Some(stored) = stored.filter(|node| !(node.id.is_empty() && status.is_directory()))
            && file.orphan.is_none()
            && (mode.is_some() || modified.is_some())
            && Status::of(&stored) != status
        {
            let condition = stored.etag.map_or(Precondition::None, Precondition::Matches);
            let updated = self.store_status(&self.path(number)?, status, condition).await;
            self.with_inode(number, |inode| match &updated {
                // The response may already show a change by another client.
                Ok(node) if node.etag == stored.etag && Status::of(node) == status => {
                    (inode.stored, inode.updated_at) = (Some(node.clone()), self.now())
                }
                _ => inode.invalidate(self.now()),
            })?;
            updated?;
        }
        self.with_inode(number, |inode| {
            (inode.status, inode.changed) = (status, self.wall_time());
            self.entry(number, inode)
        })
    }

    pub(crate) async fn store_status(
        &self,
        path: &RemotePath,
        status: Status,
        condition: Precondition,
    ) -> Result<Node> {
        let metadata = status.to_metadata();
        let node = self.server.change(|| self.client().update_metadata(path, &metadata, condition)).await;
        self.data.forget(path);
        node
    }

    /// Closes a handle. The last writer commits what a memory mapping wrote after `close`.
    pub(crate) async fn release(&self, number: u64, writes: bool) -> Result<()> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        let mut result = Ok(());
        file.writers = file.writers.saturating_sub(writes.into());
        if writes && file.writers == 0 {
            result = self.finish_writing(number, &mut file).await;
        }
        if self.with_inode(number, |inode| inode.handles <= 1)? {
            self.close(number, &mut file).await;
        }
        let mut inodes = self.inodes.lock();
        let inode = inodes.get_mut(number)?;
        inode.handles = inode.handles.saturating_sub(1);
        inodes.forget(number, 0);
        result
    }

    async fn close(&self, number: u64, file: &mut OpenFile) {
        self.drop_draft(file).await;
        file.version = None;
        if file.orphan == Some(Orphan::Hidden)
            && let Ok(path) = self.path(number)
        {
            self.remove_hidden(&path).await;
            self.inodes.lock().detach(number);
        }
    }

    /// Commits and closes the files that are still open. Returns how many could not be committed.
    pub(crate) async fn close_all(&self) -> usize {
        let paths = self.paths.write().await;
        let numbers = self.inodes.lock().numbers(|inode| inode.handles > 0);
        let mut failures = 0;
        for number in numbers {
            let Ok(lock) = self.file(number) else { continue };
            let mut file = lock.write().await;
            failures += usize::from(self.finish_writing(number, &mut file).await.is_err());
            self.close(number, &mut file).await;
        }
        // No later write may succeed. Waiting calls fail when the process ends.
        std::mem::forget(paths);
        failures
    }
}
