//! What is kept of uploads that take several requests: keys and values. See [`super::keys`] and [`super::values`].
//!
//! What has come of a file stands where the chunks of every file do: in the rows of a manifest that no entry has yet, and that has the upload's
//! id. So a file of a million chunks needs one row more when it is complete.

use std::ops::Range;

use hay_common::ids::{ManifestId, PrincipalId, TenantId, UploadId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::{Answer, Row};
use crate::command::PutFile;

/// Names an upload: it is its principal's alone, in whosever tree its file is to stand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Whose tree it is.
    pub tenant: TenantId,
    /// Who has begun it.
    pub principal: PrincipalId,
    /// Which.
    pub id: UploadId,
}

impl Place {
    /// An upload that is under way.
    pub fn upload(&self) -> Key {
        self.within(Family::Upload, &[])
    }

    /// What came of one that is over.
    pub fn done(&self) -> Key {
        self.within(Family::UploadDone, &[])
    }

    /// Either, by its expiry.
    pub fn expiry(&self, expires_ms: u64) -> Key {
        self.within(Family::UploadExpiry, &expires_ms.to_be_bytes())
    }

    fn within(&self, family: Family, front: &[u8]) -> Key {
        key(family, &[front, self.tenant.as_bytes(), self.principal.as_bytes(), self.id.as_bytes()])
    }

    /// The manifest in whose rows its chunks stand.
    pub fn manifest(&self) -> ManifestId {
        ManifestId(self.id.0)
    }

    /// That at the end of a key of any of the three.
    pub fn in_key(key: &[u8]) -> Option<Self> {
        let (rest, id) = key.split_last_chunk::<16>()?;
        let (rest, principal) = rest.split_last_chunk::<16>()?;
        let (_, tenant) = rest.split_last_chunk::<16>()?;
        Some(Self {
            tenant: TenantId::from_slice(tenant)?,
            principal: PrincipalId::from_slice(principal)?,
            id: UploadId::from_slice(id)?,
        })
    }
}

/// The uploads of a principal that are under way in a tree, or of all in it.
pub fn uploads(tenant: TenantId, principal: Option<PrincipalId>) -> Range<Key> {
    let principal = principal.as_ref().map(|id| id.as_bytes().as_slice());
    under(key(Family::Upload, &[tenant.as_bytes(), principal.unwrap_or_default()]))
}

/// What came of all uploads into a tree.
pub fn all_done(tenant: TenantId) -> Range<Key> {
    under(key(Family::UploadDone, &[tenant.as_bytes()]))
}

/// How the bytes of an upload come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrival {
    /// In pieces of this size, in any order.
    Pieces {
        /// The last one may have less.
        bytes: u32,
    },
    /// Each behind those before it.
    InOrder,
}

/// An upload that is under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRow {
    /// The put that it ends in, but for its content. Without a path: it is a part of which others make a file.
    pub file: PutFile,
    /// Bytes of the whole, once that is known.
    pub size: Option<u64>,
    /// How they come.
    pub arrival: Arrival,
    /// SHA-256 of the whole, where it was announced.
    pub digest: Option<[u8; 32]>,
    /// What a protocol has to give back as it came.
    pub note: String,
    /// When it was begun, in ms.
    pub begun_ms: u64,
    /// How long it is kept after something has come.
    pub life_ms: u64,
    /// Given up then, in log time.
    pub expires_ms: u64,
    /// How often something that had come gave way to something else.
    pub replaced: u64,
}

/// What came of an upload that is over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadDoneRow {
    /// What completing it gave; of a part the upload that it went into.
    pub answer: Answer,
    /// Where the file stands.
    pub path: String,
    /// Its media type.
    pub content_type: Option<String>,
    /// As in [`UploadRow::note`].
    pub note: String,
    /// Forgotten then, in log time.
    pub expires_ms: u64,
}

impl Row for UploadRow {
    const NAME: &'static str = "upload";
}

impl Row for UploadDoneRow {
    const NAME: &'static str = "upload-done";
}
