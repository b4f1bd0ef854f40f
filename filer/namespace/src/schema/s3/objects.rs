//! The S3 state of an entry, and the history of versioned objects. See [`crate::s3::objects`].
//!
//! An object's current version is its entry. Its older versions and all its delete markers are its *history*:
//! rows of the same type, newest first. A version id holds the version's number in its upper half, so one
//! lookup finds the row. The null version has no id, so a separate row holds its number.
//!
//! If an object has history but no entry (20), its newest row 94 is a delete marker. A version id is the version's
//! number followed by 64 random bits. Numbers count up within one path, and the null version gets one when it enters
//! the history. A row 94 counts as a file in usage (13).

use std::ops::Range;

use hay_common::ids::TenantId;
use hay_common::model::Md5;
use hay_metadata::s3::{Acl, Digests, ETag, ObjectEncryption, Retention, StoredHeader, Tags, VersionId};
use serde::{Deserialize, Serialize};

use super::multipart::PartList;
use crate::schema::keys::{Family, ID_BYTES, Key, key, under};
use crate::schema::values::{Attribute, EMPTY_HASH, EntryRow, Row};

/// The MD5 of no data.
const EMPTY_MD5: u128 = 0xd41d_8cd9_8f00_b204_e980_0998_ecf8_427e;

/// The name of MD5 in [`Attribute::Checksum`].
const MD5_ALGORITHM: &str = "md5";

/// What S3 stores for a version besides its content type and user metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectAttributes {
    /// `None` if the data was written through the native API.
    pub digests: Option<Digests>,
    pub parts: PartList,
    pub headers: Vec<(StoredHeader, String)>,
    pub tags: Tags,
    pub acl: Acl,
    pub retention: Option<Retention>,
    /// `None` if a legal hold was never set.
    pub legal_hold: Option<bool>,
    pub encryption: ObjectEncryption,
}

impl Attribute {
    /// The MD5 of a file that is written through the native API.
    pub fn md5(md5: Md5) -> Self {
        Self::Checksum { algorithm: MD5_ALGORITHM.to_owned(), digest: md5.to_vec() }
    }
}

impl EntryRow {
    /// The standard headers that S3 has stored with the entry.
    pub fn stored_headers(&self) -> &[(StoredHeader, String)] {
        self.object().map(|object| object.headers.as_slice()).unwrap_or_default()
    }

    /// The entry's S3 state, if it has any.
    pub fn object(&self) -> Option<&ObjectAttributes> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::Object(object) => Some(&**object),
            _ => None,
        })
    }

    /// The MD5 that a native write stored.
    pub fn native_md5(&self) -> Option<Md5> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::Checksum { algorithm, digest } if algorithm == MD5_ALGORITHM => {
                digest.as_slice().try_into().ok()
            }
            _ => None,
        })
    }

    /// The MD5 of the file's bytes, if either API stored it.
    pub fn md5(&self) -> Option<Md5> {
        match self.object().and_then(|object| object.digests.as_ref()) {
            Some(Digests { etag, .. }) => (etag.parts == 0 && !self.is_ciphertext()).then_some(etag.digest),
            None => self.native_md5(),
        }
    }

    /// Whether the stored bytes are encrypted with a customer's key.
    pub fn is_ciphertext(&self) -> bool {
        self.object().is_some_and(|object| matches!(object.encryption, ObjectEncryption::Customer(_)))
    }

    /// Replaces the entry's S3 state.
    pub fn set_object(&mut self, object: ObjectAttributes) {
        self.attributes.retain(|attribute| !matches!(attribute, Attribute::Object(_)));
        self.attributes.push(Attribute::Object(Box::new(object)));
    }

    /// Whether the entry is a directory that exists only as the parent of S3 objects.
    pub fn is_implicit(&self) -> bool {
        self.attributes.contains(&Attribute::Implicit)
    }

    pub fn version_id(&self) -> VersionId {
        self.version.map_or(VersionId::Null, VersionId::Id)
    }
}

/// The ETag of a file or folder marker.
pub fn etag_of(entry: &EntryRow) -> ETag {
    match (entry.object().and_then(|object| object.digests.as_ref()), entry.content.hash()) {
        (Some(digests), _) => digests.etag,
        (None, Some(hash)) if hash != EMPTY_HASH => {
            entry.native_md5().map_or_else(|| ETag::of_native(&hash), |digest| ETag { digest, parts: 0 })
        }
        (None, _) => ETag { digest: EMPTY_MD5.to_be_bytes(), parts: 0 },
    }
}

/// Builds a version id. A number can be used again once its version is deleted, but not with the same
/// `random`.
pub fn version_id(number: u64, random: u64) -> u128 {
    u128::from(number) << 64 | u128::from(random)
}

/// The position of a version among those of its object. Newer versions have higher numbers.
pub fn version_number(id: u128) -> u64 {
    (id >> 64) as u64
}

/// The key of a history row, whose value is an [`EntryRow`].
pub fn history(tenant: TenantId, path: &[u8], number: u64) -> Key {
    key(Family::History, &[tenant.as_bytes(), path, &[0], &(!number).to_be_bytes()])
}

/// The history of one object, newest first.
pub fn history_of(tenant: TenantId, path: &[u8]) -> Range<Key> {
    under(key(Family::History, &[tenant.as_bytes(), path, &[0]]))
}

/// The history of all objects whose path starts with `prefix`, in path order.
pub fn history_under(tenant: TenantId, prefix: &[u8]) -> Range<Key> {
    under(key(Family::History, &[tenant.as_bytes(), prefix]))
}

/// The path and the version number in a key of [`history`].
pub fn history_in(key: &[u8]) -> Option<(&[u8], u64)> {
    let (path, number) = key.get(1 + ID_BYTES..)?.split_last_chunk()?;
    Some((path.strip_suffix(&[0])?, !u64::from_be_bytes(*number)))
}

/// Locates the null version of an object. Exists only while that version is in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NullVersionRow {
    pub number: u64,
}

impl Row for NullVersionRow {
    const NAME: &'static str = "null-version";
}

/// The key of a [`NullVersionRow`].
pub fn null_version(tenant: TenantId, path: &[u8]) -> Key {
    key(Family::NullVersion, &[tenant.as_bytes(), path])
}
