//! Routes with which managers administer a tenant's users and groups.

use hay_api as api;
use hay_cluster_client::filer::{
    Change, PrincipalChange, PrincipalKind, PrincipalRef, PrincipalSelector, PrincipalSummary,
    PrincipalsQuery, Role, Whoami,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{PrincipalId, TenantId};

use super::call::Call;
use super::table::{Operation, serve};
use super::tenants::{managed_tenant, selected_tenant};
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_USERS, users(call)),
        serve!(CREATE_USER, create_user(call, identity, body)),
        serve!(SET_ROLE, set_role(call, identity, body)),
        serve!(DELETE_USER, delete(call, false)),
        serve!(DISABLE_USER, set_disabled(call, true)),
        serve!(ENABLE_USER, set_disabled(call, false)),
        serve!(LIST_GROUPS, groups(call)),
        serve!(CREATE_GROUP, create_group(call, identity, body)),
        serve!(DELETE_GROUP, delete(call, true)),
        serve!(LIST_MEMBERS, members(call)),
        serve!(ADD_MEMBER, add_member(call, identity, body)),
        serve!(REMOVE_MEMBER, remove_member(call)),
    ]
}

const USER: &str = "user:";
const GROUP: &str = "group:";

/// Parses `user:NAME` or `group:NAME`.
pub(super) fn parse_principal(text: &str) -> Option<PrincipalRef> {
    let user = text.strip_prefix(USER).map(|name| PrincipalRef::User(name.to_owned()));
    user.or_else(|| text.strip_prefix(GROUP).map(|name| PrincipalRef::Group(name.to_owned())))
}

/// The inverse of [`parse_principal`].
pub(super) fn format_principal(principal: &PrincipalRef) -> String {
    match principal {
        PrincipalRef::User(name) => format!("{USER}{name}"),
        PrincipalRef::Group(name) => format!("{GROUP}{name}"),
    }
}

fn member(text: &str) -> Result<PrincipalRef, Failure> {
    let invalid = || Failure::new(ErrorCode::InvalidArgument, "`member` must be user:NAME or group:NAME");
    parse_principal(text).ok_or_else(invalid)
}

fn principal_name(principal: &PrincipalRef) -> &str {
    let (PrincipalRef::User(name) | PrincipalRef::Group(name)) = principal;
    name
}

fn user_json(principal: &PrincipalSummary) -> api::User {
    api::User {
        id: principal.id,
        name: principal_name(&principal.name).to_owned(),
        role: if principal.is_manager { api::Role::Manager } else { api::Role::Member },
        created: Some(api::Timestamp::from_unix_ms(principal.created_ms)),
        disabled: principal.is_disabled,
    }
}

fn group_json(principal: &PrincipalSummary) -> api::Group {
    let name = principal_name(&principal.name).to_owned();
    api::Group { id: principal.id, name, created: Some(api::Timestamp::from_unix_ms(principal.created_ms)) }
}

/// Fetches a page of users or groups according to `tenant=`, `after=` and `limit=`.
async fn page(
    call: Call<'_>,
    selector: PrincipalSelector,
) -> Result<(Vec<PrincipalSummary>, Option<String>), HttpError> {
    let Call { app, ref caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let tenant = tenant_of_manager(call).await?;
    let after = hex::decode(call.query.text(api::AFTER));
    let after = after.map_err(|_| {
        Failure::new(ErrorCode::InvalidArgument, "`after` must be the `next` of the previous page")
    })?;
    let (principals, next) =
        app.deps.filer.call(token(caller), PrincipalsQuery { tenant, selector, after, limit }).await?;
    Ok((principals, next.map(hex::encode)))
}

async fn users(call: Call<'_>) -> Result<api::UserPage, HttpError> {
    let (users, next) = page(call, PrincipalSelector::Users).await?;
    let users = users.iter().map(user_json).collect();
    Ok(api::UserPage { users, next })
}

async fn groups(call: Call<'_>) -> Result<api::GroupPage, HttpError> {
    let (groups, next) = page(call, PrincipalSelector::Groups).await?;
    let groups = groups.iter().map(group_json).collect();
    Ok(api::GroupPage { groups, next })
}

/// Lists a group's direct members.
async fn members(call: Call<'_>) -> Result<api::GroupMemberPage, HttpError> {
    let group = call.name.to_owned();
    let (members, next) = page(call, PrincipalSelector::MembersOf(group)).await?;
    let member = |principal: &PrincipalSummary| api::GroupMember {
        member: format_principal(&principal.name),
        id: principal.id,
    };
    let members = members.iter().map(member).collect();
    Ok(api::GroupMemberPage { members, next })
}

fn filer_role(is_manager: bool) -> Role {
    if is_manager { Role::Manager } else { Role::Member }
}

/// Submits a change, at most once per `Idempotency-Key`. Returns the ID of the user or group it created, if
/// any.
pub(super) async fn change(
    call: Call<'_>,
    tenant: TenantId,
    change: PrincipalChange,
    fingerprint: Fingerprint,
) -> Result<Option<PrincipalId>, HttpError> {
    let fingerprint = fingerprint.with(tenant.as_bytes()).finish();
    let change = Change::Principals { tenant, change };
    let assigned_id =
        call.app.deps.filer.administer(token(&call.caller), change, call.idempotency(fingerprint)).await?;
    Ok(assigned_id.and_then(|id| PrincipalId::from_slice(&id)))
}

async fn create_user(
    call: Call<'_>,
    manager: Whoami,
    body: api::CreateUserRequest,
) -> Result<api::User, HttpError> {
    let Call { app, caller, .. } = call;
    let api::CreateUserRequest { tenant, name, role } = body;
    let tenant = managed_tenant(app, &caller, &manager, tenant.as_deref()).await?;
    let fingerprint =
        Fingerprint::new("create user").with(name.as_bytes()).with(&[u8::from(role == api::Role::Manager)]);
    let id = PrincipalId::from_random(app.deps.random.u128());
    let update = PrincipalChange::Create {
        id,
        name: name.clone(),
        kind: PrincipalKind::User(filer_role(role == api::Role::Manager)),
    };
    let assigned_id = change(call, tenant, update, fingerprint).await?;
    Ok(api::User { id: assigned_id.unwrap_or(id), name, role, created: None, disabled: false })
}

async fn create_group(
    call: Call<'_>,
    manager: Whoami,
    body: api::CreateGroupRequest,
) -> Result<api::Group, HttpError> {
    let Call { app, caller, .. } = call;
    let api::CreateGroupRequest { tenant, name } = body;
    let tenant = managed_tenant(app, &caller, &manager, tenant.as_deref()).await?;
    let fingerprint = Fingerprint::new("create group").with(name.as_bytes());
    let id = PrincipalId::from_random(app.deps.random.u128());
    let update = PrincipalChange::Create { id, name: name.clone(), kind: PrincipalKind::Group };
    let assigned_id = change(call, tenant, update, fingerprint).await?;
    Ok(api::Group { id: assigned_id.unwrap_or(id), name, created: None })
}

/// Checks that the caller is a manager, and resolves `tenant=`.
pub(super) async fn tenant_of_manager(call: Call<'_>) -> Result<TenantId, Failure> {
    let manager = call.app.manager(&call.caller).await?;
    selected_tenant(call, &manager).await
}

/// Deletes a group, or a user with all the user's keys.
async fn delete(call: Call<'_>, is_group: bool) -> Result<(), HttpError> {
    let name = call.name.to_owned();
    let tenant = tenant_of_manager(call).await?;
    let fingerprint = Fingerprint::new("delete principal").with(&[is_group.into()]).with(name.as_bytes());
    let removed = if is_group { PrincipalRef::Group(name) } else { PrincipalRef::User(name) };
    change(call, tenant, PrincipalChange::Delete(removed), fingerprint).await?;
    Ok(())
}

async fn set_role(call: Call<'_>, manager: Whoami, body: api::SetRoleRequest) -> Result<(), HttpError> {
    let user = call.name.to_owned();
    let tenant = selected_tenant(call, &manager).await?;
    let api::SetRoleRequest { role } = body;
    let is_manager = role == api::Role::Manager;
    let fingerprint = Fingerprint::new("set role").with(user.as_bytes()).with(&[is_manager.into()]);
    let update = PrincipalChange::SetRole { user, role: filer_role(is_manager) };
    change(call, tenant, update, fingerprint).await?;
    Ok(())
}

async fn set_disabled(call: Call<'_>, is_disabled: bool) -> Result<(), HttpError> {
    let user = call.name.to_owned();
    let tenant = tenant_of_manager(call).await?;
    let fingerprint = Fingerprint::new("set disabled").with(user.as_bytes()).with(&[is_disabled.into()]);
    change(call, tenant, PrincipalChange::SetDisabled { user, is_disabled }, fingerprint).await?;
    Ok(())
}

async fn add_member(
    call: Call<'_>,
    manager: Whoami,
    params: api::AddGroupMemberRequest,
) -> Result<(), HttpError> {
    let group = call.name.to_owned();
    let tenant = selected_tenant(call, &manager).await?;
    let fingerprint = Fingerprint::new("add member").with(group.as_bytes()).with(params.member.as_bytes());
    let update = PrincipalChange::AddMember { group, member: member(&params.member)? };
    change(call, tenant, update, fingerprint).await?;
    Ok(())
}

/// Removes `member=` from a group.
async fn remove_member(call: Call<'_>) -> Result<(), HttpError> {
    let group = call.name.to_owned();
    let tenant = tenant_of_manager(call).await?;
    let removed = call.query.text(api::GROUP_MEMBER);
    let fingerprint = Fingerprint::new("remove member").with(group.as_bytes()).with(removed.as_bytes());
    let update = PrincipalChange::RemoveMember { group, member: member(removed)? };
    change(call, tenant, update, fingerprint).await?;
    Ok(())
}
