//! Looks entries up, and decides which version an inode shows.
//!
//! The kernel always looks up a name that it creates, which makes `O_EXCL` and `mkdir` exact. Listings and absent
//! names are not cached, because they could hide a file that another client has just closed. With `--open-ttl`,
//! listings are cached like other metadata, and absent names for up to a second.
//!
//! If another client replaces an open file, its inode is detached, and the next `open` gets a new one through
//! `ESTALE`. The inode stays if the chunk hashes show that the new version starts with the old one. If the mount's
//! own append lands in a replacement, the readers keep their version and see the append after it.

use std::sync::Arc;

use fuser::Errno;
use hay_common::model::EntryKind;
use hay_http_client::Node;
use hay_http_client::remote::RemotePath;

use crate::FileSystem;
use crate::cache::inodes::{Inode, Observed, ROOT, Validity};
use crate::cache::open_file::OpenFile;
use crate::consistency::Caller;
use crate::data::StoredFile;
use crate::file_system::Entry;
use crate::limits::{FETCHED_BYTES_MAX, RACE_ATTEMPTS_MAX};
use crate::operations::anchors::Anchor;
use crate::server::{Result, is_gone};
use crate::status::Status;
use crate::version::{Handle, Version};

impl FileSystem {
    /// Always asks the server, because the lookup may be part of an `open` or of an exclusive creation. Only the
    /// kernel caches names.
    pub(crate) async fn lookup(&self, parent: u64, name: &str) -> Result<Entry> {
        if let Some(known) = self.child(parent, name) {
            ignore_stale(self.revalidate(known).await)?;

            let mut inodes = self.inodes.lock();
            if let Some(known) = inodes.child(parent, name) {
                return self.reference(&mut inodes, known);
            }
        }
        let _paths = self.paths.read().await;
        let path = self.child_path(parent, name)?;
        self.finish_deferred(&path).await?;
        self.watch(parent).await;
        let validity = self.validity(parent);
        let resolve = |anchor: Anchor| async move {
            self.resolve(parent, &anchor.child(name)?, anchor.id.as_deref()).await
        };
        let (node, target) = self.in_directory(None, parent, resolve).await??;
        let mut inodes = self.inodes.lock();
        let number = inodes.observe_child(parent, name, &node, validity)?;
        inodes.set_target(number, target);
        self.reference(&mut inodes, number)
    }

    /// Returns the entry at `path` in `parent`, with its real path if it is a link or a shared namespace.
    pub(crate) async fn resolve(
        &self,
        parent: u64,
        path: &RemotePath,
        anchor: Option<&str>,
    ) -> Result<(Node, Option<RemotePath>)> {
        let (node, target) = self.server.call(|| self.client().resolve_node_in(path, anchor)).await?;
        let mut names = path.as_str().split_terminator('/').skip(usize::from(path.tenant().is_some()));
        let is_namespace = names.next() == Some("shared") && names.count() == 1;
        let target = match target {
            Some(_) if self.real_path(parent) != self.path(parent) => None,
            None if is_namespace && node.kind != EntryKind::File => Some(path.clone()),
            target => target,
        };
        let target =
            target.map(|target| if node.kind == EntryKind::File { target } else { target.as_directory() });
        Ok((node, target))
    }

    /// In a retry, a replaced file keeps its last status, because the kernel would not look it up once more.
    pub(crate) async fn status(&self, caller: Option<Caller>, number: u64) -> Result<Entry> {
        let is_retry = self.trusts(caller, number);
        ignore_stale(self.refresh(number).await)?;
        self.with_inode(number, |inode| {
            let is_in_use = inode.is_removed || inode.handles > 0 || inode.moved.is_some();
            let is_usable = !inode.is_detached || is_in_use || (is_retry && !inode.status.is_directory());
            if is_usable { Ok(self.entry(number, inode)) } else { Err(Errno::ESTALE) }
        })?
    }

    /// Asks the server about an inode whose metadata has expired.
    pub(crate) async fn refresh(&self, number: u64) -> Result<()> {
        self.refresh_unless(number, |inode| inode.expires > self.now()).await
    }

    /// Asks the server about an inode even if its metadata is cached.
    pub(crate) async fn revalidate(&self, number: u64) -> Result<()> {
        self.refresh_unless(number, |inode| self.options.is_snapshot() && inode.expires > self.now()).await
    }

    async fn refresh_unless(&self, number: u64, is_cached: impl Fn(&Inode) -> bool) -> Result<()> {
        let is_current = |inode: &mut Inode| {
            inode.is_dirty || (inode.is_detached && inode.moved.is_none()) || is_cached(inode)
        };
        if self.with_inode(number, is_current)? {
            return Ok(());
        }
        let _paths = self.paths.read().await;
        let file = self.file(number)?.read_owned().await;
        if self.with_inode(number, is_current)? {
            return Ok(());
        }
        let validity = self.validity(number);
        let node = Box::pin(self.locate(number)).await.map_err(|errno| self.detach_if_gone(number, errno))?;
        let observed = self.inodes.lock().observe(number, &node, validity)?;
        if observed != Observed::Same {
            self.data.forget(&self.path(number)?);
        }
        drop(file);
        match observed {
            Observed::Diverged if node.kind == EntryKind::File => {
                Box::pin(self.follow_growth(number, node, validity)).await
            }
            // Another directory has taken the name, as happens to those that S3 creates.
            Observed::Diverged => self.with_inode(number, |inode| {
                inode.update(&node, validity);
            }),
            _ => Ok(()),
        }
    }

    /// Returns the entry at an inode's path, after following any rename of an open file or a directory.
    pub(crate) async fn locate(&self, number: u64) -> Result<Node> {
        let (id, parent, follows) = self.with_inode(number, |inode| {
            (inode.id(), inode.parent, inode.handles > 0 || inode.status.is_directory())
        })?;
        for _ in 0..RACE_ATTEMPTS_MAX {
            let path = self.path(number)?;
            let found = self.resolve(parent, &path, None).await;
            let has_left = found.as_ref().map_or_else(
                |errno| is_gone(*errno),
                |(node, _)| id.as_ref().is_some_and(|id| *id != node.id),
            );
            let has_moved = has_left
                && if follows {
                    self.has_moved(number, &path).await?
                } else {
                    self.has_directory_moved(number, &path).await?
                };
            if has_moved {
                continue;
            }
            let (node, target) = found?;
            if number != ROOT {
                self.inodes.lock().set_target(number, target);
            }
            return Ok(node);
        }
        Err(Errno::ESTALE)
    }

    /// Moves an open file to `node`, which a request with the validity `seen` has returned, if that extends it.
    async fn follow_growth(&self, number: u64, node: Node, seen: Validity) -> Result<()> {
        let mut file = self.file(number)?.write_owned().await;
        // Other readers may have followed the file, or closed it, while this waited for the lock.
        if self.inodes.lock().observe(number, &node, seen)? != Observed::Diverged {
            return Ok(());
        }
        let validity = self.validity(number);
        let version = self.current_version(None, number, &file, &node, file.needs_data).await?;
        self.adopt(number, &mut file, version, validity).await
    }

    /// Like [`Self::fetch_version`], but not misled by a directory that has taken the name of the file's own.
    pub(crate) async fn current_version(
        &self,
        caller: Option<Caller>,
        number: u64,
        file: &OpenFile,
        known: &Node,
        needs_data: bool,
    ) -> Result<Arc<Version>> {
        for _ in 0..RACE_ATTEMPTS_MAX {
            let path = self.path(number)?;
            self.check_names(caller, number)?;
            let found = self.fetch_version(number, &path, file, known, needs_data).await;
            let has_left =
                found.as_ref().map_or_else(|errno| is_gone(*errno), |version| version.node().id != known.id);
            if !has_left || !Box::pin(self.has_directory_moved(number, &path)).await? {
                return found.map_err(|errno| self.detach_if_gone(number, errno));
            }
        }
        Err(Errno::ESTALE)
    }

    /// Returns the version at an inode's path. With `needs_data`, it stays readable if it is replaced.
    pub(crate) async fn fetch_version(
        &self,
        number: u64,
        path: &RemotePath,
        file: &OpenFile,
        known: &Node,
        needs_data: bool,
    ) -> Result<Arc<Version>> {
        if !needs_data {
            let node = self.server.call(|| self.client().node(path)).await?;
            return Ok(Version::new(self.data.written(node, None), None));
        }
        let stored = self.server.call(|| self.data.open(path, Some(known))).await?;
        // The cache has a small file in the version that was expected.
        if stored.node().size <= FETCHED_BYTES_MAX && stored.node().etag == known.etag {
            return Ok(Version::new(stored, None));
        }
        Box::pin(self.retain(number, path, file, stored)).await
    }

    /// Fetches a small file, or opens a handle on a large one. If it is replaced meanwhile, returns the new version.
    async fn retain(
        &self,
        number: u64,
        path: &RemotePath,
        file: &OpenFile,
        mut stored: Arc<StoredFile>,
    ) -> Result<Arc<Version>> {
        for _ in 0..RACE_ATTEMPTS_MAX {
            let known = stored.node().clone();
            if known.size <= FETCHED_BYTES_MAX {
                let version = Version::new(stored, None);
                if version.read(&self.server, path, 0..known.size).await != Err(Errno::ESTALE) {
                    return Ok(version);
                }
                self.data.forget(path);
                stored = self.server.call(|| self.data.open(path, Some(&known))).await?;
                continue;
            }
            let is_held =
                file.version.as_ref().is_some_and(|old| old.has_data_of(&known) && old.address().is_some());
            // `--open-ttl` promises opens without a request, so the handle follows later.
            let is_changing = file.version.as_ref().is_some_and(|old| !old.has_data_of(&known));
            let can_wait = !self.options.open_ttl.is_zero() && !is_changing;
            if is_held || can_wait || self.options.is_snapshot() {
                return Ok(Version::new(stored, None));
            }
            let handle = Handle::open(&self.server, &self.real_path(number)?, None).await.ok();
            if let Some(handle) = handle.as_ref().filter(|handle| handle.etag != known.etag) {
                stored = self.server.call(|| self.data.open(&handle.address, None)).await?;
            }
            return Ok(Version::new(stored, handle));
        }
        Err(Errno::ESTALE)
    }

    /// Moves a clean inode to `version`, or detaches it if its readers must keep theirs: the kernel has one page
    /// cache for each inode.
    pub(crate) async fn adopt(
        &self,
        number: u64,
        file: &mut OpenFile,
        version: Arc<Version>,
        validity: Validity,
    ) -> Result<()> {
        let node = version.node();
        let (has_id, has_kind) = self.with_inode(number, |inode| {
            let stored = inode.stored.as_ref();
            (
                stored.is_some_and(|stored| stored.id == node.id),
                stored == Some(node) || Status::of(node).kind == inode.status.kind,
            )
        })?;
        let can_follow = match &file.version {
            None => true,
            Some(_) if !has_id || file.is_forked => false,
            Some(old) => {
                old.has_data_of(node)
                    || !file.needs_data
                    || Box::pin(self.has_grown(number, old, &version)).await?
            }
        };
        if !can_follow || !has_kind {
            self.detach(number)?;
            return Ok(());
        }
        if file.version.is_some() && file.needs_data {
            self.with_inode(number, |inode| inode.pages.extend(node.etag, node.size))?;
        }
        self.show(number, file, version, validity)
    }

    /// Like [`Self::adopt`], whatever the readers have seen.
    pub(crate) fn show(
        &self,
        number: u64,
        file: &mut OpenFile,
        version: Arc<Version>,
        validity: Validity,
    ) -> Result<()> {
        if self.with_inode(number, |inode| inode.update(version.node(), validity))? {
            self.expire_status(number);
        }
        // A clean file can have a draft without changes, which has the old size.
        file.draft = None;
        file.is_forked = false;
        file.is_placeholder &= version.node().size == 0;
        let same =
            file.version.clone().filter(|old| old.has_data_of(version.node()) && version.address().is_none());
        self.with_inode(number, |inode| {
            inode.status.size = version.node().size;
            inode.pages.replace(version.node().etag, version.node().size);
        })?;
        file.version = Some(same.unwrap_or(version));
        Ok(())
    }

    pub(crate) async fn has_grown(&self, number: u64, old: &Version, new: &Version) -> Result<bool> {
        if new.node().size <= old.node().size {
            return Ok(false);
        }
        let path = self.path(number)?;
        let old_path = old.address().unwrap_or_else(|| path.clone());
        let new_path = new.address().unwrap_or(path);
        match self.server.call(|| old.file.is_prefix_of(&old_path, &new.file, &new_path)).await {
            Err(Errno::ESTALE) => Ok(false),
            result => result,
        }
    }
}

fn ignore_stale(result: Result<()>) -> Result<()> {
    if result == Err(Errno::ESTALE) { Ok(()) } else { result }
}
