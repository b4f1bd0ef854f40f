//! What a client with open files needs: locks, handles and options of its writes.
//!
//! A *lease* is a claim that ends unless it is renewed. Its *holder* is a number that the client chooses, and is
//! private to the client's principal.

use hay_common::encryption::Encryption;
use hay_common::ids::{ContentHash, EntryId};
use serde::{Deserialize, Serialize};

/// Changes the meaning of a put, rename, delete or update of metadata.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WriteOptions {
    /// A program saves a file, which therefore keeps its grants, type, tags and headers.
    pub is_edit: bool,
    /// A new, empty file only reserves its name.
    pub is_placeholder: bool,
    /// A rename must not bring data into a directory that requires more encryption.
    pub requires_encryption: bool,
    /// The new content starts with all of the old one. Only a gateway sets this.
    pub is_append: bool,
    /// The id that the entry or its directory must have.
    pub anchor: Option<EntryId>,
    /// A file on which this holder must still have its locks.
    pub lease: Option<(EntryId, u64)>,
    /// The run of the mirror that writes. The log and the wire have it outside these options.
    #[serde(skip)]
    pub mirror_run: Option<u64>,
}

/// A lock on an inclusive range of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRange {
    pub first: u64,
    pub last: u64,
    pub is_exclusive: bool,
}

impl LockRange {
    pub fn conflicts_with(&self, other: &Self) -> bool {
        (self.is_exclusive || other.is_exclusive) && self.first <= other.last && other.first <= self.last
    }
}

/// Replaces all locks of one holder on a file, and renews their lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLocks {
    pub path: String,
    pub entry: EntryId,
    pub holder: u64,
    /// 0 starts a lease. Later requests count up, so that a delayed one undoes nothing.
    pub sequence: u64,
    /// Empty to end the lease.
    pub ranges: Vec<LockRange>,
    /// The client knows that the file no longer exists.
    pub is_removed: bool,
    pub is_dry_run: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseOp {
    SetLocks(SetLocks),
    /// Opens a handle on the file at a path, or renews the one at an address.
    Hold {
        path: String,
        holder: u64,
        if_match: Option<ContentHash>,
    },
    CloseHandle {
        id: u64,
        holder: u64,
    },
    /// Reports whether the write with this `Idempotency-Key` was applied. If it was not, it never will be.
    Settle {
        path: String,
        key: String,
    },
}

impl LeaseOp {
    /// Whether the operation only gives something up.
    pub fn is_release(&self) -> bool {
        match self {
            Self::SetLocks(set) => set.ranges.is_empty(),
            Self::CloseHandle { .. } => true,
            Self::Hold { .. } | Self::Settle { .. } => false,
        }
    }

    pub fn needs_write_access(&self) -> bool {
        match self {
            Self::SetLocks(set) => !set.is_dry_run && set.ranges.iter().any(|range| range.is_exclusive),
            Self::Settle { .. } => true,
            Self::Hold { .. } | Self::CloseHandle { .. } => false,
        }
    }

    pub fn path(&self) -> &str {
        match self {
            Self::SetLocks(SetLocks { path, .. }) | Self::Hold { path, .. } | Self::Settle { path, .. } => {
                path
            }
            Self::CloseHandle { .. } => "",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseAnswer {
    Done,
    /// Another holder has this lock, so nothing changed.
    Conflict(LockRange),
    Handle {
        id: u64,
        etag: ContentHash,
    },
    /// The settled write was applied, and stored this file if it was a put.
    Applied(Option<WrittenFile>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenFile {
    pub id: EntryId,
    pub etag: ContentHash,
    pub size: u64,
}

/// Asks whether a write would be accepted now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCheck {
    pub path: String,
    /// The size of the file after the write.
    pub size: u64,
    /// What the caller is about to write elsewhere in the tree.
    pub other_bytes: u64,
    /// The part of `size` that already counts, in an upload.
    pub uploaded_bytes: u64,
    pub is_append: bool,
}

/// Asks whether a delta would fit the quotas now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeltaCheck {
    pub path: String,
    /// The size of the file after the write.
    pub size: u64,
    /// The part of `size` that already counts, in an upload.
    pub uploaded_bytes: u64,
    /// The part of `size` that comes from the file at `path`.
    pub reused_bytes: u64,
    /// The new file has all of the old one, so the trash gets no copy.
    pub skips_trash: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeltaProspect {
    /// What the new file's chunks need.
    pub encryption: Encryption,
    /// Whether the tenant or a directory has a hard limit that covers the file.
    pub has_quota: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteProspect {
    /// At least this much more would fit. It is a fixed amount or 0, because the caller may not see the usage.
    pub spare_bytes: u64,
    pub keeps_versions: bool,
    /// `None` if no policy applies.
    pub encryption: Option<Encryption>,
}
