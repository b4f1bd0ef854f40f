//! Permissions, shares, imports and links.

use hay_common::ids::{PrincipalId, ShareId};
use hay_common::model::EntryKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// Grants a permission on a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewGrant")]
#[serde(deny_unknown_fields)]
pub struct GrantRequest {
    pub path: String,
    pub permission: String,
    /// The grantee: `everybody`; `user:NAME` or `group:NAME` of the tenant that owns the path; or another
    /// tenant's name or ID, with an optional `tenant:` prefix.
    pub to: String,
    /// Restricts the grant to the key, user or group with this ID, of the tenant in `to`.
    pub principal: Option<String>,
    pub expires_at: Option<String>,
    /// Also opens the path's earlier snapshots and trash items, as far as the caller can open them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub include_earlier: bool,
}

/// A permission that has been granted on a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    pub path: String,
    /// `viewer`, `editor` or `owner`.
    pub permission: String,
    /// The grantee: `everybody`, `tenant:NAME`, `user:NAME` or `group:NAME`.
    pub to: String,
    /// One key, user or group of the tenant in `to`, or null if the grant is not restricted to one.
    pub principal: Option<PrincipalId>,
    pub expires_at: Option<Timestamp>,
    pub granted_at: Timestamp,
    pub granted_by: PrincipalId,
}

/// A page of grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GrantsPage")]
pub struct GrantPage {
    pub permissions: Vec<Grant>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
    /// What bucket policies and ACLs add or deny. Null after the first page.
    pub s3: Option<crate::S3Access>,
}

/// A new grant, with the fields as they were requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MadeGrant")]
pub struct CreatedGrant {
    pub path: String,
    pub permission: String,
    pub to: String,
    pub principal: Option<String>,
    pub expires_at: Option<Timestamp>,
}

/// The result of a permission check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Checked")]
pub struct PermissionCheck {
    pub allowed: bool,
}

/// What happens to imported files when the share is revoked: `withdraw` makes them unreadable, `keep` leaves
/// them readable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnRevoke {
    /// Imported files become unreadable.
    #[default]
    Withdraw,
    /// Imported files remain readable.
    Keep,
}

/// Shares a file or directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewShare")]
#[serde(deny_unknown_fields)]
pub struct CreateShareRequest {
    pub path: String,
    pub expires_at: Option<String>,
    /// The tenants that may import. Default: any tenant that has the share's secret reference.
    pub allowed_tenants: Option<Vec<String>>,
    /// Must be `["viewer"]` if present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Vec<String>>,
    pub max_imports: Option<u64>,
    pub password: Option<String>,
    #[serde(default)]
    pub on_revoke: OnRevoke,
}

/// Imports another tenant's share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewImport")]
#[serde(deny_unknown_fields)]
pub struct ImportRequest {
    /// The share's secret reference, which was returned when the share was created.
    pub share_ref: String,
    pub target_path: String,
    pub password: Option<String>,
}

/// A shared file or directory. Other tenants import it by presenting its reference, a secret token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Share {
    pub id: ShareId,
    pub path: String,
    pub created: Timestamp,
    pub expires_at: Option<Timestamp>,
    pub expired: bool,
    /// The tenants that may import, as `tenant:NAME`. Null means any tenant that has the reference.
    pub allowed_tenants: Option<Vec<String>>,
    pub permissions: [String; 1],
    pub max_imports: Option<u64>,
    /// Number of imports so far.
    pub imports: u64,
    /// Whether importing requires a password.
    pub password: bool,
    /// Whether the share is locked after too many wrong passwords.
    pub locked: bool,
    /// Whether imports fail because the shared entry was moved or deleted, or is a file that was written again.
    #[serde(default)]
    pub missing: bool,
    pub on_revoke: OnRevoke,
}

/// A page of shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SharesPage")]
pub struct SharePage {
    pub shares: Vec<Share>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<ShareId>,
}

/// A new share. Its reference is shown only in this response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MadeShare")]
pub struct CreatedShare {
    /// The secret reference with which other tenants import the share.
    pub share_ref: String,
    #[serde(flatten)]
    pub share: Share,
}

/// The result of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Imported")]
pub struct ImportResult {
    pub path: String,
    #[serde(rename = "type")]
    pub kind: EntryKind,
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
    /// Number of skipped files: those that were written or moved after the share was created, those that the
    /// sharing tenant may not share, and those whose destination was written during the import.
    #[serde(rename = "left_out")]
    pub skipped: u64,
}

/// Creates a link at `target` that points to `source`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewLink")]
#[serde(deny_unknown_fields)]
pub struct CreateLinkRequest {
    pub source: String,
    pub target: String,
    pub permissions: Option<Vec<String>>,
}

/// A newly created link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    pub source: String,
    pub target: String,
    pub permissions: [String; 1],
    #[serde(rename = "type")]
    pub kind: EntryKind,
}
