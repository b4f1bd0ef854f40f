//! Access control lists of buckets and objects.

use serde::{Deserialize, Serialize};

/// An access control list. The default is `private`: only the owner has access.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Acl(pub Option<Vec<AclGrant>>);

impl Acl {
    /// The explicit grants. `private` has none.
    pub fn grants(&self) -> &[AclGrant] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Whether the list grants anything to all users or to all authenticated users.
    pub fn is_public(&self) -> bool {
        let is_group =
            |grantee: &AclGrantee| matches!(grantee, AclGrantee::AllUsers | AclGrantee::AuthenticatedUsers);
        self.grants().iter().any(|grant| is_group(&grant.grantee))
    }

    /// Whether the list grants anything to unsigned requests.
    pub fn admits_anonymous(&self) -> bool {
        self.grants().iter().any(|grant| grant.grantee == AclGrantee::AllUsers)
    }

    /// Whether the list names a user.
    pub fn names_accounts(&self) -> bool {
        self.grants().iter().any(|grant| matches!(grant.grantee, AclGrantee::Account { .. }))
    }

    /// Whether the list has the effect of `public-read` or `authenticated-read`.
    pub fn is_public_read(&self) -> bool {
        let mut to_others = self.grants().iter().filter(|grant| grant.grantee != AclGrantee::Owner);
        self.is_public()
            && !self.names_accounts()
            && to_others.all(|grant| grant.permission == AclPermission::Read)
    }

    /// Whether the list names only the owner.
    pub fn is_private(&self) -> bool {
        self.grants().iter().all(|grant| grant.grantee == AclGrantee::Owner)
    }
}

/// One item of an access control list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclGrant {
    pub grantee: AclGrantee,
    pub permission: AclPermission,
}

/// Who receives a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclGrantee {
    /// The tenant that owns the bucket.
    Owner,
    /// Everyone, including unsigned requests.
    AllUsers,
    /// Every signed request.
    AuthenticatedUsers,
    /// A user of the owner. `id` is `TENANT/USER`. The filer fills in `principal`, and replaces the id
    /// `TENANT` with [`AclGrantee::Owner`].
    Account { id: String, principal: Option<u128> },
}

/// What a grant allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclPermission {
    Read,
    Write,
    ReadAcp,
    WriteAcp,
    FullControl,
}

/// A bucket's restrictions on public access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Refuse to store a public ACL.
    pub block_public_acls: bool,
    /// Ignore the public grants of stored ACLs.
    pub ignore_public_acls: bool,
    /// Refuse to store a public policy.
    pub block_public_policy: bool,
    /// Let a public policy allow nothing to callers outside the owning tenant.
    pub restrict_public_buckets: bool,
}
