//! Group bootstrap. A *formation* is one bootstrap of a group, identified by a random id.
//!
//! A group is bootstrapped once, by the member of the peer list with the lowest id. First, **every** peer
//! must report that it is new and durably promise to join only that formation. Every message carries the
//! formation id and is rejected on a mismatch, so two formations can never share a vote. A new member that
//! finds an existing group joins it as a learner. A member that has a log never changes its formation.
//!
//! A member that has only voted may change it. The candidate that it voted for either has the formation's log
//! or lost it with its directory. In the first case the candidate refuses new promises, so no other group can
//! form. In the second case either nothing was acknowledged, or a third member also has the log and refuses
//! too.
//!
//! The formation is stored in the file `formation` in the group's directory. A restored directory, or one
//! created by a member that did not accept connections, has no such file. The file is written when the member
//! starts a group from its state, which it does only if no peer belongs to another group. If a peer does, the
//! file `hindrance` records this and also blocks later starts. It applies until a formation exists, which
//! [`Group::open`](crate::Group::open) creates if no other peer is configured.

mod check;
pub(crate) mod decide;
mod run;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::disk::SharedDisk;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard};

use crate::envelope::Kind;
use crate::error::{Refusal, StartError};
use crate::log::LogHandle;

pub use check::{BootstrapCheck, Verdict};
pub(crate) use run::Forming;

const KIND: Kind = Kind { magic: *b"hayForm.", version: 1 };
/// File that records the address at which another group was found.
const HINDRANCE: Kind = Kind { magic: *b"hayHindr", version: 1 };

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
pub(crate) struct Description {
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
pub(crate) struct Held(
    #[expect(dead_code, reason = "held, not read")] OwnedRwLockReadGuard<Option<Formation>>,
);

/// The formation that this member belongs to.
pub(crate) struct Formed {
    disk: SharedDisk,
    path: PathBuf,
    log: LogHandle,
    /// Read-locked while a message is processed, so that a message from one formation cannot reach the log
    /// while this member switches to another.
    record: Arc<RwLock<Option<Formation>>>,
    id: Mutex<Option<FormationId>>,
    /// The address of another group that an earlier start found. If set, this member must not start a group.
    pub(crate) hindered_by: Option<String>,
}

impl Formed {
    /// Reads the `formation` and `hindrance` files. Blocks.
    pub(crate) fn open(disk: SharedDisk, dir: &std::path::Path, log: LogHandle) -> Result<Self, StartError> {
        let path = dir.join("formation");
        let record: Option<Formation> = KIND.read(disk.as_ref(), &path)?;
        let hindered_by = match record {
            None => HINDRANCE.read(disk.as_ref(), &dir.join("hindrance"))?,
            Some(_) => None,
        };
        let id = Mutex::new(record.as_ref().map(|record| record.id));
        Ok(Self { disk, path, log, record: Arc::new(RwLock::new(record)), id, hindered_by })
    }

    /// The formation id to put in outgoing messages.
    pub(crate) fn id(&self) -> Option<FormationId> {
        *self.id.lock()
    }

    /// Whether this member has no log. If so, it has acknowledged nothing, whatever it has promised.
    pub(crate) fn pristine(&self) -> bool {
        let index = self.log.shared.index.lock();
        index.last().is_none() && index.purged.is_none()
    }

    pub(crate) fn voted(&self) -> bool {
        self.log.shared.vote.lock().is_some()
    }

    /// Checks that a message's formation id, `theirs`, matches. The formation cannot change while the
    /// returned guard is held.
    pub(crate) async fn hold(&self, theirs: Option<FormationId>) -> Result<Held, Refusal> {
        let record = self.record.clone().read_owned().await;
        let ours = record.as_ref().map(|record| record.id);
        match (ours, theirs) {
            (Some(ours), Some(theirs)) if ours == theirs => Ok(Held(record)),
            (None, _) => Err(Refusal::NotFormed),
            (Some(_), _) => Err(Refusal::OtherFormation),
        }
    }

    /// Locks the formation exclusively, which blocks incoming messages and promises.
    pub(crate) async fn lock(&self) -> RwLockWriteGuard<'_, Option<Formation>> {
        self.record.write().await
    }

    /// Durably joins `formation`. Fails if this member has a log. Not cancel-safe: the file write would
    /// continue and race with the write of the next promise.
    pub(crate) async fn enter(&self, formation: Formation) -> Result<(), Refusal> {
        let mut record = self.record.write().await;
        if record.as_ref() == Some(&formation) {
            return Ok(());
        }
        if !self.pristine() {
            return Err(Refusal::Initialised);
        }
        self.keep(&mut record, formation).await
    }

    /// Durably records `formation` without checks. Used directly when this member bootstraps alone, so that
    /// no other formation can conflict.
    pub(crate) async fn keep(
        &self,
        record: &mut Option<Formation>,
        formation: Formation,
    ) -> Result<(), Refusal> {
        self.publish(KIND, self.path.clone(), formation.clone()).await?;
        *self.id.lock() = Some(formation.id);
        *record = Some(formation);
        Ok(())
    }

    /// Durably records that another group was found at address `at`.
    pub(crate) async fn note_hindrance(&self, at: &str) -> Result<(), Refusal> {
        self.publish(HINDRANCE, self.path.with_file_name("hindrance"), at.to_owned()).await
    }

    async fn publish<T: Serialize + Send + 'static>(
        &self,
        kind: Kind,
        path: PathBuf,
        body: T,
    ) -> Result<(), Refusal> {
        let (disk, to) = (self.disk.clone(), path.clone());
        let on = disk.clone();
        let written =
            hay_blocking::blocking(on.as_ref(), move || kind.publish(disk.as_ref(), &to, &body)).await;
        let written = written.map_err(std::io::Error::other).and_then(|written| written);
        written.map_err(|error| Refusal::Disk(format!("{}: {error}", path.display())))
    }
}
