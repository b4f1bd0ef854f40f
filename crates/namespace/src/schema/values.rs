//! The values of every row: a version byte, then postcard. Enums grow at their ends only.
//!
//! A value of a newer version is refused, never guessed at. Fields are added by a new version of the row.

use hay_common::encryption::Encryption;
use hay_common::ids::{ContentHash, Cookie, EntryId, ManifestId, PrincipalId, ShareId, TenantId};
use hay_common::model::{Chunk, Copy, EntryInfo, EntryKind};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use super::audit::*;
pub use super::backups::*;
pub use super::charging::{Meter, OwnRow};
pub use super::feed::*;
pub use super::grants::{GrantRow, HeldRow};
use super::links::LeadsTo;
use super::often::{Often, often};
pub use super::people::{PrincipalNameRow, PrincipalRow, Role, Sort};
pub use super::sessions::{Answer, IdempotencyRow, SessionRow};
pub use super::staged::*;
pub use super::tenants::*;

/// The version of the whole layout; stands in the row [`super::keys::format`].
pub const FORMAT_VERSION: u32 = 2;

/// The newest version of what commands do that this program knows.
///
/// Filers that run side by side must come to the same rows. So a release that has a command do something else raises this, and does the
/// new only where the version that is in use says so: `Context::version`. That follows when all filers know it (docs/design/metadata.md).
///
/// 2: there is an audit log ([`crate::audit::SINCE`]), tenants let others into their trees ([`PERMISSIONS_SINCE`]), and share by
/// references ([`crate::shares::SINCE`]).
///
/// 3: tenants are told what others do in their trees ([`crate::audit::GUESTS_SINCE`]), there are links between these
/// ([`crate::links::SINCE`]), tenants have users and groups, and secrets of keys are replaced ([`crate::people::SINCE`]).
///
/// 4: there are shared namespaces ([`crate::spaces::SINCE`]), issuers of tokens vouch for users ([`crate::people::identities::SINCE`]), files come by several requests
/// ([`crate::uploads::SINCE`]), and tenants have meters ([`crate::charging::SINCE`]). One command tells of many readings
/// ([`crate::audit::READS_SINCE`]), and tenants may count on each other's contents ([`crate::across::SINCE`]).
/// Contents are encrypted at rest ([`crate::encryption::SINCE`]), large files have leaves in common ([`crate::leaves::SINCE`]), and files are made of others
/// ([`crate::compose::SINCE`]).
/// Files may be cut where their content says so ([`crate::chunking::SINCE`]).
/// What was stored for a command that is refused is collected ([`crate::uploads::SINCE`]).
///
/// 5: what others change in a tenant's tree is told apart from what they read ([`crate::audit::GUEST_CHANGES_SINCE`]), and who removes what is left of a shared
/// namespace in his own tenant's log ([`crate::audit::CLOSED_MOUNTS_SINCE`]).
/// Who goes on with removing a directory removes no other one that has its name by now ([`crate::delete::SINCE`]).
/// Only so many rows are looked at to find out what somebody in many groups may do. A tenant has no more bytes than every engine can count.
pub const STATE_VERSION: u8 = 5;
/// From this version on there are permissions, and commands that grant them.
pub const PERMISSIONS_SINCE: u8 = 2;

/// Nearly all rows and commands take less, encoded.
const ENCODED_BYTES_USUAL: usize = 384;

/// Stored bytes that can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeRowError {
    /// Not what was written.
    #[error("a row of {row} is damaged")]
    Damaged {
        /// Which kind of row.
        row: &'static str,
    },
    /// Written by a later version of this program.
    #[error("a row of {row} has version {found}; this program reads up to {known}: use the newer program")]
    NewerVersion {
        /// Which kind of row.
        row: &'static str,
        /// The version that was found.
        found: u8,
        /// The newest that is known.
        known: u8,
    },
}

/// A value with a version byte in front.
pub trait Row: Serialize + DeserializeOwned {
    /// What it is, for errors.
    const NAME: &'static str;
    /// The version that is written.
    const VERSION: u8 = 1;
    /// Whether nearly every command reads or changes such a row: see [`Often`].
    const IS_OFTEN: bool = false;

    /// Where it [is one of those](Self::IS_OFTEN).
    fn to_often(&self) -> Option<Often> {
        None
    }

    /// The same back.
    fn of_often(_: Often) -> Option<Self> {
        None
    }

    /// Bytes of a content that it brings: by these it is longer than others.
    fn content_bytes(&self) -> usize {
        0
    }

    /// As it is stored.
    fn encode(&self) -> Vec<u8> {
        let content = self.content_bytes();
        // postcard pushes byte by byte, which is cheaper where there is room for sure.
        let mut usual = [0; ENCODED_BYTES_USUAL];
        if content < ENCODED_BYTES_USUAL
            && let Ok(bytes) = postcard::to_slice(self, &mut usual)
        {
            return [&[Self::VERSION][..], &*bytes].concat();
        }
        let mut bytes = Vec::with_capacity(2 * ENCODED_BYTES_USUAL + content);
        bytes.push(Self::VERSION);
        // Growing a Vec can't fail, and no row holds a type that postcard refuses.
        postcard::to_extend(self, bytes).unwrap_or_default()
    }

    /// Reads what [`Row::encode`] wrote.
    ///
    /// # Errors
    /// Says whether it is damaged or newer.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        decode_current(bytes)
    }
}

/// Reads a row of the version that is written.
pub(super) fn decode_current<R: Row>(bytes: &[u8]) -> Result<R, DecodeRowError> {
    let damaged = DecodeRowError::Damaged { row: R::NAME };
    match bytes.split_first() {
        Some((version, rest)) if *version == R::VERSION => match postcard::take_from_bytes(rest) {
            Ok((row, [])) => Ok(row),
            Ok(_) | Err(_) => Err(damaged),
        },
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
    CopyRow = "copy",
    RefsRow = "refs",
    Answer = "answer",
    IdempotencyRow = "idempotency",
    CollectedRow = "collected",
    CondemnedRow = "condemned",
    QueueBeginRow = "queue-begin",
    Mark = "mark",
}

impl Row for Counters {
    const NAME: &'static str = "counters";
    often!(Counters);
}

/// The row of a key that says everything by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark;

/// The version of the whole layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatRow {
    /// See [`FORMAT_VERSION`].
    pub version: u32,
}

/// What all commands read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTimeRow {
    /// The time that the log carries, in milliseconds since 1970. Never goes back.
    pub ms: u64,
    /// The version of what commands do: see [`STATE_VERSION`]. Never goes back.
    pub version: u8,
}

impl Row for LogTimeRow {
    const NAME: &'static str = "log-time";
    const VERSION: u8 = 2;
    often!(LogTime);

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 held the time alone.
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok((ms, [])) => Ok(Self { ms, version: 1 }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}

/// Sums over all tenants, changed in the same write as what they count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Rows of own/.
    pub contents_owned: u64,
    /// The sum of the references in own/.
    pub references: u64,
    /// Rows of copy/.
    pub copies: u64,
    /// The sum of their stored bytes.
    pub copy_bytes: u64,
    /// Rows of the delete queue.
    pub delete_queue: u64,
    /// Manifests that no entry has yet.
    pub manifests_unpublished: u64,
    /// Manifests that entries have.
    pub manifests_published: u64,
    /// Manifests whose references are being dropped.
    pub manifests_draining: u64,
    /// Rows of session/.
    pub sessions: u64,
}

/// What is being collected, and what was.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CollectedRow {
    /// Copies whose needles are being deleted.
    pub condemned: u64,
    /// Their stored bytes.
    pub condemned_bytes: u64,
    /// Copies that are gone, since the first.
    pub gone: u64,
    /// Their stored bytes.
    pub gone_bytes: u64,
}

/// Where the delete queue begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueBeginRow {
    /// No key of the queue is less, now or ever again.
    pub key: Vec<u8>,
}

/// A copy whose needle is being deleted. Its name and its volume stand in the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CondemnedRow {
    /// The needle's cookie.
    pub cookie: Cookie,
    /// Since when, in log time.
    pub since_ms: u64,
}

/// The tenant behind a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantNameRow {
    /// Which.
    pub tenant: TenantId,
}

/// The principal behind a bearer token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    /// Which principal.
    pub principal: PrincipalId,
    /// Whose tree its paths name.
    pub tenant: TenantId,
    /// Whether it administers the cluster.
    pub administrator: bool,
    /// What it may do in the tenant's tree.
    pub access: Access,
    /// What the user is to the tenant whose key it is; `None`: the key is the tenant's own.
    pub user: Option<Role>,
    /// It opens nothing from this moment on, in ms.
    pub ends_ms: Option<u64>,
    /// Whether its tenant is suspended: then it opens nothing either.
    pub is_suspended: bool,
}

/// What a principal may do in its tenant's tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Read only.
    Read,
    /// Read and change.
    Write,
}

/// What stands at a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRow {
    /// Never used again.
    pub id: EntryId,
    /// Which version of the file this is, once versions are kept.
    pub version: Option<u128>,
    /// Whether this version says that the file is gone.
    pub delete_marker: bool,
    /// What it holds.
    pub content: Content,
    /// Milliseconds since 1970 on the clock of whoever proposed the change.
    pub modified_ms: u64,
    /// What else is known of it.
    pub attributes: Vec<Attribute>,
}

/// What an entry holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// It is a directory.
    Directory,
    /// A file without bytes.
    Empty,
    /// A file of one chunk, which the entry counts on itself.
    Chunk(Chunk),
    /// A file of several chunks, which the manifest counts on.
    Manifest {
        /// Which manifest.
        id: ManifestId,
        /// The hash of its root.
        root: ContentHash,
        /// Chunks.
        chunk_count: u32,
        /// Bytes.
        size: u64,
    },
    /// It is a link: an attribute says where it leads.
    Link,
    /// It is the mount of a shared namespace: the same says which.
    Mount,
}

/// One attribute of an entry. Each kind stands at most once, save those with a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attribute {
    /// The media type, as the writer gave it.
    ContentType(String),
    /// Pairs of the writer's, in the order of names.
    UserMetadata(Vec<(String, String)>),
    /// The ETag that another protocol gave.
    EntityTag {
        /// Which protocol.
        protocol: String,
        /// Its ETag.
        value: String,
    },
    /// A checksum of the whole file.
    Checksum {
        /// As in `sha256`, `crc32c`.
        algorithm: String,
        /// Its bytes.
        digest: Vec<u8>,
    },
    /// There may be tuples that name it. Without this nobody looks for them.
    Granted,
    /// It came by this share, and can be read until that is withdrawn.
    Imported(ShareId),
    /// It is a link, and leads there.
    LeadsTo(LeadsTo),
    /// Nothing is stored by way of this link: who made it does not act for his tenant.
    ForReading,
}

/// SHA-256 of nothing.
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

    /// Bytes of the file.
    pub fn size(&self) -> u64 {
        match self {
            Self::Directory | Self::Empty | Self::Link | Self::Mount => 0,
            Self::Chunk(chunk) => u64::from(chunk.size),
            Self::Manifest { size, .. } => *size,
        }
    }

    /// Chunks of the file.
    pub fn chunk_count(&self) -> u32 {
        match self {
            Self::Directory | Self::Empty | Self::Link | Self::Mount => 0,
            Self::Chunk(_) => 1,
            Self::Manifest { chunk_count, .. } => *chunk_count,
        }
    }

    /// The manifest, where there is one.
    pub fn manifest(&self) -> Option<ManifestId> {
        match self {
            Self::Manifest { id, .. } => Some(*id),
            Self::Directory | Self::Empty | Self::Chunk(_) | Self::Link | Self::Mount => None,
        }
    }
}

impl EntryRow {
    /// A directory made at `modified_ms`.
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

    /// Whether there may be tuples that name it.
    pub fn is_granted(&self) -> bool {
        self.attributes.contains(&Attribute::Granted)
    }

    /// What a caller may know of it.
    pub fn into_info(self, path: String) -> EntryInfo {
        let (mut content_type, mut user_metadata) = (None, Vec::new());
        for attribute in self.attributes {
            match attribute {
                Attribute::ContentType(value) => content_type = Some(value),
                Attribute::UserMetadata(pairs) => user_metadata = pairs,
                Attribute::EntityTag { .. }
                | Attribute::Checksum { .. }
                | Attribute::Granted
                | Attribute::Imported(_)
                | Attribute::LeadsTo(_)
                | Attribute::ForReading => {}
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
        }
    }
}

/// A copy of a content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRow {
    /// Where it is, how it is coded, whether it may be relied on.
    pub copy: Copy,
    /// The key id of an encrypted copy.
    pub key: Option<u128>,
}

/// Where a manifest stands in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManifestState {
    /// Chunks arrive.
    Unpublished {
        /// Given up then, in log time, unless another batch comes.
        expires_ms: u64,
        /// Chunks that have come.
        chunks: u32,
        /// Their bytes.
        bytes: u64,
    },
    /// Entries have it.
    Published {
        /// How many; of a leaf, how many rows of files. Never 0.
        entries: u64,
        /// The hash of its root.
        root: ContentHash,
        /// Chunks.
        chunk_count: u32,
        /// Bytes.
        size: u64,
    },
    /// Its references are being dropped, from the first on.
    Draining,
}

/// A list of chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRow {
    /// Where it stands.
    pub state: ManifestState,
    /// As in [`Attribute::Imported`], for those who read it by itself.
    pub came_by: Option<ShareId>,
    /// Of one that is not published: how the least secret of its chunks is kept.
    pub kept: Encryption,
}

impl ManifestRow {
    /// One of which nothing more is to be said.
    pub fn new(state: ManifestState) -> Self {
        Self { state, came_by: None, kept: Encryption::None }
    }
}

/// Some chunks of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefsRow {
    /// Where the first of them begins in the file, in bytes.
    pub offset: u64,
    /// In the order of the file.
    pub chunks: Vec<Chunk>,
}

impl RefsRow {
    /// Where the last of them ends in the file.
    pub fn end_offset(&self) -> u64 {
        self.offset + self.chunks.iter().map(|c| u64::from(c.size)).sum::<u64>()
    }
}
