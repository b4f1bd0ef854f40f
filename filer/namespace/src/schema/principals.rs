//! Keys and values of a tenant's users and groups. Group membership is stored as tuples: see
//! [`super::grants`].

use std::ops::Range;

use hay_common::identity::Identity;
use hay_common::ids::{KeyId, PrincipalId, TenantId};
use hay_metadata::caller::TokenHash;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::credentials::Credential;
use super::hot_rows::hot_row;
use super::keys::{Family, Key, key, under};
use super::values::{Access, DecodeRowError, Row, decode_current, decode_fields, encode_fields};

pub use hay_metadata::principals::{PrincipalKind, Role};

/// A user or a group.
pub fn principal(tenant: TenantId, id: PrincipalId) -> Key {
    key(Family::Principal, &[tenant.as_bytes(), id.as_bytes()])
}

/// All users and groups of a tenant.
pub fn principals(tenant: TenantId) -> Range<Key> {
    under(key(Family::Principal, &[tenant.as_bytes()]))
}

/// The index key for the name of a user or group.
pub fn principal_name(tenant: TenantId, is_group: bool, name: &str) -> Key {
    key(Family::PrincipalName, &[tenant.as_bytes(), &[is_group.into()], name.as_bytes()])
}

/// All users, or all groups, of a tenant, ordered by name.
pub fn principal_names(tenant: TenantId, is_group: bool) -> Range<Key> {
    under(principal_name(tenant, is_group, ""))
}

/// An identity of a user. `token` is the hash under which its token row is stored.
pub fn identity(tenant: TenantId, user: PrincipalId, token: &TokenHash) -> Key {
    key(Family::Identity, &[tenant.as_bytes(), user.as_bytes(), &token.0])
}

/// All identities of a user, or of all users of a tenant.
pub fn identities(tenant: TenantId, user: Option<PrincipalId>) -> Range<Key> {
    let user = user.as_ref().map_or(&[][..], |user| user.as_bytes());
    under(key(Family::Identity, &[tenant.as_bytes(), user]))
}

/// A user or a group of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalRow {
    /// Unique among the tenant's users, or among its groups.
    pub name: String,
    /// The creation time, in ms.
    pub created_ms: u64,
    pub kind: PrincipalKind,
    /// Copied into each of the user's token rows.
    #[serde(skip)]
    pub is_disabled: bool,
    /// Set once a user whom only the policies of its keys limit has lost such a key.
    #[serde(skip)]
    pub is_confined: bool,
}

impl PrincipalRow {
    pub fn is_group(&self) -> bool {
        self.kind == PrincipalKind::Group
    }
}

/// Maps a name to its principal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalNameRow {
    pub principal: PrincipalId,
}

/// An OpenID Connect identity of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityRow {
    pub user: PrincipalId,
    /// The issuer and subject.
    pub identity: Identity,
    /// When the identity was added, in ms.
    pub created_ms: u64,
}

impl IdentityRow {
    /// The issuer in the identity of a rule's user. No real issuer has this form.
    pub fn issuer_of_rule(role: &str, tenant: TenantId, issuer: &str) -> String {
        format!("role {role} in {tenant} of {issuer}")
    }

    /// The role of the rule that created the identity.
    pub fn role(&self) -> Option<&str> {
        self.identity.issuer.strip_prefix("role ")?.split(' ').next()
    }

    /// The hash of a second token row, which is written at the first sign-in. Unlike the identity's own hash, it
    /// changes when the identity is mapped again, so credentials that were issued before stay invalid.
    pub fn sign_in_token(&self) -> TokenHash {
        // Bearer tokens contain no NUL.
        let hasher = Sha256::new().chain_update(b"sign-in\0").chain_update(self.identity.token_hash());
        let hasher = hasher.chain_update(self.user.as_bytes()).chain_update(self.created_ms.to_be_bytes());
        TokenHash(hasher.finalize().into())
    }
}

/// The principal that a bearer token identifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    pub principal: PrincipalId,
    /// The tenant whose tree the token's paths refer to.
    pub tenant: TenantId,
    /// Whether the principal is a cluster administrator.
    pub administrator: bool,
    /// The token's access to the tenant's tree.
    pub access: Access,
    /// The role of the user who holds the key, or `None` for one of the tenant's own keys.
    pub user: Option<Role>,
    /// The token is invalid from this time on, in ms.
    pub ends_ms: Option<u64>,
    /// Whether the tenant is suspended, which disables the token.
    pub is_suspended: bool,
    /// Whether the user is disabled.
    #[serde(skip)]
    pub is_disabled: bool,
    /// Set if the token has its own groups.
    #[serde(skip)]
    pub credential: Option<Credential>,
    /// Whether the key itself is disabled.
    #[serde(skip)]
    pub is_key_disabled: bool,
    /// Set if the key has a policy: see [`super::key_policies`].
    #[serde(skip)]
    pub policy: Option<KeyId>,
    /// Whether this is one of a provisioner's own keys. Like `administrator`, it never changes.
    #[serde(skip)]
    pub provisioner: bool,
}

impl TokenRow {
    /// The row for one of a tenant's own keys, without an expiry.
    pub fn new(principal: PrincipalId, tenant: TenantId, access: Access) -> Self {
        Self {
            principal,
            tenant,
            administrator: false,
            access,
            user: None,
            ends_ms: None,
            is_suspended: false,
            is_disabled: false,
            credential: None,
            is_key_disabled: false,
            policy: None,
            provisioner: false,
        }
    }

    /// Whether the token belongs to an ordinary user, who needs grants even in its own tenant's tree.
    pub fn is_ordinary_user(&self) -> bool {
        self.user == Some(Role::Member)
    }

    /// Whether the token may manage the users of `tenant` and their roles.
    pub fn manages(&self, tenant: TenantId) -> bool {
        let is_manager = self.user == Some(Role::Manager) && self.access == Access::Write;
        self.administrator || (is_manager && self.tenant == tenant)
    }
}

impl Row for TokenRow {
    const NAME: &'static str = "token";
    const VERSION: u8 = 6;
    hot_row!(Token);

    /// A row without the newer fields is still encoded as version 1, so that old logs
    /// replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let Self { principal, tenant, administrator, access, is_disabled, credential, .. } = *self;
        if *self == (Self { administrator, ..Self::new(principal, tenant, access) }) {
            return encode_fields(1, &(principal, tenant, administrator, access), 0);
        }
        if self.provisioner {
            let v5_fields = (self, is_disabled, credential, self.is_key_disabled, self.policy);
            encode_fields(6, &(v5_fields, self.provisioner), 0)
        } else if self.policy.is_some() {
            encode_fields(5, &(self, is_disabled, credential, self.is_key_disabled, self.policy), 0)
        } else if self.is_key_disabled {
            encode_fields(4, &(self, is_disabled, credential, self.is_key_disabled), 0)
        } else if is_disabled || credential.is_some() {
            encode_fields(3, &(self, is_disabled, credential), 0)
        } else {
            encode_fields(2, self, 0)
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((principal, tenant, administrator, access), [])) => {
                    Ok(Self { administrator, ..Self::new(principal, tenant, access) })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((2, rest)) => decode_fields(Self::NAME, rest),
            Some((3, rest)) => {
                let (row, is_disabled, credential) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, credential, ..row })
            }
            Some((4, rest)) => {
                let (row, is_disabled, credential, is_key_disabled) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, credential, is_key_disabled, ..row })
            }
            Some((5, rest)) => {
                let (row, is_disabled, credential, is_key_disabled, policy) =
                    decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, credential, is_key_disabled, policy, ..row })
            }
            Some((6, rest)) => {
                let (row, is_disabled, credential, is_key_disabled, policy, provisioner) =
                    decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, credential, is_key_disabled, policy, provisioner, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

impl Row for PrincipalRow {
    const NAME: &'static str = "principal";
    const VERSION: u8 = 3;

    fn encode(&self) -> Vec<u8> {
        if self.is_confined {
            encode_fields(3, &(self, self.is_disabled, self.is_confined), 0)
        } else if self.is_disabled {
            encode_fields(2, &(self, self.is_disabled), 0)
        } else {
            encode_fields(1, self, 0)
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            Some((1, rest)) => decode_fields(Self::NAME, rest),
            Some((2, rest)) => {
                let (row, is_disabled) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, ..row })
            }
            Some((3, rest)) => {
                let (row, is_disabled, is_confined) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, is_confined, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

impl Row for PrincipalNameRow {
    const NAME: &'static str = "principal-name";
}

impl Row for IdentityRow {
    const NAME: &'static str = "identity";
}
