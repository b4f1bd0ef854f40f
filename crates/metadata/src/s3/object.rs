//! Objects and their attributes.

use std::fmt;

use hay_common::ids::{ContentHash, ManifestId};
use hay_permissions::s3::Acl;
use serde::{Deserialize, Serialize};

/// Name-value pairs, sorted by name.
pub type Tags = Vec<(String, String)>;

/// An entity tag. Its text form has no quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ETag {
    pub digest: [u8; 16],
    /// The suffix `-N`, or 0 for none. Clients take a tag without a suffix for the MD5 of the data.
    pub parts: u16,
}

impl ETag {
    /// The tag of a file that was written through the native API without an MD5.
    pub fn of_native(hash: &ContentHash) -> Self {
        Self { digest: hash.0.first_chunk().copied().unwrap_or_default(), parts: 1 }
    }

    /// Parses the text form, with or without quotes.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_matches('"');
        let (digits, parts) = match text.split_once('-') {
            Some((digits, parts)) => (digits, parts.parse().ok().filter(|parts| *parts > 0)?),
            None => (text, 0),
        };
        Some(Self { digest: parse_hex(digits)?.to_be_bytes(), parts })
    }
}

impl fmt::Display for ETag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.digest))?;
        if self.parts > 0 { write!(f, "-{}", self.parts) } else { Ok(()) }
    }
}

/// Whether a media type is HTML or XML, which includes SVG. Browsers run the scripts of both.
pub fn is_markup(content_type: &[u8]) -> bool {
    let contains = |word: &[u8]| content_type.windows(word.len()).any(|text| text.eq_ignore_ascii_case(word));
    contains(b"html") || contains(b"xml")
}

/// Parses exactly 32 hexadecimal digits.
fn parse_hex(digits: &str) -> Option<u128> {
    let is_valid = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(digits, 16).ok().filter(|_| is_valid)
}

/// The id of one version of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionId {
    /// The version that was written while versioning was off or suspended.
    Null,
    Id(u128),
}

impl VersionId {
    /// Parses the text form.
    pub fn parse(text: &str) -> Option<Self> {
        if text == "null" { Some(Self::Null) } else { parse_hex(text).map(Self::Id) }
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Id(id) => write!(f, "{id:032x}"),
        }
    }
}

/// An object in the request's bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRef {
    pub key: String,
    /// `None` selects the latest version.
    pub version: Option<VersionId>,
}

/// An algorithm of the `x-amz-checksum-*` headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChecksumAlgorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// A checksum that a client supplied or requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    pub algorithm: ChecksumAlgorithm,
    /// Big-endian for a CRC.
    pub digest: Vec<u8>,
    /// For a checksum of the parts' checksums, the number of parts. 0 for a checksum of the data.
    pub parts: u16,
}

/// What the gateway computed while it received an object or a part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    /// The random value with which the data was encrypted under a customer's key.
    pub nonce: Option<[u8; 16]>,
}

/// A standard header that is stored with an object and returned with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredHeader {
    CacheControl,
    ContentDisposition,
    ContentEncoding,
    ContentLanguage,
    Expires,
    /// Only a label: it does not affect where the data is stored. Absent for [`STANDARD_CLASS`].
    StorageClass,
}

/// The storage class of an object that has no other.
pub const STANDARD_CLASS: &str = "STANDARD";

/// Returns the storage class among an object's stored headers, unless it is the standard one.
pub fn storage_class(headers: &[(StoredHeader, String)]) -> Option<&str> {
    headers
        .iter()
        .find_map(|(header, value)| (*header == StoredHeader::StorageClass).then_some(value.as_str()))
}

/// How strictly a retention period binds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionMode {
    /// A caller with the right to bypass it can shorten or ignore it.
    Governance,
    /// Nobody can shorten it.
    Compliance,
}

/// The period during which a version cannot be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub mode: RetentionMode,
    /// In ms since the Unix epoch.
    pub until_ms: u64,
}

/// Recognises a customer's key without revealing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomerKeyCheck {
    pub salt: [u8; 16],
    pub tag: [u8; 32],
}

/// The server-side encryption of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ObjectEncryption {
    /// In a request, the bucket's default.
    #[default]
    None,
    /// SSE-S3: under the tenant's secret.
    Server,
    /// SSE-C: the gateway encrypts the data with the customer's key before it is split into chunks.
    Customer(CustomerKeyCheck),
}

/// Everything that a client sets on an object besides its data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectSettings {
    pub content_type: Option<String>,
    /// Names are lower-case, sorted and unique.
    pub user_metadata: Vec<(String, String)>,
    pub headers: Vec<(StoredHeader, String)>,
    pub tags: Tags,
    pub acl: Acl,
    pub retention: Option<Retention>,
    /// `None` if a legal hold was never set.
    pub legal_hold: Option<bool>,
    pub encryption: ObjectEncryption,
}

/// One version of an object. A folder marker is an empty object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectInfo {
    /// `None` if the bucket has never had versioning.
    pub version: Option<VersionId>,
    pub size: u64,
    /// In ms since the Unix epoch.
    pub modified_ms: u64,
    pub content_hash: ContentHash,
    pub manifest: Option<ManifestId>,
    pub digests: Digests,
    /// The tags, the ACL and the lock settings are included only as far as the caller may read them.
    pub settings: ObjectSettings,
    /// The number of parts, or 0 if the object was not uploaded in parts.
    pub parts: u16,
    /// Whether the object was imported from a share that its owner can revoke.
    pub is_revocable: bool,
    /// When a lifecycle rule expires the object, in ms since the Unix epoch, and that rule's id.
    pub expiry: Option<(u64, String)>,
}

/// The value of `If-Match` or `If-None-Match`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ETagMatch {
    Any,
    /// Tags that cannot be parsed are left out.
    OneOf(Vec<ETag>),
}

impl ETagMatch {
    /// Whether an existing object with this tag matches.
    pub fn matches(&self, etag: &ETag) -> bool {
        match self {
            Self::Any => true,
            Self::OneOf(tags) => tags.contains(etag),
        }
    }
}

/// The preconditions of a write or delete, which its commit checks. The default has none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WriteCondition {
    pub if_match: Option<ETagMatch>,
    pub if_none_match: Option<ETagMatch>,
    /// The object must have this size.
    pub size: Option<u64>,
    /// The object must have been modified in this second since the Unix epoch.
    pub modified_s: Option<u64>,
}
