//! The rows of the trash and of snapshots (docs/design/contents.md).
//!
//! A trash item, snapshot or handle is a *saved set*: a header, and copies of entries under their original paths.
//!
//! Usage (13) includes the totals of all rows b1. In an incomplete snapshot, a delete marker records that a path
//! did not exist. The due time 0 completes a snapshot, 1 releases the entries of a set whose row b1 is gone, and
//! any other is the expiry of a trash item or handle. The path in a row 60 or 63 can be an address in a snapshot.

use std::ops::Range;

use hay_common::encryption::Encryption;
use hay_common::hashing::content_hash;
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_metadata::undo::{HeldFile, SavedKind, SavedList, Source, Totals};
use serde::{Deserialize, Serialize};

use super::feed::Actor;
use super::grants::GrantRow;
use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::{DecodeRowError, PendingRename, Row, decode_current, decode_fields, encode_fields};

/// First state-machine version with the trash and snapshots.
pub const SINCE: u8 = 12;
/// First state-machine version in which the trash records grants, and a lost file replaces no other.
pub const SAFE_RESTORE_SINCE: u8 = 16;
/// First state-machine version that keeps the deleted files of a shared namespace even without a trash period.
pub const SHARED_DELETES_SINCE: u8 = 29;

/// The due time of the task that completes a snapshot.
pub const CAPTURE: u64 = 0;
/// The due time of the task that releases the entries of a discarded set. All later tasks expire a set.
pub const PURGE: u64 = 1;

/// What the saved sets of one tree share.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SavedStateRow {
    pub last_id: u64,
    pub snapshots: u32,
    pub captures: Vec<Capture>,
}

/// A snapshot whose entries are still being copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capture {
    pub id: u64,
    pub path: String,
    /// The first path that has not been copied.
    pub next: Vec<u8>,
    /// The renames that were pending at the snapshot's instant. They map its paths to stored keys.
    pub renames: Vec<PendingRename>,
}

/// The header of a saved set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRow {
    pub id: u64,
    pub kind: SavedKind,
    pub path: String,
    pub created_ms: u64,
    /// When its [`TaskRow`] is due: a trash item's expiry, or [`CAPTURE`]. A complete snapshot has no task.
    pub due_ms: Option<u64>,
    /// What the set adds to the tree's usage.
    pub totals: Totals,
    /// The directory whose recursive delete is still adding entries.
    pub deleting: Option<EntryId>,
    /// The encryption policies of its directories.
    pub policies: Vec<(String, Encryption)>,
    /// For each unfinished restore, its token and the next original path.
    pub restores: Vec<(u64, Vec<u8>)>,
    /// The ids of the directories in `path`, outermost first. Empty before [`super::moves::SINCE`].
    #[serde(skip)]
    pub directories: Vec<EntryId>,
    /// Who made the set. `None` before the same version.
    #[serde(skip)]
    pub actor: Option<Actor>,
    #[serde(skip)]
    pub accounting: Accounting,
}

/// What the totals of a set count against.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accounting {
    /// The tree's quota.
    #[default]
    Quota,
    /// Nothing. Another tenant deleted the entries, and the owner has not chosen to keep them this long.
    Exempt,
    /// The quota, and the allowance of a viewer who holds the file open. For another tenant's viewer, this is the
    /// id of that tenant.
    Viewer(PrincipalId),
}

impl SetRow {
    pub fn key(&self, tenant: TenantId) -> Key {
        match self.kind {
            SavedKind::Held(_) => set(tenant, SavedList::Handles, self.id),
            SavedKind::Snapshot(_) => set(tenant, SavedList::Snapshots, self.id),
            SavedKind::Deleted | SavedKind::Overwritten => set(tenant, SavedList::Trash, self.id),
        }
    }

    /// The key of its [`SetNameRow`], if it has one.
    pub fn name_key(&self, tenant: TenantId) -> Option<Key> {
        match &self.kind {
            SavedKind::Held(file) => Some(held_name(tenant, file, &self.path)),
            SavedKind::Snapshot(name) => Some(snapshot_name(tenant, name)),
            SavedKind::Deleted | SavedKind::Overwritten => self.deleting.map(|id| deletion(tenant, id)),
        }
    }

    pub fn task_key(&self, tenant: TenantId) -> Option<Key> {
        self.due_ms.map(|due_ms| Task { due_ms, id: self.id }.key(tenant))
    }

    pub fn source(&self) -> Source {
        match &self.kind {
            SavedKind::Held(_) => Source::Handle(self.id),
            SavedKind::Snapshot(name) => Source::Snapshot(name.clone()),
            SavedKind::Deleted | SavedKind::Overwritten => Source::Trash(self.id),
        }
    }

    pub fn is_capturing(&self) -> bool {
        self.due_ms == Some(CAPTURE)
    }
}

/// The grants of a deleted entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerGrants {
    /// The keys and rows that they had, without the rows' paths.
    pub rows: Vec<(Key, GrantRow)>,
    /// The delete met more grants than one command may record.
    pub is_incomplete: bool,
}

/// Leads from a snapshot's name, or from a partly deleted directory, to its set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNameRow {
    pub id: u64,
}

/// Background work on a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub due_ms: u64,
    pub id: u64,
}

impl Task {
    pub fn key(self, tenant: TenantId) -> Key {
        key(Family::SavedTask, &[&self.due_ms.to_be_bytes(), tenant.as_bytes(), &self.id.to_be_bytes()])
    }

    pub fn in_key(key: &[u8]) -> Option<(TenantId, Self)> {
        let (due_ms, rest) = key.get(1..)?.split_first_chunk()?;
        let (tenant, id) = rest.split_last_chunk()?;
        let task = Self { due_ms: u64::from_be_bytes(*due_ms), id: u64::from_be_bytes(*id) };
        Some((TenantId::from_slice(tenant)?, task))
    }
}

/// The progress of a [`Task`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskRow {
    /// The path at which a purge continues. Without it, each step would scan the engine's tombstones again.
    pub next: Vec<u8>,
}

impl Row for SavedStateRow {
    const NAME: &'static str = "saved-state";
}

impl Row for SetRow {
    const NAME: &'static str = "saved-set";
    const VERSION: u8 = 3;

    /// Uses the oldest version that can hold the row, so that old logs replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let origin = (self.directories.as_slice(), self.actor);
        match (origin, self.accounting) {
            (([], None), Accounting::Quota) => encode_fields(1, self, 0),
            (_, Accounting::Quota) => encode_fields(2, &(self, origin), 0),
            (_, accounting) => encode_fields(Self::VERSION, &(self, origin, accounting), 0),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes {
            [1, rest @ ..] => decode_fields(Self::NAME, rest),
            [2, rest @ ..] => {
                let (row, directories, actor) = decode_fields(Self::NAME, rest)?;
                Ok(Self { directories, actor, ..row })
            }
            [3, rest @ ..] => {
                let (row, directories, actor, accounting) = decode_fields(Self::NAME, rest)?;
                Ok(Self { directories, actor, accounting, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

impl Row for SetNameRow {
    const NAME: &'static str = "saved-name";
}

impl Row for TaskRow {
    const NAME: &'static str = "saved-task";
}

/// Converts an entry's id to that of its copy in a set, or back. A share is bound to an id, and must not pass to a
/// later snapshot of the same name.
pub fn convert_id(id: EntryId, set: u64) -> EntryId {
    EntryId::from_random(id.0.as_u128() ^ (u128::from(set) << 80))
}

/// The key of a [`SavedStateRow`].
pub fn state(tenant: TenantId) -> Key {
    key(Family::SavedState, &[tenant.as_bytes()])
}

/// The key of a [`SetRow`].
pub fn set(tenant: TenantId, list: SavedList, id: u64) -> Key {
    key(Family::SavedSet, &[tenant.as_bytes(), &[list as u8], &(!id).to_be_bytes()])
}

/// The sets of a list that are older than the set `after`, newest first. Ids start at 1.
pub fn sets(tenant: TenantId, list: SavedList, after: Option<u64>) -> Range<Key> {
    set(tenant, list, after.map_or(u64::MAX, |id| id.saturating_sub(1)))..set(tenant, list, 0)
}

/// The key of a snapshot's [`SetNameRow`].
pub fn snapshot_name(tenant: TenantId, name: &str) -> Key {
    key(Family::SavedName, &[tenant.as_bytes(), &[1], name.as_bytes()])
}

/// The key of the [`SetNameRow`] of an unfinished recursive delete.
pub fn deletion(tenant: TenantId, directory: EntryId) -> Key {
    key(Family::SavedName, &[tenant.as_bytes(), &[0], directory.as_bytes()])
}

/// The key of the [`SetNameRow`] through which all readers of one version share a set.
pub fn held_name(tenant: TenantId, file: &HeldFile, path: &str) -> Key {
    let place = content_hash(
        format!("{} {path}", file.version.map(|id| id.to_string()).unwrap_or_default()).as_bytes(),
    );
    key(Family::SavedName, &[tenant.as_bytes(), &[2], file.entry.as_bytes(), &file.etag.0, &place.0])
}

/// The key of a saved entry, or a prefix of such keys.
pub fn entry(tenant: TenantId, id: u64, path: &[u8]) -> Key {
    key(Family::SavedEntry, &[tenant.as_bytes(), &id.to_be_bytes(), path])
}

/// The set and the path in a key of [`entry`].
pub fn entry_in(key: &[u8]) -> Option<(u64, &[u8])> {
    key.get(1 + ID_BYTES..)?.split_first_chunk().map(|(id, path)| (u64::from_be_bytes(*id), path))
}

/// The entries of all sets of a tree.
pub fn entries(tenant: TenantId) -> Range<Key> {
    under(key(Family::SavedEntry, &[tenant.as_bytes()]))
}

/// A tree's tasks that have this due time.
pub fn tasks(tenant: TenantId, due_ms: u64) -> Range<Key> {
    under(key(Family::SavedTask, &[&due_ms.to_be_bytes(), tenant.as_bytes()]))
}

/// The key of a [`SetNameRow`] with the last set that existed when `bucket` was deleted with its policy.
pub fn deleted_policy(tenant: TenantId, bucket: &str) -> Key {
    key(Family::DeletedPolicy, &[tenant.as_bytes(), bucket.as_bytes()])
}
