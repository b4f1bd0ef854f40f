//! API keys: the named bearer tokens of a tenant.

use std::fmt;

use hay_common::ids::{KeyId, PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use crate::caller::TokenHash;
use crate::s3::SessionPolicy;

/// What a principal may do in its tenant's tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Read only.
    Read,
    /// Read and write.
    Write,
}

/// A new API key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKey {
    pub tenant: TenantId,
    /// Unique within the tenant.
    pub name: String,
    /// The key's user, or `None` for one of the tenant's own keys.
    pub user: Option<String>,
    /// The principal's id, used only for one of the tenant's own keys.
    pub principal: PrincipalId,
    /// Limits the access that the key's user or tenant has.
    pub access: Access,
    pub secret: NewSecret,
    /// When the key expires, in ms since the Unix epoch.
    pub ends_ms: Option<u64>,
}

/// A policy that narrows the access of a key, with the text that it was parsed from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPolicy {
    pub text: String,
    pub policy: SessionPolicy,
}

/// A new secret of an API key. The secret is the bearer token that clients present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSecret {
    /// The access key id: random, but not secret.
    pub id: KeyId,
    /// SHA-256 of the secret.
    pub token: TokenHash,
    /// The secret itself, encrypted by the gateway.
    pub encrypted: EncryptedSecret,
}

/// A secret encrypted with a key that is stored elsewhere.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedSecret(pub Vec<u8>);

impl fmt::Debug for EncryptedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EncryptedSecret(…)")
    }
}

/// A request for a page of a tenant's keys, ordered by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyQuery {
    pub tenant: TenantId,
    /// Cursor: start after this name. Empty for the first page.
    pub after: String,
    /// Maximum page size.
    pub limit: usize,
}

/// A key as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyInfo {
    pub name: String,
    pub principal: PrincipalId,
    /// Whether the key is a cluster administrator's.
    pub administrator: bool,
    pub access: Access,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// The name of the key's user, or `None` for one of the tenant's own keys.
    pub user: Option<String>,
    /// The access key id of the current secret.
    pub id: Option<KeyId>,
    /// When the key expires, in ms since the Unix epoch.
    pub ends_ms: Option<u64>,
    /// The access key id and expiry of each replaced secret.
    pub previous: Vec<(Option<KeyId>, u64)>,
    /// The text of the oldest secret's access key id, if that secret was imported.
    pub imported_id: Option<String>,
}

/// The stored time of a key's last use advances only by at least this much.
pub const KEY_USE_PRECISION_MS: u64 = 3_600_000;
/// The uses in one report, which the filer stores with one command.
pub const KEY_USES_PER_REPORT_MAX: usize = 256;

/// Whether a use at `used_ms` must replace the stored time.
pub fn is_key_use_due(last_used_ms: Option<u64>, used_ms: u64) -> bool {
    last_used_ms.is_none_or(|last_ms| used_ms.saturating_sub(last_ms) >= KEY_USE_PRECISION_MS)
}

/// Whether a key is disabled, and when it was last used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    pub name: String,
    /// Independent of whether the key's user is disabled.
    pub is_disabled: bool,
    /// In ms since the Unix epoch. See [`KEY_USE_PRECISION_MS`].
    pub last_used_ms: Option<u64>,
}

/// A request that a key has authenticated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUse {
    pub tenant: TenantId,
    pub name: String,
    /// Tells the key from a later one of the same name.
    pub token: TokenHash,
    pub used_ms: u64,
}
