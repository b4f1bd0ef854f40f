//! Opens, reads and closes files.

use std::ops::Range;

use bytes::Bytes;
use fuser::Errno;
use hay_http_client::remote::RemotePath;

use crate::FileSystem;
use crate::cache::open_file::OpenFile;
use crate::limits::{RACE_ATTEMPTS_MAX, SYMLINK_BYTES_MAX, WRITABLE_TTL};
use crate::publish::Publisher;
use crate::server::Result;

#[derive(Debug, Clone, Copy, Default)]
pub struct OpenMode {
    pub reads: bool,
    pub writes: bool,
    pub appends: bool,
    pub truncates: bool,
    pub is_exclusive: bool,
    pub pid: u32,
    /// 0 if the mount opens the file for itself.
    pub descriptor: u64,
    /// The kernel has looked the name up again after `ESTALE`, and would pass a second one to the program.
    pub is_retry: bool,
}

impl OpenMode {
    pub fn only_appends(self) -> bool {
        self.appends && !self.reads
    }
}

impl FileSystem {
    /// Opens a file, and returns whether the kernel may keep its cached pages. May be cancelled.
    pub(crate) async fn open(&self, number: u64, mode: OpenMode) -> Result<bool> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        let (parent, is_open) = self.with_inode(number, |inode| (inode.parent, inode.handles > 0))?;
        if file.is_orphan && !is_open && mode.is_retry {
            // The inode stands in for whatever has its name now.
            file.is_orphan = false;
            file.paged = None;
            self.with_inode(number, |inode| inode.is_dirty = false)?;
        }
        if !file.is_orphan {
            if mode.writes {
                self.check_not_read_only()?;
                Box::pin(self.check_writable(parent, &self.path(number)?)).await?;
            }
            self.open_version(number, &mut file, mode).await?;
        } else if !is_open {
            // The file was removed or replaced after its lookup, and its data is gone. The kernel starts again.
            return Err(Errno::ESTALE);
        }
        if mode.truncates {
            self.resize(number, &mut file, 0)?;
        }
        self.count_open(number, &mut file, mode)?;
        let mut inodes = self.inodes.lock();
        if inodes.get(number)?.is_resized {
            // The kernel ends reads at the size that it has cached.
            self.expire_status_in(&inodes, number);
            inodes.get_mut(number)?.is_status_uncached = true;
        }
        Ok(inodes.get_mut(number)?.pages.open(mode.descriptor))
    }

    pub(crate) fn count_open(&self, number: u64, file: &mut OpenFile, mode: OpenMode) -> Result<()> {
        file.needs_data |= !mode.only_appends();
        if mode.writes {
            file.writers += 1;
            file.opener = mode.pid;
        }
        if mode.truncates {
            file.changes.emptied_by = Some(mode.descriptor);
        }
        self.inodes.lock().count_handle(number, self.now())
    }

    /// Has the server authorise the open, and moves to the current version.
    async fn open_version(&self, number: u64, file: &mut OpenFile, mode: OpenMode) -> Result<()> {
        let has_left = || {
            self.with_inode(number, |inode| (inode.is_detached || inode.moved.is_some()) && !mode.is_retry)
        };
        if has_left()? {
            return Err(Errno::ESTALE);
        }
        let Some(known) = self.with_inode(number, |inode| inode.stored.clone())? else {
            return if file.draft.is_some() { Ok(()) } else { Err(Errno::ESTALE) };
        };
        let path = self.path(number)?;
        if file.journal.is_none() {
            self.finish_deferred(&path).await?;
        }
        if mode.writes {
            self.data.forget(&path);
        }
        let needs_data = !mode.truncates && !mode.only_appends();
        if needs_data && file.changes.appended_from.is_some() {
            // Only the server knows where the appends go among those of other clients.
            let node = Box::pin(self.server.call(|| self.client().node(&path))).await;
            if node.is_ok_and(|node| node.etag != known.etag) {
                Box::pin(self.commit(number, file)).await?;
            }
        }
        let validity = self.validity();
        let version = self.fetch_version(number, &path, file, &known, needs_data || file.needs_data).await;
        let version = version.map_err(|errno| self.detach_if_gone(number, errno))?;
        if !self.is_dirty(number)? {
            self.adopt(number, file, version, validity).await?;
        } else if version.node().id != known.id || (file.stays_empty() && version.node().size > 0) {
            self.detach(number)?;
        }
        if has_left()? || file.version.is_none() {
            return Err(Errno::ESTALE);
        }
        Ok(())
    }

    /// Fails at `open` if the caller may not write, because shells ignore the errors of `close`.
    pub(crate) async fn check_writable(&self, parent: u64, path: &RemotePath) -> Result<()> {
        if self.with_inode(parent, |directory| directory.writable_until > self.now())? {
            return Ok(());
        }
        match self.server.call(|| self.client().begin_stream_upload(path, WRITABLE_TTL, None)).await {
            Ok(id) => self.server.abort_upload(&id).await,
            Err(Errno::EACCES | Errno::ENOENT) => return Err(Errno::EACCES),
            Err(Errno::EIO) => return Err(Errno::EIO),
            // For example, a full quota still allows a file to shrink.
            Err(_) => return Ok(()),
        }
        self.with_inode(parent, |directory| directory.writable_until = self.now() + WRITABLE_TTL)
    }

    pub(crate) fn publisher(&self, number: u64, file: &OpenFile) -> Result<Publisher> {
        let path = self.path(number)?;
        Ok(Publisher {
            server: self.server.clone(),
            base: file.version.clone().map(|version| (version, path.clone())),
            path,
        })
    }

    /// May be cancelled. Returns `None` if the range needs a commit, because an unfinished upload cannot be read.
    pub(crate) async fn read(&self, number: u64, range: Range<u64>) -> Result<Option<Bytes>> {
        self.place_appends(number, range.end).await?;
        for _ in 0..RACE_ATTEMPTS_MAX {
            let paths = self.paths.read().await;
            let file = self.file(number)?.read_owned().await;
            if file.draft.as_ref().is_some_and(|draft| draft.extents.is_discarded(&range)) {
                return Ok(None);
            }
            let publisher = self.publisher(number, &file)?;
            match publisher.read(file.draft.as_deref(), range.clone()).await {
                Err(Errno::ESTALE) if !file.is_orphan => drop((file, paths)),
                result => return result.map(Some),
            }
            if !Box::pin(self.has_moved_or_grown(number, &publisher)).await? {
                break;
            }
        }
        Err(Errno::ESTALE)
    }

    /// Looks for the data of a version that has no handle.
    async fn has_moved_or_grown(&self, number: u64, failed: &Publisher) -> Result<bool> {
        if self.has_moved(number, &failed.path).await? {
            return Ok(true);
        }
        self.commit_appends(number).await?;
        self.with_inode(number, |inode| inode.invalidate(self.now()))?;
        self.refresh(number).await?;
        let size = self.file(number)?.read().await.stored_size();
        Ok(failed.base.as_ref().is_some_and(|(version, _)| version.node().size < size))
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
        let target = self.read(number, 0..SYMLINK_BYTES_MAX).await.and_then(|read| read.ok_or(Errno::EIO));
        self.with_inode(number, |inode| inode.symlink_target = target.clone().ok())?;
        self.release(number, false).await?;
        target
    }

    /// Closes a handle. The last writer commits what a memory mapping wrote after `close`.
    pub(crate) async fn release(&self, number: u64, writes: bool) -> Result<()> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        let mut result = Ok(());
        file.writers = file.writers.saturating_sub(writes.into());
        if file.writers == 0 && (writes || file.is_placeholder) {
            result = Box::pin(self.finish_writing(number, &mut file)).await;
        }
        if self.with_inode(number, |inode| inode.handles <= 1)? {
            if file.draft.is_some() {
                Box::pin(self.drop_draft(&mut file)).await;
            }
            file.version = None;
            file.needs_data = false;
        }
        self.inodes.lock().drop_handle(number)?;
        result
    }

    /// Commits the files that are still open. Returns how many could not be committed.
    pub(crate) async fn close_all(&self) -> usize {
        let numbers = self.inodes.lock().numbers(|inode| inode.is_dirty);
        for number in numbers {
            // The process may be killed while it waits for the server. A commit in flight records itself.
            if let Ok(lock) = self.file(number)
                && let Ok(mut file) = lock.try_write()
                && !file.is_orphan
            {
                let _ = self.record(number, &mut file);
            }
        }
        let paths = self.paths.write().await;
        let numbers = self.inodes.lock().open.clone();
        let mut failures = 0;
        for number in numbers {
            let Ok(lock) = self.file(number) else { continue };
            failures += usize::from(self.finish_writing(number, &mut *lock.write().await).await.is_err());
        }
        if failures == 0 {
            self.end_leases().await;
        }
        // No later write may succeed. Waiting calls fail when the process ends.
        std::mem::forget(paths);
        failures
    }
}
