//! What is written to the log: commands, and the replies that applying them gives.
//!
//! A command carries the time and the ids that it needs: applying it asks nobody. Stored as a version byte and
//! postcard, so enums grow at their ends only.

use std::fmt;

use bytes::Bytes;
use hay_common::audit::Denied;
use hay_common::error::Failure;
use hay_common::ids::{BackupId, ContentHash, CopyId, EntryId, ManifestId, PrincipalId, SessionId, TenantId};
use hay_common::model::{Chunk, Copy};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ahead::client;
use super::audit::{GuestRead, ReadBy};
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

/// Who asks, and in whose tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Caller {
    /// Who.
    pub token: TokenHash,
    /// Instead of the tree of the token's own tenant. Only administrators may.
    pub tree: Option<TenantId>,
}

impl From<&TokenHash> for Caller {
    fn from(token: &TokenHash) -> Self {
        Self { token: *token, tree: None }
    }
}

/// A command and the moment when it was proposed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The proposer's wall clock, in ms since 1970.
    pub wall_ms: u64,
    /// What is to be done.
    pub op: Op,
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Something that a gateway sends on behalf of a principal; applied once.
    Client(ClientCommand),
    /// Opens ingest sessions under these ids.
    OpenSessions {
        /// Random ids.
        sessions: Vec<SessionId>,
    },
    /// Moves the log time on.
    Tick,
    /// Drops some references of manifests that nothing counts on any more.
    Drain,
    /// Forgets some sessions, answers and unpublished manifests whose time is over.
    Expire,
    /// Makes a tenant and its administrator, where they are not there yet.
    Bootstrap(Bootstrap),
    /// Condemns copies that no tenant has pointed to for a while.
    Condemn {
        /// How long, in ms of log time.
        grace_ms: u64,
        /// So many rows of the delete queue at most.
        max: u32,
    },
    /// Forgets condemned copies whose needles are on no server any more.
    Forget {
        /// Which.
        copies: Vec<CondemnedCopy>,
    },
    /// Has tenants point to one copy of a content that point to another.
    Merge(Merge),
    /// As [`Op::Client`], in the tree of a tenant that an administrator names.
    ClientIn {
        /// Whose.
        tree: TenantId,
        /// What.
        command: ClientCommand,
    },
    /// Removes some of what deleted tenants had.
    ClearTenants,
    /// Carries some rows of a directory that has a new name over to it.
    Carry {
        /// Whose.
        tenant: TenantId,
        /// At most so many.
        entries: u32,
    },
    /// Forgets changes that were kept for long enough.
    ForgetChanges {
        /// How long that is, in ms of log time.
        kept_ms: u64,
        /// So many at most.
        max: u32,
    },
    /// Keeps for a backup what it refers to.
    BeginBackup {
        /// Which. Random.
        id: BackupId,
        /// For how long, in ms of log time.
        keep_ms: u64,
    },
    /// Keeps nothing more for a backup.
    ReleaseBackup {
        /// Which.
        id: BackupId,
    },
    /// Lets condemned copies go that no backup holds on to any more.
    Unpin {
        /// So many at most.
        max: u32,
    },
    /// Sets rows as another engine held them: for metadata that is brought over from one.
    Load {
        /// Keys and values.
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    },
    /// Has all filers do from the next command on what commands do in a newer version. Only where all of them know it.
    AgreeOn {
        /// See [`crate::schema::values::STATE_VERSION`].
        version: u8,
    },
    /// Records where a part of a backup stands, so that it is kept as long as the backup.
    StoreBackupPart {
        /// Of which backup.
        id: BackupId,
        /// See [`hay_common::backup::BackupPart::number`].
        number: u32,
        /// Its needle.
        copy: Copy,
    },
    /// Has staged copies be in volumes from now on.
    Pack {
        /// Where.
        packed: Vec<Packed>,
    },
    /// Something that the audit log tells of, and for whom it is done.
    Audited(Audited),
    /// Writes down what was refused.
    NoteDenials {
        /// What, to whom and how often.
        denied: Vec<Denied<TokenHash>>,
        /// Records that a chain of them has at most.
        kept_max: u32,
    },
    /// Forgets records of the audit log that were kept for long enough.
    ForgetAudit {
        /// How long that is, in ms of log time.
        kept_ms: u64,
        /// So many at most.
        max: u32,
    },
    /// Tells a tenant that somebody else reads a file of its: the one for whom this is done. See [`super::audit::GUESTS_SINCE`].
    NoteRead(GuestRead),
    /// Tells a tenant that others read files of its. See [`super::audit::READS_SINCE`].
    NoteReads {
        /// Whose files they are.
        tree: TenantId,
        /// Who reads which.
        reads: Vec<ReadBy>,
    },
    /// Something that may count on what other tenants have stored. See [`super::across`].
    AcrossTenants(Box<Op>),
    /// Counts what tenants use, and who pays for what. See [`super::charging::SINCE`].
    Meter(Metering),
    /// Takes over what gateways have done about keys of encrypted contents. See [`super::encryption::SINCE`].
    KeepKeys(KeepKeys),
    /// Has a large file share a leaf of its list with others. See [`super::leaves::SINCE`].
    Fold {
        /// Whose.
        tenant: TenantId,
        /// Which list.
        manifest: ManifestId,
    },
}

impl Op {
    /// What is done, whomever it is done for.
    pub fn bare(&self) -> &Self {
        match self {
            Self::Audited(audited) => audited.op.bare(),
            Self::AcrossTenants(op) => op.bare(),
            op => op,
        }
    }
}

/// Something that the audit log tells of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audited {
    /// Who asked for it.
    pub by: TokenHash,
    /// With which request.
    pub request: Option<u64>,
    /// What is done.
    pub op: Box<Op>,
}

/// A command of a principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCommand {
    /// Who.
    pub token: TokenHash,
    /// In which session of the gateway.
    pub session: SessionId,
    /// From 1; each takes effect at most once in its session.
    pub sequence: u64,
    /// What.
    pub action: Action,
}

/// What a principal may change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Makes a file appear, or replaces it.
    PutFile(PutFile),
    /// Adds chunks to an unpublished manifest.
    AddReferences(AddReferences),
    /// Gives an unpublished manifest up.
    AbandonManifest {
        /// Which.
        manifest: ManifestId,
    },
    /// Makes a directory and those above it.
    MakeDirectory(MakeDirectory),
    /// Removes a file or a directory.
    Delete(Delete),
    /// Says that a copy which the tenant uses was found damaged, or missing.
    ReportDamaged {
        /// Of which content.
        hash: ContentHash,
        /// Which copy.
        copy: CopyId,
    },
    /// Changes who there is: tenants and their keys.
    Administer(Administer),
    /// Gives a file or a directory another name.
    Rename(Rename),
    /// As [`Action::PutFile`], with the bytes.
    PutStaged(PutStaged),
    /// Lets others do something in the tree, or no longer. See [`crate::schema::values::PERMISSIONS_SINCE`].
    Permit(Permit),
    /// Lets other tenants import something, ends that, or imports.
    Sharing(Sharing),
    /// Goes on with an upload that takes several requests. See [`super::uploads::SINCE`].
    Upload(Uploading),
    /// Makes a file of others. See [`super::compose::SINCE`].
    Compose(Compose),
    /// Gives up what was stored for an upload that comes to nothing. See [`super::refused::SINCE`].
    Discard(Discard),
    /// Goes on with [`Action::Delete`], if it is still this directory that has the path. See [`super::delete::SINCE`].
    DeleteRest(EntryId, Delete),
}

/// `If-Match` and `If-None-Match`. Empty: no condition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Condition {
    /// The entry must have one of these.
    pub if_match: Vec<ContentHash>,
    /// The entry must exist.
    pub if_match_any: bool,
    /// The entry must not have one of these.
    pub if_none_match: Vec<ContentHash>,
    /// The entry must not exist.
    pub if_none_match_any: bool,
}

/// What a client asked to have done only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// The client's `Idempotency-Key`.
    pub key: String,
    /// SHA-256 of what makes the request what it is.
    pub fingerprint: [u8; 32],
}

impl Idempotency {
    /// In the place of a fingerprint that is not known yet.
    pub const OPEN: [u8; 32] = [0; 32];
}

/// A chunk that a command counts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRef {
    /// The chunk.
    pub chunk: Chunk,
    /// A copy that was appended for it. Without one the tenant must own the content already.
    pub new_copy: Option<Copy>,
}

/// What a file is to hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewContent {
    /// Nothing.
    Empty,
    /// One chunk.
    Chunk(ChunkRef),
    /// The chunks of a manifest that is complete.
    Manifest {
        /// Which.
        id: ManifestId,
        /// The hash of its root.
        root: ContentHash,
        /// Chunks.
        chunk_count: u32,
        /// Bytes.
        size: u64,
    },
}

/// Makes a file appear, or replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutFile {
    /// Where.
    pub path: String,
    /// If.
    pub condition: Condition,
    /// The media type.
    pub content_type: Option<String>,
    /// Lower-case names, sorted, unique.
    pub user_metadata: Vec<(String, String)>,
    /// The id of the entry, if it is new.
    pub entry_id: EntryId,
    /// Parents that are made get this plus 0, 1 … from the innermost outwards. Random.
    pub directory_seed: u128,
    /// What it holds.
    pub content: NewContent,
    /// Once only.
    pub idempotency: Option<Idempotency>,
}

/// Adds chunks to an unpublished manifest, and makes it where it is not there yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddReferences {
    /// Which.
    pub manifest: ManifestId,
    /// The number of the first chunk.
    pub first_number: u32,
    /// Where it begins in the file, in bytes.
    pub first_offset: u64,
    /// In the order of the file.
    pub chunks: Vec<ChunkRef>,
}

/// Makes a directory and those above it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MakeDirectory {
    /// Where.
    pub path: String,
    /// Its id, if it is new.
    pub entry_id: EntryId,
    /// As in [`PutFile::directory_seed`].
    pub directory_seed: u128,
    /// Whether one that is there is no error.
    pub exist_ok: bool,
    /// Once only.
    pub idempotency: Option<Idempotency>,
}

/// Removes a file or a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// Where.
    pub path: String,
    /// If.
    pub condition: Condition,
    /// With all that is below.
    pub recursive: bool,
    /// Once only.
    pub idempotency: Option<Idempotency>,
}

/// Gives a file, or a directory with all that is below, another name. The entries keep their ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rename {
    /// What.
    pub from: String,
    /// Its new name: a directory's ends in a slash, too.
    pub to: String,
    /// Whether a file or an empty directory that is there may go.
    pub replace: bool,
    /// What must hold at `from`.
    pub condition: Condition,
    /// As in [`PutFile::directory_seed`].
    pub directory_seed: u128,
    /// Up to so many entries are carried over with the command; more follow in the background.
    pub at_once: u32,
    /// Once only.
    pub idempotency: Option<Idempotency>,
}

/// Makes a tenant and its administrator. What is there already stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// The tenant's name.
    pub tenant_name: String,
    /// Its id, if it is new.
    pub tenant: TenantId,
    /// The id of its root, if it is new.
    pub root: EntryId,
    /// The administrator's id, if the token is new.
    pub principal: PrincipalId,
    /// The administrator's token.
    pub token: TokenHash,
}

/// What applying a proposal gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// To a client's command.
    Client(Result<Answer, Failure>),
    /// To [`Op::OpenSessions`]: when they are over, and the log time now, in ms.
    Sessions(Result<SessionsOpened, Failure>),
    /// To [`Op::Tick`].
    Ticked {
        /// The log time now, in ms.
        log_ms: u64,
        /// By how much the proposer's clock is still ahead, in ms: more than 0 where the jump was cut.
        behind_ms: u64,
    },
    /// To [`Op::Drain`], [`Op::Expire`], [`Op::Condemn`], [`Op::Forget`], [`Op::Merge`] and whatever else sweeps.
    Swept {
        /// References dropped, rows forgotten, copies that went on to the next state of their life, or tenants
        /// that have another copy.
        done: u64,
        /// Whether some are left.
        more: bool,
    },
    /// To [`Op::Bootstrap`].
    Bootstrapped(Result<Bootstrapped, Failure>),
}

/// Sessions that are open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionsOpened {
    /// In log time, ms.
    pub expires_ms: u64,
    /// The log time now, ms.
    pub log_ms: u64,
}

/// Who is there after a bootstrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrapped {
    /// The tenant.
    pub tenant: TenantId,
    /// The principal behind the token.
    pub principal: PrincipalId,
    /// Whether the tenant was made by this command.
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

/// As it stands in the log.
pub fn encode<T: Row + DeserializeOwned>(what: &T) -> Bytes {
    Bytes::from(what.encode())
}

/// Reads what [`encode`] wrote.
///
/// # Errors
/// Says whether it is damaged or newer.
pub fn decode<T: Row>(bytes: &[u8]) -> Result<T, DecodeRowError> {
    T::decode(bytes)
}

impl Action {
    /// Whether it may make the store grow.
    pub fn grows(&self) -> bool {
        match self {
            Self::PutFile(_)
            | Self::PutStaged(_)
            | Self::AddReferences(_)
            | Self::MakeDirectory(_)
            | Self::Compose(_)
            | Self::Rename(_) => true,
            // Also on a full disk something can be taken back.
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

    /// Whether it changes the tenant's tree. A report does not: who may only read may make one too.
    pub fn changes_tree(&self) -> bool {
        !matches!(self, Self::ReportDamaged { .. } | Self::Administer(_))
    }

    /// The chunks that it brings, or counts on.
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

    /// What asks for it to be done once only.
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

    /// Whether `answer` is one that this action gives.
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
