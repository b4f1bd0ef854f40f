//! What is kept of a tenant's users and groups: keys and values. Who is in which group stands among the tuples: see [`super::grants`].

use std::ops::Range;

use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::often::often;
use super::values::{Access, DecodeRowError, Row, TokenRow, decode_current};
use crate::command::TokenHash;

/// A user or a group.
pub fn principal(tenant: TenantId, id: PrincipalId) -> Key {
    key(Family::Principal, &[tenant.as_bytes(), id.as_bytes()])
}

/// All users and groups of a tenant.
pub fn principals(tenant: TenantId) -> Range<Key> {
    under(key(Family::Principal, &[tenant.as_bytes()]))
}

/// The user, or the group, of a name.
pub fn principal_name(tenant: TenantId, is_group: bool, name: &str) -> Key {
    key(Family::PrincipalName, &[tenant.as_bytes(), &[is_group.into()], name.as_bytes()])
}

/// All users of a tenant, or all groups, in the order of their names.
pub fn principal_names(tenant: TenantId, is_group: bool) -> Range<Key> {
    under(principal_name(tenant, is_group, ""))
}

/// An identity of a user. `token`: as its other row is known, which is one of a token.
pub fn identity(tenant: TenantId, user: PrincipalId, token: &TokenHash) -> Key {
    key(Family::Identity, &[tenant.as_bytes(), user.as_bytes(), &token.0])
}

/// All identities of a user, or of all users of a tenant.
pub fn identities(tenant: TenantId, user: Option<PrincipalId>) -> Range<Key> {
    let user = user.as_ref().map_or(&[][..], |user| user.as_bytes());
    under(key(Family::Identity, &[tenant.as_bytes(), user]))
}

/// What a user may do in his tenant beside what he is granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Nothing.
    Member,
    /// All that a key of the tenant's own may, and to say who its users are.
    Manager,
}

/// What a principal with a name is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sort {
    /// A user.
    User(Role),
    /// A group of users and of other groups.
    Group,
}

/// A user or a group of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalRow {
    /// Its name. No other of its sort has it in this tenant.
    pub name: String,
    /// When it was made, in ms.
    pub created_ms: u64,
    /// What it is.
    pub sort: Sort,
}

impl PrincipalRow {
    /// Whether it is a group.
    pub fn is_group(&self) -> bool {
        self.sort == Sort::Group
    }
}

/// The principal behind a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalNameRow {
    /// Which.
    pub principal: PrincipalId,
}

/// What an issuer of tokens calls a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityRow {
    /// Whom.
    pub user: PrincipalId,
    /// The issuer, and its name for him.
    pub identity: Identity,
    /// When that was said, in ms.
    pub created_ms: u64,
}

impl TokenRow {
    /// That of a tenant's own key, which is good until it is revoked.
    pub fn new(principal: PrincipalId, tenant: TenantId, access: Access) -> Self {
        Self {
            principal,
            tenant,
            administrator: false,
            access,
            user: None,
            ends_ms: None,
            is_suspended: false,
        }
    }

    /// Whether it is a user's who may do in his tenant's tree what he is granted, and nothing else.
    pub fn is_members(&self) -> bool {
        self.user == Some(Role::Member)
    }

    /// Whether it may say who the users of a tenant are, and what they are.
    pub fn manages(&self, tenant: TenantId) -> bool {
        let is_manager = self.user == Some(Role::Manager) && self.access == Access::Write;
        self.administrator || (is_manager && self.tenant == tenant)
    }
}

impl Row for TokenRow {
    const NAME: &'static str = "token";
    const VERSION: u8 = 2;
    often!(Token);

    /// That of a tenant's own key without an end is version 1 as ever: older filers beside this one write the same.
    fn encode(&self) -> Vec<u8> {
        let Self { principal, tenant, administrator, access, user, ends_ms, is_suspended } = *self;
        let encoded = match (user, ends_ms, is_suspended) {
            (None, None, false) => postcard::to_extend(&(principal, tenant, administrator, access), vec![1]),
            _ => postcard::to_extend(self, vec![Self::VERSION]),
        };
        // Growing a Vec can't fail, and postcard refuses none of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((principal, tenant, administrator, access), [])) => {
                    Ok(Self { administrator, ..Self::new(principal, tenant, access) })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}

impl Row for PrincipalRow {
    const NAME: &'static str = "principal";
}

impl Row for PrincipalNameRow {
    const NAME: &'static str = "principal-name";
}

impl Row for IdentityRow {
    const NAME: &'static str = "identity";
}
