//! Changes the data and the attributes of files.

use std::time::SystemTime;

use fuser::Errno;
use hay_common::limits::FILE_BYTES_MAX;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Node, Precondition};

use crate::FileSystem;
use crate::cache::open_file::OpenFile;
use crate::consistency::{Caller, Pages};
use crate::draft::Draft;
use crate::file_system::Entry;
use crate::limits::{DIRTY_RANGES_MAX, RACE_ATTEMPTS_MAX};
use crate::operations::files::OpenMode;
use crate::server::Result;
use crate::status::Status;

/// A `write` request of the kernel.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    /// For an append, this is only the kernel's idea of the file's size.
    pub offset: u64,
    pub bytes: &'a [u8],
    pub appends: bool,
    /// Whether it has bypassed the page cache.
    pub is_direct: bool,
}

impl FileSystem {
    pub(crate) fn draft<'f>(&self, file: &'f mut OpenFile) -> Result<&'f mut Draft> {
        if file.draft.is_none() {
            let draft =
                self.data.evicting(|| Draft::new(&self.options.spill_directory, file.stored_size()))?;
            file.draft = Some(Box::new(draft));
        }
        file.draft.as_deref_mut().ok_or(Errno::EIO)
    }

    /// No reply sees the new size before `track` has recorded what the kernel knows of the change.
    pub(crate) fn mark_written(
        &self,
        number: u64,
        file: &mut OpenFile,
        track: impl FnOnce(&mut Pages),
    ) -> Result<()> {
        self.draft(file)?.mark_changed();
        file.changes.has_failed = false;
        file.changes.since.get_or_insert(self.now());
        self.with_inode(number, |inode| {
            (inode.is_dirty, inode.changed) = (true, self.wall_time());
            (inode.status.size, inode.status.modified) = (file.size(), inode.changed);
            track(&mut inode.pages);
        })
    }

    pub(crate) async fn write(&self, number: u64, write: Write<'_>) -> Result<()> {
        let _paths = self.paths.read().await;
        self.write_locked(number, &mut *self.file(number)?.write_owned().await, write).await
    }

    /// Takes over the pages that a mapping has changed.
    pub(crate) async fn write_back(&self, number: u64, offset: u64, bytes: &[u8]) -> Result<()> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        let range = offset..offset.saturating_add(bytes.len() as u64);
        for part in self.with_inode(number, |inode| inode.pages.parts_to_write_back(range))? {
            let bytes =
                bytes.get((part.start - offset) as usize..(part.end - offset) as usize).ok_or(Errno::EIO)?;
            self.write_locked(
                number,
                &mut file,
                Write { offset: part.start, bytes, appends: false, is_direct: false },
            )
            .await?;
        }
        Ok(())
    }

    async fn write_locked(&self, number: u64, file: &mut OpenFile, write: Write<'_>) -> Result<()> {
        let Write { offset, bytes, appends, is_direct } = write;
        let start = if appends { file.size() } else { offset };
        let end = start.saturating_add(bytes.len() as u64);
        if bytes.is_empty() {
            return Ok(());
        }
        if end > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        let result = self.write_at(number, file, start, bytes, appends).await;
        result.inspect_err(|errno| file.changes.failed_writes.insert(start..end, *errno))?;
        file.changes.failed_writes.remove(start..end);
        let track = if is_direct { Pages::write_direct } else { Pages::write_cached };
        self.mark_written(number, file, |pages| track(pages, start..end, offset + bytes.len() as u64))?;
        if start != offset && !is_direct {
            // The kernel may have cached these bytes in the wrong place, and keeps those pages locked for now.
            self.notify(move |kernel| kernel.drop_pages(number, 0..u64::MAX));
        }
        Ok(())
    }

    /// Whatever can fail comes first, so that a failed write leaves the file as it was.
    async fn write_at(
        &self,
        number: u64,
        file: &mut OpenFile,
        start: u64,
        bytes: &[u8],
        appends: bool,
    ) -> Result<()> {
        let is_first = !self.is_dirty(number)?
            || (file.stays_empty() && !file.changes.sets_status && self.draft(file)?.attempt.is_none());
        let may_append = appends && !file.is_revocable();
        let appended_from = file.changes.appended_from.or(is_first.then_some(start)).filter(|_| may_append);
        if file.is_orphan {
            if self.draft(file)?.extents.count() > 10 * DIRTY_RANGES_MAX {
                return Err(Errno::ENOSPC);
            }
        } else {
            self.claim_quota(
                number,
                file,
                file.size().max(start + bytes.len() as u64),
                appended_from.is_some(),
            )
            .await?;
            let extents = &self.draft(file)?.extents;
            if extents.is_too_fragmented() {
                Box::pin(self.commit(number, file)).await?;
            } else if appended_from.is_none()
                && let Some(chunk) = extents.full_chunk_before(start)
            {
                self.publisher(number, file)?.stream_chunk(self.draft(file)?, chunk).await?;
            }
        }
        let draft = self.draft(file)?;
        self.data.evicting(|| draft.write(start, bytes))?;
        file.changes.appended_from = appended_from;
        Ok(())
    }

    pub(crate) fn resize(&self, number: u64, file: &mut OpenFile, size: u64) -> Result<()> {
        self.draft(file)?.resize(size)?;
        file.changes.overwrites |= size == 0;
        file.changes.appended_from = None;
        if size == 0 {
            file.changes.failed_writes.clear();
            file.changes.copied_from = None;
        }
        self.mark_written(number, file, |pages| pages.truncate(size))?;
        // The record must not name bytes that the spill file has lost.
        if file.journal.is_some() { self.record(number, file) } else { Ok(()) }
    }

    /// Resizes a file that is open for writing.
    pub(crate) async fn truncate(&self, number: u64, size: u64, descriptor: Option<u64>) -> Result<()> {
        if size > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        let mut file = self.file(number)?.write_owned().await;
        if size > file.size() && !file.is_orphan {
            let claimed = self.claim_quota(number, &mut file, size, false).await;
            claimed.inspect_err(|errno| file.changes.failed_writes.insert(size - 1..size, *errno))?;
            file.changes.failed_writes.remove(size - 1..size);
        }
        if size == 0 {
            file.changes.emptied_by = descriptor;
        }
        self.resize(number, &mut file, size)
    }

    /// Resizes a file that the caller has not opened, and commits it.
    pub(crate) async fn truncate_by_name(&self, caller: Caller, number: u64, size: u64) -> Result<()> {
        self.open(number, OpenMode { writes: true, caller: Some(caller), ..OpenMode::default() }).await?;
        let mut result = self.truncate(number, size, None).await;
        if result.is_ok() {
            result = self.sync(number).await;
        }
        result.and(self.release(number, true).await)
    }

    /// Changes the mode or the time. On a changed file, they become part of the next commit.
    pub(crate) async fn set_status(
        &self,
        caller: Option<Caller>,
        number: u64,
        mode: Option<u32>,
        modified: Option<SystemTime>,
    ) -> Result<Entry> {
        self.check_not_read_only()?;
        // The attribute that is not set is stored again, so it must be current.
        self.status(caller, number).await?;
        let sets_status = mode.is_some() || modified.is_some();
        if sets_status {
            self.commit_appends(number).await?;
        }
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        if sets_status && file.is_placeholder && file.writers > 0 {
            self.mark_placeholder(number, &mut file)?;
        }
        if sets_status && let Some(draft) = &mut file.draft {
            draft.mark_changed();
            file.changes.sets_status = true;
        }
        let (old, stored) = self
            .with_inode(number, |inode| (inode.status, inode.stored.clone().filter(|_| !inode.is_dirty)))?;
        let status =
            Status { mode: mode.unwrap_or(old.mode), modified: modified.unwrap_or(old.modified), ..old };
        // The root of a tree has no id, and no entry that could hold attributes.
        if let Some(stored) = stored.filter(|node| !(node.id.is_empty() && status.is_directory()))
            && !file.is_orphan
            && sets_status
            && Status::of(&stored) != status
        {
            let condition =
                stored.etag.filter(|_| !file.is_forked).map_or(Precondition::None, Precondition::Matches);
            let updated = self.store_own_status(caller, number, status, condition).await?;
            self.with_inode(number, |inode| match &updated {
                // The response may already show a change by another client.
                Ok(node) if node.etag == stored.etag && Status::of(node) == status => {
                    (inode.stored, inode.updated_at) = (Some(node.clone()), self.now())
                }
                _ => inode.invalidate(self.now()),
            })?;
            // An open file keeps its attributes in memory after another client has removed it.
            if updated != Err(Errno::ENOENT) || file.version.is_none() {
                updated?;
            }
        }
        self.with_inode(number, |inode| {
            (inode.status, inode.changed) = (status, self.wall_time());
            self.entry(number, inode)
        })
    }

    /// The inner result is that of the request.
    async fn store_own_status(
        &self,
        caller: Option<Caller>,
        number: u64,
        status: Status,
        condition: Precondition,
    ) -> Result<Result<Node>> {
        let mut anchor = self.with_inode(number, |inode| inode.id())?;
        for _ in 0..RACE_ATTEMPTS_MAX {
            let path = self.path(number)?;
            self.check_names(caller, number)?;
            let updated = self.store_status(&path, anchor.clone(), status, condition).await;
            let has_left = matches!(updated, Err(Errno::ENOENT | Errno::ESTALE));
            if !has_left || (!self.has_moved(number, &path).await? && anchor.take().is_none()) {
                return Ok(updated);
            }
        }
        Err(Errno::ESTALE)
    }

    pub(crate) async fn store_status(
        &self,
        path: &RemotePath,
        anchor: Option<String>,
        status: Status,
        condition: Precondition,
    ) -> Result<Node> {
        let metadata = status.to_metadata();
        let client = self.server.editor(self.client().idempotency_key(), |options| {
            options.edit = false;
            options.anchor = anchor;
        });
        let node = self.server.call(|| client.update_metadata(path, &metadata, condition)).await;
        self.data.forget(path);
        node
    }
}
