//! The commands that are written to the log, and the replies that applying them produces.
//!
//! A command carries the time and all ids that it needs, so applying it is deterministic. The encoding is a
//! version byte followed by postcard, so enum variants may only be appended.

pub(crate) mod context;
pub mod denials;
pub mod description;
pub mod metering;
pub mod offsite;
mod payloads;
pub mod queue;
pub(crate) mod retention;

use bytes::Bytes;
use hay_common::audit::Denied;
use hay_common::error::Failure;
use hay_common::ids::{
    BackupId, ContentHash, CopyId, EntryId, KeyId, ManifestId, PrincipalId, SessionId, TenantId,
};
use hay_common::model::{Copy, Md5};
use hay_metadata::conversion::ConversionStep;
use hay_metadata::keys::KeyUse;
use hay_metadata::labels::NewLabels;
use hay_metadata::leases::WriteOptions;
use hay_metadata::policies::KeyMaintenance;
use hay_metadata::principals::{SignIn, TokenSignIn};
use hay_metadata::scope::Scope;
use hay_metadata::usage::TrafficReport;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::denials::Denial;
use self::metering::Metering;
use crate::schema::events::Checkpoint;
use crate::schema::hints::FilePath;
use crate::schema::jobs::{CursorRow, Partition};
use crate::schema::saved::Task;
use crate::schema::values::{AccessKeyRow, Answer, DecodeRowError, Row};

pub use hay_metadata::tenants::{Administer, Change};

pub use hay_metadata::action::Action;
pub use hay_metadata::caller::{Caller, Connection, Idempotency, TokenHash};
pub use hay_metadata::files::{
    AddReferences, ChunkRef, Condition, Delete, MakeDirectory, NewContent, PutFile, Rename,
};

pub(crate) use self::context::Context;
pub use self::payloads::{
    AuditedRead, CrossTenantRead, Expired, Expiry, LossChange, MarkedCopy, Merge, Packed, ScanPosition,
};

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
    /// Opens ingest sessions, in which gateways number their commands, under these ids.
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
    MarkGarbage {
        /// The grace period, in ms of log time.
        grace_ms: u64,
        /// Maximum number of delete queue rows to process.
        max: u32,
    },
    /// Removes the rows of marked copies whose needles have been deleted from all servers.
    RemoveCopies { copies: Vec<MarkedCopy> },
    /// Moves tenants' references from one copy of a content to another.
    Merge(Merge),
    /// Like [`Op::Client`], but in another tenant's tree.
    ClientInTree { tree: TenantId, command: ClientCommand },
    /// Removes a batch of the data of deleted tenants.
    ClearTenants,
    /// Moves a batch of the rows of a pending directory rename to the new path.
    MoveEntries {
        tenant: TenantId,
        /// Maximum number of entries to move.
        entries: u32,
    },
    /// Removes expired change-feed records.
    ExpireChanges {
        /// The retention period, in ms of log time.
        kept_ms: u64,
        /// Maximum number of records to remove.
        max: u32,
    },
    /// Registers a backup, which pins the copies that it references: they cannot be deleted.
    BeginBackup {
        /// A random id.
        id: BackupId,
        /// How long to retain the backup, in ms of log time.
        keep_ms: u64,
    },
    /// Stops retaining a backup, so that it no longer pins copies.
    ReleaseBackup { id: BackupId },
    /// Unpins copies that are marked for deletion and that no backup needs any more.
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
    ActivateVersion {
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
    Pack { packed: Vec<payloads::Packed> },
    /// An audited operation with its caller.
    Audited(Audited),
    /// Records denied requests in the audit log, before [`crate::access::audit::OWNER_DENIALS_SINCE`].
    RecordLegacyDenials {
        /// Denial counts by caller, action and outcome.
        denied: Vec<Denied<TokenHash>>,
        /// Maximum number of records in each chain of denials.
        kept_max: u32,
    },
    /// Removes expired audit records.
    ExpireAudit {
        /// The retention period, in ms of log time.
        kept_ms: u64,
        /// Maximum number of records to remove.
        max: u32,
    },
    /// Audits a cross-tenant read by the caller of the enclosing `Audited`. See
    /// [`crate::access::audit::CROSS_TENANT_SINCE`].
    RecordRead(payloads::CrossTenantRead),
    /// Audits a batch of cross-tenant reads. See [`crate::access::audit::READS_SINCE`].
    RecordReads {
        /// The tenant that owns the files.
        tree: TenantId,
        reads: Vec<payloads::AuditedRead>,
    },
    /// An operation that may reference other tenants' copies. See [`crate::contents::cross_tenant`].
    AcrossTenants(Box<Op>),
    /// Meters usage and computes charges. See [`crate::features::charging::SINCE`].
    Meter(Metering),
    /// Stores the results of a gateway's work on encryption keys. See [`crate::contents::encryption::SINCE`].
    KeyMaintenance(KeyMaintenance),
    /// Converts one leaf of a large file's manifest to a shared leaf. See [`crate::contents::leaves::SINCE`].
    DedupLeaf { tenant: TenantId, manifest: ManifestId },
    /// Records denied requests in the audit log. See [`crate::access::audit::OWNER_DENIALS_SINCE`].
    RecordDenials {
        denials: Vec<Denial>,
        /// Maximum number of records in each chain of denials.
        kept_max: u32,
    },
    /// Like [`Op::Pack`], and adds a location hint to the file that staged each copy. See
    /// [`crate::tree::hints::SINCE`].
    PackFiles { packed: Vec<(payloads::Packed, Option<FilePath>)> },
    /// Corrects the location hints of a tenant's files. See [`crate::tree::hints::SINCE`].
    RefreshHints {
        tenant: TenantId,
        /// The paths under which the entries are stored, without regard to pending renames.
        paths: Vec<String>,
        /// Set if the command is a step of the scan of all entries.
        scan: Option<payloads::ScanPosition>,
    },
    /// Removes what a bucket's lifecycle rules have expired. See [`crate::s3::SINCE`]. In the reply, `more`
    /// means that an item could not be removed, and that the command therefore had no effect.
    Lifecycle(payloads::Expiry),
    /// Updates the record of losses. See [`crate::contents::losses::SINCE`].
    RecordLosses(Vec<payloads::LossChange>),
    /// A native client command with its details. See [`crate::s3::AGREEMENT_SINCE`].
    Detailed(Details, Box<Op>),
    /// See [`crate::features::offsite::SINCE`].
    Offsite(offsite::OffsiteOp),
    /// Works on the trash and the snapshots of a tree. See [`crate::features::undo::SINCE`].
    SweepSaved {
        tenant: TenantId,
        tasks: Vec<Task>,
        /// Maximum number of entries to copy or release.
        entries: u32,
    },
    /// Creates or updates the user of an identity. See [`crate::features::principals::sign_in::SINCE`].
    SignIn {
        request: Box<SignIn>,
        /// The user's id, if the user is new.
        new_user: PrincipalId,
    },
    /// Records how far a tree's events have been delivered. See [`crate::features::events::SINCE`].
    AdvanceWebhook { tenant: TenantId, target: String, checkpoint: Box<Checkpoint> },
    /// Like [`Op::ExpireChanges`], for one tenant. See [`crate::schema::jobs::SINCE`].
    ExpireFeed { tenant: TenantId, kept_ms: u64, max: u32 },
    /// Adds copies of one partition to the merge queue, or removes them. See [`crate::schema::jobs::SINCE`].
    UpdateMergeQueue { copies: Vec<(ContentHash, CopyId)>, is_queued: bool },
    /// Stores where the scan of a row family continues. See [`crate::schema::jobs::SINCE`].
    SaveCursor { family: u8, partition: Partition, cursor: CursorRow },
    /// Stores secrets under a new cluster key. See [`crate::features::tenants::REENCRYPTION_SINCE`].
    ReencryptSecrets(Vec<(KeyId, AccessKeyRow)>),
    /// A native client command with write options. See [`crate::schema::leases::SINCE`].
    WithOptions {
        options: WriteOptions,
        /// For a rename, the content type that the new name suggests. The proposer chooses it, because the table of
        /// types differs between releases.
        suggested_type: Option<String>,
        op: Box<Op>,
    },
    /// Like [`Op::SignIn`]. See [`crate::schema::credentials::SINCE`].
    TokenSignIn {
        /// The user's expected tenant. It only selects the lock in a database.
        tenant: TenantId,
        request: Box<TokenSignIn>,
        new_user: PrincipalId,
    },
    /// Like `RecordReads`, for the holders of links that the callers created.
    RecordLinkReads { tree: TenantId, reads: Vec<AuditedRead> },
    /// A native command from the holder of a link that the caller created.
    ThroughLink(Box<Op>),
    /// Stores when keys were last used. See [`crate::features::tenants::key_state::SINCE`].
    RecordKeyUses(Vec<KeyUse>),
    /// Continues the first count of a directory's quota. See [`crate::schema::directory_quotas::SINCE`].
    CountQuota { tenant: TenantId, rows: u32 },
    /// A native write with the labels of its file. See [`crate::tree::labels::SINCE`].
    WithLabels(Box<NewLabels>, Box<Op>),
    /// Returns a tenant from its `current` copy to a [spare](crate::spares). See [`crate::reuse::SINCE`].
    Reinstate { tenant: TenantId, hash: ContentHash, spare: CopyId, current: CopyId },
    /// A native command of this run of a mirror. See [`crate::schema::mirror_fences::SINCE`].
    FromMirror(u64, Box<Op>),
    /// Stores a result of the background encryption. See [`crate::schema::conversion::SINCE`].
    Conversion(ConversionStep),
    /// Adds a gateway's traffic to today's usage. See [`crate::schema::values::SERVICE_SINCE`].
    RecordTraffic(TrafficReport),
    /// A native command from the holder of a narrow token that the caller created.
    Scoped(Scope, Box<Op>),
}

/// What the gateway knows about a native command besides its action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Details {
    /// The MD5 of the file that the command publishes.
    pub md5: Option<Md5>,
    pub connection: Option<Connection>,
}

impl Op {
    /// Returns the operation without its wrappers, such as `Audited`.
    pub fn inner(&self) -> &Self {
        match self {
            Self::Audited(audited) => audited.op.inner(),
            Self::AcrossTenants(op)
            | Self::ThroughLink(op)
            | Self::Scoped(_, op)
            | Self::FromMirror(_, op)
            | Self::Detailed(_, op)
            | Self::WithLabels(_, op)
            | Self::WithOptions { op, .. } => op.inner(),
            op => op,
        }
    }
}

/// An operation that is recorded in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audited {
    /// The caller's token.
    pub token: TokenHash,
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
    /// Reply to [`Op::Drain`], [`Op::Expire`], [`Op::MarkGarbage`], [`Op::RemoveCopies`], [`Op::Merge`] and
    /// other background operations.
    Progress {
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
        match client_command(self).map(|command| &command.action) {
            Some(Action::PutStaged(put) | Action::AppendStaged(put, _)) => put.data.length() as usize,
            _ => 0,
        }
    }
}

impl Row for Reply {
    const NAME: &'static str = "log reply";
}

/// Encodes a value for the log.
pub fn encode<T: Row + DeserializeOwned>(value: &T) -> Bytes {
    Bytes::from(value.encode())
}

/// Decodes what [`encode`] wrote.
///
/// # Errors
/// The error distinguishes corrupt data from a newer format.
pub fn decode<T: Row>(bytes: &[u8]) -> Result<T, DecodeRowError> {
    T::decode(bytes)
}

/// Returns the client command in a proposal, if there is one.
pub fn client_command(proposal: &Proposal) -> Option<&ClientCommand> {
    match proposal.op.inner() {
        Op::Client(command) | Op::ClientInTree { command, .. } => Some(command),
        _ => None,
    }
}
