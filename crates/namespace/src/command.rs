//! The commands that are written to the log, and the replies that applying them produces.
//!
//! A command carries the time and all ids that it needs, so applying it is deterministic. The encoding is a
//! version byte followed by postcard, so enum variants may only be appended.

use std::fmt;

use bytes::Bytes;
use hay_common::audit::Denied;
use hay_common::error::Failure;
use hay_common::ids::{BackupId, ContentHash, CopyId, EntryId, ManifestId, PrincipalId, SessionId, TenantId};
use hay_common::model::{Chunk, Copy};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ahead::client;
use super::audit::{Denial, GuestRead, ReadBy};
use super::charging::Metering;
pub use super::collect::CondemnedCopy;
use super::compose::Compose;
use super::encryption::KeepKeys;
pub use super::merge::Merge;
use super::permissions::{Permit, PermitChange};
use super::refused::Discard;
use super::shares::{Sharing, SharingChange};
use super::staging::{Packed, PutStaged};
pub use super::tenants::{Administer, Change};
use super::uploads::{Arrived, CompleteCut, TakeChunks, Uploading};
use crate::schema::values::{Answer, DecodeRowError, Row};

/// SHA-256 of a bearer token.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(…)")
    }
}

/// The caller of a request and the tree that it addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Caller {
    pub token: TokenHash,
    /// The tree to use instead of that of the token's own tenant. Requires a grant or an administrator.
    pub tree: Option<TenantId>,
}

impl From<&TokenHash> for Caller {
    fn from(token: &TokenHash) -> Self {
        Self { token: *token, tree: None }
    }
}

/// A command with the time at which it was proposed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The proposer's wall clock, in ms since the Unix epoch.
    pub wall_ms: u64,
    pub op: Op,
}

/// An operation on the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// A command that a gateway sends on behalf of a principal. Applied at most once.
    Client(ClientCommand),
    /// Opens ingest sessions under these ids.
    OpenSessions {
        /// Random ids.
        sessions: Vec<SessionId>,
    },
    /// Advances the log time.
    Tick,
    /// Releases a batch of the chunk references of manifests that are no longer used.
    Drain,
    /// Removes a batch of expired sessions, stored replies and unpublished manifests.
    Expire,
    /// Creates a tenant and its administrator, unless they exist.
    Bootstrap(Bootstrap),
    /// Marks copies for deletion that have been unreferenced for the grace period.
    Condemn {
        /// The grace period, in ms of log time.
        grace_ms: u64,
        /// Maximum number of delete queue rows to process.
        max: u32,
    },
    /// Removes the rows of marked copies whose needles have been deleted from all servers.
    Forget { copies: Vec<CondemnedCopy> },
    /// Moves tenants' references from one copy of a content to another.
    Merge(Merge),
    /// Like [`Op::Client`], but in another tenant's tree.
    ClientIn { tree: TenantId, command: ClientCommand },
    /// Removes a batch of the data of deleted tenants.
    ClearTenants,
    /// Moves a batch of the rows of a pending directory rename to the new path.
    Carry {
        tenant: TenantId,
        /// Maximum number of entries to move.
        entries: u32,
    },
    /// Removes expired change-feed records.
    ForgetChanges {
        /// The retention period, in ms of log time.
        kept_ms: u64,
        /// Maximum number of records to remove.
        max: u32,
    },
    /// Registers a backup, which pins the copies that it references.
    BeginBackup {
        /// A random id.
        id: BackupId,
        /// How long to retain the backup, in ms of log time.
        keep_ms: u64,
    },
    /// Releases a backup and its pins.
    ReleaseBackup { id: BackupId },
    /// Unpins marked copies that no backup needs any more.
    Unpin {
        /// Maximum number of copies to unpin.
        max: u32,
    },
    /// Writes raw rows, to migrate metadata from another engine.
    Load {
        /// Keys and values.
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    },
    /// Raises the state-machine version, starting with the next command. All filers must support the version.
    AgreeOn {
        /// See [`crate::schema::values::STATE_VERSION`].
        version: u8,
    },
    /// Records the location of a backup part, so that it is kept as long as the backup.
    StoreBackupPart {
        id: BackupId,
        /// See [`hay_common::backup::BackupPart::number`].
        number: u32,
        /// The part's needle.
        copy: Copy,
    },
    /// Records that staged copies have moved to volumes.
    Pack { packed: Vec<Packed> },
    /// An audited operation with its caller.
    Audited(Audited),
    /// Records denied requests in the audit log, before [`super::audit::OWNER_DENIALS_SINCE`].
    NoteDenials {
        /// Denial counts by caller, action and outcome.
        denied: Vec<Denied<TokenHash>>,
        /// Maximum number of records in each chain of denials.
        kept_max: u32,
    },
    /// Removes expired audit records.
    ForgetAudit {
        /// The retention period, in ms of log time.
        kept_ms: u64,
        /// Maximum number of records to remove.
        max: u32,
    },
    /// Audits a cross-tenant read by the caller of the enclosing `Audited`. See
    /// [`super::audit::GUESTS_SINCE`].
    NoteRead(GuestRead),
    /// Audits a batch of cross-tenant reads. See [`super::audit::READS_SINCE`].
    NoteReads {
        /// The tenant that owns the files.
        tree: TenantId,
        reads: Vec<ReadBy>,
    },
    /// An operation that may reference other tenants' copies. See [`super::across`].
    AcrossTenants(Box<Op>),
    /// Meters usage and computes charges. See [`super::charging::SINCE`].
    Meter(Metering),
    /// Stores the results of a gateway's work on encryption keys. See [`super::encryption::SINCE`].
    KeepKeys(KeepKeys),
    /// Converts one leaf of a large file's manifest to a shared leaf. See [`super::leaves::SINCE`].
    Fold { tenant: TenantId, manifest: ManifestId },
    /// Records denied requests in the audit log. See [`super::audit::OWNER_DENIALS_SINCE`].
    RecordDenials {
        denials: Vec<Denial>,
        /// Maximum number of records in each chain of denials.
        kept_max: u32,
    },
}

impl Op {
    /// Returns the operation without its `Audited` and `AcrossTenants` wrappers.
    pub fn bare(&self) -> &Self {
        match self {
            Self::Audited(audited) => audited.op.bare(),
            Self::AcrossTenants(op) => op.bare(),
            op => op,
        }
    }
}

/// An operation that is recorded in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audited {
    /// The caller's token.
    pub by: TokenHash,
    /// The request id.
    pub request: Option<u64>,
    pub op: Box<Op>,
}

/// A command sent on behalf of a principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCommand {
    pub token: TokenHash,
    /// The gateway's session.
    pub session: SessionId,
    /// Starts at 1. Each number takes effect at most once in its session.
    pub sequence: u64,
    pub action: Action,
}

/// The changes that a principal can request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Creates or replaces a file.
    PutFile(PutFile),
    /// Adds chunks to an unpublished manifest.
    AddReferences(AddReferences),
    /// Discards an unpublished manifest.
    AbandonManifest { manifest: ManifestId },
    /// Creates a directory and its missing parents.
    MakeDirectory(MakeDirectory),
    /// Removes a file or a directory.
    Delete(Delete),
    /// Reports that a copy which the tenant uses is damaged or missing.
    ReportDamaged { hash: ContentHash, copy: CopyId },
    /// Administers tenants, keys and users.
    Administer(Administer),
    /// Renames a file or a directory.
    Rename(Rename),
    /// Like [`Action::PutFile`], with the bytes included in the command.
    PutStaged(PutStaged),
    /// Grants or revokes a permission. See [`crate::schema::values::PERMISSIONS_SINCE`].
    Permit(Permit),
    /// Creates, revokes or imports a share.
    Sharing(Sharing),
    /// A step of a resumable upload. See [`super::uploads::SINCE`].
    Upload(Uploading),
    /// Builds a file from existing files. See [`super::compose::SINCE`].
    Compose(Compose),
    /// Discards the chunks stored for a failed upload. See [`super::refused::SINCE`].
    Discard(Discard),
    /// Continues an [`Action::Delete`], if the path still names this directory. See [`super::delete::SINCE`].
    DeleteRest(EntryId, Delete),
}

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

/// Identifies a request that the client wants applied only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// The client's `Idempotency-Key`.
    pub key: String,
    /// SHA-256 of the request's identifying fields.
    pub fingerprint: [u8; 32],
}

impl Idempotency {
    /// Placeholder for a fingerprint that is not known yet.
    pub const OPEN: [u8; 32] = [0; 32];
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
    /// Random. Missing parents get this value plus 0, 1, … as their ids, from the innermost outwards.
    pub directory_seed: u128,
    pub content: NewContent,
    pub idempotency: Option<Idempotency>,
}

/// Adds chunks to an unpublished manifest, creating it if necessary.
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
    /// background.
    pub at_once: u32,
    pub idempotency: Option<Idempotency>,
}

/// Creates a tenant and its administrator. Existing ones are left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    pub tenant_name: String,
    /// The tenant's id, if it is new.
    pub tenant: TenantId,
    /// The id of the tenant's root directory, if it is new.
    pub root: EntryId,
    /// The administrator's id, if the token is new.
    pub principal: PrincipalId,
    pub token: TokenHash,
}

/// The result of applying a proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Reply to a client command.
    Client(Result<Answer, Failure>),
    /// Reply to [`Op::OpenSessions`].
    Sessions(Result<SessionsOpened, Failure>),
    /// Reply to [`Op::Tick`].
    Ticked {
        /// The current log time, in ms.
        log_ms: u64,
        /// How far log time still lags the proposer's clock, in ms. Nonzero if the step was capped.
        behind_ms: u64,
    },
    /// Reply to [`Op::Drain`], [`Op::Expire`], [`Op::Condemn`], [`Op::Forget`], [`Op::Merge`] and other
    /// background operations.
    Swept {
        /// Number of items processed: references dropped, rows removed, copies advanced to their next state,
        /// or tenants moved to another copy.
        done: u64,
        /// Whether work remains.
        more: bool,
    },
    /// Reply to [`Op::Bootstrap`].
    Bootstrapped(Result<Bootstrapped, Failure>),
}

/// The result of opening sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionsOpened {
    /// When the sessions expire, in ms of log time.
    pub expires_ms: u64,
    /// The current log time, in ms.
    pub log_ms: u64,
}

/// The result of a bootstrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrapped {
    pub tenant: TenantId,
    /// The principal that the token identifies.
    pub principal: PrincipalId,
    /// Whether this command created the tenant.
    pub created: bool,
}

impl Row for Proposal {
    const NAME: &'static str = "log command";

    fn content_bytes(&self) -> usize {
        match client(self).map(|command| &command.action) {
            Some(Action::PutStaged(put)) => put.data.length() as usize,
            _ => 0,
        }
    }
}

impl Row for Reply {
    const NAME: &'static str = "log reply";
}

/// Encodes a value for the log.
pub fn encode<T: Row + DeserializeOwned>(what: &T) -> Bytes {
    Bytes::from(what.encode())
}

/// Decodes what [`encode`] wrote.
///
/// # Errors
/// The error distinguishes corrupt data from a newer format.
pub fn decode<T: Row>(bytes: &[u8]) -> Result<T, DecodeRowError> {
    T::decode(bytes)
}

impl Action {
    /// Whether the action may increase the space used.
    pub fn grows(&self) -> bool {
        match self {
            Self::PutFile(_)
            | Self::PutStaged(_)
            | Self::AddReferences(_)
            | Self::MakeDirectory(_)
            | Self::Compose(_)
            | Self::Rename(_) => true,
            // Revocation must work even on a full disk.
            Self::Sharing(wanted) => !matches!(wanted.change, SharingChange::Revoke(_)),
            Self::AbandonManifest { .. }
            | Self::Delete(_)
            | Self::DeleteRest(..)
            | Self::ReportDamaged { .. }
            | Self::Discard(_) => false,
            Self::Upload(wanted) => !matches!(wanted, Uploading::Abort { .. }),
            Self::Permit(permit) => matches!(permit.change, PermitChange::Grant { .. }),
            Self::Administer(wanted) => wanted.change.grows(),
        }
    }

    /// Whether the action changes the tenant's tree. A damage report does not, so read-only callers may send
    /// one.
    pub fn changes_tree(&self) -> bool {
        !matches!(self, Self::ReportDamaged { .. } | Self::Administer(_))
    }

    /// The chunks that the action stores or references.
    pub fn chunks(&self) -> &[ChunkRef] {
        match self {
            Self::PutFile(PutFile { content: NewContent::Chunk(chunk), .. })
            | Self::Compose(Compose { file: PutFile { content: NewContent::Chunk(chunk), .. }, .. }) => {
                std::slice::from_ref(chunk)
            }
            Self::Upload(Uploading::CompleteCut(CompleteCut {
                content: NewContent::Chunk(chunk), ..
            })) => std::slice::from_ref(chunk),
            Self::AddReferences(wanted) => &wanted.chunks,
            Self::Upload(Uploading::Take(TakeChunks { chunks: Arrived::Here(chunks), .. })) => chunks,
            Self::Discard(wanted) => &wanted.chunks,
            _ => &[],
        }
    }

    /// The action's idempotency key, if any.
    pub fn idempotency(&self) -> Option<&Idempotency> {
        match self {
            Self::PutFile(put) | Self::PutStaged(PutStaged { file: put, .. }) => put.idempotency.as_ref(),
            Self::Compose(compose) => compose.file.idempotency.as_ref(),
            Self::MakeDirectory(make) => make.idempotency.as_ref(),
            Self::Delete(delete) | Self::DeleteRest(_, delete) => delete.idempotency.as_ref(),
            Self::Administer(wanted) => wanted.idempotency.as_ref(),
            Self::Rename(rename) => rename.idempotency.as_ref(),
            Self::Permit(permit) => permit.idempotency.as_ref(),
            Self::Sharing(wanted) => wanted.idempotency.as_ref(),
            Self::Upload(Uploading::Begin(begin)) => begin.file.idempotency.as_ref(),
            Self::Upload(_) => None,
            Self::AddReferences(_)
            | Self::AbandonManifest { .. }
            | Self::ReportDamaged { .. }
            | Self::Discard(_) => None,
        }
    }

    /// Whether `answer` is a possible reply to this action.
    pub fn could_answer(&self, answer: &Answer) -> bool {
        if let Self::Administer(wanted) = self {
            return wanted.change.could_answer(answer);
        }
        matches!(
            (self, answer),
            (Self::PutFile(_) | Self::PutStaged(_) | Self::Compose(_), Answer::Put { .. })
                | (Self::AddReferences(_), Answer::Added)
                | (Self::AbandonManifest { .. } | Self::Discard(_), Answer::Abandoned)
                | (Self::MakeDirectory(_), Answer::Directory { .. })
                | (Self::Delete(_) | Self::DeleteRest(..), Answer::Deleted { .. } | Answer::DeletedSome(..))
                | (Self::Rename(_), Answer::Renamed { .. })
                | (Self::Sharing(_), Answer::Sharing(_))
                | (Self::ReportDamaged { .. }, Answer::Reported)
                | (Self::Permit(_), Answer::Done)
                | (Self::Upload(Uploading::Begin(_) | Uploading::SetSize { .. }), Answer::Upload { .. })
                | (Self::Upload(Uploading::Take(_)), Answer::Added)
                | (
                    Self::Upload(Uploading::Complete(_) | Uploading::CompleteCut(_) | Uploading::Join(_)),
                    Answer::Put { .. }
                )
                | (Self::Upload(Uploading::Abort { .. }), Answer::Abandoned)
        )
    }
}
