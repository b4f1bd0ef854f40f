//! Keys and values of resumable uploads. See [`super::keys`] and [`super::values`].
//!
//! An upload's chunks are stored like any file's, in the rows of an unpublished manifest that has the
//! upload's id. Completing even a file of a million chunks therefore adds only one row.

use std::ops::Range;

use hay_common::ids::{ManifestId, PrincipalId, TenantId, UploadId};
use hay_common::prefixed::encode_after;
use hay_metadata::files::PutFile;
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::tenants::UploadUsage;
use super::values::{Answer, DecodeRowError, Row, decode_current};

pub use hay_metadata::uploads::UploadMode;

/// The [`DuplicatesRow`] of an unpublished manifest or a multipart upload.
pub fn duplicates(tenant: TenantId, id: &[u8; ID_BYTES]) -> Key {
    key(Family::Duplicates, &[tenant.as_bytes(), id])
}

/// The bytes of one upload that added no content. Never 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DuplicatesRow(pub u64);

impl Row for DuplicatesRow {
    const NAME: &'static str = "duplicates";
}

/// The full identifier of an upload. An upload belongs to the principal that started it, whichever tree it
/// targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadKey {
    /// The tenant that owns the target tree.
    pub tenant: TenantId,
    /// The principal that started the upload.
    pub principal: PrincipalId,
    pub id: UploadId,
}

impl UploadKey {
    /// The key of the upload while it is in progress.
    pub fn upload(&self) -> Key {
        self.build_key(Family::Upload, &[])
    }

    /// The key of the upload's result after completion.
    pub fn done(&self) -> Key {
        self.build_key(Family::UploadDone, &[])
    }

    /// The expiry index key, for either state.
    pub fn expiry(&self, expires_ms: u64) -> Key {
        self.build_key(Family::UploadExpiry, &expires_ms.to_be_bytes())
    }

    fn build_key(&self, family: Family, prefix: &[u8]) -> Key {
        key(family, &[prefix, self.tenant.as_bytes(), self.principal.as_bytes(), self.id.as_bytes()])
    }

    /// The manifest that holds the upload's chunks.
    pub fn manifest(&self) -> ManifestId {
        ManifestId(self.id.0)
    }

    /// Parses the identifier from the end of any of the three keys.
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

/// The uploads in progress in a tree, optionally for one principal.
pub fn uploads(tenant: TenantId, principal: Option<PrincipalId>) -> Range<Key> {
    let principal = principal.as_ref().map(|id| id.as_bytes().as_slice());
    under(key(Family::Upload, &[tenant.as_bytes(), principal.unwrap_or_default()]))
}

/// The results of all completed uploads in a tree.
pub fn all_done(tenant: TenantId) -> Range<Key> {
    under(key(Family::UploadDone, &[tenant.as_bytes()]))
}

/// An upload in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRow {
    /// The put that completes the upload, without its content. An empty path marks a part for later
    /// concatenation.
    pub file: PutFile,
    /// The total size in bytes, once known.
    pub size: Option<u64>,
    pub mode: UploadMode,
    /// SHA-256 of the whole file, if the client declared it.
    pub digest: Option<[u8; 32]>,
    /// Opaque protocol metadata that is returned to the client unchanged.
    pub client_metadata: String,
    /// The start time, in ms.
    pub started_ms: u64,
    /// How long the upload is kept after data last arrived.
    pub ttl_ms: u64,
    /// The expiry, on the replicated clock.
    pub expires_ms: u64,
    /// Number of times that received data was replaced.
    pub replaced: u64,
    /// The upload's part of its tree's usage. Version 2 of the row appends it.
    #[serde(skip)]
    pub counted: UploadUsage,
}

/// The result of a completed upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadDoneRow {
    /// The reply to the completion. For a part, it names the upload that the part went into.
    pub answer: Answer,
    /// The file's path.
    pub path: String,
    /// The file's media type.
    pub content_type: Option<String>,
    /// As in [`UploadRow::client_metadata`].
    pub client_metadata: String,
    /// The expiry, on the replicated clock.
    pub expires_ms: u64,
}

impl Row for UploadRow {
    const NAME: &'static str = "upload";
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        let encoded = match self.counted.is_zero() {
            true => encode_after(vec![1], self),
            false => encode_after(vec![2], &(self, self.counted)),
        };
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let decoded = match bytes.split_first() {
            Some((1, rest)) => postcard::take_from_bytes(rest),
            Some((2, rest)) => postcard::take_from_bytes::<(Self, UploadUsage)>(rest)
                .map(|((row, counted), rest)| (Self { counted, ..row }, rest)),
            _ => return decode_current(bytes),
        };
        match decoded {
            Ok((row, [])) => Ok(row),
            Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
        }
    }
}

impl Row for UploadDoneRow {
    const NAME: &'static str = "upload-done";
}
