//! Administrative changes, and tenants with their usage, quota and rate limits.

use hay_common::charging::Charging;
use hay_common::ids::{EntryId, KeyId, PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use crate::caller::{Idempotency, TokenHash};
use crate::declarations::{Declare, DeclareOp};
use crate::events::EventChange;
use crate::keys::{Access, KeyPolicy, NewKey, NewSecret};
use crate::namespaces::{ChangeNamespace, NamespaceOp};
use crate::policies::{SetChunking, SetEncryption};
use crate::presigned::LinkCreators;
use crate::principals::PrincipalChange;

pub use crate::limits::TENANT_STATES_MAX;

/// An administrative command. Requires an administrator, or a tenant's manager for changes to its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administer {
    pub change: Change,
    pub idempotency: Option<Idempotency>,
}

/// An administrative change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates a tenant with an empty tree.
    CreateTenant {
        name: String,
        tenant: TenantId,
        /// The id of the root directory.
        root: EntryId,
    },
    /// Deletes a tenant. The command invalidates its tokens and frees its name. Its data is removed in the
    /// background.
    DeleteTenant {
        /// Given by id, because another tenant may have taken the name before a retry.
        tenant: TenantId,
    },
    /// Registers a bearer token as a named key.
    CreateKey {
        tenant: TenantId,
        name: String,
        /// The id of the key's principal.
        principal: PrincipalId,
        token: TokenHash,
        access: Access,
    },
    /// Revokes a key.
    RevokeKey { tenant: TenantId, name: String },
    /// Sets a tenant's quota.
    SetQuota { tenant: TenantId, quota: Quota },
    /// Changes a tenant's users or groups.
    Principals { tenant: TenantId, change: PrincipalChange },
    /// Creates a key for a tenant or a user. Supersedes [`Change::CreateKey`].
    MakeKey(NewKey),
    /// Replaces a key's secret.
    RotateKey {
        tenant: TenantId,
        name: String,
        secret: NewSecret,
        /// How long the previous secret stays valid, in ms.
        overlap_ms: u64,
    },
    /// Suspends a tenant. Until it is resumed, its keys are refused and everything that it shares is hidden.
    SuspendTenant { tenant: TenantId },
    /// Resumes a suspended tenant.
    ResumeTenant { tenant: TenantId },
    /// Renames a tenant.
    RenameTenant {
        tenant: TenantId,
        /// The new name, which must be unused.
        name: String,
    },
    /// Creates or changes a shared namespace. Any principal that acts for a tenant may create one.
    Namespace(ChangeNamespace),
    /// Sets how tenants are billed for contents that several of them store.
    SetCharging { mode: Charging },
    /// Sets a directory's encryption policy.
    Encryption(SetEncryption),
    /// Sets a directory's chunking policy.
    Chunking(SetChunking),
    /// Creates a key with an access key id and secret from another store. `key.secret.id` is derived from
    /// `access_key_id`.
    ImportKey { key: NewKey, access_key_id: String },
    /// Creates a bucket from a server's configuration in the caller's tree, once for each name.
    CreateInitialBucket { name: String, entry_id: EntryId },
    /// Changes a webhook target or an event rule.
    Events(Box<EventChange>),
    /// Replaces a tenant's rate limits.
    SetRateLimits { tenant: TenantId, limits: RateLimits },
    /// Turns the auditing of a tenant's own reads and deletes in a directory on or off.
    AuditDirectory { tenant: TenantId, path: String, is_on: bool },
    /// Sets whether a tenant's quota counts distinct or logical bytes. A change to distinct bytes takes effect in
    /// steps: repeat it until [`Usage::distinct_bytes`] is set.
    SetQuotaCount { tenant: TenantId, is_distinct: bool },
    /// Gives an imported key another secret under the same id. `user` and `secret.id` must be the key's.
    ReplaceSecret { tenant: TenantId, name: String, user: Option<String>, secret: NewSecret },
    /// Changes the link policy of a tenant or a shared namespace. `None` keeps a setting.
    SetLinkPolicy { tenant: TenantId, creators: Option<LinkCreators>, lifetime_s_max: Option<u64> },
    /// Disables a key with all its secrets, or enables it again.
    SetKeyDisabled { tenant: TenantId, name: String, is_disabled: bool },
    /// Creates a key that only signs S3 requests, within a policy. With an `access_key_id`, the key is imported.
    MakeKeyWithPolicy { key: NewKey, access_key_id: Option<String>, policy: Box<KeyPolicy> },
    /// Sets or removes the quota of a directory, whose path ends in a slash.
    SetDirectoryQuota { tenant: TenantId, path: String, limit_bytes: Option<u64> },
    /// Records what a document lists, and disables or enables it.
    Declare(Box<Declare>),
    /// Creates a tenant whose own keys hold the provisioner role. No tenant gains or loses that role later.
    CreateProvisioner { name: String, tenant: TenantId, root: EntryId },
    /// Assigns a tenant to a provisioner, or to none.
    SetProvisioner { tenant: TenantId, provisioner: Option<TenantId> },
    /// Sets or removes a tenant's weight in tiering decisions.
    SetWeight { tenant: TenantId, weight: Option<u32> },
    /// Creates the member `key.user`, with the id `key.principal`, and its key. A refusal creates neither.
    MakeUserWithKey { key: NewKey, policy: Option<Box<KeyPolicy>> },
}

/// What the filer must know of a [`Change`] without applying it.
#[derive(Debug, Clone, Copy)]
pub struct ChangeEffect {
    /// Whether the change increases the space used.
    pub grows: bool,
    pub reply: ChangeReply,
}

/// The id that the reply to a [`Change`] has.
#[derive(Debug, Clone, Copy)]
pub enum ChangeReply {
    /// No id.
    Done,
    /// That of a tenant or a shared namespace.
    Tenant,
    Principal,
    Secret,
}

impl Change {
    pub fn effect(&self) -> ChangeEffect {
        use ChangeReply::{Done, Principal, Secret, Tenant};
        match self {
            Self::CreateTenant { .. } | Self::CreateProvisioner { .. } => {
                ChangeEffect { grows: true, reply: Tenant }
            }
            Self::DeleteTenant { .. }
            | Self::SuspendTenant { .. }
            | Self::ResumeTenant { .. }
            | Self::RenameTenant { .. } => ChangeEffect { grows: false, reply: Tenant },
            Self::CreateKey { .. } => ChangeEffect { grows: true, reply: Principal },
            Self::MakeKey(_)
            | Self::MakeKeyWithPolicy { .. }
            | Self::MakeUserWithKey { .. }
            | Self::ImportKey { .. } => ChangeEffect { grows: true, reply: Secret },
            // A leaked secret must be replaceable even on a full disk.
            Self::RotateKey { .. } | Self::ReplaceSecret { .. } => {
                ChangeEffect { grows: false, reply: Secret }
            }
            Self::Principals { change, .. } => {
                let has_id = matches!(change, PrincipalChange::Create { .. });
                ChangeEffect { grows: change.grows(), reply: if has_id { Principal } else { Done } }
            }
            Self::Namespace(request) => {
                let has_id = matches!(request.op, NamespaceOp::Create(_) | NamespaceOp::Delete);
                ChangeEffect { grows: request.op.grows(), reply: if has_id { Tenant } else { Done } }
            }
            Self::CreateInitialBucket { .. } => ChangeEffect { grows: true, reply: Done },
            Self::Declare(request) => ChangeEffect { grows: request.op == DeclareOp::List, reply: Done },
            Self::RevokeKey { .. }
            | Self::SetKeyDisabled { .. }
            | Self::SetCharging { .. }
            | Self::Encryption(_)
            | Self::Chunking(_)
            | Self::Events(_)
            | Self::SetRateLimits { .. }
            | Self::SetWeight { .. }
            | Self::SetProvisioner { .. }
            | Self::SetQuotaCount { .. }
            | Self::AuditDirectory { .. }
            | Self::SetLinkPolicy { .. }
            | Self::SetDirectoryQuota { .. }
            | Self::SetQuota { .. } => ChangeEffect { grows: false, reply: Done },
        }
    }
}

/// A key or bucket that a server's configuration asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum InitialItem {
    Key(KeyId),
    Bucket(String),
}

/// A tenant's limits. Writes beyond a hard limit are refused; exceeding a soft limit only produces a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Quota {
    /// Hard limit on the bytes of files and uploads in progress.
    pub hard_bytes: Option<u64>,
    /// Soft limit on the same bytes.
    pub soft_bytes: Option<u64>,
    /// Hard limit on the number of files, directories and open uploads.
    pub hard_objects: Option<u64>,
    /// Soft limit on the number of files and directories.
    pub soft_objects: Option<u64>,
}

impl Quota {
    /// Whether any hard limit is set.
    pub fn is_hard(&self) -> bool {
        self.hard_bytes.is_some() || self.hard_objects.is_some()
    }
}

/// A tenant's optional rate limits. The filer only stores them. Each gateway enforces them on its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimits {
    pub requests_per_s: Option<u64>,
    pub read_bytes_per_s: Option<u64>,
    pub write_bytes_per_s: Option<u64>,
}

/// What a gateway must know about a tenant to pace its requests, weigh its reads and end its transfers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantState {
    /// Also true for a deleted tenant.
    pub is_suspended: bool,
    pub limits: RateLimits,
    /// The stored weight, which overrides those in the gateway's settings.
    pub weight: Option<u32>,
}

/// A weight that is stored with its tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredWeight {
    pub tenant: TenantId,
    pub name: String,
    pub weight: u32,
}

/// The tenant that a gateway counts a caller's requests against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerTenant {
    pub id: TenantId,
    /// Whether the caller is a cluster administrator.
    pub is_administrator: bool,
    pub is_provisioner: bool,
    pub state: TenantState,
}

/// Selects the tenants to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenantSelector {
    /// The caller's own tenant. Requires a manager, or an API key of the tenant itself.
    Own,
    /// The tenant with this name or id.
    Named(String),
    /// A page of all tenants, ordered by name.
    All {
        /// Cursor: start after this name. Empty for the first page.
        after: String,
        /// Maximum number of results.
        limit: usize,
    },
    /// Deleted tenants that still have data, up to a limit.
    Deleted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// The id, name, usage and quota.
    pub usage: Usage,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// When the tenant was deleted. Set while its data is still being removed.
    pub deleted_ms: Option<u64>,
    /// When the tenant was suspended, if it is.
    pub suspended_ms: Option<u64>,
    pub provisioning: Option<Provisioning>,
    /// The active mounts, which `usage` counts as files.
    #[serde(default)]
    pub mounts: u64,
}

/// A tenant's relation to provisioners. A provisioner cannot belong to another, so the role never spreads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Provisioning {
    Provisioner,
    ProvisionedBy(TenantId),
}

/// A tenant's usage and quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub tenant: TenantId,
    pub name: String,
    /// Total size of all files, before deduplication.
    pub logical_bytes: u64,
    /// Bytes of uploads in progress.
    pub uploading_bytes: u64,
    /// The bytes that count against the quota, including uploads, if it counts each content once.
    pub distinct_bytes: Option<u64>,
    pub quota: Quota,
    pub files: u64,
    pub directories: u64,
}
