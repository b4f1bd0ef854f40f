//! Who there is: tenants and their keys, for administrators.

use hay_common::charging::Charging;
use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::error::Failure;
use hay_common::ids::{EntryId, KeyId, PrincipalId, TenantId};

use super::{Caller, FilerClient, Idempotency, NamespaceDeed, PeopleChange, Quota, Usage};
use crate::grpc::tenants as grpc;

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    /// Its id and name, and what it uses.
    pub usage: Usage,
    /// When it was made, in ms since 1970.
    pub created_ms: u64,
    /// When it was deleted, where it was: what it had is still being removed.
    pub deleted_ms: Option<u64>,
    /// Since when it is suspended, where it is.
    pub suspended_ms: Option<u64>,
}

/// Which tenants are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichTenants {
    /// The caller's own. Everybody may ask for that.
    Own,
    /// The one of this name.
    Named(String),
    /// A page of all, in the order of their names.
    All {
        /// What comes after this name; empty: from the first on.
        after: String,
        /// At most so many.
        limit: u32,
    },
    /// Deleted ones of which something is left.
    Deleted,
}

/// A named bearer token of a tenant, without the token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// Its name.
    pub name: String,
    /// The principal behind it.
    pub principal: PrincipalId,
    /// Whether it administers the cluster.
    pub administrator: bool,
    /// Whether it may only read.
    pub read_only: bool,
    /// When it was made, in ms since 1970.
    pub created_ms: u64,
    /// The name of the user whose it is; `None`: it is the tenant's own.
    pub user: Option<String>,
    /// The access key id of its secret; `None`: that is from before there were any.
    pub access_key: Option<KeyId>,
    /// It opens nothing from this moment on, in ms since 1970.
    pub expires_ms: Option<u64>,
    /// Secrets that were replaced and may still be good: their access key ids, and until when.
    pub replaced: Vec<(Option<KeyId>, u64)>,
}

/// A new secret of a key.
#[derive(Clone, PartialEq, Eq)]
pub struct NewSecret {
    /// Its access key id. Random.
    pub id: KeyId,
    /// SHA-256 of it.
    pub token_hash: [u8; 32],
    /// Itself, sealed.
    pub sealed: Vec<u8>,
}

/// A change of who there is.
#[derive(Clone, PartialEq, Eq)]
pub enum Change {
    /// Makes a tenant with an empty tree.
    CreateTenant {
        /// Its name.
        name: String,
        /// Its id. Random.
        tenant: TenantId,
        /// The id of its root. Random.
        root: EntryId,
    },
    /// Ends a tenant, with all that it has.
    DeleteTenant(TenantId),
    /// Closes a tenant: until it is resumed its keys open nothing, and nobody has what it lets others have.
    SuspendTenant(TenantId),
    /// Opens it again.
    ResumeTenant(TenantId),
    /// Gives a tenant another name.
    RenameTenant {
        /// Which.
        tenant: TenantId,
        /// The name.
        name: String,
    },
    /// Makes a bearer token known.
    CreateKey {
        /// Of which tenant.
        tenant: TenantId,
        /// Its name.
        name: String,
        /// The name of the user whose it is; `None`: it is the tenant's own.
        user: Option<String>,
        /// The id of the principal behind it. Random. The user is that himself where there is one.
        principal: PrincipalId,
        /// Its secret.
        secret: NewSecret,
        /// Whether it may only read.
        read_only: bool,
        /// It opens nothing from this moment on, in ms since 1970.
        expires_ms: Option<u64>,
    },
    /// Gives a key another secret.
    RotateKey {
        /// Of which tenant.
        tenant: TenantId,
        /// Its name.
        name: String,
        /// The secret.
        secret: NewSecret,
        /// So long the one that it had is still good, in ms.
        overlap_ms: u64,
    },
    /// Says what a tenant may use.
    SetQuota {
        /// Which.
        tenant: TenantId,
        /// How much.
        quota: Quota,
    },
    /// Says how tenants are charged.
    SetCharging(Charging),
    /// Says how contents are kept that come to a directory from then on.
    SetEncryption {
        /// The tenant or the shared namespace in whose tree it is.
        tenant: TenantId,
        /// Empty for the whole tree, else with a slash at the end.
        path: String,
        /// `None`: as in the directory above.
        encryption: Option<Encryption>,
        /// Taken where the tenant, or the cluster, has no secret yet.
        key: Option<WrappedKey>,
    },
    /// Says how files are cut that come to a directory from then on.
    SetChunking {
        /// The tenant or the shared namespace in whose tree it is.
        tenant: TenantId,
        /// Empty for the whole tree, else with a slash at the end.
        path: String,
        /// `None`: as in the directory above.
        chunking: Option<Chunking>,
    },
    /// Forgets a bearer token.
    RevokeKey {
        /// Of which tenant.
        tenant: TenantId,
        /// Its name.
        name: String,
    },
    /// Makes or changes a shared namespace.
    Namespace {
        /// Its name.
        name: String,
        /// What is done.
        deed: NamespaceDeed,
    },
    /// Changes the users and groups of a tenant.
    People {
        /// Of which.
        tenant: TenantId,
        /// What is changed.
        change: PeopleChange,
    },
}

impl FilerClient {
    /// Tenants, and whether there are more.
    pub async fn tenants(&self, caller: Caller, which: WhichTenants) -> Result<(Vec<Tenant>, bool), Failure> {
        self.once_more(which, |which| grpc::tenants(&self.0.filer, caller, which)).await
    }

    /// At most `limit` keys of a tenant after the name `after`, and whether there are more.
    pub async fn tenant_keys(
        &self,
        caller: Caller,
        tenant: TenantId,
        after: String,
        limit: u32,
    ) -> Result<(Vec<Key>, bool), Failure> {
        self.once_more(after, |after| grpc::keys(&self.0.filer, caller, tenant, after, limit)).await
    }

    /// Changes who there is. Gives the id of the tenant that was made or changed, or of the user, the group or the key's secret that was made: another
    /// than the change says where the same request had done it before, under its `Idempotency-Key`.
    pub async fn administer(
        &self,
        caller: Caller,
        change: Change,
        idempotency: Option<Idempotency>,
    ) -> Result<Option<[u8; 16]>, Failure> {
        self.commit_anywhere(caller, grpc::administer_op(change, idempotency)).await.map(|o| grpc::made(&o))
    }
}
