//! The arguments of the commands that filers propose themselves.

use hay_common::ids::{ContentHash, Cookie, CopyId, EntryId, TenantId, UploadId, VolumeId};
use hay_common::model::{Copy, CopyState};
use hay_metadata::losses::VolumeLoss;
use serde::{Deserialize, Serialize};

use crate::command::TokenHash;
use crate::schema::keys::Key;

/// A read of a file in another tenant's tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrossTenantRead {
    /// The tenant that owns the file.
    pub tree: TenantId,
    pub path: String,
    pub entry: EntryId,
}

/// One cross-tenant read in a batch, with its caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedRead {
    /// The reader's token.
    pub token: TokenHash,
    /// The request id.
    pub request: Option<u64>,
    pub path: String,
    pub entry: EntryId,
}

/// A copy that is marked for deletion, with the location of its needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedCopy {
    pub hash: ContentHash,
    pub copy: CopyId,
    pub volume: VolumeId,
    /// The needle's cookie.
    pub cookie: Cookie,
}

/// The position of the scan for location hints after one of its commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanPosition {
    /// The scan continues at this entry key.
    At(Key),
    Finished,
}

/// One change to the record of losses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossChange {
    /// Replaces a volume's row if it still equals `before`. An audit's result thus never hides a finding that
    /// arrived during the audit.
    Volume { volume: VolumeId, before: Option<VolumeLoss>, after: Option<VolumeLoss> },
    /// Sets a copy's state, as an audit of its volume found it.
    Copy { hash: ContentHash, copy: CopyId, state: CopyState },
    /// A consistency check could not read a copy.
    Found { hash: ContentHash, copy: CopyId },
    /// An operator gives up a volume's unreadable copies.
    Abandon { volume: VolumeId },
    /// Refuses new copies in a volume. Requires [`crate::fences::SINCE`].
    Fence { volume: VolumeId },
    /// Accepts new copies in a volume again. Requires [`crate::fences::SINCE`].
    Unfence { volume: VolumeId },
}

/// Replaces one copy of a content with another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    pub hash: ContentHash,
    /// The surviving copy.
    pub winner: CopyId,
    /// The copy that is replaced.
    pub loser: CopyId,
    /// Maximum number of tenants to move.
    pub max: u32,
}

/// Something that a lifecycle rule can expire, with its escaped object key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expired {
    Current(String),
    /// A noncurrent version or a delete marker, by its number.
    History(String, u64),
    Upload(String, UploadId),
}

impl Expired {
    pub(crate) fn key(&self) -> &str {
        let (Self::Current(key) | Self::History(key, _) | Self::Upload(key, _)) = self;
        key
    }
}

/// Removes the items of one bucket that have expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub tenant: TenantId,
    pub bucket: EntryId,
    /// The length of a day in the rules.
    pub day_ms: u64,
    /// A random base for the ids of delete markers.
    pub seed: u128,
    pub items: Vec<Expired>,
}

/// A needle that was written to a volume for a staged copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed {
    pub hash: ContentHash,
    /// The sequence number under which the copy's bytes are staged.
    pub number: u64,
    /// The copy with its new location.
    pub copy: Copy,
    /// A random id under which the needle is recorded for collection if the copy no longer needs it.
    pub fallback_copy_id: CopyId,
}
