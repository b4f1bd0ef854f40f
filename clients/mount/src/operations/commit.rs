//! Replaces a stored file with its draft, in one atomic request.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use fuser::Errno;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Attributes, Node, Part, Precondition};
use rustix::fs::Dev;

use crate::FileSystem;
use crate::attributes::guess_content_type;
use crate::cache::kernel::device_of;
use crate::cache::open_file::{OpenFile, Orphan};
use crate::draft::{Draft, Source, Upload};
use crate::limits::{
    CHUNK_BYTES, COMMIT_BYTES_PER_SECOND_MIN, PROC_SCAN_TIMEOUT, REWRITTEN_BYTES_MAX, UPLOAD_TTL,
    WRITABLE_TTL,
};
use crate::server::Result;
use crate::status::Status;

/// Metadata in which rclone and s3cmd keep the MD5 of the content. They refuse a file that differs from it.
const CHECKSUM_KEYS: [&str; 2] = ["md5chksum", "s3cmd-attrs"];

impl FileSystem {
    /// Handles the `close` of a writable descriptor by the process `pid`.
    pub(crate) async fn flush(&self, number: u64, pid: u32) -> Result<()> {
        // For `command > file`, a shell duplicates the descriptor and closes the first. A commit at that point
        // would replace the old version with an empty file.
        if self.with_inode(number, |inode| inode.is_dirty && inode.status.size == 0)?
            && let Some(device) = self.device.get().copied()
        {
            let scan = tokio::task::spawn_blocking(move || has_writable_descriptor(pid, device, number));
            if matches!(tokio::time::timeout(PROC_SCAN_TIMEOUT, scan).await, Ok(Ok(true))) {
                return Ok(());
            }
        }
        self.sync(number).await
    }

    pub(crate) async fn sync(&self, number: u64) -> Result<()> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        if file.orphan.is_some() {
            return Ok(());
        }
        let result = self.commit(number, &mut file).await;
        file.has_failed = result.is_err();
        result
    }

    /// Commits for the last time. After a failure, the file returns to its stored version.
    pub(crate) async fn finish_writing(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        if file.orphan.is_some() {
            return Ok(());
        }
        // A write that was reported as failed must not appear later.
        let result = if file.has_failed { Err(Errno::EIO) } else { self.commit(number, file).await };
        (file.overwrites, file.has_failed) = (false, false);
        if result.is_err() {
            let mut inodes = self.inodes.lock();
            inodes.detach(number);
            let inode = inodes.get_mut(number)?;
            inode.is_dirty = false;
            inode.status = inode.stored.as_ref().map_or(inode.status, Status::of);
            inode.invalidate(self.now());
            // The page cache has parts of the draft, so the remaining readers must not mix in stored data.
            file.version = None;
            self.expire_status(number);
        }
        if result.is_err() && file.draft.as_ref().is_some_and(|draft| draft.extents.has_discarded()) {
            // The upload has the only copy of some data, so it is left to expire.
            file.draft = None;
        }
        self.drop_draft(file).await;
        result
    }

    /// After a failure, the draft remains, and can be committed again.
    pub(crate) async fn commit(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        if file.orphan == Some(Orphan::Local) || !self.with_inode(number, |inode| inode.is_dirty)? {
            return Ok(());
        }
        let validity = self.validity();
        let mut result = Box::pin(self.store(number, file)).await;
        if matches!(result, Err(Errno::ENOENT)) && self.draft(file)?.restart_upload().await {
            result = Box::pin(self.store(number, file)).await;
        }
        let parent = self.with_inode(number, |inode| inode.parent)?;
        let writable_until = if result.is_ok() { self.now() + WRITABLE_TTL } else { Duration::ZERO };
        // A detached file may outlive its directory's inode.
        let _ = self.with_inode(parent, |directory| directory.writable_until = writable_until);
        let draft = self.draft(file)?;
        if result.is_err() {
            draft.rewind().await;
            // The upload counts against the quota, may have expired, and cannot shrink with the file.
            if let Some(upload) = draft.take_upload() {
                self.abort_upload(&upload.id).await;
            }
        }
        let (node, bytes) = result.inspect_err(|errno| self.report_failure(number, draft, *errno))?;
        draft.spill.remove_kept();
        file.has_failed = false;
        file.set_version(self.data.written(node.clone(), bytes));
        self.with_inode(number, |inode| {
            (inode.stored, inode.is_dirty, inode.updated_at) = (Some(node), false, self.now());
            inode.renew(validity);
        })?;
        self.drop_draft(file).await;
        Ok(())
    }

    fn report_failure(&self, number: u64, draft: &mut Draft, errno: Errno) {
        let name = self.with_inode(number, |inode| inode.name.escape_debug().to_string()).unwrap_or_default();
        let path = self.path(number).map_or(name, |path| path.display());
        let error = io::Error::from_raw_os_error(errno.code());
        let kept = self.options.spill_directory.join(format!("unsaved-{}", self.client().idempotency_key()));
        match draft.keep(kept, &path) {
            Ok(kept) => tracing::error!(%path, %error, kept = %kept.display(), "commit failed"),
            Err(cause) => {
                tracing::error!(%path, %error, %cause, "commit failed, and its data cannot be kept")
            }
        }
    }

    /// Returns the new entry, and its content if that was in memory.
    async fn store(&self, number: u64, file: &mut OpenFile) -> Result<(Node, Option<Bytes>)> {
        let path = self.path(number)?;
        let (status, stored) = self.with_inode(number, |inode| (inode.status, inode.stored.clone()))?;
        let mut attributes = stored.map(|node| node.attributes).unwrap_or_else(|| Attributes {
            content_type: guess_content_type(path.as_str()).map(str::to_owned),
            ..Attributes::default()
        });
        attributes.metadata.retain(|name, _| !CHECKSUM_KEYS.contains(&name.as_str()));
        attributes.metadata.extend(status.to_metadata());
        let etag = file.version.as_ref().and_then(|version| version.node().etag);
        let condition = if file.overwrites {
            Precondition::None
        } else {
            Precondition::Matches(etag.ok_or(Errno::ESTALE)?)
        };
        let extents = &self.draft(file)?.extents;
        let size = extents.size();
        let result = if size <= REWRITTEN_BYTES_MAX || (size <= CHUNK_BYTES && extents.stored().is_empty()) {
            let bytes = self.read_locked(number, file, 0..size).await?;
            let put = || self.client().put_if(&path, bytes.clone(), &attributes, condition);
            let node = self.server.change(put).await;
            node.map(|node| (node, Some(bytes)))
        } else {
            let parts = self.send_parts(number, file, &path).await?;
            let extra_time = Duration::from_secs(size / COMMIT_BYTES_PER_SECOND_MIN);
            let compose = || self.client().compose(&path, &parts, &attributes, condition);
            let mut node = self.server.change_slowly(extra_time, compose).await;
            // The upload and the new file both count against the quota. A `PUT` needs the room only once.
            if node == Err(Errno::EDQUOT)
                && parts.iter().all(|part| matches!(part, Part::Upload { .. }))
                && let Some(upload) = self.draft(file)?.take_upload()
            {
                self.abort_upload(&upload.id).await;
                let spill = Arc::new(self.draft(file)?.spill.reader()?);
                let put = || self.client().put_file_if(&path, spill.clone(), size, &attributes, condition);
                node = self.server.change_slowly(extra_time, put).await;
            }
            node.map(|node| (node, None))
        };
        self.data.forget(&path);
        result.map_err(|errno| if errno == Errno::ENOENT { Errno::ESTALE } else { errno })
    }

    /// Uploads the unsent ranges end to end, and returns the parts of the new version.
    async fn send_parts(&self, number: u64, file: &mut OpenFile, path: &RemotePath) -> Result<Vec<Part>> {
        let gaps = self.draft(file)?.extents.gaps_to_fill();
        self.copy_to_spill(number, file, gaps).await?;
        let etag = file.version.as_ref().and_then(|version| version.node().etag);
        let draft = self.draft(file)?;
        loop {
            let ranges = draft.extents.next_unsent();
            if ranges.is_empty() {
                break;
            }
            self.send_chunk(number, draft, ranges).await?;
        }
        draft.wait_for_chunks(true).await?;
        let mut parts = Vec::new();
        for extent in draft.extents.all() {
            parts.push(match extent.source {
                Source::Zeros => Part::Zeros(extent.size()),
                Source::Stored => {
                    Part::File { path: path.clone(), etag: etag.ok_or(Errno::ESTALE)?, range: extent.range }
                }
                Source::Unsent | Source::Sent { .. } => Part::Upload {
                    id: draft.upload.as_ref().ok_or(Errno::EIO)?.id.clone(),
                    range: extent.in_upload().ok_or(Errno::EIO)?,
                },
            });
        }
        Ok(parts)
    }

    /// Sends a full chunk of a sequential writer in the background.
    pub(crate) async fn stream_chunk(&self, number: u64, draft: &mut Draft, chunk: Range<u64>) -> Result<()> {
        let result = Box::pin(self.send_chunk(number, draft, vec![chunk])).await;
        if result == Err(Errno::ENOENT) && draft.restart_upload().await {
            return Ok(());
        }
        match result {
            Ok(()) => draft.settle(),
            Err(_) => draft.rewind().await,
        }
        result
    }

    async fn send_chunk(&self, number: u64, draft: &mut Draft, ranges: Vec<Range<u64>>) -> Result<()> {
        if draft.upload.is_none() {
            let path = self.path(number)?;
            let id = self.server.call(|| self.client().begin_stream_upload(&path, UPLOAD_TTL, None)).await?;
            draft.upload = Some(Upload::new(id, self.server.clone()));
        }
        let permit = self.chunk_permits.clone().acquire_owned().await.map_err(|_| Errno::EIO)?;
        draft.wait_for_chunks(false).await?;
        draft.send(ranges, permit)
    }

    pub(crate) async fn drop_draft(&self, file: &mut OpenFile) {
        if let Some(upload) = file.draft.take().and_then(|draft| draft.upload) {
            self.abort_upload(&upload.id).await;
        }
    }

    pub(crate) async fn abort_upload(&self, id: &str) {
        // An upload that cannot be aborted expires.
        let _ = self.server.call(|| self.client().abort_upload(id)).await;
    }
}

/// Whether a process has the inode open for writing. False if this process cannot see it. Blocks.
fn has_writable_descriptor(pid: u32, device: Dev, number: u64) -> bool {
    let inode_line = format!("\nino:\t{number}\n");
    let links = PathBuf::from(format!("/proc/{pid}/fd"));
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fdinfo")).into_iter().flatten().flatten();
    descriptors.any(|descriptor| {
        let info = fs::read_to_string(descriptor.path()).unwrap_or_default();
        // The last octal digit of the flags is the access mode. Other mounts use the same inode numbers.
        info.contains(&inode_line)
            && info.lines().any(|line| line.starts_with("flags:") && !line.ends_with('0'))
            && device_of(&links.join(descriptor.file_name())) == Some(device)
    })
}
