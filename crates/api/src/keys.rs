//! API keys, temporary tokens and the caller's identity.

use hay_common::ids::{PrincipalId, TenantId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The caller's identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Whoami {
    pub principal: PrincipalId,
    pub tenant: TenantId,
    pub tenant_name: String,
    /// Whether the caller is a cluster administrator.
    pub administrator: bool,
    /// The user who owns the key, or null if the key belongs to the tenant itself.
    pub user: Option<String>,
    /// Whether the user is a manager of the tenant.
    pub manager: bool,
    /// Whether the key is one of a provisioner's own keys.
    #[serde(default)]
    pub provisioner: bool,
    /// Whether the key may only read, or also write.
    pub access: Option<Access>,
}

/// Whether a key may only read its tenant's files, or also change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    Read,
    Write,
}

/// Creates a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewKey")]
#[serde(deny_unknown_fields)]
pub struct CreateKeyRequest {
    /// The tenant's name or ID. Default: the caller's tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    pub name: String,
    pub access: Access,
    /// The user who will own the key. Omit it for a key that belongs to the tenant itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// A date or an RFC 3339 timestamp. Default: the key never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Also creates `user`, as a member. If either name is taken, neither the user nor the key is created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create_user: bool,
}

/// Creates a key with an existing S3 access key ID and secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportKeyRequest {
    /// The tenant's name or ID. Default: the caller's tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    pub name: String,
    pub access: Access,
    /// The user who will own the key. Omit it for a key that belongs to the tenant itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// A date or an RFC 3339 timestamp. Default: the key never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// 3 to 128 ASCII letters, digits and `-_.@+`. The store must never have had this ID.
    pub access_key_id: String,
    /// 16 to 128 characters. A weak secret is refused.
    pub secret_access_key: String,
}

/// Creates a key that signs only the S3 requests that a policy allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateKeyWithPolicyRequest {
    pub key: CreateKeyRequest,
    /// An IAM policy without principals, as JSON text of at most 20 KiB. It cannot change later.
    pub policy: String,
}

/// Imports a key that signs only the S3 requests that a policy allows.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportKeyWithPolicyRequest {
    pub key: ImportKeyRequest,
    /// An IAM policy without principals, as JSON text of at most 20 KiB. It cannot change later.
    pub policy: String,
}

/// The policy that narrows a key's access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyPolicy {
    /// The JSON text, or null if the key has no policy.
    pub policy: Option<String>,
}

/// A key whose secret signs S3 requests, but is not a bearer token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportedKey {
    pub tenant: TenantId,
    pub name: String,
    pub user: Option<String>,
    pub access: Access,
    pub expires_at: Option<Timestamp>,
    pub access_key_id: String,
}

/// How a key that is to be imported compares with the store's keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportCheck {
    pub state: ImportState,
}

/// The state of an access key ID. It is `absent` if it was never used, and `revoked` if its key was revoked or
/// rotated. It is `taken` if the store generated it, or if its key has another tenant, name or user. Only
/// otherwise is the secret compared. Access and expiry are never compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ImportState {
    Absent,
    SameSecret,
    DifferentSecret,
    Revoked,
    Taken,
}

/// Replaces the secret of an imported key. All other fields must be those of the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReplaceSecretRequest {
    /// The tenant's name or ID. Default: the caller's tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    pub name: String,
    /// The user who owns the key. Omit it for a key that belongs to the tenant itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub access_key_id: String,
    /// As for an import. The key must never have had this secret.
    pub secret_access_key: String,
}

impl From<ImportKeyRequest> for ReplaceSecretRequest {
    fn from(request: ImportKeyRequest) -> Self {
        let ImportKeyRequest { tenant, name, user, access_key_id, secret_access_key, .. } = request;
        Self { tenant, name, user, access_key_id, secret_access_key }
    }
}

/// Gives a key a new secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rotation")]
#[serde(deny_unknown_fields)]
pub struct RotateKeyRequest {
    /// Seconds for which the old token remains valid. Default: one day.
    /// Text such as `"12h"` is also accepted.
    #[serde(default, deserialize_with = "hay_common::units::json::seconds")]
    pub overlap_s: Option<u64>,
}

/// A secret that a key had before it was rotated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Replaced")]
pub struct ReplacedSecret {
    pub access_key_id: Option<String>,
    /// When the old secret stops being accepted.
    #[serde(rename = "good_until")]
    pub valid_until: Timestamp,
}

/// An API key, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Key {
    /// The principal that the key authenticates as.
    pub id: PrincipalId,
    pub name: String,
    /// The user who owns the key, or null if the key belongs to the tenant itself.
    pub user: Option<String>,
    pub access: Access,
    /// Whether the key has cluster administrator rights.
    pub administrator: bool,
    pub created: Timestamp,
    /// The public ID that identifies the key's secret in signatures.
    pub access_key_id: Option<String>,
    /// When the key expires, or null if it never does.
    pub expires_at: Option<Timestamp>,
    /// The key's earlier secrets, which remain valid for a while after a rotation.
    pub replaced: Vec<ReplacedSecret>,
    /// Whether the key itself is disabled. Its user can be disabled separately.
    #[serde(default)]
    pub disabled: bool,
    /// When the key was last used, or null if no use is recorded. The real time can be about an hour later.
    pub last_used: Option<Timestamp>,
    /// Whether a policy narrows the key's access. Such a key signs only S3 requests.
    #[serde(default)]
    pub has_policy: bool,
}

/// A page of a tenant's keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeysPage")]
pub struct KeyPage {
    pub tenant: TenantId,
    pub keys: Vec<Key>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A new key. Its token is shown only in this response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MadeKey")]
pub struct CreatedKey {
    /// The key's principal ID. Null for a user's key, which authenticates as the user.
    pub id: Option<PrincipalId>,
    pub tenant: TenantId,
    pub name: String,
    pub user: Option<String>,
    pub access: Access,
    pub expires_at: Option<Timestamp>,
    pub access_key_id: String,
    pub token: String,
}

/// A key's new secret. The token is shown only in this response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RotatedKey {
    pub tenant: TenantId,
    pub name: String,
    pub access_key_id: String,
    pub token: String,
}

/// A temporary token with the access of the key that requested it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Issued")]
pub struct IssuedToken {
    pub token: String,
    pub expires_at: Timestamp,
}
