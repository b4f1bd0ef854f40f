//! Decides when and where the draft of an open file is committed.
//!
//! The commit happens in FUSE's `flush`, because errors from `release` reach no program. The kernel's write-back
//! cache is off, because with it the kernel ignores the size that the server reports.
//!
//! An empty file is not committed while `/proc` shows that the process still has it open for writing, as a shell
//! has after a redirection. This never defers written bytes or an `fsync`. If the process is not the opener, or is
//! not visible, as in CSI mounts, `release` commits the empty file.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use fuser::Errno;
use hay_common::model::EntryKind;
use hay_http_client::{Attributes, Node};
use rustix::fs::Dev;

use crate::FileSystem;
use crate::cache::inodes::Validity;
use crate::cache::kernel::device_of;
use crate::cache::open_file::{Changes, OpenFile};
use crate::limits::{PROC_SCAN_TIMEOUT, RACE_ATTEMPTS_MAX, WRITABLE_TTL};
use crate::publish::{Applied, Method, Plan, Published, new_attempt, settle};
use crate::server::{LeaseId, Result};
use crate::status::Status;
use crate::version::Version;
use hay_transfer_types::attributes::{MTIME_KEY, guess_content_type};

/// Metadata in which rclone and s3cmd keep the MD5 of the content. They refuse a file that differs from it.
const CHECKSUM_KEYS: [&str; 2] = ["md5chksum", "s3cmd-attrs"];

impl FileSystem {
    /// Handles the `close` of a writable descriptor by the process `pid`.
    pub(crate) async fn flush(&self, number: u64, pid: u32) -> Result<()> {
        // For `command > file`, a shell duplicates the descriptor and closes the first. A commit at that point
        // would replace the old version with an empty file. In doubt, the release commits it.
        if self.with_inode(number, |inode| inode.status.size == 0)? {
            let is_opener = pid != 0 && self.file(number)?.read().await.opener == pid;
            let Some(device) = self.device.get().copied().filter(|_| is_opener) else { return Ok(()) };
            let scan = tokio::task::spawn_blocking(move || has_writable_descriptor(pid, device, number));
            if !matches!(tokio::time::timeout(PROC_SCAN_TIMEOUT, scan).await, Ok(Ok(false))) {
                return Ok(());
            }
            self.mark_placeholder(number, &mut *self.file(number)?.write_owned().await)?;
        }
        self.sync(number).await
    }

    /// Commits a truncation whose `flush` was skipped, although others keep the file open, as they do with a log.
    pub(crate) async fn commit_truncation(&self, number: u64, descriptor: u64) -> Result<()> {
        let file = self.file(number)?.read_owned().await;
        let is_due =
            file.writers > 1 && file.changes.emptied_by == Some(descriptor) && !file.changes.has_failed;
        drop(file);
        if is_due { Box::pin(self.sync(number)).await } else { Ok(()) }
    }

    /// Makes the next commit replace a placeholder, even if nothing is written.
    pub(crate) fn mark_placeholder(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        if file.is_placeholder {
            self.draft(file)?;
            self.with_inode(number, |inode| inode.is_dirty = true)?;
        }
        Ok(())
    }

    pub(crate) async fn sync(&self, number: u64) -> Result<()> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        let result = self.commit(number, &mut file).await;
        file.changes.has_failed = result.is_err();
        result
    }

    pub(crate) async fn commit_appends(&self, number: u64) -> Result<()> {
        let has_appends = self.file(number)?.read().await.changes.appended_from.is_some();
        if has_appends { Box::pin(self.sync(number)).await } else { Ok(()) }
    }

    /// Commits for the last time. After a failure, the commit is deferred.
    pub(crate) async fn finish_writing(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        if file.is_orphan {
            return Ok(());
        }
        self.mark_placeholder(number, file)?;
        let result = if file.changes.has_failed { Err(Errno::EIO) } else { self.commit(number, file).await };
        if result.is_err() {
            Box::pin(self.defer(number, file)).await?;
        }
        if !file.is_forked || result.is_err() {
            self.drop_draft(file).await;
        }
        result
    }

    /// After a failure, the draft is recorded on local disk, and can be committed again.
    pub(crate) async fn commit(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        if file.is_orphan || !self.is_dirty(number)? {
            return Ok(());
        }
        let validity = self.validity(number);
        let result = Box::pin(self.store(number, file)).await;
        let parent = self.with_inode(number, |inode| inode.parent)?;
        let writable_until = if result.is_ok() { self.now() + WRITABLE_TTL } else { Default::default() };
        // A detached file may outlive its directory's inode.
        let _ = self.with_inode(parent, |directory| directory.writable_until = writable_until);
        let was_append = matches!(file.method(), Method::Append(_));
        match result {
            Ok(Published { node, bytes }) => {
                let committed = Version::new(self.data.written(node, bytes), None);
                Box::pin(self.show_committed(number, file, committed, validity)).await?;
            }
            Err(Errno::ESTALE) if file.stays_empty() => {
                self.with_inode(number, |inode| inode.invalidate(self.now()))?
            }
            Err(errno) => return Box::pin(self.report_failure(number, file, errno)).await,
        }
        file.is_placeholder = false;
        self.with_inode(number, |inode| (inode.is_dirty, inode.lost_lease) = (false, None))?;
        let kept = file.draft.take_if(|_| file.is_forked);
        self.drop_draft(file).await;
        if let Some(mut draft) = kept {
            draft.attempt = None;
            file.draft = Some(draft);
        }
        let has_followers = self.with_inode(number, |inode| inode.pages.has_followers())?;
        if (has_followers || (was_append && file.needs_data))
            && let Some(version) = &file.version
        {
            version.hold(&self.server, &self.real_path(number)?).await;
        }
        Ok(())
    }

    /// Moves a file from its draft to the committed version, unless its followers must keep theirs.
    async fn show_committed(
        &self,
        number: u64,
        file: &mut OpenFile,
        mut version: Arc<Version>,
        validity: Validity,
    ) -> Result<()> {
        // An append goes to whatever the server has, so only its result can differ from the draft.
        let mut differs_from = None;
        if let Method::Append(start) = file.method() {
            differs_from = Some(0);
            if self.with_inode(number, |inode| inode.pages.has_followers())? {
                let Some(grown) = self.grown_version(number, file, version).await else {
                    file.is_forked = true;
                    return self.detach(number);
                };
                version = grown;
                differs_from = (version.node().size != file.size()).then_some(start);
            }
        }
        let node = version.node().clone();
        file.version = Some(version);
        file.is_forked = false;
        self.with_inode(number, |inode| {
            inode.pages.extend(node.etag, node.size);
            if let Some(start) = differs_from {
                inode.pages.mark_stale(start..u64::MAX);
            }
            inode.status = Status::of(&node);
            inode.updated_at = self.now();
            inode.stored = Some(node);
            inode.renew(validity);
        })?;
        if file.changes.appended_from.is_some() {
            self.expire_status(number);
        }
        Ok(())
    }

    /// After an append, returns the current version if it starts with the one that the followers have been reading.
    async fn grown_version(
        &self,
        number: u64,
        file: &OpenFile,
        committed: Arc<Version>,
    ) -> Option<Arc<Version>> {
        let Some(old) = &file.version else { return Some(committed) };
        if file.is_forked {
            return None;
        }
        let compare = async {
            let new = self.current_version(None, number, file, committed.node(), file.needs_data).await?;
            let has_grown = new.node().size >= file.size() && self.has_grown(number, old, &new).await?;
            Ok(has_grown.then_some(new))
        };
        let compared: Result<Option<Arc<Version>>> = compare.await;
        // The expected size shows that no other client has appended, and almost certainly that none has written.
        compared.unwrap_or_else(|_| (committed.node().size == file.size()).then_some(committed))
    }

    pub(crate) fn plan(&self, number: u64, file: &OpenFile, lease: Option<LeaseId>) -> Result<Plan> {
        let path = self.path(number)?.absolute();
        let (status, stored, lost_lease) =
            self.with_inode(number, |inode| (inode.status, inode.stored.clone(), inode.lost_lease.clone()))?;
        let Attributes { content_type, mut metadata } =
            stored.map(|node| node.attributes).unwrap_or_else(|| Attributes {
                content_type: guess_content_type(&path).map(str::to_owned),
                ..Attributes::default()
            });
        metadata.retain(|name, _| !CHECKSUM_KEYS.contains(&name.as_str()));
        metadata.extend(status.to_metadata());
        let method = file.method();
        if matches!(method, Method::Append(_) | Method::Extend(_)) {
            // The server dates an append.
            metadata.remove(MTIME_KEY);
        }
        let base = file.version.as_ref().and_then(|version| version.node().etag);
        Ok(Plan {
            path,
            real_path: self.real_path(number)?.absolute(),
            content_type,
            metadata,
            base,
            method,
            lease: lost_lease.or(lease),
        })
    }

    /// All its requests have one idempotency key.
    async fn store(&self, number: u64, file: &mut OpenFile) -> Result<Published> {
        if let Some(errno) = file.fragment_error() {
            return Err(errno);
        }
        if let Some(node) = self.settle_attempt(number, file).await? {
            return Ok(Published { node, bytes: None });
        }
        let mut fences = self.current_fences(number).await;
        // A new or replaced file is anchored to its directory.
        let ids: Vec<String> =
            self.inodes.lock().ancestry(number).take(2).filter_map(|(_, inode)| inode.id()).collect();
        let mut anchors = ids.into_iter().peekable();
        let draft = self.draft(file)?;
        draft.attempt = Some(new_attempt(&self.server, draft));
        for _ in 0..RACE_ATTEMPTS_MAX + fences.len() {
            let path = self.path(number)?;
            let plan = self.plan(number, file, fences.first().cloned())?;
            let result = self.publish_recorded(number, file, plan, anchors.peek().cloned()).await;
            self.data.forget(&path);
            if !matches!(result, Err(Errno::ESTALE)) {
                return result;
            }
            // A file that was not renamed but removed is created again, with its directories.
            if !self.drop_released(&mut fences)
                && !self.has_moved(number, &path).await?
                && anchors.next().is_none()
            {
                break;
            }
        }
        Err(Errno::ESTALE)
    }

    /// Returns the entry if the last attempt has stored the whole draft after all.
    async fn settle_attempt(&self, number: u64, file: &mut OpenFile) -> Result<Option<Node>> {
        let Some(attempt) = self.draft(file)?.attempt.clone() else { return Ok(None) };
        let plan = self.plan(number, file, None)?;
        let applied = settle(&self.server, &plan, &attempt).await?;
        self.draft(file)?.attempt = None;
        let Some(Applied { id, etag, size }) = applied else { return Ok(None) };
        let name = self.with_inode(number, |inode| inode.name.clone())?;
        let node = Node {
            id,
            name,
            kind: EntryKind::File,
            size,
            etag,
            modified: self.wall_time(),
            attributes: plan.attributes(),
            // The attempt may have kept parts of its base.
            is_revocable: file.base_version().is_some_and(|version| version.node().is_revocable),
        };
        if !attempt.is_outdated {
            return Ok(Some(node));
        }
        if let Some(start) = &mut file.changes.appended_from {
            *start = attempt.size;
        } else if size == attempt.size {
            file.version = Some(Version::new(self.data.written(node.clone(), None), None));
            self.with_inode(number, |inode| inode.stored = Some(node))?;
        }
        Ok(None)
    }

    pub(crate) async fn drop_draft(&self, file: &mut OpenFile) {
        file.changes = Changes::default();
        if let Some(journal) = file.journal.take() {
            journal.remove();
        }
        if let Some(upload) = file.draft.take().and_then(|draft| draft.upload) {
            self.server.abort_upload(&upload.id).await;
        }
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
