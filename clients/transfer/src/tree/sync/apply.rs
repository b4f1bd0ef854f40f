//! Carries out one step of a sync.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::error::ErrorCode;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Attributes, Client, Compression, Fetched};
use hay_transfer_types::attributes::FileAttributes;
use hay_transfer_types::{Error, ErrorKind, Progress};

use super::scan::is_as_listed;
use super::verified::Verified;
use crate::file::download::downloader::{Downloader, download_one};
use crate::file::upload::unchanged::{Existing, has_content};
use crate::file::upload::uploader::{UploadOptions, upload_if_changed};
use crate::local::disk::disk_task;
use crate::local::root::{LocalRoot, local_segments, sync_directories};
use crate::plan::renamed::RenamedFiles;
use crate::plan::sync::{Action, Direction, FileState, Node, Options, Outcome, SkippedKind, Tree, file};
use crate::store::batch::{Batcher, SmallFile};
use crate::store::download::DownloadError;

/// Where a sync makes its changes.
pub enum Writer {
    DryRun,
    Stored,
    Local(LocalRoot),
}

/// Everything that the steps of one sync share.
pub struct Applier<'a> {
    pub client: &'a Client,
    pub clock: &'a SharedClock,
    pub options: &'a Options,
    pub local: &'a Path,
    pub stored: &'a RemotePath,
    pub source: &'a Tree,
    pub target: &'a Tree,
    pub renamed: RenamedFiles<'a>,
    pub writer: Writer,
    pub downloader: Downloader,
    pub uploads: Arc<Batcher<SmallFile>>,
    pub compression: Compression,
    pub verified: Verified,
    pub progress: &'a Progress,
}

impl Applier<'_> {
    pub async fn apply(&self, relative: &str, action: Action) -> Result<Outcome, Error> {
        let path = self.stored_path(relative)?;
        let source = file(self.source, relative).unwrap_or_default();
        match action {
            Action::MakeDirectory => self.make_directory(relative, &path).await,
            Action::Delete => self.delete(relative, &path).await,
            Action::Verify if self.has_equal_content(relative, &path).await? => {
                self.progress.skip(source.size);
                Ok(Outcome::Unchanged)
            }
            Action::VerifyAndSetAttributes if self.has_equal_content(relative, &path).await? => {
                self.set_attributes(relative, &path, source).await
            }
            Action::Copy | Action::Verify | Action::VerifyAndSetAttributes => {
                self.copy(relative, &path, source).await
            }
        }
    }

    /// The size of a step's file, if the step may transfer it in a batch.
    pub fn batched_size(&self, relative: &str, action: Action) -> Option<u64> {
        let is_transfer = matches!(action, Action::Copy | Action::Verify | Action::VerifyAndSetAttributes);
        file(self.source, relative).filter(|_| is_transfer).map(|file| file.size)
    }

    /// Syncs the directory entries of downloaded files, so that they survive a power loss.
    pub async fn make_durable(&self) -> Result<(), Error> {
        let Writer::Local(root) = &self.writer else { return Ok(()) };
        sync_directories(root, self.local).await
    }

    fn stored_path(&self, relative: &str) -> Result<RemotePath, Error> {
        local_segments(relative).map_err(DownloadError::Local)?;
        let path = self.stored.join(relative)?;
        if path.tenant() != self.stored.tenant() {
            return Err(Error::local(
                "in the root directory, this name would refer to another tenant; rename it or exclude it",
            ));
        }
        Ok(path)
    }

    /// A comparison that fails counts as a difference, so that an unreadable target is replaced.
    async fn has_equal_content(&self, relative: &str, path: &RemotePath) -> Result<bool, Error> {
        let (local, stored) = match self.options.direction {
            Direction::Upload => (self.source, self.target),
            Direction::Download | Direction::Mirror => (self.target, self.source),
        };
        let (Some(local), Some(stored)) = (file(local, relative), file(stored, relative).and_then(content))
        else {
            return Ok(false);
        };
        let is_equal = (!self.options.checksum && self.verified.contains(relative, &local, stored.etag))
            || match has_content(self.client, path, &self.local.join(relative), false, stored).await {
                Err(error) if !error.is_fatal() => false,
                result => result?,
            };
        if is_equal {
            self.verified.insert(relative, &local, stored.etag);
        }
        Ok(is_equal)
    }

    /// Gives the local entry `listed` the spelling that `relative` has in the source.
    pub async fn respell(&self, relative: &str, listed: &str) -> Result<Outcome, Error> {
        if let Writer::Local(root) = &self.writer {
            let (listed, random) = (listed.to_owned(), Arc::clone(self.client.random()));
            on_disk(root, relative, move |root, relative| root.respell(relative, &listed, random.as_ref()))
                .await?;
        }
        Ok(Outcome::Moved)
    }

    /// Whether the stored file `old` has the content of the local file `new`.
    pub async fn was_renamed(&self, old: &str, new: &str) -> bool {
        let (Ok(path), Some(stored)) = (self.stored_path(old), file(self.target, old).and_then(content))
        else {
            return false;
        };
        has_content(self.client, &path, &self.local.join(new), false, stored).await.unwrap_or(false)
    }

    /// Moves the stored file `old` to `new`. Copying and deleting is preferred, because grants and an ACL
    /// would follow a rename. But a copy needs quota for the file.
    pub async fn move_stored(&self, old: &str, new: &str) -> Result<Outcome, Error> {
        let (from, to, client) = (self.stored_path(old)?, self.stored_path(new)?, self.client);
        let (source, stored) = (file(self.source, new).unwrap_or_default(), file(self.target, old));
        match client.copy(&from, &to, source.size).await {
            Ok(_) => drop(self.delete(old, &from).await?),
            Err(full)
                if full.code() == Some(ErrorCode::QuotaExceeded)
                    && self.may_rename(&from, &to, stored).await =>
            {
                // In a bucket with versioning, a rename needs as much quota as a copy.
                client.rename(&from, &to, false).await.map_err(|_| full)?;
            }
            Err(error) => return Err(error.into()),
        }
        if self.options.preserve && stored.is_some_and(|stored| stored.attributes != source.attributes) {
            self.set_stored_attributes(&to, stored, source.attributes).await?;
        }
        self.progress.skip(source.size);
        Ok(Outcome::Moved)
    }

    /// Whether `from` still has the `listed` content and `to` has its encryption policy. A rename checks
    /// neither, and does not encrypt.
    async fn may_rename(&self, from: &RemotePath, to: &RemotePath, listed: Option<FileState>) -> bool {
        let client = self.client;
        let policy =
            async |path: &RemotePath| client.encryption(path).await.ok().map(|policy| policy.encryption);
        let (old, new) = (policy(from).await, policy(to).await);
        let etag = client.stat(from).await.ok().and_then(|stat| stat.etag?.trim_matches('"').parse().ok());
        old.is_some() && old == new && etag.is_some() && etag == listed.and_then(|file| file.etag)
    }

    /// Replaces the mode and time of a stored file, if it still has the `listed` content. No data is sent,
    /// and the content type and other metadata are kept.
    async fn set_stored_attributes(
        &self,
        path: &RemotePath,
        listed: Option<FileState>,
        wanted: FileAttributes,
    ) -> Result<(), Error> {
        let Some(Fetched { etag, size }) = listed.and_then(content) else { return Ok(()) };
        let stat = self.client.stat(path).await?;
        let mut attributes = Attributes { content_type: stat.content_type, metadata: stat.metadata };
        attributes.metadata.extend(wanted.to_metadata());
        self.client.set_attributes(path, (etag, size), &attributes).await?;
        Ok(())
    }

    async fn copy(&self, relative: &str, path: &RemotePath, source: FileState) -> Result<Outcome, Error> {
        let Self { client, clock, .. } = self;
        let progress = self.progress.child();
        let preserve = self.options.preserve;
        // A rename in the target would take grants along, and a plain copy of an import would end with its share.
        let base = self.renamed.base_for(relative, &source);
        let bytes = match &self.writer {
            Writer::DryRun => source.size,
            Writer::Stored => {
                let options = UploadOptions {
                    preserve,
                    base: base.and_then(|base| self.stored_path(base).ok()),
                    batcher: Some(Arc::clone(&self.uploads)),
                    compression: Some(self.compression.clone()),
                    ..UploadOptions::default()
                };
                let existing = file(self.target, relative).map_or(Existing::Nothing, |_| Existing::Changed);
                let local = self.local.join(relative);
                upload_if_changed(client, clock, &local, path, existing, &options, &progress)
                    .await?
                    .unwrap_or_default()
            }
            Writer::Local(root) => {
                let mut root = root.clone();
                if !self.target.contains_key(relative) {
                    check_absent(&root, relative).await?;
                    root = root.creating();
                }
                let mut attributes = if preserve { source.attributes } else { FileAttributes::default() };
                // A private file must not become readable by being replaced.
                attributes.mode = attributes.mode.or_else(|| file(self.target, relative)?.attributes.mode);
                let base = base.map(|base| self.local.join(base));
                let downloader = Downloader { base, ..self.downloader.clone() };
                download_one(&downloader, path, &root, relative, content(source), attributes, &progress)
                    .await?
                    .size
            }
        };
        Ok(Outcome::Copied { bytes })
    }

    async fn set_attributes(
        &self,
        relative: &str,
        path: &RemotePath,
        source: FileState,
    ) -> Result<Outcome, Error> {
        let listed = file(self.target, relative);
        let root = match &self.writer {
            Writer::DryRun => return Ok(Outcome::AttributesSet),
            Writer::Stored => {
                let _permit = self.uploads.single_request().await?;
                self.set_stored_attributes(path, listed, source.attributes).await?;
                self.progress.skip(source.size);
                return Ok(Outcome::AttributesSet);
            }
            Writer::Local(root) => root,
        };
        let listed = listed.unwrap_or_default();
        let outcome = on_disk(root, relative, move |root, relative| {
            let file = root.open_entry(relative)?;
            let before = file.metadata()?;
            // The stored time would hide a change made since the listing, and other links must keep theirs.
            if !is_as_listed(listed, &before) || before.nlink() > 1 {
                return Ok(None);
            }
            source.attributes.apply(&file)?;
            // A file system may ignore modes, or lack the range for a time.
            let has_changed = !is_as_listed(listed, &file.metadata()?);
            Ok(Some(if has_changed { Outcome::AttributesSet } else { Outcome::Unchanged }))
        });
        match outcome.await? {
            Some(outcome) => {
                self.progress.skip(source.size);
                Ok(outcome)
            }
            // Without a hash, the file is downloaded even if its content is equal.
            None => self.copy(relative, path, FileState { etag: None, ..source }).await,
        }
    }

    async fn make_directory(&self, relative: &str, path: &RemotePath) -> Result<Outcome, Error> {
        match &self.writer {
            Writer::DryRun => {}
            Writer::Stored => self.client.make_directory(path).await?,
            Writer::Local(root) => root.make_directory(relative).map_err(DownloadError::Local)?,
        }
        Ok(Outcome::DirectoryMade)
    }

    /// Deletes a file unless it has changed since the listing, or a directory if it is empty.
    async fn delete(&self, relative: &str, path: &RemotePath) -> Result<Outcome, Error> {
        let listed = file(self.target, relative);
        let is_gone = match &self.writer {
            Writer::DryRun => true,
            Writer::Stored => {
                match self.client.remove_if_match(path, listed.and_then(|file| file.etag)).await {
                    Err(error) if error.code() == Some(ErrorCode::PreconditionFailed) => false,
                    Err(error) if error.code() != Some(ErrorCode::NotFound) => return Err(error.into()),
                    _ => true,
                }
            }
            Writer::Local(root)
                if self.target.get(relative) == Some(&Node::Skipped(SkippedKind::PartialDownload)) =>
            {
                let removed = on_disk(root, relative, |root, relative| match root.remove_partial(relative) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                    removed => removed.map(Some),
                });
                let Some(is_gone) = removed.await? else { return Ok(Outcome::AlreadyGone) };
                is_gone
            }
            Writer::Local(root) => {
                let local = self.local.join(relative);
                on_disk(root, relative, move |root, relative| {
                    let removed = local.symlink_metadata().and_then(|current| match listed {
                        Some(listed) if !is_as_listed(listed, &current) => Ok(false),
                        _ => root.remove(relative).map(|()| true),
                    });
                    removed.or_else(|e| if e.kind() == io::ErrorKind::NotFound { Ok(true) } else { Err(e) })
                })
                .await?
            }
        };
        if !is_gone {
            return Err(changed_meanwhile(
                "changed during the sync and was not deleted; run the command again",
            ));
        }
        Ok(Outcome::Deleted)
    }
}

fn content(stored: FileState) -> Option<Fetched> {
    stored.etag.map(|etag| Fetched { etag, size: stored.size })
}

/// Fails if a file exists although the listing did not have it. It may be listed under a name that only the
/// disk knows to be equal, and `--delete` would then remove the only copy.
async fn check_absent(root: &LocalRoot, relative: &str) -> Result<(), Error> {
    if !on_disk(root, relative, |root, relative| root.exists(relative).map_err(io::Error::other)).await? {
        return Ok(());
    }
    Err(changed_meanwhile(
        "was created during the sync, or this disk treats its name as that of another file; run the command \
         again, or rename it",
    ))
}

fn changed_meanwhile(message: &str) -> Error {
    Error::new(ErrorKind::Server(ErrorCode::PreconditionFailed), message)
}

/// Runs `work` on a blocking thread.
async fn on_disk<T: Send + 'static>(
    root: &LocalRoot,
    relative: &str,
    work: impl FnOnce(&LocalRoot, &str) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let (root, relative) = (root.clone(), relative.to_owned());
    disk_task(move || work(&root, &relative)).await.flatten().map_err(|error| Error::local(error.to_string()))
}
