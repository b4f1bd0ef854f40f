//! Commands that create, remove and rename files and directories, and their results.

use hay_common::chunking::Chunking;
use hay_common::encryption::{RequiredEncryption, WrappedKey};
use hay_common::ids::{ContentHash, CopyId, EntryId, ManifestId, SessionId, TenantId};
use hay_common::model::{Chunk, Codec, Copy, EntryInfo, Md5};
use hay_common::random::Random;
use hay_common::staged::StagedData;
use serde::{Deserialize, Serialize};

use crate::caller::{Caller, Idempotency};
use crate::labels::NewLabels;

/// The preconditions `If-Match` and `If-None-Match`. The default has none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Condition {
    /// The entry's ETag must be one of these.
    pub if_match: Vec<ContentHash>,
    /// The entry must exist.
    pub if_match_any: bool,
    /// The entry's ETag must not be one of these.
    pub if_none_match: Vec<ContentHash>,
    /// The entry must not exist.
    pub if_none_match_any: bool,
}

/// A chunk that a command references.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRef {
    pub chunk: Chunk,
    /// The copy that was appended for the chunk. Without one, the tenant must already own the content.
    pub new_copy: Option<Copy>,
}

/// The content of a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewContent {
    /// An empty file.
    Empty,
    /// One chunk.
    Chunk(ChunkRef),
    /// The chunks of a complete manifest.
    Manifest {
        id: ManifestId,
        /// The root of the manifest's hash tree.
        root: ContentHash,
        chunk_count: u32,
        /// Size in bytes.
        size: u64,
    },
}

impl NewContent {
    /// Returns a file's content, or `None` if the entry is not a file.
    pub fn of_file(entry: &EntryInfo) -> Option<Self> {
        let root_hash = entry.content_hash?;
        Some(match entry.manifest {
            Some(id) => {
                Self::Manifest { id, root: root_hash, chunk_count: entry.chunk_count, size: entry.size }
            }
            None if entry.size == 0 => Self::Empty,
            None => {
                let chunk = Chunk { hash: root_hash, size: u32::try_from(entry.size).ok()? };
                Self::Chunk(ChunkRef { chunk, new_copy: None })
            }
        })
    }
}

/// Creates or replaces a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutFile {
    pub path: String,
    pub condition: Condition,
    /// The media type.
    pub content_type: Option<String>,
    /// Names are lower-case, sorted and unique.
    pub user_metadata: Vec<(String, String)>,
    /// The id of the entry, if it is new.
    pub entry_id: EntryId,
    /// A random base for the ids of missing parent directories, which get this value plus 0, 1, …, from the
    /// innermost outwards.
    pub directory_seed: u128,
    pub content: NewContent,
    pub idempotency: Option<Idempotency>,
    /// Travels only to the filer, which moves it into a wrapper of the log's command.
    #[serde(skip)]
    pub labels: Option<Box<NewLabels>>,
}

impl PutFile {
    /// Returns an unconditional put of an empty file.
    pub fn new(path: String, attributes: Attributes, ids: NewIds) -> Self {
        Self {
            path,
            condition: Condition::default(),
            content_type: attributes.content_type,
            user_metadata: attributes.user_metadata,
            entry_id: ids.entry,
            directory_seed: ids.directories,
            content: NewContent::Empty,
            idempotency: None,
            labels: None,
        }
    }

    /// Returns a copy of the media type and user metadata.
    pub fn attributes(&self) -> Attributes {
        Attributes { content_type: self.content_type.clone(), user_metadata: self.user_metadata.clone() }
    }

    /// Replaces the media type and user metadata.
    pub fn with_attributes(self, attributes: Attributes) -> Self {
        Self { content_type: attributes.content_type, user_metadata: attributes.user_metadata, ..self }
    }
}

/// A file's client-supplied metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Attributes {
    pub content_type: Option<String>,
    /// Names are lower-case, sorted and unique.
    pub user_metadata: Vec<(String, String)>,
}

/// Ids for the entries that a command may create. The caller generates them, so that commands are
/// deterministic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewIds {
    /// Id of the entry itself.
    pub entry: EntryId,
    /// Base for the ids of missing parent directories. See [`PutFile::directory_seed`].
    pub directories: u128,
}

impl NewIds {
    /// Generates random ids.
    pub fn generate(random: &dyn Random) -> Self {
        Self { entry: EntryId::from_random(random.u128()), directories: random.u128() }
    }
}

/// Creates or replaces a single-chunk file whose bytes are included in the command, to be staged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutStaged {
    /// The file to create. Its content must be a chunk without a new copy.
    pub file: PutFile,
    /// The id for the staged copy, if one is needed.
    pub copy: CopyId,
    /// The encoding of `data`.
    pub codec: Codec,
    /// The bytes that the copy's needle will hold.
    pub data: StagedData,
    /// Limit on the total size of staged contents. If `data` would exceed it, the command ignores `data`.
    /// The filer sets this; a client leaves it 0.
    pub staged_bytes_max: u64,
}

impl PutStaged {
    /// An upper bound on the bytes and objects that the put adds.
    pub fn max_usage(&self) -> (u64, u64) {
        let bytes = match &self.file.content {
            NewContent::Chunk(reference) => u64::from(reference.chunk.size),
            _ => 0,
        };
        (bytes, 1 + self.file.path.matches('/').count() as u64)
    }
}

/// Creates or replaces a file that was built from existing files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compose {
    /// The new file. Its content may be the same manifest as a source's.
    pub file: PutFile,
    /// The source files. Empty if the file consists only of new bytes.
    pub sources: Vec<SourceFile>,
}

/// Makes a put an append. The new file has the first chunks of the file that it replaces, then those of `manifest`,
/// and then the put's own chunk, if it has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extension {
    /// The file that the put replaces.
    pub source: SourceFile,
    /// At least 1.
    pub kept_chunks: u32,
    /// Becomes the new file's manifest. If it exists, it is unpublished, and starts where the kept chunks end.
    pub manifest: ManifestId,
}

impl Extension {
    /// Most chunks that one command copies or checks, which bounds the delay of other commands. Those in a shared leaf
    /// count only where encryption is required. The state machine depends on this value.
    pub const CHUNKS_MAX: u32 = 4_096;
}

/// A source file, as the gateway read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFile {
    /// As in [`crate::caller::Caller::tree`].
    pub tree: Option<TenantId>,
    pub path: String,
    /// The entry that was at `path`.
    pub entry: EntryId,
    /// The entry's content hash.
    pub hash: ContentHash,
    /// The modification time, in ms since the Unix epoch. The same content may have been stored again with
    /// another media type or user metadata, which the new file inherits.
    pub modified_ms: u64,
}

/// Adds chunks to an unpublished manifest, creating it if necessary. A manifest is the list of a large file's
/// chunks, and is unpublished until a put makes it part of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddReferences {
    pub manifest: ManifestId,
    /// The number of the first chunk.
    pub first_number: u32,
    /// The byte offset of the first chunk in the file.
    pub first_offset: u64,
    /// In file order.
    pub chunks: Vec<ChunkRef>,
}

/// Discards the stored chunks of a failed upload. The gateway sends no further commands that reference them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discard {
    /// The upload's unpublished manifest, if it has one.
    pub manifest: Option<ManifestId>,
    /// Bytes that were stored for that manifest.
    pub stored_bytes: u64,
    /// Further stored chunks that are not in the manifest.
    pub chunks: Vec<ChunkRef>,
}

/// Creates a directory and its missing parents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MakeDirectory {
    pub path: String,
    /// The id of the directory, if it is new.
    pub entry_id: EntryId,
    /// As in [`PutFile::directory_seed`].
    pub directory_seed: u128,
    /// Succeed if the directory already exists.
    pub exist_ok: bool,
    pub idempotency: Option<Idempotency>,
}

/// Changes the user metadata of a file or directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateMetadata {
    pub path: String,
    pub set: Vec<(String, String)>,
    /// These names are removed before `set` is applied.
    pub remove: Vec<String>,
    pub condition: Condition,
    /// Random. Completes the id of the new version in a bucket with versioning.
    pub seed: u128,
    pub idempotency: Option<Idempotency>,
}

/// Removes a file or a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub path: String,
    pub condition: Condition,
    /// Also remove everything below a directory.
    pub recursive: bool,
    pub idempotency: Option<Idempotency>,
}

/// Renames a file, or a directory with everything below it. The entries keep their ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rename {
    pub from: String,
    /// The new path. For a directory it ends in a slash, like `from`.
    pub to: String,
    /// Whether an existing file or empty directory at `to` may be replaced.
    pub replace: bool,
    /// The precondition on `from`.
    pub condition: Condition,
    /// As in [`PutFile::directory_seed`].
    pub directory_seed: u128,
    /// Maximum number of entries that the command itself moves. A larger directory is moved in the
    /// background. The filer sets this; a client leaves it 0.
    pub batch_size: u32,
    pub idempotency: Option<Idempotency>,
}

/// A request to check a put before any bytes are stored, and to commit it if the file is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeginPut {
    pub caller: Caller,
    pub put: PutFile,
    /// The hash and size of the only chunk, without a copy, if they are known.
    pub content: Option<NewContent>,
    /// The length of the body, if known.
    pub size: Option<u64>,
    /// The session and sequence number under which the put may be committed.
    pub ticket: Option<(SessionId, u64)>,
    /// The MD5 of `content`.
    pub md5: Option<Md5>,
}

/// The reply to a [`BeginPut`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BeginResult {
    /// The put is committed: the file is empty, or the put already succeeded under the same `Idempotency-Key`.
    Finished(Put),
    /// The gateway may proceed with the put.
    Proceed {
        /// The tenant that owns the tree.
        tenant: TenantId,
        /// How the gateway must encrypt the bytes before sending them.
        required_encryption: Option<RequiredEncryption>,
        /// Maximum stored size of a content that may be staged with the put. 0 if staging is disabled.
        stage_bytes_max: u32,
        /// The file's chunking mode. Meaningful only if the request named no content.
        chunking: Chunking,
        /// The `Idempotency-Key` was sent [without a fingerprint](Idempotency::without_fingerprint) and has
        /// already been answered, so this may be a retry.
        is_key_used: bool,
        /// The secret of `existing_copy`, if that is encrypted. The put must fail unless the gateway can unwrap it.
        required_secret: Option<WrappedKey>,
        /// The copy that a put without bytes would use. The gateway must verify it first.
        existing_copy: Option<Copy>,
    },
}

/// The result of a put or mkdir.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The entry after the command.
    pub entry: EntryInfo,
    /// Whether the path was new.
    pub created: bool,
}

/// The result of one delete command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deleted {
    /// Number of entries removed.
    pub removed: u32,
    /// Entries remain, so the command must be repeated.
    pub more: bool,
    /// The directory that still has entries.
    pub directory: Option<EntryId>,
}
