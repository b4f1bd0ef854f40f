//! Users, groups and external identities.

use hay_common::ids::PrincipalId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A user's role in the tenant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    #[default]
    Member,
    Manager,
}

/// Creates a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewUser")]
#[serde(deny_unknown_fields)]
pub struct CreateUserRequest {
    /// The tenant's name or ID. Default: the caller's tenant.
    pub tenant: Option<String>,
    pub name: String,
    #[serde(default)]
    pub role: Role,
}

/// Creates a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewGroup")]
#[serde(deny_unknown_fields)]
pub struct CreateGroupRequest {
    pub tenant: Option<String>,
    pub name: String,
}

/// Changes a user's role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewRole")]
#[serde(deny_unknown_fields)]
pub struct SetRoleRequest {
    pub role: Role,
}

/// Adds a member, `user:NAME` or `group:NAME`, to a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewMember")]
#[serde(deny_unknown_fields)]
pub struct AddGroupMemberRequest {
    pub member: String,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct User {
    pub id: PrincipalId,
    pub name: String,
    pub role: Role,
    /// Creation time. Omitted from the response that creates the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
    /// Whether the user's keys, tokens, sessions and links are refused.
    #[serde(default)]
    pub disabled: bool,
}

/// A group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Group {
    pub id: PrincipalId,
    pub name: String,
    /// Creation time. Omitted from the response that creates the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
}

/// A direct member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupMember {
    /// `user:NAME` or `group:NAME`.
    pub member: String,
    pub id: PrincipalId,
}

/// A page of users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "UsersPage")]
pub struct UserPage {
    pub users: Vec<User>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A page of groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupsPage")]
pub struct GroupPage {
    pub groups: Vec<Group>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A page of a group's direct members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupMembersPage")]
pub struct GroupMemberPage {
    pub members: Vec<GroupMember>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// Maps an external issuer's subject to a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewIdentity")]
#[serde(deny_unknown_fields)]
pub struct AddIdentityRequest {
    pub issuer: String,
    pub subject: String,
}

/// A user's identity at an external token issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Identity {
    pub issuer: String,
    pub subject: String,
    /// Creation time. Omitted from the response that creates the identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
}

/// All external identities of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Identities")]
pub struct IdentityList {
    pub identities: Vec<Identity>,
}
