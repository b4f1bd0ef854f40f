//! The values of all rows: a version byte followed by postcard. Enum variants may only be appended.
//!
//! Adding a field requires a new row version. A value with a newer version is refused, never guessed at.

use hay_common::encryption::Encryption;
use hay_common::ids::{ContentHash, Cookie, EntryId, ManifestId, ShareId, TenantId};
use hay_common::model::{Chunk, EntryInfo, EntryKind};
use hay_common::prefixed::encode_after;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::arrival::Arrival;
use super::hints::LocationHint;
use super::hot_rows::{HotRow, hot_row};
use super::links::StoredTarget;
use super::s3::objects::ObjectAttributes;

pub use super::audit::*;
pub use super::backups::*;
pub use super::charging::{ContentRefRow, Meter};
pub use super::copies::CopyRow;
pub use super::feed::*;
pub use super::grants::{GrantIndexRow, GrantRow};
pub use super::principals::{PrincipalKind, PrincipalNameRow, PrincipalRow, Role};
pub use super::sessions::{Answer, IdempotencyRow, SessionRow};
pub use super::staged::*;
pub use super::state_version::*;
pub use super::tenants::*;

pub use hay_metadata::keys::Access;

/// The version of the database layout, stored in the row [`super::keys::format`].
pub const FORMAT_VERSION: u32 = 2;

pub use super::principals::TokenRow;

/// Nearly all rows and commands encode to fewer bytes than this.
const ENCODED_BYTES_TYPICAL: usize = 384;

/// Why a stored value cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeRowError {
    /// The bytes are corrupt.
    #[error("corrupt {row} row")]
    Damaged {
        /// The kind of row.
        row: &'static str,
    },
    /// Written by a later version of this program.
    #[error(
        "{row} row has version {found}, but this program supports only up to {known}; use a \
         newer release"
    )]
    NewerVersion {
        /// The kind of row.
        row: &'static str,
        /// The version that was found.
        found: u8,
        /// The highest supported version.
        known: u8,
    },
}

/// A stored value, prefixed with a version byte.
pub trait Row: Serialize + DeserializeOwned {
    /// The row's name in error messages.
    const NAME: &'static str;
    /// The current version of the encoding.
    const VERSION: u8 = 1;
    /// Whether this is a hot row, which nearly every command reads or changes: see [`HotRow`].
    const IS_HOT: bool = false;

    /// Converts to the cached form, if this [is a hot row](Self::IS_HOT).
    fn to_hot(&self) -> Option<HotRow> {
        None
    }

    /// Converts back from the cached form.
    fn from_hot(_: HotRow) -> Option<Self> {
        None
    }

    /// The bytes of file content in the value, used to size the encoding buffer.
    fn content_bytes(&self) -> usize {
        0
    }

    /// Encodes the value for storage.
    fn encode(&self) -> Vec<u8> {
        encode_fields(Self::VERSION, self, self.content_bytes())
    }

    /// Decodes what [`Row::encode`] wrote.
    ///
    /// # Errors
    /// The error distinguishes corrupt data from a newer version.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        decode_current(bytes)
    }
}

pub(super) fn encode_fields(version: u8, fields: &impl Serialize, content_bytes: usize) -> Vec<u8> {
    // postcard pushes single bytes, which is cheaper into a fixed buffer than into a `Vec`.
    let mut buffer = [0; ENCODED_BYTES_TYPICAL];
    if content_bytes < ENCODED_BYTES_TYPICAL
        && let Ok(bytes) = postcard::to_slice(fields, &mut buffer)
    {
        return [&[version][..], &*bytes].concat();
    }
    let mut bytes = Vec::with_capacity(2 * ENCODED_BYTES_TYPICAL + content_bytes);
    bytes.push(version);
    // Growing a `Vec` cannot fail, and postcard supports all types that rows contain.
    encode_after(bytes, fields).unwrap_or_default()
}

/// Decodes what follows the version byte.
pub(super) fn decode_fields<T: DeserializeOwned>(
    row: &'static str,
    bytes: &[u8],
) -> Result<T, DecodeRowError> {
    match postcard::take_from_bytes(bytes) {
        Ok((fields, [])) => Ok(fields),
        Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row }),
    }
}

/// Encodes a row whose newest fields are skipped by serde, and given in `added`. Without them, the row keeps its
/// previous version, so that old logs replay to the same bytes.
pub(super) fn encode_extended<R: Row>(row: &R, added: Option<impl Serialize>) -> Vec<u8> {
    match added {
        Some(added) => encode_fields(R::VERSION, &(row, added), 0),
        None => encode_fields(R::VERSION - 1, row, 0),
    }
}

/// The inverse of [`encode_extended`].
pub(super) fn decode_extended<R: Row, A: DeserializeOwned + Default>(
    bytes: &[u8],
) -> Result<(R, A), DecodeRowError> {
    match bytes.split_first() {
        Some((version, rest)) if *version == R::VERSION => decode_fields(R::NAME, rest),
        Some((version, rest)) if *version == R::VERSION - 1 => {
            Ok((decode_fields(R::NAME, rest)?, A::default()))
        }
        _ => Ok((decode_current(bytes)?, A::default())),
    }
}

/// Decodes a row of the current version.
pub(super) fn decode_current<R: Row>(bytes: &[u8]) -> Result<R, DecodeRowError> {
    let damaged = DecodeRowError::Damaged { row: R::NAME };
    match bytes.split_first() {
        Some((version, rest)) if *version == R::VERSION => decode_fields(R::NAME, rest),
        Some((version, _)) if *version > R::VERSION => {
            Err(DecodeRowError::NewerVersion { row: R::NAME, found: *version, known: R::VERSION })
        }
        Some(_) | None => Err(damaged),
    }
}

macro_rules! rows {
    ($($row:ty = $name:literal),* $(,)?) => {$(impl Row for $row { const NAME: &'static str = $name; })*};
}

rows! {
    FormatRow = "format",
    TenantNameRow = "tenant-name",
    EntryRow = "entry",

    RefsRow = "refs",
    Answer = "answer",
    IdempotencyRow = "idempotency",
    GcCountersRow = "gc-counters",
    MarkedRow = "deletion-mark",
    QueueStartRow = "queue-start",
    EmptyValue = "mark",
}

impl Row for Counters {
    const NAME: &'static str = "counters";
    hot_row!(Counters);
}

/// The empty value of a row whose key holds all its information.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptyValue;

/// The value in the delete queue of a [spare](crate::spares). That of any other copy is [`EmptyValue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpareRow {
    /// The tenant whose upload has replaced the copy.
    pub tenant: TenantId,
}

impl Row for SpareRow {
    const NAME: &'static str = "spare copy";
}

/// The version of the database layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatRow {
    /// See [`FORMAT_VERSION`].
    pub version: u32,
}

/// The log time and state-machine version, which every command reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTimeRow {
    /// The clock replicated in the log, in ms since the Unix epoch. Never decreases.
    pub ms: u64,
    /// The active state-machine version: see [`STATE_VERSION`]. Never decreases.
    pub version: u8,
    /// The shipper's epoch, while the off-site copy is on. It is repeated here to save each write a lookup.
    pub ship_epoch: Option<u64>,
    /// Counts the changes to the event rules for all tenants, so that a write need not look them up.
    #[serde(skip)]
    pub rules_epoch: u64,
}

impl LogTimeRow {
    pub fn new(ms: u64, version: u8) -> Self {
        Self { ms, version, ship_epoch: None, rules_epoch: 0 }
    }
}

impl Row for LogTimeRow {
    const NAME: &'static str = "log-time";
    const VERSION: u8 = 4;
    hot_row!(LogTime);

    fn encode(&self) -> Vec<u8> {
        match (self.ship_epoch, self.rules_epoch) {
            (None, 0) => encode_fields(2, &(self.ms, self.version), 0),
            (_, rules_epoch) => encode_extended(self, (rules_epoch > 0).then_some(rules_epoch)),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes {
            [1, rest @ ..] => decode_fields(Self::NAME, rest).map(|ms| Self::new(ms, 1)),
            [2, rest @ ..] => decode_fields(Self::NAME, rest).map(|(ms, version)| Self::new(ms, version)),
            _ => decode_extended(bytes).map(|(row, rules_epoch)| Self { rules_epoch, ..row }),
        }
    }
}

/// Totals over all tenants, updated in the same write as the rows that they count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Number of `ContentRef` rows.
    pub contents_owned: u64,
    /// The sum of the reference counts in `ContentRef` rows.
    pub references: u64,
    /// Number of `Copy` rows.
    pub copies: u64,
    /// The stored bytes of all copies.
    pub copy_bytes: u64,
    /// Rows of the delete queue.
    pub delete_queue: u64,
    /// Manifests that no entry uses yet.
    pub manifests_unpublished: u64,
    /// Manifests in use.
    pub manifests_published: u64,
    /// Manifests whose references are being dropped.
    pub manifests_draining: u64,
    /// Number of `Session` rows.
    pub sessions: u64,
}

/// Garbage collection counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GcCountersRow {
    /// Copies that are marked for deletion.
    pub marked: u64,
    /// Their stored bytes.
    pub marked_bytes: u64,
    /// Copies collected so far, cumulative.
    pub collected: u64,
    /// Their stored bytes.
    pub collected_bytes: u64,
}

/// The start of the unprocessed part of the delete queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStartRow {
    /// A lower bound on all present and future keys of the queue.
    pub key: Vec<u8>,
}

/// A copy that is marked for deletion. The key holds its volume, hash and id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedRow {
    /// The needle's cookie.
    pub cookie: Cookie,
    /// When the copy was marked, on the replicated clock.
    pub since_ms: u64,
}

/// Maps a name to its tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantNameRow {
    pub tenant: TenantId,
}

/// The file, directory or link at a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRow {
    /// Never reused.
    pub id: EntryId,
    /// The S3 version id, or `None` for the null version. See [`super::s3::objects`].
    pub version: Option<u128>,
    /// Whether this version marks the file as deleted. Set only in history rows and incomplete snapshots.
    pub delete_marker: bool,
    pub content: Content,
    /// The proposer's clock at the last change, in ms since the Unix epoch.
    pub modified_ms: u64,
    pub attributes: Vec<Attribute>,
}

/// The kind and content of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    Directory,
    /// An empty file.
    Empty,
    /// A file of one chunk, which the entry references directly.
    Chunk(Chunk),
    /// A file of several chunks, which its manifest references.
    Manifest {
        id: ManifestId,
        /// The root of the manifest's hash tree.
        root: ContentHash,
        chunk_count: u32,
        /// Size in bytes.
        size: u64,
    },
    /// A link. `Attribute::StoredTarget` holds its target.
    Link,
    /// The mount of a shared namespace, which `Attribute::StoredTarget` names.
    Mount,
}

/// An attribute of an entry. Each kind occurs at most once, except those that name a protocol or algorithm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attribute {
    /// The media type that the client supplied.
    ContentType(String),
    /// The client's name-value pairs, ordered by name.
    UserMetadata(Vec<(String, String)>),
    /// An ETag assigned by another protocol.
    EntityTag { protocol: String, value: String },
    /// A checksum of the whole file.
    Checksum {
        /// For example `sha256` or `crc32c`.
        algorithm: String,
        digest: Vec<u8>,
    },
    /// The entry may have permission tuples. Without this flag, checks skip the lookup.
    HasGrants,
    /// The file was imported from this share, and is readable until the share is revoked.
    Imported(ShareId),
    /// The target of a link or mount.
    StoredTarget(StoredTarget),
    /// The link cannot be written through, because an ordinary user or another tenant created it.
    ReadOnly,
    /// Where the content of a single-chunk file was last known to be stored.
    LocationHint(LocationHint),
    /// The directory is a bucket that has a row of [`super::s3::buckets::bucket`].
    HasSettings,
    /// What S3 stores for a file or folder marker.
    Object(Box<ObjectAttributes>),
    /// The directory exists only as the parent of S3 objects, and is removed with the last of them.
    Implicit,
    /// Only in the trash: the grants that ended when the entry was deleted. They give no access.
    FormerGrants(super::saved::FormerGrants),
    /// The empty file only reserves its name. It causes no event, and enters neither the trash nor the history.
    Placeholder,
    /// A request named this directory itself, so it stays when S3 deletes its last object.
    Permanent,
    /// A public link is bound to the directory until this time, in ms. It stays when S3 deletes its last object.
    BoundUntil(u64),
    /// The tree's owner has allowed writes through this read-only link, while the link has this path.
    AcceptedAt(String),
    /// The last write, move or restore of the entry. It also counts for everything below a directory.
    Arrived(Arrival),
}

/// SHA-256 of the empty input.
pub const EMPTY_HASH: ContentHash = ContentHash([
    0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9, 0x24, 0x27,
    0xae, 0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52, 0xb8, 0x55,
]);

impl Content {
    /// The file's `content_hash`; `None` for a directory or a link.
    pub fn hash(&self) -> Option<ContentHash> {
        match self {
            Self::Directory | Self::Link | Self::Mount => None,
            Self::Empty => Some(EMPTY_HASH),
            Self::Chunk(chunk) => Some(chunk.hash),
            Self::Manifest { root, .. } => Some(*root),
        }
    }

    /// The file's size in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Self::Directory | Self::Empty | Self::Link | Self::Mount => 0,
            Self::Chunk(chunk) => u64::from(chunk.size),
            Self::Manifest { size, .. } => *size,
        }
    }

    /// The file's number of chunks.
    pub fn chunk_count(&self) -> u32 {
        match self {
            Self::Directory | Self::Empty | Self::Link | Self::Mount => 0,
            Self::Chunk(_) => 1,
            Self::Manifest { chunk_count, .. } => *chunk_count,
        }
    }

    /// The file's manifest, if it has one.
    pub fn manifest(&self) -> Option<ManifestId> {
        match self {
            Self::Manifest { id, .. } => Some(*id),
            Self::Directory | Self::Empty | Self::Chunk(_) | Self::Link | Self::Mount => None,
        }
    }
}

impl EntryRow {
    /// A directory created at `modified_ms`.
    pub fn directory(id: EntryId, modified_ms: u64) -> Self {
        Self {
            id,
            version: None,
            delete_marker: false,
            content: Content::Directory,
            modified_ms,
            attributes: Vec::new(),
        }
    }

    /// Whether the entry may have permission tuples.
    pub fn has_grants(&self) -> bool {
        self.attributes.contains(&Attribute::HasGrants)
    }

    /// Whether the entry is a placeholder. One that S3 has locked since is an ordinary version.
    pub fn is_placeholder(&self) -> bool {
        self.attributes.contains(&Attribute::Placeholder)
            && self.object().is_none_or(|object| object.retention.is_none() && object.legal_hold.is_none())
    }

    /// Converts the row to the form that callers receive.
    pub fn into_info(self, path: String) -> EntryInfo {
        let (md5, is_ciphertext) = (self.md5(), self.is_ciphertext());
        let is_irrevocable = self.source_share().is_none();
        let (mut content_type, mut user_metadata) = (None, Vec::new());
        for attribute in self.attributes {
            match attribute {
                Attribute::ContentType(value) => content_type = Some(value),
                // As in S3, it needs the key. rclone and s3cmd keep the plaintext's MD5 there.
                Attribute::UserMetadata(_) if is_ciphertext => {}
                Attribute::UserMetadata(pairs) => user_metadata = pairs,
                Attribute::EntityTag { .. }
                | Attribute::Checksum { .. }
                | Attribute::HasGrants
                | Attribute::Imported(_)
                | Attribute::StoredTarget(_)
                | Attribute::ReadOnly
                | Attribute::HasSettings
                | Attribute::FormerGrants(_)
                | Attribute::Object(_)
                | Attribute::Implicit
                | Attribute::Placeholder
                | Attribute::Permanent
                | Attribute::BoundUntil(_)
                | Attribute::AcceptedAt(_)
                | Attribute::Arrived(_)
                | Attribute::LocationHint(_) => {}
            }
        }
        EntryInfo {
            id: self.id,
            path,
            kind: match self.content {
                Content::Directory => EntryKind::Directory,
                Content::Link => EntryKind::Symlink,
                Content::Mount => EntryKind::Mount,
                Content::Empty | Content::Chunk(_) | Content::Manifest { .. } => EntryKind::File,
            },
            size: self.content.size(),
            content_hash: self.content.hash(),
            modified_ms: self.modified_ms,
            content_type,
            user_metadata,
            manifest: self.content.manifest(),
            chunk_count: self.content.chunk_count(),
            link: None,
            md5,
            is_ciphertext,
            is_irrevocable,
        }
    }
}

/// The lifecycle state of a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManifestState {
    /// Chunks are still arriving.
    Unpublished {
        /// The expiry, on the replicated clock. Each batch extends it.
        expires_ms: u64,
        /// Chunks received so far.
        chunks: u32,
        /// The part of their total size that counts against the quota.
        bytes: u64,
    },
    /// In use by entries.
    Published {
        /// The number of directory entries that use this manifest. For a leaf that files share, the number of
        /// their manifest rows that point to it. Never 0.
        entries: u64,
        /// The root of the hash tree.
        root: ContentHash,
        chunk_count: u32,
        /// Size in bytes.
        size: u64,
    },
    /// Its chunk references are being dropped, starting with the first.
    Draining,
}

/// The header row of a manifest, the chunk list of a large file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRow {
    pub state: ManifestState,
    /// As in [`Attribute::Imported`], for reads that address the manifest directly.
    pub source_share: Option<ShareId>,
    /// For an unpublished manifest, the weakest encryption mode among its chunks.
    pub min_encryption: Encryption,
}

impl ManifestRow {
    /// A row without a share or encryption.
    pub fn new(state: ManifestState) -> Self {
        Self { state, source_share: None, min_encryption: Encryption::None }
    }
}

/// A run of consecutive chunks in a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefsRow {
    /// The byte offset of the first chunk in the file.
    pub offset: u64,
    /// In file order.
    pub chunks: Vec<Chunk>,
}

impl RefsRow {
    /// The byte offset just past the last chunk.
    pub fn end_offset(&self) -> u64 {
        self.offset + self.chunks.iter().map(|c| u64::from(c.size)).sum::<u64>()
    }
}
