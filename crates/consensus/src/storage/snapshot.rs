//! Snapshot storage. Each snapshot is a directory with metadata and the state machine's files.
//!
//! ```text
//! snapshots/snap-INDEX-TERM-N/meta     log position and membership (checksummed)
//!                            /state/   the state machine's files
//!          /building/                  being built; removed at the next start
//!          /incoming-N/                being received or scrubbed; removed at the next start
//!          /gone-INDEX-TERM-N/         being deleted; removed at the next start
//! ```
//! A directory named `snap-…` is always complete: it gets that name as the last step of its creation and
//! loses it as the first step of its deletion.
//!
//! Storage engines read and write these files directly, so this module uses [`std::fs`] instead of the
//! [`Disk`] trait, except for the checksummed metadata.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use hay_common::disk::{Disk, SharedDisk, is_full};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::checked_file::FileFormat;
use crate::error::StartError;
use crate::machine::StateError;

pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, openraft::BasicNode>;

const FILE_FORMAT: FileFormat = FileFormat { magic: *b"haySnapD", version: 1 };

#[derive(Serialize, Deserialize)]
struct MetaFile {
    meta: SnapshotMeta,
}

/// A published snapshot. Its directory is deleted once it is superseded and has no readers.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) meta: SnapshotMeta,
    path: PathBuf,
    superseded: AtomicBool,
    /// When it last passed the verification before a transfer, on the monotonic clock.
    pub(crate) verified_at: Mutex<Option<Duration>>,
}

impl Published {
    fn new(meta: SnapshotMeta, path: PathBuf) -> Self {
        Self { meta, path, superseded: AtomicBool::new(false), verified_at: Mutex::default() }
    }

    /// The directory with the state machine's files.
    pub(crate) fn state_dir(&self) -> PathBuf {
        self.path.join("state")
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn meta_path(&self) -> PathBuf {
        self.path.join("meta")
    }

    /// The index of the last entry that the snapshot contains.
    pub(crate) fn index(&self) -> Option<u64> {
        self.meta.last_log_id.map(|id| id.index)
    }

    /// Checks that the next start can read the metadata file.
    pub(crate) fn check_meta(&self, disk: &dyn Disk) -> Result<(), StateError> {
        let read = read_meta(disk, &self.path).map_err(|error| StateError::Engine(Box::new(error)))?;
        read.map(drop).map_err(StateError::Corrupt)
    }
}

/// Reads the metadata of the snapshot in `dir`. The inner error describes damage.
pub(crate) fn read_meta(disk: &dyn Disk, dir: &Path) -> Result<Result<SnapshotMeta, String>, StartError> {
    let path = dir.join("meta");
    match FILE_FORMAT.read(disk, &path) {
        Ok(Some(MetaFile { meta })) => Ok(Ok(meta)),
        Ok(None) => Ok(Err(format!("{} is missing", path.display()))),
        Err(StartError::Corrupt { what, .. }) => Ok(Err(format!("{}: {what}", path.display()))),
        Err(other) => Err(other),
    }
}

/// A snapshot handle for use outside the group. The snapshot stays on disk while the handle exists.
#[derive(Debug, Clone)]
pub struct PinnedSnapshot(pub(crate) Arc<Published>);

impl PinnedSnapshot {
    /// The last log entry that the snapshot includes.
    pub fn index(&self) -> u64 {
        self.0.index().unwrap_or_default()
    }

    /// The directory written by [`StateMachine::snapshot`](crate::StateMachine::snapshot).
    pub fn dir(&self) -> PathBuf {
        self.0.state_dir()
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        if self.superseded.load(Ordering::Acquire)
            && let Err(error) = retire(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove old snapshot");
        }
    }
}

/// The snapshot data type passed to openraft.
#[derive(Debug, Clone)]
pub(crate) enum SnapshotDir {
    /// A published local snapshot.
    Published(Arc<Published>),
    /// A directory that receives the state machine's files from another member.
    Incoming(Arc<IncomingDir>),
}

impl SnapshotDir {
    pub(crate) fn state_dir(&self) -> PathBuf {
        match self {
            Self::Published(published) => published.state_dir(),
            Self::Incoming(incoming) => incoming.path.clone(),
        }
    }
}

/// A directory for an incoming snapshot. Deleted on drop, unless it has been published.
#[derive(Debug)]
pub(crate) struct IncomingDir {
    path: PathBuf,
}

impl IncomingDir {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for IncomingDir {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove partly received snapshot");
        }
    }
}

/// The snapshots of one group. Only the newest is kept.
pub(crate) struct Snapshots {
    dir: PathBuf,
    disk: SharedDisk,
    current: Mutex<Option<Arc<Published>>>,
    incoming: AtomicU64,
    /// Snapshots newer than `current` whose metadata was damaged at the start, each with a description.
    unreadable: Vec<(PathBuf, String)>,
}

impl Snapshots {
    /// Finds the newest snapshot and removes anything left over from crashes.
    pub(crate) fn open(dir: PathBuf, disk: SharedDisk) -> Result<Self, StartError> {
        let io = |source| StartError::Io { what: "cannot open the snapshots in", path: dir.clone(), source };
        disk.create_dir_all(&dir).map_err(io)?;
        let mut newest: Option<Published> = None;
        let mut without_meta = Vec::new();
        for name in disk.read_dir(&dir).map_err(io)? {
            let path = dir.join(&name);
            if !name.to_string_lossy().starts_with("snap-") {
                remove(&path).map_err(io)?;
                continue;
            }
            let meta = match read_meta(disk.as_ref(), &path)? {
                Ok(meta) => meta,
                Err(cause) => {
                    without_meta.push((path, cause));
                    continue;
                }
            };
            let found = Published::new(meta, path);
            let (keep, old) = match newest.take() {
                Some(other) if other.meta.last_log_id > found.meta.last_log_id => (other, Some(found)),
                other => (found, other),
            };
            if let Some(old) = old {
                old.superseded.store(true, Ordering::Release);
            }
            newest = Some(keep);
        }
        let mut unreadable = Vec::new();
        for (path, cause) in without_meta {
            // Older releases deleted snapshots in place. If a newer complete snapshot exists, this is the
            // remainder of such a deletion.
            if newest.as_ref().is_none_or(|newest| position(&newest.path) <= position(&path)) {
                unreadable.push((path, cause));
            } else {
                retire(&path).map_err(io)?;
            }
        }
        let current = Mutex::new(newest.map(Arc::new));
        Ok(Self { dir, disk, current, incoming: AtomicU64::new(0), unreadable })
    }

    /// The index and the damage of each snapshot whose metadata was unreadable at the start.
    pub(crate) fn unreadable(&self) -> impl Iterator<Item = (Option<u64>, &str)> {
        self.unreadable.iter().map(|(path, cause)| (position(path).map(|(index, ..)| index), cause.as_str()))
    }

    pub(crate) fn remove_unreadable(&self) -> io::Result<()> {
        self.unreadable.iter().try_for_each(|(path, _)| retire(path))
    }

    /// Deletes `published` after its last reader, if it is still the current snapshot.
    pub(crate) fn remove(&self, published: &Arc<Published>) {
        if self.current.lock().take_if(|current| Arc::ptr_eq(current, published)).is_some() {
            published.superseded.store(true, Ordering::Release);
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn disk(&self) -> &SharedDisk {
        &self.disk
    }

    /// The newest snapshot.
    pub(crate) fn current(&self) -> Option<Arc<Published>> {
        self.current.lock().clone()
    }

    /// Creates an empty directory for an incoming snapshot.
    pub(crate) fn incoming(&self) -> io::Result<IncomingDir> {
        // Always use a new name, because an earlier transfer may still be writing to its directory.
        let number = self.incoming.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(format!("incoming-{number}"));
        remove(&path)?;
        self.disk.create_dir_all(&path)?;
        Ok(IncomingDir { path })
    }

    /// Durably publishes a snapshot that supersedes the current one. `write_state` writes the state into an
    /// empty directory.
    pub(crate) fn publish<E>(
        &self,
        meta: &SnapshotMeta,
        write_state: impl FnOnce(&Path) -> Result<(), E>,
    ) -> Result<Arc<Published>, PublishError<E>> {
        let building = self.dir.join("building");
        let state = building.join("state");
        remove(&building)?;
        self.disk.create_dir_all(&state)?;
        // Write the metadata first, so that a received state has not been moved yet if this fails on a full
        // disk.
        FILE_FORMAT.publish(self.disk.as_ref(), &building.join("meta"), &MetaFile { meta: meta.clone() })?;
        write_state(&state).map_err(PublishError::WriteState)?;
        self.disk.sync_dir(&building)?;
        let path = self.free_name(meta)?;
        self.disk.rename(&building, &path)?;
        self.disk.sync_dir(&self.dir)?;
        let published = Arc::new(Published::new(meta.clone(), path));
        let before = self.current.lock().replace(published.clone());
        if let Some(before) = before {
            before.superseded.store(true, Ordering::Release);
        }
        Ok(published)
    }

    /// Removes an unfinished snapshot, to free space on a full disk.
    pub(crate) fn discard(&self) {
        let building = self.dir.join("building");
        if let Err(error) = remove(&building) {
            tracing::warn!(path = %building.display(), %error, "cannot remove unfinished snapshot");
        }
    }

    /// Publishes a received snapshot. An incoming directory is already durable and owned by this member, so
    /// it is renamed. A snapshot from a sender in the same process is copied, because it may still have
    /// readers.
    pub(crate) fn adopt(
        &self,
        meta: &SnapshotMeta,
        from: &SnapshotDir,
    ) -> Result<Arc<Published>, PublishError<io::Error>> {
        self.publish(meta, |state| match from {
            SnapshotDir::Published(published) => copy_dir(&published.state_dir(), state),
            SnapshotDir::Incoming(incoming) => fs::rename(&incoming.path, state),
        })
    }

    /// Picks an unused directory name. Two snapshots at the same position may have different bytes, and the
    /// older one may still have readers.
    fn free_name(&self, meta: &SnapshotMeta) -> io::Result<PathBuf> {
        let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
        let mut number = 0u64;
        loop {
            let path = self.dir.join(format!("snap-{index:020}-{term}-{number}"));
            if self.disk.file_len(&path)?.is_none() {
                return Ok(path);
            }
            number += 1;
        }
    }
}

/// Why a snapshot was not published.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PublishError<E> {
    #[error("cannot write the snapshot")]
    Io(#[from] io::Error),
    #[error("cannot copy the state")]
    WriteState(#[source] E),
}

impl<E> PublishError<E> {
    /// Whether the disk was full. `is_state_full` decides that for a `WriteState` error.
    pub(crate) fn is_full(&self, is_state_full: impl FnOnce(&E) -> bool) -> bool {
        match self {
            Self::Io(error) => is_full(error),
            Self::WriteState(error) => is_state_full(error),
        }
    }
}

/// Deletes a snapshot. It is durably renamed first, so that a crash cannot leave a partial `snap-` directory.
fn retire(path: &Path) -> io::Result<()> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let deleting = dir.join(format!("gone-{}", name.to_string_lossy().trim_start_matches("snap-")));
    remove(&deleting)?;
    fs::rename(path, &deleting)?;
    fs::File::open(dir)?.sync_all()?;
    remove(&deleting)
}

/// Parses the index, term and number from a snapshot's directory name.
pub(crate) fn position(path: &Path) -> Option<(u64, u64, u64)> {
    let mut parts = path.file_name()?.to_str()?.strip_prefix("snap-")?.split('-').map(str::parse);
    Some((parts.next()?.ok()?, parts.next()?.ok()?, parts.next()?.ok()?))
}

fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Copies a directory recursively and syncs the copy.
fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)?;
            fs::File::open(&target)?.sync_all()?;
        }
    }
    fs::File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use hay_common::disk::RealDisk;
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::storage::types::LogId;

    fn meta(index: u64) -> SnapshotMeta {
        let id = LogId::new(CommittedLeaderId::new(1, 1), index);
        SnapshotMeta { last_log_id: Some(id), snapshot_id: index.to_string(), ..SnapshotMeta::default() }
    }

    fn open(dir: &Path) -> Result<Snapshots, StartError> {
        Snapshots::open(dir.to_owned(), RealDisk::shared())
    }

    fn publish(snapshots: &Snapshots, index: u64) -> Arc<Published> {
        let write_state = |state: &Path| fs::write(state.join("file"), index.to_string());
        snapshots.publish(&meta(index), write_state).unwrap()
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn crash_during_snapshot_removal_is_recovered() {
        for dir_name in ["snap-00000000000000000007-1-0", "gone-00000000000000000007-1-0"] {
            let dir = tempfile::tempdir().unwrap();
            let snapshots = open(dir.path()).unwrap();
            publish(&snapshots, 7);
            let old = snapshots.current().unwrap();
            publish(&snapshots, 9);
            // Simulate a crash after the first file was deleted.
            fs::rename(&old.path, dir.path().join(dir_name)).unwrap();
            fs::remove_file(dir.path().join(dir_name).join("meta")).unwrap();
            std::mem::forget(old);
            drop(snapshots);
            let snapshots = open(dir.path()).unwrap();
            assert_eq!(snapshots.current().unwrap().meta, meta(9));
            assert_eq!(names(dir.path()), ["snap-00000000000000000009-1-0"], "{dir_name}");
        }
    }

    #[test]
    fn newest_snapshot_without_metadata_is_reported_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = open(dir.path()).unwrap();
        let first = publish(&snapshots, 7);
        let unreadable =
            || open(dir.path()).unwrap().unreadable().map(|(index, _)| index).collect::<Vec<_>>();
        fs::create_dir(dir.path().join("snap-00000000000000000009-1-0")).unwrap();
        assert_eq!(unreadable(), [Some(9)]);
        fs::write(first.meta_path(), b"garbage").unwrap();
        assert_eq!(unreadable(), [Some(7), Some(9)]);
        assert!(first.state_dir().join("file").exists(), "nothing was changed");
    }

    #[test]
    fn superseded_snapshot_is_removed_after_last_reader() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = open(dir.path()).unwrap();
        let reading = publish(&snapshots, 7);
        publish(&snapshots, 9);
        assert_eq!(fs::read(reading.state_dir().join("file")).unwrap(), b"7");
        drop(reading);
        assert_eq!(names(dir.path()), ["snap-00000000000000000009-1-0"]);
        // A file that occupies the `gone-` name does not prevent the deletion.
        let path = dir.path().join("snap-00000000000000000009-1-0");
        fs::write(dir.path().join("gone-00000000000000000009-1-0"), b"in the way").unwrap();
        retire(&path).unwrap();
        assert!(names(dir.path()).is_empty());
    }
}
