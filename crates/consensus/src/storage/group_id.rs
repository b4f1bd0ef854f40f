//! The group id, which distinguishes separately [bootstrapped](crate::tasks::bootstrap) groups of the same name, and
//! its storage.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::disk::{Disk, SharedDisk};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard};

use super::checked_file::FileFormat;
use super::log::LogHandle;
use crate::error::{Rejection, StartError};

/// The file that holds the [`BootstrapRecord`]. Both file names are part of the on-disk format.
pub(crate) const RECORD_FILE: &str = "formation";
/// The file that holds the address at which another group was found.
pub(crate) const CONFLICT_FILE: &str = "hindrance";

const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayForm.", version: 1 };
const CONFLICT_FORMAT: FileFormat = FileFormat { magic: *b"hayHindr", version: 1 };

/// Identifies one bootstrap of a group. Chosen at random by the initiator.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupId(pub u128);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A group's id and initial members. Each peer promises to join exactly one such group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BootstrapRecord {
    pub(crate) id: GroupId,
    /// The initial voters and their addresses. Empty if this member joined later.
    pub(crate) members: BTreeMap<u64, String>,
}

/// Reads the bootstrap record in a member's directory. Blocks.
pub(crate) fn read_record(
    disk: &dyn Disk,
    dir: &std::path::Path,
) -> Result<Option<BootstrapRecord>, StartError> {
    FILE_FORMAT.read(disk, &dir.join(RECORD_FILE))
}

/// Durably replaces the bootstrap record of a stopped member. Blocks.
pub(crate) fn write_record(
    disk: &dyn Disk,
    dir: &std::path::Path,
    record: &BootstrapRecord,
) -> std::io::Result<()> {
    FILE_FORMAT.publish(disk, &dir.join(RECORD_FILE), record)
}

/// Guard that prevents this member from changing its group id.
pub(crate) struct GroupIdGuard(
    #[expect(dead_code, reason = "held, not read")] OwnedRwLockReadGuard<Option<BootstrapRecord>>,
);

/// Stores the id of the group that this member belongs to.
pub(crate) struct GroupIdStore {
    disk: SharedDisk,
    path: PathBuf,
    log: LogHandle,
    /// Read-locked while a message is processed, so that a message from one group cannot reach the log while
    /// this member switches to another.
    record: Arc<RwLock<Option<BootstrapRecord>>>,
    id: Mutex<Option<GroupId>>,
    /// The address of another group that an earlier start found. If set, this member must not start a group.
    pub(crate) conflicting_peer: Option<String>,
}

impl GroupIdStore {
    /// Reads the bootstrap record and any recorded conflict. Blocks.
    pub(crate) fn open(disk: SharedDisk, dir: &std::path::Path, log: LogHandle) -> Result<Self, StartError> {
        let path = dir.join(RECORD_FILE);
        let record = read_record(disk.as_ref(), dir)?;
        let conflicting_peer = match record {
            None => CONFLICT_FORMAT.read(disk.as_ref(), &dir.join(CONFLICT_FILE))?,
            Some(_) => None,
        };
        let id = Mutex::new(record.as_ref().map(|record| record.id));
        Ok(Self { disk, path, log, record: Arc::new(RwLock::new(record)), id, conflicting_peer })
    }

    /// The group id to put in outgoing messages.
    pub(crate) fn id(&self) -> Option<GroupId> {
        *self.id.lock()
    }

    /// Whether this member has no log. If so, it has acknowledged nothing, whatever it has promised.
    pub(crate) fn has_no_log(&self) -> bool {
        let index = self.log.shared.index.lock();
        index.last().is_none() && index.purged.is_none()
    }

    pub(crate) fn voted(&self) -> bool {
        self.log.shared.vote.lock().is_some()
    }

    /// Checks that a message's group id, `theirs`, matches. The id cannot change while the returned
    /// guard is held.
    pub(crate) async fn check_and_pin(&self, theirs: Option<GroupId>) -> Result<GroupIdGuard, Rejection> {
        let record = self.record.clone().read_owned().await;
        let ours = record.as_ref().map(|record| record.id);
        match (ours, theirs) {
            (Some(ours), Some(theirs)) if ours == theirs => Ok(GroupIdGuard(record)),
            (None, _) => Err(Rejection::NotBootstrapped),
            (Some(_), _) => Err(Rejection::WrongGroupId),
        }
    }

    /// Locks the record exclusively, which blocks incoming messages and promises.
    pub(crate) async fn lock(&self) -> RwLockWriteGuard<'_, Option<BootstrapRecord>> {
        self.record.write().await
    }

    /// Durably promises to join the group that `bootstrap` describes. Fails if this member has a log. Not
    /// cancel-safe: the file write would continue and race with the write of the next promise.
    pub(crate) async fn promise(&self, bootstrap: BootstrapRecord) -> Result<(), Rejection> {
        let mut record = self.record.write().await;
        if record.as_ref() == Some(&bootstrap) {
            return Ok(());
        }
        if !self.has_no_log() {
            return Err(Rejection::AlreadyInGroup);
        }
        self.persist(&mut record, bootstrap).await
    }

    /// Durably records `bootstrap` without checks. Used directly when this member bootstraps alone, so that
    /// no other group can conflict.
    pub(crate) async fn persist(
        &self,
        record: &mut Option<BootstrapRecord>,
        bootstrap: BootstrapRecord,
    ) -> Result<(), Rejection> {
        self.publish(FILE_FORMAT, self.path.clone(), bootstrap.clone()).await?;
        *self.id.lock() = Some(bootstrap.id);
        *record = Some(bootstrap);
        Ok(())
    }

    /// Durably records that another group was found at address `address`.
    pub(crate) async fn record_conflict(&self, address: &str) -> Result<(), Rejection> {
        self.publish(CONFLICT_FORMAT, self.path.with_file_name(CONFLICT_FILE), address.to_owned()).await
    }

    async fn publish<T: Serialize + Send + 'static>(
        &self,
        format: FileFormat,
        path: PathBuf,
        body: T,
    ) -> Result<(), Rejection> {
        let (disk, target) = (self.disk.clone(), path.clone());
        let blocking_disk = disk.clone();
        let written = hay_blocking::blocking(blocking_disk.as_ref(), move || {
            format.publish(disk.as_ref(), &target, &body)
        })
        .await;
        let written = written.map_err(std::io::Error::other).and_then(|written| written);
        written.map_err(|error| Rejection::Disk(format!("{}: {error}", path.display())))
    }
}
