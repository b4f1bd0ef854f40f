//! The formation id, which identifies one [bootstrap](crate::bootstrap) of a group, and its storage.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::disk::SharedDisk;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard};

use crate::checked_file::FileFormat;
use crate::error::{Rejection, StartError};
use crate::log::LogHandle;

const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayForm.", version: 1 };
/// File that records the address at which another group was found.
const CONFLICT_FORMAT: FileFormat = FileFormat { magic: *b"hayHindr", version: 1 };

/// Identifies one bootstrap of a group. Chosen at random by the initiator.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormationId(pub u128);

impl fmt::Display for FormationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for FormationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One bootstrap of a group. Each peer promises to join exactly one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Formation {
    pub(crate) id: FormationId,
    /// The initial voters and their addresses. Empty if this member joined later.
    pub(crate) members: BTreeMap<u64, String>,
}

/// A member's report of its own state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerState {
    pub(crate) member: u64,
    /// The address that it advertises.
    pub(crate) address: String,
    /// Whether it has a log.
    pub(crate) initialised: bool,
    /// Whether it has voted. If so, it cannot initiate a bootstrap.
    pub(crate) voted: bool,
    pub(crate) formation: Option<FormationId>,
    /// The leader's id and address.
    pub(crate) leader: Option<(u64, String)>,
    /// All members that it knows of, including learners.
    pub(crate) members: BTreeMap<u64, String>,
    /// As in [`GroupConfig`](crate::GroupConfig).
    pub(crate) state_version: u8,
}

/// Guard that prevents this member from changing its formation.
pub(crate) struct FormationGuard(
    #[expect(dead_code, reason = "held, not read")] OwnedRwLockReadGuard<Option<Formation>>,
);

/// The formation that this member belongs to.
pub(crate) struct FormationStore {
    disk: SharedDisk,
    path: PathBuf,
    log: LogHandle,
    /// Read-locked while a message is processed, so that a message from one formation cannot reach the log
    /// while this member switches to another.
    record: Arc<RwLock<Option<Formation>>>,
    id: Mutex<Option<FormationId>>,
    /// The address of another group that an earlier start found. If set, this member must not start a group.
    pub(crate) conflicting_peer: Option<String>,
}

impl FormationStore {
    /// Reads the `formation` and `hindrance` files. Blocks.
    pub(crate) fn open(disk: SharedDisk, dir: &std::path::Path, log: LogHandle) -> Result<Self, StartError> {
        let path = dir.join("formation");
        let record: Option<Formation> = FILE_FORMAT.read(disk.as_ref(), &path)?;
        let conflicting_peer = match record {
            None => CONFLICT_FORMAT.read(disk.as_ref(), &dir.join("hindrance"))?,
            Some(_) => None,
        };
        let id = Mutex::new(record.as_ref().map(|record| record.id));
        Ok(Self { disk, path, log, record: Arc::new(RwLock::new(record)), id, conflicting_peer })
    }

    /// The formation id to put in outgoing messages.
    pub(crate) fn id(&self) -> Option<FormationId> {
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

    /// Checks that a message's formation id, `theirs`, matches. The formation cannot change while the
    /// returned guard is held.
    pub(crate) async fn hold(&self, theirs: Option<FormationId>) -> Result<FormationGuard, Rejection> {
        let record = self.record.clone().read_owned().await;
        let ours = record.as_ref().map(|record| record.id);
        match (ours, theirs) {
            (Some(ours), Some(theirs)) if ours == theirs => Ok(FormationGuard(record)),
            (None, _) => Err(Rejection::NotBootstrapped),
            (Some(_), _) => Err(Rejection::WrongFormation),
        }
    }

    /// Locks the formation exclusively, which blocks incoming messages and promises.
    pub(crate) async fn lock(&self) -> RwLockWriteGuard<'_, Option<Formation>> {
        self.record.write().await
    }

    /// Durably joins `formation`. Fails if this member has a log. Not cancel-safe: the file write would
    /// continue and race with the write of the next promise.
    pub(crate) async fn enter(&self, formation: Formation) -> Result<(), Rejection> {
        let mut record = self.record.write().await;
        if record.as_ref() == Some(&formation) {
            return Ok(());
        }
        if !self.has_no_log() {
            return Err(Rejection::Initialised);
        }
        self.persist(&mut record, formation).await
    }

    /// Durably records `formation` without checks. Used directly when this member bootstraps alone, so that
    /// no other formation can conflict.
    pub(crate) async fn persist(
        &self,
        record: &mut Option<Formation>,
        formation: Formation,
    ) -> Result<(), Rejection> {
        self.publish(FILE_FORMAT, self.path.clone(), formation.clone()).await?;
        *self.id.lock() = Some(formation.id);
        *record = Some(formation);
        Ok(())
    }

    /// Durably records that another group was found at address `at`.
    pub(crate) async fn record_conflict(&self, at: &str) -> Result<(), Rejection> {
        self.publish(CONFLICT_FORMAT, self.path.with_file_name("hindrance"), at.to_owned()).await
    }

    async fn publish<T: Serialize + Send + 'static>(
        &self,
        kind: FileFormat,
        path: PathBuf,
        body: T,
    ) -> Result<(), Rejection> {
        let (disk, to) = (self.disk.clone(), path.clone());
        let blocking_disk = disk.clone();
        let written =
            hay_blocking::blocking(blocking_disk.as_ref(), move || kind.publish(disk.as_ref(), &to, &body))
                .await;
        let written = written.map_err(std::io::Error::other).and_then(|written| written);
        written.map_err(|error| Rejection::Disk(format!("{}: {error}", path.display())))
    }
}
