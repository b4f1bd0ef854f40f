//! Shared namespaces.

use hay_common::ids::TenantId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tenants::TreeUsage;
use crate::timestamp::Timestamp;

/// A tenant to add as a member, with its permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewNamespaceMember")]
#[serde(deny_unknown_fields)]
pub struct AddNamespaceMemberRequest {
    pub tenant: String,
    /// `viewer`, `editor` or `owner`. Default: the namespace's `default_permission`.
    pub permission: Option<String>,
}

/// A member to add: a tenant name, or an object with a tenant and its permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewNamespaceMembers")]
#[serde(
    untagged,
    expecting = "a member must be \"tenant:NAME\" or {\"tenant\":\"tenant:NAME\",\"permission\":\"editor\"}"
)]
pub enum InitialMember {
    Tenant(String),
    WithPermission(AddNamespaceMemberRequest),
}

/// Creates a shared namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewNamespace")]
#[serde(deny_unknown_fields)]
pub struct CreateNamespaceRequest {
    /// The mount path, in the form `/shared/NAME`.
    pub path: String,
    #[serde(default)]
    pub members: Vec<InitialMember>,
    /// The permission of members that are added without one. Default: `viewer`.
    pub default_permission: Option<String>,
    /// The owning tenant's name or ID. Default: the caller's tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// A member of a shared namespace, or an invited tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceMember {
    /// The tenant, in the form `tenant:NAME`.
    pub tenant: String,
    pub permission: String,
    /// Whether the tenant has accepted the invitation.
    pub joined: bool,
    /// When the membership or invitation was recorded.
    pub since: Timestamp,
}

/// A shared namespace: a directory tree that several tenants mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Namespace {
    pub id: TenantId,
    /// The path at which member tenants see the namespace.
    pub path: String,
    #[serde(flatten)]
    pub usage: TreeUsage,
    /// The permission of members that are added without one.
    pub default_permission: String,
    pub created: Timestamp,
    /// The permission of the caller's tenant, or null if it is not a member.
    pub permission: Option<String>,
    /// Whether the caller's tenant has accepted the invitation.
    pub joined: Option<bool>,
    /// The members and invited tenants. Omitted from listings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<NamespaceMember>>,
}

/// A page of shared namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NamespacesPage")]
pub struct NamespacePage {
    pub namespaces: Vec<Namespace>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A deleted shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedNamespace {
    pub id: Option<TenantId>,
}
