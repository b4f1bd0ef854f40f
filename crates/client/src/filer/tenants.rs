//! Administration of tenants and their keys.

use hay_common::charging::Charging;
use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::error::Failure;
use hay_common::ids::{EntryId, KeyId, PrincipalId, TenantId};

use super::{Caller, FilerClient, Idempotency, NamespaceDeed, PeopleChange, Quota, Usage};
use crate::grpc::tenants as grpc;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    /// The id, name, usage and quota.
    pub usage: Usage,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// When the tenant was deleted. Set while its data is still being removed.
    pub deleted_ms: Option<u64>,
    /// When the tenant was suspended, if it is.
    pub suspended_ms: Option<u64>,
}

/// A query for tenants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichTenants {
    /// The caller's tenant. Any caller may request this.
    Own,
    /// The tenant with this name.
    Named(String),
    /// A page of all tenants, sorted by name.
    All {
        /// The last name of the previous page. Empty for the first page.
        after: String,
        /// Maximum page size.
        limit: u32,
    },
    /// Deleted tenants whose data is still being removed.
    Deleted,
}

/// A named bearer token of a tenant, without the token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    pub name: String,
    pub principal: PrincipalId,
    /// Whether the key has cluster administrator rights.
    pub administrator: bool,
    pub read_only: bool,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// Name of the user who owns the key. `None` for a tenant's own key.
    pub user: Option<String>,
    /// Id of the key's secret. `None` for keys that predate access key ids.
    pub access_key: Option<KeyId>,
    /// When the key expires, in ms since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// Previous secrets that may still be valid, as access key id and expiry.
    pub replaced: Vec<(Option<KeyId>, u64)>,
}

/// A new secret for a key.
#[derive(Clone, PartialEq, Eq)]
pub struct NewSecret {
    /// Random access key id.
    pub id: KeyId,
    /// SHA-256 of the secret.
    pub token_hash: [u8; 32],
    /// The encrypted secret.
    pub sealed: Vec<u8>,
}

/// An administrative change.
#[derive(Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates a tenant with an empty tree.
    CreateTenant {
        name: String,
        /// Randomly generated.
        tenant: TenantId,
        /// Random id of the root directory.
        root: EntryId,
    },
    /// Deletes a tenant and all its data.
    DeleteTenant(TenantId),
    /// Suspends a tenant. Until it is resumed, its keys are rejected and the files that it shares are hidden.
    SuspendTenant(TenantId),
    /// Lifts a tenant's suspension.
    ResumeTenant(TenantId),
    /// Renames a tenant.
    RenameTenant { tenant: TenantId, name: String },
    /// Registers a bearer token as a new key.
    CreateKey {
        tenant: TenantId,
        name: String,
        /// Name of the user who owns the key. `None` for a tenant's own key.
        user: Option<String>,
        /// Random id of the key's principal. For a user's key, the user is the principal instead.
        principal: PrincipalId,
        secret: NewSecret,
        read_only: bool,
        /// When the key expires, in ms since the Unix epoch.
        expires_ms: Option<u64>,
    },
    /// Gives a key a new secret.
    RotateKey {
        tenant: TenantId,
        name: String,
        secret: NewSecret,
        /// How long the previous secret stays valid.
        overlap_ms: u64,
    },
    /// Replaces a tenant's quota.
    SetQuota { tenant: TenantId, quota: Quota },
    /// Sets the charging mode.
    SetCharging(Charging),
    /// Sets the encryption policy for contents written to a directory from now on.
    SetEncryption {
        /// The tenant or shared namespace that owns the tree.
        tenant: TenantId,
        /// Ends in a slash. Empty for the whole tree.
        path: String,
        /// If `None`, inherited from the parent directory.
        encryption: Option<Encryption>,
        /// Used if the tenant or cluster has no secret yet.
        key: Option<WrappedKey>,
    },
    /// Sets the chunking policy for files written to a directory from now on.
    SetChunking {
        /// The tenant or shared namespace that owns the tree.
        tenant: TenantId,
        /// Ends in a slash. Empty for the whole tree.
        path: String,
        /// If `None`, inherited from the parent directory.
        chunking: Option<Chunking>,
    },
    /// Revokes a key.
    RevokeKey { tenant: TenantId, name: String },
    /// Creates or changes a shared namespace.
    Namespace { name: String, deed: NamespaceDeed },
    /// Changes the users and groups of a tenant.
    People { tenant: TenantId, change: PeopleChange },
}

impl FilerClient {
    /// Returns the selected tenants and whether more pages follow.
    pub async fn tenants(&self, caller: Caller, which: WhichTenants) -> Result<(Vec<Tenant>, bool), Failure> {
        self.once_more(which, |which| grpc::tenants(&self.0.filer, caller, which)).await
    }

    /// Returns up to `limit` keys of a tenant after the name `after`, and whether more follow.
    pub async fn tenant_keys(
        &self,
        caller: Caller,
        tenant: TenantId,
        after: String,
        limit: u32,
    ) -> Result<(Vec<Key>, bool), Failure> {
        self.once_more(after, |after| grpc::keys(&self.0.filer, caller, tenant, after, limit)).await
    }

    /// Applies an administrative change. Returns the id of the affected tenant, or of the new user, group or
    /// key secret. A retry with the same `Idempotency-Key` returns the original id, not the one in `change`.
    pub async fn administer(
        &self,
        caller: Caller,
        change: Change,
        idempotency: Option<Idempotency>,
    ) -> Result<Option<[u8; 16]>, Failure> {
        self.commit_anywhere(caller, grpc::administer_op(change, idempotency)).await.map(|o| grpc::made(&o))
    }
}
