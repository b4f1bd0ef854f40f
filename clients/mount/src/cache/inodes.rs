//! The entries that the kernel knows, with their cached metadata. This module does no I/O.
//!
//! An inode lives until the kernel forgets it, so the kernel's cache bounds the table. It is *detached* once
//! its name leads elsewhere, and then serves only those who still have it open.
//!
//! An inode's number is a hash of the entry's id, or of a counter for a file that is not stored yet.
//!
//! Metadata is cached for a minute while the mount follows the change feed of its tree, and otherwise for a second.
//! Entries behind links and in moved directories always get a second. Losing a feed expires everything. A response
//! is not cached if its request began before the entry's last known change.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use fuser::Errno;
use hay_http_client::Node;
use hay_http_client::remote::RemotePath;
use tokio::sync::RwLock;

use crate::cache::open_file::OpenFile;
use crate::consistency::Pages;
use crate::limits::{APPEND_DELAY, METADATA_TTL};
use crate::server::{LeaseId, Result};
use crate::status::{Status, inode_number};

pub const ROOT: u64 = 1;

/// When a request began, and until when its response may be used. Both are monotonic times.
#[derive(Debug, Clone, Copy, Default)]
pub struct Validity {
    pub asked: Duration,
    pub expires: Duration,
}

pub struct CachedListing {
    pub validity: Validity,
    pub names: Vec<String>,
}

pub struct Inode {
    pub parent: u64,
    pub name: String,
    /// The entry as last seen on the server. `None` until a new file's first commit.
    pub stored: Option<Node>,
    /// Includes uncommitted changes.
    pub status: Status,
    /// The `ctime`.
    pub changed: SystemTime,
    pub expires: Duration,
    /// Responses to requests from before this time may be older than what the inode has.
    pub updated_at: Duration,
    /// Responses to requests from before this time may predate a change in the feed.
    invalidated_at: Duration,
    /// As `invalidated_at`, for children that have no inode yet.
    pub children_changed_at: Duration,
    pub writable_until: Duration,
    pub is_dirty: bool,
    pub is_detached: bool,
    /// Whether the entry is known to be removed.
    pub is_removed: bool,
    pub pages: Pages,
    /// Held during an update of the kernel's pages.
    pub updating: Arc<tokio::sync::Mutex<()>>,
    pub lookups: u64,
    pub handles: u32,
    pub children: HashMap<String, u64>,
    pub symlink_target: Option<Bytes>,
    pub file: Arc<RwLock<OpenFile>>,
    /// Where another client has moved the entry.
    pub moved: Option<RemotePath>,
    /// The real path of a link or a shared namespace.
    pub target: Option<RemotePath>,
    /// Until when a request may have reached a moved directory through its old name.
    pub old_name_until: Duration,
    /// The kernel needs no lookup of the name before this time.
    pub name_cached_until: Duration,
    /// The last complete listing of a directory, under `--open-ttl`.
    pub listing: Option<Box<CachedListing>>,
    /// A lease that was lost while the draft was written.
    pub lost_lease: Option<LeaseId>,
    /// Orders the requests for locks on the file.
    pub locking: Arc<tokio::sync::Mutex<()>>,
    /// When the open file next needs background work.
    pub upkeep_at: Duration,
}

impl Inode {
    pub fn new(parent: u64, name: &str, status: Status, stored: Option<Node>) -> Self {
        Self {
            parent,
            name: name.to_owned(),
            changed: stored.as_ref().map_or(status.modified, |node| node.modified),
            is_dirty: stored.is_none(),
            pages: Pages::new(stored.as_ref().and_then(|node| node.etag), status.size),
            stored,
            status,
            expires: Duration::ZERO,
            updated_at: Duration::ZERO,
            invalidated_at: Duration::ZERO,
            children_changed_at: Duration::ZERO,
            writable_until: Duration::ZERO,
            is_detached: false,
            is_removed: false,
            updating: Arc::default(),
            lookups: 0,
            handles: 0,
            children: HashMap::new(),
            symlink_target: None,
            file: Arc::default(),
            moved: None,
            target: None,
            old_name_until: Duration::ZERO,
            name_cached_until: Duration::ZERO,
            listing: None,
            lost_lease: None,
            locking: Arc::default(),
            upkeep_at: Duration::ZERO,
        }
    }

    pub fn invalidate(&mut self, now: Duration) {
        self.expires = Duration::ZERO;
        self.invalidated_at = now;
        self.children_changed_at = now;
    }

    pub fn renew(&mut self, validity: Validity) {
        if validity.asked >= self.invalidated_at {
            // No feed reports that a link has lost its target, or its access.
            self.expires =
                if self.target.is_some() { validity.asked + METADATA_TTL } else { validity.expires };
        }
    }

    /// How long the kernel may cache the status.
    pub fn ttl(&self, now: Duration) -> Duration {
        self.expires.saturating_sub(now)
    }

    /// Takes over the server's entry. Returns whether its data or status has changed.
    pub fn update(&mut self, node: &Node, validity: Validity) -> bool {
        self.renew(validity);
        if self.stored.as_ref() == Some(node) {
            return false;
        }
        let status = Status::of(node);
        let is_same = self
            .stored
            .replace(node.clone())
            .is_some_and(|old| old.etag == node.etag && Status::of(&old) == status);
        if validity.asked < self.updated_at && !is_same {
            // A concurrent listing may have seen a later version.
            self.expires = Duration::ZERO;
        }
        if !is_same {
            self.pages.replace(node.etag, node.size);
            (self.status, self.changed, self.symlink_target) = (status, node.modified, None);
            self.updated_at = validity.asked;
        }
        !is_same
    }

    /// Whether its name no longer leads to it.
    pub fn has_left(&self) -> bool {
        self.is_detached || self.moved.is_some()
    }

    pub fn id(&self) -> Option<String> {
        self.stored.as_ref().map(|node| node.id.clone()).filter(|id| !id.is_empty())
    }
}

/// How the server's entry compares with an inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observed {
    Same,
    Updated,
    /// The entry needs a new inode, so this one was detached.
    Replaced,
    /// An open file or a directory differs. It may have moved or grown, which takes further requests to find out.
    Diverged,
}

/// An inode's number is a hash already. Its top bits are zero, and the table needs them.
#[derive(Default)]
struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number ^ (number << 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

pub struct Inodes {
    by_number: HashMap<u64, Inode, BuildHasherDefault<NumberHasher>>,
    unstored_count: u64,
    /// The inodes that have handles.
    pub open: BTreeSet<u64>,
    /// The inodes that have been detached or moved.
    pub(super) displaced: BTreeSet<u64>,
}

impl Inodes {
    pub fn new(root: Node) -> Self {
        let root = Inode::new(ROOT, "", Status::of(&root), Some(root));
        Self {
            by_number: HashMap::from_iter([(ROOT, root)]),
            unstored_count: 0,
            open: BTreeSet::new(),
            displaced: BTreeSet::new(),
        }
    }

    pub fn get(&self, number: u64) -> Result<&Inode> {
        self.by_number.get(&number).ok_or(Errno::ESTALE)
    }

    pub fn get_mut(&mut self, number: u64) -> Result<&mut Inode> {
        self.by_number.get_mut(&number).ok_or(Errno::ESTALE)
    }

    pub fn count_handle(&mut self, number: u64, now: Duration) -> Result<()> {
        self.get_mut(number)?.handles += 1;
        if self.open.insert(number) {
            self.get_mut(number)?.upkeep_at = now + APPEND_DELAY;
        }
        Ok(())
    }

    pub fn drop_handle(&mut self, number: u64) -> Result<()> {
        let inode = self.get_mut(number)?;
        inode.handles = inode.handles.saturating_sub(1);
        if inode.handles == 0 {
            self.open.remove(&number);
        }
        self.forget(number, 0);
        Ok(())
    }

    pub fn numbers(&self, filter: impl Fn(&Inode) -> bool) -> Vec<u64> {
        self.by_number.iter().filter(|(_, inode)| filter(inode)).map(|(number, _)| *number).collect()
    }

    pub fn child(&self, parent: u64, name: &str) -> Option<u64> {
        let child = *self.by_number.get(&parent)?.children.get(name)?;
        self.by_number.get(&child)?.moved.is_none().then_some(child)
    }

    /// The names of a directory's new files that the server does not have yet.
    pub fn unstored_children(&self, parent: u64) -> Result<Vec<String>> {
        let children = self.get(parent)?.children.values().filter_map(|child| self.by_number.get(child));
        Ok(children.filter(|child| child.stored.is_none()).map(|child| child.name.clone()).collect())
    }

    /// Adds an inode in place of any with its name. The entry's id gives it the same number in every mount.
    pub fn insert(&mut self, inode: Inode) -> Result<u64> {
        let preferred = inode.id().map(inode_number).unwrap_or_else(|| {
            self.unstored_count += 1;
            inode_number(self.unstored_count)
        });
        let mut number = preferred.max(ROOT);
        while self.by_number.contains_key(&number) {
            number += 1;
        }
        self.attach(number, inode.parent, &inode.name)?;
        self.by_number.insert(number, inode);
        Ok(number)
    }

    fn attach(&mut self, number: u64, parent: u64, name: &str) -> Result<()> {
        if let Some(previous) = self.get_mut(parent)?.children.insert(name.to_owned(), number) {
            self.get_mut(previous)?.is_detached = true;
            self.displaced.insert(previous);
        }
        Ok(())
    }

    pub fn detach(&mut self, number: u64) {
        let Some(inode) = self.by_number.get_mut(&number) else { return };
        if number == ROOT || std::mem::replace(&mut inode.is_detached, true) {
            return;
        }
        let (parent, name) = (inode.parent, inode.name.clone());
        self.displaced.insert(number);
        if let Some(parent) = self.by_number.get_mut(&parent) {
            parent.children.remove(&name);
        }
    }

    pub fn rename(&mut self, number: u64, parent: u64, name: &str) -> Result<()> {
        self.detach(number);
        let inode = self.get_mut(number)?;
        (inode.parent, inode.name, inode.is_detached) = (parent, name.to_owned(), false);
        inode.moved = None;
        self.displaced.remove(&number);
        self.attach(number, parent, name)
    }

    /// Drops references of the kernel, and then the inode and its ancestors if nothing else needs them.
    pub fn forget(&mut self, mut number: u64, mut lookups: u64) {
        while let Some(inode) = self.by_number.get_mut(&number) {
            inode.lookups = inode.lookups.saturating_sub(std::mem::take(&mut lookups));
            if number == ROOT || inode.lookups > 0 || inode.handles > 0 || !inode.children.is_empty() {
                return;
            }
            let parent = inode.parent;
            self.detach(number);
            self.by_number.remove(&number);
            self.displaced.remove(&number);
            number = parent;
        }
    }

    /// Updates an inode from the server's entry, unless the inode is newer.
    pub fn observe(&mut self, number: u64, node: &Node, validity: Validity) -> Result<Observed> {
        let inode = self.get_mut(number)?;
        let is_newer = inode.is_dirty || validity.asked < inode.updated_at;
        let Some(old) = inode.stored.as_ref().filter(|_| !is_newer) else { return Ok(Observed::Same) };
        let is_same_version = old.id == node.id && old.etag == node.etag && old.size == node.size;
        if Status::of(node).kind != inode.status.kind {
            self.detach(number);
            return Ok(Observed::Replaced);
        }
        if !is_same_version && (inode.handles > 0 || inode.status.is_directory()) {
            inode.expires = Duration::ZERO;
            return Ok(Observed::Diverged);
        }
        Ok(if inode.update(node, validity) { Observed::Updated } else { Observed::Same })
    }

    /// Returns the inode for an entry that the server has in `parent`.
    pub fn observe_child(&mut self, parent: u64, name: &str, node: &Node, validity: Validity) -> Result<u64> {
        if let Some(known) = self.child(parent, name) {
            let inode = self.get_mut(known)?;
            // An open holds this lock while it chooses its version, and counts its handle only afterwards.
            let may_be_opening = inode.handles == 0 && inode.file.try_read().is_err();
            if may_be_opening && inode.stored.as_ref() != Some(node) {
                inode.expires = Duration::ZERO;
                return Ok(known);
            }
            if self.observe(known, node, validity)? != Observed::Replaced {
                return Ok(known);
            }
        }
        let mut inode = Inode::new(parent, name, Status::of(node), Some(node.clone()));
        inode.invalidated_at = self.get(parent)?.children_changed_at;
        inode.updated_at = validity.asked;
        inode.renew(validity);
        self.insert(inode)
    }
}

#[cfg(test)]
mod tests {
    use hay_common::model::EntryKind;

    use super::*;

    fn node(kind: EntryKind, size: u64) -> Node {
        let (id, name, modified) = ("id".to_owned(), String::new(), SystemTime::UNIX_EPOCH);
        Node {
            id,
            name,
            kind,
            size,
            etag: None,
            modified,
            attributes: Default::default(),
            is_revocable: false,
        }
    }

    fn asked_at(seconds: u64) -> Validity {
        Validity { asked: Duration::from_secs(seconds), expires: Duration::MAX }
    }

    /// A table with the file `d/f`, and the numbers of `d` and `f`.
    fn table() -> (Inodes, u64, u64) {
        let mut inodes = Inodes::new(node(EntryKind::Directory, 0));
        let directory = inodes.observe_child(ROOT, "d", &node(EntryKind::Directory, 0), asked_at(0)).unwrap();
        let file = inodes.observe_child(directory, "f", &node(EntryKind::File, 1), asked_at(0)).unwrap();
        (inodes, directory, file)
    }

    #[test]
    fn only_an_open_file_keeps_its_version_when_replaced() {
        let (mut inodes, directory, file) = table();
        assert_eq!(inodes.observe_child(directory, "f", &node(EntryKind::File, 2), asked_at(1)), Ok(file));
        inodes.get_mut(file).unwrap().handles = 1;
        assert_eq!(inodes.observe(file, &node(EntryKind::File, 3), asked_at(2)), Ok(Observed::Diverged));
        assert_eq!(inodes.get(file).unwrap().status.size, 2);
    }

    #[test]
    fn file_keeps_its_version_while_it_is_being_opened() {
        let (mut inodes, directory, file) = table();
        let _opening = inodes.get(file).unwrap().file.clone().try_write_owned().unwrap();
        assert_eq!(inodes.observe_child(directory, "f", &node(EntryKind::File, 2), asked_at(1)), Ok(file));
        assert_eq!(inodes.get(file).unwrap().status.size, 1);
        assert_eq!(inodes.get(file).unwrap().expires, Duration::ZERO);
    }

    fn path(text: &str) -> RemotePath {
        RemotePath::parse(text).unwrap()
    }

    #[test]
    fn file_follows_each_rename_above_it() {
        let (mut inodes, directory, file) = table();
        for (id, from, to, expected) in [
            ("other", "r/d/", "r/x/", "r/d/f"),
            ("id", "r/d/", "r/a/e/", "r/a/e/f"),
            ("other", "r/a/", "b/", "b/e/f"),
            ("other", "b", "c", "b/e/f"),
            ("id", "b/e/", "r/d/", "r/d/f"),
        ] {
            inodes.follow_rename(&path("r/"), id, &path(from), &path(to));
            assert_eq!(inodes.location(&path("r/"), file), Ok(path(expected)));
            assert_eq!(inodes.child(ROOT, "d"), (expected == "r/d/f").then_some(directory));
        }
    }

    #[test]
    fn late_response_undoes_neither_a_write_nor_an_invalidation() {
        let (mut inodes, _, file) = table();
        inodes.get_mut(file).unwrap().updated_at = Duration::from_secs(2);
        inodes.get_mut(file).unwrap().invalidate(Duration::from_secs(4));
        assert_eq!(inodes.observe(file, &node(EntryKind::File, 9), asked_at(1)), Ok(Observed::Same));
        assert_eq!(inodes.observe(file, &node(EntryKind::File, 9), asked_at(3)), Ok(Observed::Updated));
        assert_eq!(inodes.get(file).unwrap().expires, Duration::ZERO);
    }

    #[test]
    fn directory_lives_as_long_as_its_children() {
        let (mut inodes, directory, file) = table();
        inodes.rename(directory, ROOT, "e").unwrap();
        inodes.forget(directory, 1);
        assert_eq!(inodes.location(&path(""), file), Ok(path("e/f")));
        inodes.forget(file, 1);
        assert_eq!(inodes.numbers(|_| true), [ROOT]);
    }
}
