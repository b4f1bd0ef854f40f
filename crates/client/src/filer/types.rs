//! Requests to the filer and its replies, as domain types.

use hay_common::chunking::Chunking;
use hay_common::encryption::{SealWith, WrappedKey};
use hay_common::ids::{ClusterId, ContentHash, CopyId, EntryId, ManifestId, TenantId, VolumeId};
use hay_common::model::{Chunk, Codec, Copy, EntryInfo, LocatedChunk, Principal};
use hay_common::random::Random;
use hay_common::staged::StagedData;

use crate::members::GroupMember;

/// Identifies the caller and the tree that a request addresses.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Caller {
    /// SHA-256 of the bearer token, by which the filer identifies principals.
    pub token_hash: [u8; 32],
    /// The tenant whose tree is addressed, if not the token's own. Set for administrators and grantees.
    pub tree: Option<TenantId>,
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the token's hash.
        f.debug_struct("Caller").field("tree", &self.tree).finish_non_exhaustive()
    }
}

/// The identity that a token authenticates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Whoami {
    pub principal: Principal,
    pub tenant_name: String,
    /// Name of the user who owns the token. `None` for a tenant's own key.
    pub user: Option<String>,
    /// Whether the user is a manager of the tenant.
    pub is_manager: bool,
}

/// `If-Match` and `If-None-Match`, parsed. The default is no condition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Condition {
    /// The entry must exist with one of these hashes.
    pub if_match: Vec<ContentHash>,
    /// The entry must exist, with whatever content.
    pub if_match_any: bool,
    /// The entry must not have any of these hashes.
    pub if_none_match: Vec<ContentHash>,
    /// The entry must not exist.
    pub if_none_match_any: bool,
}

/// A file's client-supplied metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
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
    /// Seed for the ids of missing parent directories.
    pub directories: u128,
}

impl NewIds {
    /// Generates random ids.
    pub fn draw(random: &dyn Random) -> Self {
        Self { entry: EntryId::from_random(random.u128()), directories: random.u128() }
    }
}

/// An `Idempotency-Key` and the request that it was used for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Idempotency {
    /// As sent by the client.
    pub key: String,
    /// SHA-256 of the fields that identify the request.
    pub fingerprint: [u8; 32],
}

impl Idempotency {
    /// A key without a fingerprint, for a request that is not fully known yet. It can only check whether the
    /// key was used.
    pub fn open(key: &str) -> Self {
        Self { key: key.to_owned(), fingerprint: [0; 32] }
    }
}

/// A put without its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutFile {
    /// Relative to the tenant's root, without a leading slash.
    pub path: String,
    pub condition: Condition,
    pub attributes: Attributes,
    pub ids: NewIds,
    /// Makes retries with the same `Idempotency-Key` apply only once.
    pub idempotency: Option<Idempotency>,
}

/// A chunk that a command refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkRef {
    pub chunk: Chunk,
    /// The copy that was appended in the command's session. `None` if the tenant already owns the content.
    pub new_copy: Option<Copy>,
}

/// The data of a put's only chunk, sent with the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedCopy {
    /// Id of the new copy.
    pub copy: CopyId,
    pub codec: Codec,
    /// The encoded bytes, as a needle would store them.
    pub data: StagedData,
}

/// A manifest whose references have been added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ManifestRef {
    pub id: ManifestId,
    /// The hash of its root node.
    pub root_hash: ContentHash,
    pub chunk_count: u32,
    /// File size in bytes.
    pub size: u64,
}

/// A file's content: nothing, one chunk, or a manifest of several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    Empty,
    Chunk(ChunkRef),
    Manifest(ManifestRef),
}

/// The result of `FilerClient::begin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Begun {
    /// The put is committed: the tenant owns the content unencrypted, or the put already succeeded under the
    /// same `Idempotency-Key`.
    Finished(Put),
    /// The gateway may proceed with the put.
    Proceed {
        /// The tenant that owns the tree.
        tenant: TenantId,
        /// How the gateway must encrypt the bytes before sending them.
        seal: Option<SealWith>,
        /// Maximum stored size of a content that may be staged with the put. 0 if staging is disabled.
        stage_bytes_max: u32,
        /// The file's chunking mode. Meaningful only if the request named no content.
        chunking: Chunking,
        /// The `Idempotency-Key` was sent [without a fingerprint](Idempotency::open) and has already been
        /// answered, so this may be a retry.
        was_asked: bool,
        /// The tenant owns the content in a copy encrypted with this secret. If the gateway can unwrap the
        /// secret, the put needs no bytes. Otherwise it must fail.
        opener: Option<WrappedKey>,
    },
}

/// Which of the requested contents a tenant owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owned {
    /// One flag per requested content.
    pub owned: Vec<bool>,
    /// How the contents that are not owned must be encrypted.
    pub seal: Option<SealWith>,
    /// The secrets needed to read the owned contents. Set only if the request included [`Coming`].
    pub openers: Vec<WrappedKey>,
}

/// The result of a put or mkdir.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The entry after the command.
    pub entry: EntryInfo,
    /// Whether the path was new.
    pub created: bool,
}

/// Chunks to add to an unpublished manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddReferences {
    /// The first addition creates the manifest.
    pub manifest: ManifestId,
    /// Chunk number of the first chunk in `chunks`.
    pub first_number: u32,
    /// File offset of that chunk, in bytes.
    pub first_offset: u64,
    /// At most [`hay_common::limits::REFS_PER_ROW_MAX`], in file order.
    pub chunks: Vec<ChunkRef>,
}

/// The data stored for a failed upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discard {
    /// The upload's manifest, if it has one.
    pub manifest: Option<ManifestId>,
    /// Bytes stored for that manifest.
    pub stored_bytes: u64,
    /// Stored chunks that are in no manifest.
    pub chunks: Vec<ChunkRef>,
}

/// Bytes that are about to be stored, for an early quota check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Coming {
    /// Size that will count against the quota.
    pub bytes: u64,
    /// Whether the bytes may be the whole file, in which case they replace the existing one.
    pub replaces: bool,
}

/// Creates a directory and its missing parents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MakeDirectory {
    /// Ends in a slash.
    pub path: String,
    pub ids: NewIds,
    /// Succeeds if the directory already exists.
    pub exist_ok: bool,
    /// Makes retries with the same `Idempotency-Key` apply only once.
    pub idempotency: Option<Idempotency>,
}

/// Removes a file, or a directory if the path ends in a slash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    pub path: String,
    pub condition: Condition,
    /// Removes the directory's contents first.
    pub recursive: bool,
    /// Makes retries with the same `Idempotency-Key` apply only once.
    pub idempotency: Option<Idempotency>,
    /// Continues deleting this directory; see [`Deleted::directory`]. If a different directory now has the
    /// path, nothing is done.
    pub directory: Option<EntryId>,
}

/// Renames a file, or a directory if both paths end in a slash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rename {
    pub from: String,
    pub to: String,
    /// Whether a file or empty directory at `to` may be replaced.
    pub replace: bool,
    /// Precondition on `from`.
    pub condition: Condition,
    /// Random seed for the ids of missing parent directories.
    pub directories: u128,
    /// Makes retries with the same `Idempotency-Key` apply only once.
    pub idempotency: Option<Idempotency>,
}

/// The result of one delete command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deleted {
    /// Number of entries removed.
    pub removed: u32,
    /// Entries remain, so the command must be repeated.
    pub more: bool,
    /// The directory that still has entries. Older filers do not set this.
    pub directory: Option<EntryId>,
}

/// A lookup of an entry and a range of its chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolve {
    /// A directory's path may end in a slash.
    pub path: String,
    /// Chunks are returned starting with the one that contains this byte.
    pub offset: u64,
    /// Maximum number of chunks. 0 returns only the entry.
    pub chunks: u32,
    /// Selects the last `suffix` bytes. Overrides `offset`.
    pub suffix: Option<u64>,
}

/// An entry and the requested chunks, from one snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    pub entry: EntryInfo,
    pub chunks: Vec<LocatedChunk>,
}

/// A request for one page of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List {
    /// Ends in a slash. Empty for the root.
    pub directory: String,
    /// Lists only children whose names have this prefix. Contains no slash.
    pub prefix: String,
    /// Includes all descendants.
    pub recursive: bool,
    /// Maximum page size.
    pub limit: u32,
    /// Lists entries after this path, relative to the directory.
    pub after: Option<String>,
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// Sorted bytewise by path.
    pub entries: Vec<EntryInfo>,
    /// Whether more pages follow.
    pub more: bool,
}

/// A tenant's limits. Writes beyond a hard limit fail, and exceeding a soft limit produces a warning. Bytes
/// cover files and uploads in progress. Objects are files and directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quota {
    pub hard_bytes: Option<u64>,
    pub soft_bytes: Option<u64>,
    pub hard_objects: Option<u64>,
    pub soft_objects: Option<u64>,
}

/// A tenant's usage and quota.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    pub tenant: TenantId,
    pub name: String,
    /// Total size of all files, before deduplication.
    pub logical_bytes: u64,
    /// Bytes of uploads in progress.
    pub uploading_bytes: u64,
    pub quota: Quota,
    pub files: u64,
    pub directories: u64,
}

/// The result of comparing a page of a volume's needles with the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeChecked {
    /// Number of needles in the page.
    pub needles: u64,
    /// Orphans: needles that no metadata references, and that no future commit can reference.
    pub strays: u64,
    pub stray_bytes: u64,
    /// Unreferenced needles that are too recent to count as orphans.
    pub young: u64,
    /// Orphans deleted on every replica.
    pub removed: u64,
    /// Cursor for the next page. `None` after the last.
    pub next: Option<String>,
    /// Why some orphans could not be deleted. Empty if no deletion failed.
    pub problem: String,
}

/// A referenced copy that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unread {
    pub hash: ContentHash,
    pub volume: VolumeId,
    /// Every replica reports it missing or corrupt.
    pub lost: bool,
    /// The servers' errors.
    pub problem: String,
}

/// The result of checking that a page of contents is readable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContentsChecked {
    /// Number of copies checked.
    pub copies: u64,
    /// The copies that could not be read.
    pub unread: Vec<Unread>,
    /// The last content checked. `None` after the last page.
    pub next: Option<ContentHash>,
}

/// A filer's status and statistics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilerStatus {
    pub cluster: ClusterId,
    pub raft_term: u64,
    /// The last applied log index.
    pub raft_applied: u64,
    pub log_time_ms: u64,
    pub tenants: Vec<Usage>,
    /// Number of contents that tenants own.
    pub contents_owned: u64,
    /// The sum of their reference counts.
    pub references: u64,
    pub copies: u64,
    /// Total size of the copies' needles.
    pub copy_bytes: u64,
    /// Number of rows in the delete queue.
    pub delete_queue: u64,
    /// Manifests that do not belong to a file yet.
    pub manifests_unpublished: u64,
    /// Manifests whose references are being released.
    pub manifests_draining: u64,
    /// Number of live ingest sessions.
    pub sessions: u64,
    /// `sync` or `async`.
    pub durability: String,
    /// The metadata storage engine.
    pub path_index_mode: String,
    /// Why the filer is not ready, if it is not.
    pub not_ready: Option<String>,
    /// Members of the filers' Raft group.
    pub filers: Vec<GroupMember>,
    /// Why the responding filer cannot work, if it cannot.
    pub filers_problem: Option<String>,
    pub garbage: Garbage,
    pub staging: Staging,
    /// Status of the job that merges duplicate copies.
    pub merger: Merging,
    /// Totals of the comparisons of volumes and metadata.
    pub reconciler: Reconciling,
    /// Uploads are deduplicated across tenants, which reveals what other tenants store.
    pub dedup_across_tenants: bool,
}

/// Activity of the job that merges duplicate copies, since the filer started.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Merging {
    /// Whether a pass over all copies is running.
    pub running: bool,
    /// Number of copies scanned by the current or last pass.
    pub looked: u64,
    /// Number of copies that were replaced by others.
    pub joined: u64,
    pub joined_bytes: u64,
    /// When the last pass finished, in ms since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// Human-readable reason why the last pass failed. Empty if it succeeded.
    pub problem: String,
}

/// Totals of the comparisons of volumes and metadata since the filer started. Repeated checks count again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reconciling {
    /// Needles looked up in the metadata.
    pub needles: u64,
    /// Orphan needles found.
    pub strays: u64,
    /// Orphan needles deleted.
    pub removed: u64,
    /// Copies looked up in the volumes.
    pub copies: u64,
    /// Copies that no server has.
    pub lost: u64,
    /// When the last page was compared, in ms since the Unix epoch.
    pub last_ms: Option<u64>,
}

/// Small contents that were sent with their commands and wait to be packed into volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Staging {
    /// Current size limit for staging. 0 if staging is disabled.
    pub bytes_max: u32,
    pub contents: u64,
    pub bytes: u64,
    /// Human-readable reason why the last packing attempt failed. Empty if there is no problem.
    pub problem: String,
}

/// Garbage collection status. Unreferenced copies wait in the delete queue for the grace period, are marked
/// for deletion, and are then removed with their needles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Garbage {
    /// The grace period. `None` if garbage collection is disabled.
    pub grace_ms: Option<u64>,
    /// How long the oldest queued copy has waited.
    pub oldest_ms: Option<u64>,
    /// Copies that are marked for deletion.
    pub condemned: u64,
    pub condemned_bytes: u64,
    /// Copies deleted so far.
    pub gone: u64,
    pub gone_bytes: u64,
    /// Marked copies whose needles could not be deleted in the last attempt.
    pub hindered: u64,
    /// Human-readable reason for that. Empty if no deletion is blocked.
    pub problem: String,
}
