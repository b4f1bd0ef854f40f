//! The rows that give each external token its own groups (docs/design/tenants.md).
//!
//! A *credential* stands for a rule's user with one set of groups. It has a token row of its own, so sessions and
//! links refer to it as they would to a key.

use std::ops::Range;

use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::caller::TokenHash;
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// First state-machine version with credentials, disabled users and session policies.
pub const SINCE: u8 = 18;

pub type CredentialId = [u8; 16];

/// Marks the token row of a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    pub id: CredentialId,
    /// The identity's sign-in token. Only that row is updated when the user or its tenant changes.
    pub parent: TokenHash,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialRow {
    pub token: TokenHash,
    /// Sorted.
    pub groups: Vec<PrincipalId>,
    /// Whether a group counts only while the user's newest token has it too.
    pub outlives_token: bool,
    /// Since when the credential has been in use without a gap, in ms.
    pub since_ms: u64,
    /// When its last token, session or link expires.
    pub until_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LastSignInRow {
    /// When the issuer made the user's newest token, in ms.
    pub issued_ms: u64,
    /// When that token was first presented.
    pub seen_ms: u64,
    /// The groups from which a manager has removed the user, with the time. Older tokens do not give them.
    pub removals: Vec<(PrincipalId, u64)>,
}

impl Row for CredentialRow {
    const NAME: &'static str = "credential";
}

impl Row for LastSignInRow {
    const NAME: &'static str = "last sign-in";
}

pub fn last_sign_in(tenant: TenantId, user: PrincipalId) -> Key {
    key(Family::LastSignIn, &[tenant.as_bytes(), user.as_bytes()])
}

pub fn last_sign_ins(tenant: TenantId) -> Range<Key> {
    under(key(Family::LastSignIn, &[tenant.as_bytes()]))
}

pub fn credential(tenant: TenantId, user: PrincipalId, id: &CredentialId) -> Key {
    key(Family::Credential, &[tenant.as_bytes(), user.as_bytes(), id])
}

/// The credentials of a user, or of all users of a tenant.
pub fn credentials(tenant: TenantId, user: Option<PrincipalId>) -> Range<Key> {
    let user = user.as_ref().map_or(&[][..], |user| user.as_bytes());
    under(key(Family::Credential, &[tenant.as_bytes(), user]))
}
