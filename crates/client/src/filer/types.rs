//! What the filer is asked and answers, in domain types.

use hay_common::chunking::Chunking;
use hay_common::encryption::{SealWith, WrappedKey};
use hay_common::ids::{ClusterId, ContentHash, CopyId, EntryId, ManifestId, TenantId, VolumeId};
use hay_common::model::{Chunk, Codec, Copy, EntryInfo, LocatedChunk, Principal};
use hay_common::random::Random;
use hay_common::staged::StagedData;

use crate::members::GroupMember;

/// Who asks, and in whose tree.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Caller {
    /// SHA-256 of the bearer token: how the filer knows principals.
    pub token_hash: [u8; 32],
    /// Instead of the tree of the token's own tenant; for administrators.
    pub tree: Option<TenantId>,
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Without the token's hash.
        f.debug_struct("Caller").field("tree", &self.tree).finish_non_exhaustive()
    }
}

/// Who is behind a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Whoami {
    /// The principal.
    pub principal: Principal,
    /// Its tenant's name.
    pub tenant_name: String,
    /// The name of the user whose token it is; `None`: it is the tenant's own.
    pub user: Option<String>,
    /// Whether he manages the tenant.
    pub is_manager: bool,
}

/// `If-Match` and `If-None-Match`, parsed. The default is no condition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Condition {
    /// The entry must exist with one of these.
    pub if_match: Vec<ContentHash>,
    /// The entry must exist, with whatever content.
    pub if_match_any: bool,
    /// The entry must not exist with one of these.
    pub if_none_match: Vec<ContentHash>,
    /// The entry must not exist.
    pub if_none_match_any: bool,
}

/// What a writer says of a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attributes {
    /// `Content-Type`.
    pub content_type: Option<String>,
    /// Lower-case names, sorted, unique.
    pub user_metadata: Vec<(String, String)>,
}

/// Ids for what a command may make. Drawn by the caller: a decision of the filer draws nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewIds {
    /// Of the entry itself.
    pub entry: EntryId,
    /// What the ids of missing parent directories are derived from.
    pub directories: u128,
}

impl NewIds {
    /// New ones.
    pub fn draw(random: &dyn Random) -> Self {
        Self { entry: EntryId::from_random(random.u128()), directories: random.u128() }
    }
}

/// An `Idempotency-Key` and what it was used for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Idempotency {
    /// As the client gave it.
    pub key: String,
    /// SHA-256 of what makes the request what it is.
    pub fingerprint: [u8; 32],
}

impl Idempotency {
    /// Of a request of which not everything is known yet: only to ask whether its key was used.
    pub fn open(key: &str) -> Self {
        Self { key: key.to_owned(), fingerprint: [0; 32] }
    }
}

/// A put but for its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutFile {
    /// Inside the tenant's tree, no slash in front.
    pub path: String,
    /// What must hold at the path.
    pub condition: Condition,
    /// What is kept beside the bytes.
    pub attributes: Attributes,
    /// Ids of what may be made.
    pub ids: NewIds,
    /// Acts once for its key.
    pub idempotency: Option<Idempotency>,
}

/// A chunk that a command refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkRef {
    /// The chunk.
    pub chunk: Chunk,
    /// The copy that was appended for it in the command's session; `None` where the tenant owns the content already.
    pub new_copy: Option<Copy>,
}

/// The data of a put's only chunk, which come with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedCopy {
    /// The id of the copy that they become.
    pub copy: CopyId,
    /// How they are coded.
    pub codec: Codec,
    /// What a needle would hold.
    pub data: StagedData,
}

/// A manifest whose references have been added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ManifestRef {
    /// Which.
    pub id: ManifestId,
    /// The hash of its root node.
    pub root_hash: ContentHash,
    /// Its chunks.
    pub chunk_count: u32,
    /// Bytes of the file.
    pub size: u64,
}

/// What a file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// No byte.
    Empty,
    /// One chunk.
    Chunk(ChunkRef),
    /// Several.
    Manifest(ManifestRef),
}

/// The answer to a begun put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Begun {
    /// It is done: the tenant owns the content in the clear, or it was done before under the same `Idempotency-Key`.
    Finished(Put),
    /// The bytes may come.
    Proceed {
        /// Whose tree it is.
        tenant: TenantId,
        /// What they are to be sealed with before they leave the gateway.
        seal: Option<SealWith>,
        /// Up to how many bytes, as they are stored, may come with the put; 0: none.
        stage_bytes_max: u32,
        /// How their file is to be cut. Only where no content was known.
        chunking: Chunking,
        /// Some request was answered under an `Idempotency-Key` that came [without a fingerprint](Idempotency::open): this may be the same.
        was_asked: bool,
        /// The tenant owns the content in a copy that takes this secret. The put needs no bytes where it opens, and must fail where it does not.
        opener: Option<WrappedKey>,
    },
}

/// What a tenant has of some contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owned {
    /// For each whether it has it.
    pub owned: Vec<bool>,
    /// What the others are to be sealed with.
    pub seal: Option<SealWith>,
    /// The secrets that open what it has. Only said where bytes are [coming](Coming).
    pub openers: Vec<WrappedKey>,
}

/// A put or a mkdir that is done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The entry as it stands.
    pub entry: EntryInfo,
    /// Whether nothing was there before.
    pub created: bool,
}

/// Chunks of an unpublished manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddReferences {
    /// Which manifest; made by its first references.
    pub manifest: ManifestId,
    /// The number of the first chunk in the file.
    pub first_number: u32,
    /// Where it begins in the file, in bytes.
    pub first_offset: u64,
    /// At most [`hay_common::limits::REFS_PER_ROW_MAX`], in the order of the file.
    pub chunks: Vec<ChunkRef>,
}

/// What was stored for an upload that comes to nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discard {
    /// The list that it had already …
    pub manifest: Option<ManifestId>,
    /// … and the bytes that were stored for it.
    pub stored_bytes: u64,
    /// What was stored besides, and is in no list.
    pub chunks: Vec<ChunkRef>,
}

/// Bytes that are about to be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Coming {
    /// As they will count against the quota.
    pub bytes: u64,
    /// Whether they may be all of the file, and so take the place of the one that is there.
    pub replaces: bool,
}

/// Makes a directory and those above it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MakeDirectory {
    /// Ends in a slash.
    pub path: String,
    /// Ids of what may be made.
    pub ids: NewIds,
    /// An existing directory is no error.
    pub exist_ok: bool,
    /// Acts once for its key.
    pub idempotency: Option<Idempotency>,
}

/// Removes a file, or with a slash at the end a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    /// What.
    pub path: String,
    /// What must hold at the path.
    pub condition: Condition,
    /// Remove what is in the directory first.
    pub recursive: bool,
    /// Acts once for its key.
    pub idempotency: Option<Idempotency>,
    /// Goes on with this directory: see [`Deleted::directory`]. If another one has the path by now, nothing is done.
    pub directory: Option<EntryId>,
}

/// Gives a file, or with slashes at the ends a directory, another name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rename {
    /// What.
    pub from: String,
    /// Its new name.
    pub to: String,
    /// Whether a file or an empty directory that is there may go.
    pub replace: bool,
    /// What must hold at `from`.
    pub condition: Condition,
    /// What the ids of missing parent directories are derived from. Random.
    pub directories: u128,
    /// Acts once for its key.
    pub idempotency: Option<Idempotency>,
}

/// What one delete command did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deleted {
    /// Entries removed.
    pub removed: u32,
    /// Entries are left: repeat it.
    pub more: bool,
    /// The directory that has them. A filer of old does not say.
    pub directory: Option<EntryId>,
}

/// Which entry, and which of its chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolve {
    /// The path; a directory's may end in a slash.
    pub path: String,
    /// Chunks from the one that holds this byte …
    pub offset: u64,
    /// … this many at most. 0: the entry alone.
    pub chunks: u32,
    /// The last so many bytes, instead of `offset`.
    pub suffix: Option<u64>,
}

/// An entry and chunks of it, of one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// What stands at the path.
    pub entry: EntryInfo,
    /// The chunks that were asked for.
    pub chunks: Vec<LocatedChunk>,
}

/// Which part of which directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List {
    /// Empty for the root, else with a slash at the end.
    pub directory: String,
    /// Only what has a name there that begins so. It has no slash.
    pub prefix: String,
    /// All below it.
    pub recursive: bool,
    /// Entries of the page.
    pub limit: u32,
    /// The path, relative to the directory, after which to go on.
    pub after: Option<String>,
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// In the order of their paths' bytes.
    pub entries: Vec<EntryInfo>,
    /// Whether there are further ones.
    pub more: bool,
}

/// What a tenant may use: beyond a hard limit nothing is stored, beyond a soft one it is said. Bytes are those of its files
/// and of uploads that are under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quota {
    /// Bytes.
    pub hard_bytes: Option<u64>,
    /// Bytes.
    pub soft_bytes: Option<u64>,
    /// Files and directories.
    pub hard_objects: Option<u64>,
    /// Files and directories.
    pub soft_objects: Option<u64>,
}

/// What one tenant uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// Which tenant.
    pub tenant: TenantId,
    /// Its name.
    pub name: String,
    /// Bytes of all its files.
    pub logical_bytes: u64,
    /// Bytes of uploads that are under way.
    pub uploading_bytes: u64,
    /// What it may use.
    pub quota: Quota,
    /// Its files.
    pub files: u64,
    /// Its directories.
    pub directories: u64,
}

/// What came of comparing a page of a volume's needles with the records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeChecked {
    /// Needles of the page.
    pub needles: u64,
    /// Those that no record names, and that none can name any more.
    pub strays: u64,
    /// Their bytes.
    pub stray_bytes: u64,
    /// Those that no record names, and that are too young to say more.
    pub young: u64,
    /// Strays that are deleted on every server.
    pub removed: u64,
    /// Where the next page begins; `None` after the last.
    pub next: Option<String>,
    /// Why some strays could not be deleted; empty where none was kept.
    pub problem: String,
}

/// A copy that somebody needs and that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unread {
    /// Of which content.
    pub hash: ContentHash,
    /// Where it should be.
    pub volume: VolumeId,
    /// All servers say that they do not have it, or not whole.
    pub lost: bool,
    /// What they say.
    pub problem: String,
}

/// What came of trying whether contents can be read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContentsChecked {
    /// Copies that were tried.
    pub copies: u64,
    /// Those that could not be read.
    pub unread: Vec<Unread>,
    /// The last content that was looked at; `None` at the end.
    pub next: Option<ContentHash>,
}

/// How the filer is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilerStatus {
    /// Which cluster.
    pub cluster: ClusterId,
    /// The Raft term.
    pub raft_term: u64,
    /// The last applied log index.
    pub raft_applied: u64,
    /// The log time in ms.
    pub log_time_ms: u64,
    /// Usage of each tenant.
    pub tenants: Vec<Usage>,
    /// Contents that tenants own.
    pub contents_owned: u64,
    /// The sum of their reference counts.
    pub references: u64,
    /// Copies.
    pub copies: u64,
    /// Bytes of the copies' needles.
    pub copy_bytes: u64,
    /// Rows of the delete queue.
    pub delete_queue: u64,
    /// Manifests that no file has yet.
    pub manifests_unpublished: u64,
    /// Manifests whose references are being dropped.
    pub manifests_draining: u64,
    /// Ingest sessions alive.
    pub sessions: u64,
    /// `sync` or `async`.
    pub durability: String,
    /// The engine of the path index.
    pub path_index_mode: String,
    /// Why it can't do its work yet.
    pub not_ready: Option<String>,
    /// The filers.
    pub filers: Vec<GroupMember>,
    /// What keeps the one that answered from its work.
    pub filers_problem: Option<String>,
    /// How garbage is collected.
    pub garbage: Garbage,
    /// Small contents that are in no volume yet.
    pub staging: Staging,
    /// How copies of one content are joined.
    pub merger: Merging,
    /// What was compared of volumes and records.
    pub reconciler: Reconciling,
    /// Tenants count on each other's contents, and can tell by it what others have.
    pub dedup_across_tenants: bool,
}

/// What a filer's merger has done since that filer's start.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Merging {
    /// Whether a pass over all copies is under way.
    pub running: bool,
    /// Copies that it has looked at, or the last one.
    pub looked: u64,
    /// Copies that gave way to others.
    pub joined: u64,
    /// Their bytes.
    pub joined_bytes: u64,
    /// When the last pass came to its end, in ms since 1970.
    pub ended_ms: Option<u64>,
    /// Why the last one did not, for people; empty where it did.
    pub problem: String,
}

/// What a filer has compared of volumes and records since its start. What was compared twice is counted twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reconciling {
    /// Needles that were looked for in the records.
    pub needles: u64,
    /// Those that nothing names, and nothing will.
    pub strays: u64,
    /// Those of them that were deleted.
    pub removed: u64,
    /// Copies that were looked for in the volumes.
    pub copies: u64,
    /// Those that no server has.
    pub lost: u64,
    /// When the last page was compared, in ms since 1970.
    pub last_ms: Option<u64>,
}

/// Small contents that came with their commands, and wait to be packed into volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Staging {
    /// Contents up to so many bytes come so now; 0: none.
    pub bytes_max: u32,
    /// How many wait.
    pub contents: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Why they could not be packed when that was last tried, for people; empty where nothing is wrong.
    pub problem: String,
}

/// Copies that no tenant points to. They wait in the delete queue for a while, are condemned, and go with their needles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Garbage {
    /// How long they wait, in ms; `None` where nothing is collected.
    pub grace_ms: Option<u64>,
    /// How long the oldest has waited, in ms.
    pub oldest_ms: Option<u64>,
    /// Copies whose needles are being deleted.
    pub condemned: u64,
    /// Their bytes.
    pub condemned_bytes: u64,
    /// Copies that are gone since the first.
    pub gone: u64,
    /// Their bytes.
    pub gone_bytes: u64,
    /// Condemned copies whose needles could not be deleted when that was last tried.
    pub hindered: u64,
    /// Why, for people; empty where nothing keeps them.
    pub problem: String,
}
