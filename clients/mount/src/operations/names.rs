//! Creates, removes and renames entries.

use bytes::Bytes;
use fuser::Errno;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Attributes, Node, Precondition};

use crate::FileSystem;
use crate::attributes::{FileKind, PERMISSION_BITS, guess_content_type};
use crate::cache::inodes::{Inode, Validity};
use crate::cache::open_file::{OpenFile, Orphan};
use crate::file_system::Entry;
use crate::limits::{ORPHAN_BYTES_MAX, WRITABLE_TTL};
use crate::operations::files::OpenMode;
use crate::server::Result;
use crate::status::{DIRECTORY_MODE, Status};

const HIDDEN_PREFIX: &str = ".hay-removed-";

impl FileSystem {
    /// Records that this mount added or removed `path` in the directory `parent`.
    fn touch_directory(&self, parent: u64, path: &RemotePath) -> Result<()> {
        self.data.forget(path);
        self.with_inode(parent, |directory| {
            directory.changed = self.wall_time();
            directory.status.modified = directory.changed;
            directory.children_changed_at = self.now();
        })
    }

    /// Adds the inode of an entry that this mount has created.
    fn add(&self, mut inode: Inode, path: &RemotePath, validity: Validity) -> Result<Entry> {
        self.touch_directory(inode.parent, path)?;
        inode.renew(validity);
        inode.updated_at = self.now();
        let mut inodes = self.inodes.lock();
        if inode.stored.is_some() {
            inode.writable_until = self.now() + WRITABLE_TTL;
            inodes.get_mut(inode.parent)?.writable_until = inode.writable_until;
        }
        let number = inodes.insert(inode)?;
        self.reference(&mut inodes, number)
    }

    pub(crate) async fn make_directory(&self, parent: u64, name: &str, mode: u32) -> Result<Entry> {
        self.check_not_read_only()?;
        let _paths = self.paths.read().await;
        let (path, validity) = (self.child_path(parent, name)?.as_directory(), self.validity());
        let mut node =
            self.server.change(|| self.client().create_directory(&path)).await.map_err(name_taken)?;
        if mode != DIRECTORY_MODE {
            node = self.store_status(&path, Status { mode, ..Status::of(&node) }, Precondition::None).await?;
        }
        self.add(Inode::new(parent, name, Status::of(&node), Some(node)), &path, validity)
    }

    async fn store_new(&self, path: &RemotePath, status: Status, bytes: Bytes) -> Result<Node> {
        let content_type = guess_content_type(path.as_str()).filter(|_| status.kind == FileKind::Regular);
        let attributes =
            Attributes { content_type: content_type.map(str::to_owned), metadata: status.to_metadata() };
        let put = || self.client().put_if(path, bytes.clone(), &attributes, Precondition::Absent);
        self.server.change(put).await.map_err(name_taken)
    }

    pub(crate) async fn make_symlink(&self, parent: u64, name: &str, target: Bytes) -> Result<Entry> {
        self.check_not_read_only()?;
        self.check_symlink(parent, parent, &target).await?;
        let _paths = self.paths.read().await;
        let (path, validity) = (self.child_path(parent, name)?, self.validity());
        let size = target.len() as u64;
        let status =
            Status { kind: FileKind::Symlink, size, mode: PERMISSION_BITS, modified: self.wall_time() };
        let node = self.store_new(&path, status, target.clone()).await?;
        let mut inode = Inode::new(parent, name, status, Some(node));
        inode.symlink_target = Some(target);
        self.add(inode, &path, validity)
    }

    /// Creates and opens a file.
    pub(crate) async fn create(&self, parent: u64, name: &str, mode: u32, open: OpenMode) -> Result<Entry> {
        self.check_not_read_only()?;
        let _paths = self.paths.read().await;
        let (path, validity) = (self.child_path(parent, name)?, self.validity());
        let status = Status { kind: FileKind::Regular, size: 0, mode, modified: self.wall_time() };
        let mut file =
            OpenFile { writers: open.writes.into(), overwrites: open.truncates, ..OpenFile::default() };
        let mut node = None;
        if open.truncates && !open.is_exclusive {
            // The caller would overwrite another client's file anyway, so the first commit can create it.
            self.check_writable(parent, &path).await?;
            self.draft(&mut file)?;
        } else {
            let created = match self.store_new(&path, status, Bytes::new()).await {
                // Another client was faster. The kernel starts again, and opens that file.
                Err(Errno::EEXIST) if !open.is_exclusive => return Err(Errno::ESTALE),
                created => created?,
            };
            file.version = Some(self.data.written(created.clone(), Some(Bytes::new())));
            node = Some(created);
        }
        let mut inode = Inode::new(parent, name, status, node);
        inode.handles = 1;
        inode.file = tokio::sync::RwLock::new(file).into();
        self.add(inode, &path, validity)
    }

    /// Removes a file, a symlink or an empty directory.
    pub(crate) async fn remove(&self, parent: u64, name: &str) -> Result<()> {
        self.check_not_read_only()?;
        let _paths = self.paths.read().await;
        let number = self.child(parent, name).ok_or(Errno::ESTALE)?;
        let mut file = self.file(number)?.write_owned().await;
        let path = self.path(number)?;
        let mut hidden = self.prepare_removal(number, &mut file).await?;
        let mut removed = Ok(());
        if let Some(name) = &hidden {
            let to = self.child_path(parent, name)?;
            removed = self.server.change(|| self.client().rename(&path, &to, false)).await.map(drop);
        }
        // A bucket with versioning refuses renames. That must not prevent the removal.
        if removed == Err(Errno::ESTALE) {
            hidden = None;
        }
        if hidden.is_none() && self.with_inode(number, |inode| inode.stored.is_some())? {
            removed = self.server.change(|| self.client().remove_if_match(&path, None)).await;
        }
        removed.map_err(|errno| self.detach_if_gone(number, errno))?;
        self.finish_removal(number, &mut file, hidden)?;
        self.touch_directory(parent, &path)
    }

    /// Keeps an open file readable after its removal. Returns a hidden name if it must stay on the server.
    async fn prepare_removal(&self, number: u64, file: &mut OpenFile) -> Result<Option<String>> {
        if !self.inodes.lock().unstored_children(number)?.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        if file.orphan == Some(Orphan::Hidden) {
            return Err(Errno::EBUSY);
        }
        if self.with_inode(number, |inode| inode.handles == 0)? {
            return Ok(None);
        }
        // A full disk or quota must not prevent a removal, so after a failure here the readers get the error.
        let Ok(draft) = self.draft(file) else { return Ok(None) };
        let stored = draft.extents.stored();
        let stored_bytes: u64 = stored.iter().map(|range| range.end - range.start).sum();
        if stored_bytes <= ORPHAN_BYTES_MAX && !draft.extents.has_discarded() {
            let _ = self.copy_to_spill(number, file, stored).await;
            return Ok(None);
        }
        let is_stored = self.store_if_new(number, file).await.is_ok();
        Ok(is_stored.then(|| format!("{HIDDEN_PREFIX}{}", self.client().idempotency_key())))
    }

    fn finish_removal(&self, number: u64, file: &mut OpenFile, hidden: Option<String>) -> Result<()> {
        let mut inodes = self.inodes.lock();
        inodes.detach(number);
        let inode = inodes.get_mut(number)?;
        (inode.is_removed, inode.changed) = (true, self.wall_time());
        let parent = inode.parent;
        file.orphan = Some(if hidden.is_some() { Orphan::Hidden } else { Orphan::Local });
        hidden.map_or(Ok(()), |name| inodes.rename(number, parent, &name))
    }

    async fn store_if_new(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        if self.with_inode(number, |inode| inode.stored.is_none())? {
            self.commit(number, file).await?;
        }
        Ok(())
    }

    pub(crate) async fn rename(
        &self,
        parent: u64,
        name: &str,
        new_parent: u64,
        new_name: &str,
        replace: bool,
    ) -> Result<()> {
        self.check_not_read_only()?;
        let number = self.child(parent, name).ok_or(Errno::ESTALE)?;
        let is_directory = self.with_inode(number, |inode| inode.status.is_directory())?;
        let _exclusive = if is_directory { Some(self.paths.write().await) } else { None };
        let _shared = if is_directory { None } else { Some(self.paths.read().await) };
        let mut file = self.file(number)?.write_owned().await;
        if file.orphan.is_some() {
            return Err(Errno::EBUSY);
        }
        let (from, to) = (self.path(number)?, self.child_path(new_parent, new_name)?);
        let to = if is_directory { to.as_directory() } else { to };
        // A program that renames before it closes expects the new name to have the data.
        self.commit(number, &mut file).await?;

        let (mut replaced, mut hidden) = (None, None);
        if let Some(target) = self.child(new_parent, new_name).filter(|target| replace && *target != number) {
            let mut target_file = self.file(target)?.write_owned().await;
            if let Some(name) = self.prepare_removal(target, &mut target_file).await? {
                // Unlike a rename, a copy never leaves the target's name absent.
                let path = self.child_path(new_parent, &name)?;
                let copied = self.server.change(|| self.client().copy(&to, &path, 0)).await;
                hidden = copied.ok().map(|_| (name, path));
            }
            replaced = Some((target, target_file));
        }
        if let Err(errno) = self.server.change(|| self.client().rename(&from, &to, replace)).await {
            if let Some((_, path)) = &hidden {
                self.remove_hidden(path).await;
            }
            return Err(match errno {
                // The kernel has refused all other invalid renames. `mv` copies after `EXDEV`.
                Errno::EINVAL | Errno::EPERM | Errno::ESTALE => Errno::EXDEV,
                Errno::ENOENT => self.detach_if_gone(number, errno),
                _ => errno,
            });
        }
        if let Some((target, mut target_file)) = replaced {
            self.finish_removal(target, &mut target_file, hidden.map(|(name, _)| name))?;
        }
        self.inodes.lock().rename(number, new_parent, new_name)?;
        self.with_inode(number, |inode| (inode.changed, inode.updated_at) = (self.wall_time(), self.now()))?;
        self.touch_directory(parent, &from)?;
        self.touch_directory(new_parent, &to)
    }

    pub(crate) async fn remove_hidden(&self, path: &RemotePath) {
        if self.server.change(|| self.client().remove_if_match(path, None)).await.is_err() {
            tracing::warn!(path = %path.display(), "cannot remove a hidden file; remove it with `hay rm`");
        }
    }
}

/// Converts the conflicts of an exclusive creation.
fn name_taken(errno: Errno) -> Errno {
    match errno {
        Errno::ESTALE | Errno::EISDIR | Errno::ENOTDIR => Errno::EEXIST,
        _ => errno,
    }
}
