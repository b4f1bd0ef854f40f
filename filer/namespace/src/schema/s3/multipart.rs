//! Keys and values of multipart uploads.
//!
//! Through a link, a row 96 has the id of the owner's top-level directory and the key below it. In a shared
//! namespace, it has the id of the root.
//!
//! The bytes of open uploads count as bytes of unpublished manifests (13). The parts of a closed upload remain,
//! uncounted, until their row 98 is processed. The manifest that a completion builds records 0 bytes until it is
//! published. From version 11, that manifest may hold new chunks of the same data. An object with more than 4 parts
//! has a row 9b, which is removed with its manifest.

use std::ops::Range;

use hay_common::ids::{EntryId, ManifestId, ShareId, TenantId, UploadId};
use hay_common::prefixed::encode_after;
use hay_metadata::s3::{
    CompletedUpload, ConditionKey, Digests, ObjectSettings, PartInfo, UploadChecksum, UploadRef,
};
use serde::{Deserialize, Serialize};

use crate::schema::keys::{Family, ID_BYTES, Key, key, under};
use crate::schema::tenants::UploadUsage;
use crate::schema::values::{Content, DecodeRowError, Row, decode_current};

/// The common prefix of the keys of a bucket's open uploads whose object key starts with `prefix`.
pub fn upload_prefix(tenant: TenantId, bucket: EntryId, prefix: &[u8]) -> Key {
    key(Family::Multipart, &[tenant.as_bytes(), bucket.as_bytes(), prefix])
}

/// An open upload. The bucket is named by its id, so a new bucket of the same name starts without uploads.
pub fn upload(tenant: TenantId, bucket: EntryId, upload: &UploadRef) -> Key {
    let object = upload.key.as_bytes();
    key(Family::Multipart, &[tenant.as_bytes(), bucket.as_bytes(), object, &[0], upload.id.as_bytes()])
}

/// The object key and the upload id in a key of [`upload`].
pub fn upload_in(key: &[u8]) -> Option<(&str, UploadId)> {
    let (rest, id) = key.get(1 + 2 * ID_BYTES..)?.split_last_chunk::<ID_BYTES>()?;
    Some((str::from_utf8(rest.strip_suffix(&[0])?).ok()?, UploadId::from_slice(id)?))
}

/// The result of the upload with the given key of [`upload`].
pub fn result_of(upload: &[u8]) -> Key {
    key(Family::MultipartResult, &[upload.get(1..).unwrap_or_default()])
}

/// A part.
pub fn part(tenant: TenantId, upload: UploadId, number: u16) -> Key {
    key(Family::MultipartPart, &[tenant.as_bytes(), upload.as_bytes(), &number.to_be_bytes()])
}

/// All parts of an upload. The start of the range is their common prefix.
pub fn parts(tenant: TenantId, upload: UploadId) -> Range<Key> {
    under(key(Family::MultipartPart, &[tenant.as_bytes(), upload.as_bytes()]))
}

/// The number in a key of [`part`].
pub fn part_number(key: &[u8]) -> Option<u16> {
    key.last_chunk().copied().map(u16::from_be_bytes)
}

/// Schedules the removal of all uploads, results or parts whose key starts with `prefix`.
pub fn expiry(ms: u64, prefix: &[u8]) -> Key {
    key(Family::MultipartExpiry, &[&ms.to_be_bytes(), prefix])
}

/// The prefix in a key of [`expiry`].
pub fn expiring_prefix(key: &[u8]) -> Option<&[u8]> {
    key.get(1 + 8..).filter(|prefix| prefix.len() > ID_BYTES)
}

/// The number of a tenant's open uploads.
pub fn upload_count(tenant: TenantId) -> Key {
    key(Family::MultipartCount, &[tenant.as_bytes()])
}

/// The parts of the objects that use a manifest.
pub fn part_list(tenant: TenantId, manifest: ManifestId) -> Key {
    key(Family::PartList, &[tenant.as_bytes(), manifest.as_bytes()])
}

/// The common prefix of a tenant's keys in a family.
pub fn tenant_prefix(family: Family, tenant: TenantId) -> Key {
    key(family, &[tenant.as_bytes()])
}

/// The tenant in any of these keys, other than [`expiry`].
pub fn tenant_in(key: &[u8]) -> Option<TenantId> {
    TenantId::from_slice(key.get(1..=ID_BYTES)?)
}

/// An open upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartRow {
    /// The canonical id that the caller had when it started the upload. It is only displayed.
    pub initiator: String,
    /// In ms since the Unix epoch.
    pub created_ms: u64,
    pub checksum: Option<UploadChecksum>,
    /// The object's settings. The bucket's default encryption is already applied.
    pub settings: ObjectSettings,
    /// The values for policy conditions that describe the object. Only the first request carries them.
    pub conditions: Vec<(ConditionKey, String)>,
    /// In log time. Each part extends it.
    pub expires_ms: u64,
    /// The total size of the parts, which is included in the tenant's `uploading_bytes`.
    pub bytes: u64,
    /// The number of parts stored so far, including replaced ones.
    pub revision: u64,
    /// The revocable share from which the source of any part was imported. Version 2 of the row appends it.
    #[serde(skip)]
    pub source_share: Option<ShareId>,
    /// The upload's part of its tree's usage. Version 3 of the row appends it.
    #[serde(skip)]
    pub counted: UploadUsage,
}

/// A part. It holds references to its content like an entry, until the row is removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRow {
    pub content: Content,
    pub digests: Digests,
    /// In ms since the Unix epoch.
    pub modified_ms: u64,
    /// The upload's revision once this part was stored.
    pub revision: u64,
}

/// The result of a completed upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartResultRow {
    pub result: CompletedUpload,
    /// As in [`MultipartRow::conditions`].
    pub conditions: Vec<(ConditionKey, String)>,
    /// In log time.
    pub expires_ms: u64,
}

/// The number of a tenant's open uploads. Never 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartCountRow(pub u32);

/// A part list that is too long for an entry. It is removed with its manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartListRow(pub Vec<PartInfo>);

/// The parts from which an object was made.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum PartList {
    /// The object was not uploaded in parts.
    #[default]
    None,
    Inline(Vec<PartInfo>),
    /// This many parts, in the [`PartListRow`] of the object's manifest.
    Stored(u16),
}

impl PartList {
    /// The number of parts.
    pub fn count(&self) -> u16 {
        match self {
            Self::None => 0,
            Self::Inline(parts) => parts.len() as u16,
            Self::Stored(count) => *count,
        }
    }
}

impl Row for MultipartRow {
    const NAME: &'static str = "multipart";
    const VERSION: u8 = 3;

    fn encode(&self) -> Vec<u8> {
        let encoded = match self.source_share {
            share if !self.counted.is_zero() => encode_after(vec![3], &(self, share, self.counted)),
            None => encode_after(vec![1], self),
            Some(share) => encode_after(vec![2], &(self, share)),
        };
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let decoded = match bytes.split_first() {
            Some((1, rest)) => postcard::take_from_bytes(rest),
            Some((2, rest)) => postcard::take_from_bytes::<(Self, ShareId)>(rest)
                .map(|((row, share), rest)| (Self { source_share: Some(share), ..row }, rest)),
            Some((3, rest)) => postcard::take_from_bytes::<(Self, Option<ShareId>, UploadUsage)>(rest)
                .map(|((row, source_share, counted), rest)| (Self { source_share, counted, ..row }, rest)),
            _ => return decode_current(bytes),
        };
        match decoded {
            Ok((row, [])) => Ok(row),
            Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
        }
    }
}

impl Row for PartRow {
    const NAME: &'static str = "multipart-part";
}

impl Row for MultipartResultRow {
    const NAME: &'static str = "multipart-result";
}

impl Row for MultipartCountRow {
    const NAME: &'static str = "multipart-count";
}

impl Row for PartListRow {
    const NAME: &'static str = "part-list";
}
