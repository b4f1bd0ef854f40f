//! Routes with which managers administer a tenant's users and groups.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{
    Change, Idempotency, PrincipalChange, PrincipalKind, PrincipalRef, PrincipalSelector, PrincipalSummary,
    PrincipalsQuery, Role,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use http::StatusCode;
use http::request::Parts;

use super::table::{AFTER, AccessLevel, Call, HttpRequest, LIMIT, Operation, Parameter, TENANT, handler};
use super::tenants::managed_tenant;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;
use crate::message::request::{idempotency, path};
use crate::message::{json, reply};
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/users", "listUsers", AccessLevel::Manager)
            .handler(handler!(call => users(call.app, &call.caller, call.query())))
            .json_response::<api::UserPage>(200)
            .summary("Lists a tenant's users, sorted by name.")
            .query([TENANT, AFTER, LIMIT])
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/users", "createUser", AccessLevel::Manager)
            .handler(handler!(call => create_user(call.app, &call.caller, call.request)))
            .json_body::<api::CreateUserRequest>()
            .json_response::<api::User>(201)
            .summary("Creates a user. A user who is not a manager has no access until it is granted.")
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::put("/api/nfs/users/{name}", "setRole", AccessLevel::Manager)
            .handler(handler!(call => set_role(call.app, &call.caller, call.params.0, call.request)))
            .json_body::<api::SetRoleRequest>()
            .empty_response(204)
            .summary("Changes a user's role.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/users/{name}", "deleteUser", AccessLevel::Manager)
            .handler(
                handler!(call => delete(call.app, &call.caller, call.params.0, false, &call.request.head)),
            )
            .empty_response(204)
            .summary("Deletes a user and invalidates the user's keys.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/users/{name}/disable", "disableUser", AccessLevel::Manager)
            .handler(handler!(call => set_disabled(call, true)))
            .empty_response(204)
            .summary("Disables a user, whose keys, tokens, sessions and links are then refused.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/users/{name}/enable", "enableUser", AccessLevel::Manager)
            .handler(handler!(call => set_disabled(call, false)))
            .empty_response(204)
            .summary("Enables a disabled user. Credentials that have not expired work again.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound]),
        Operation::get("/api/nfs/groups", "listGroups", AccessLevel::Manager)
            .handler(handler!(call => groups(call.app, &call.caller, call.query())))
            .json_response::<api::GroupPage>(200)
            .summary("Lists a tenant's groups, sorted by name.")
            .query([TENANT, AFTER, LIMIT])
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/groups", "createGroup", AccessLevel::Manager)
            .handler(handler!(call => create_group(call.app, &call.caller, call.request)))
            .json_body::<api::CreateGroupRequest>()
            .json_response::<api::Group>(201)
            .summary("Creates a group.")
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::delete("/api/nfs/groups/{name}", "deleteGroup", AccessLevel::Manager)
            .handler(
                handler!(call => delete(call.app, &call.caller, call.params.0, true, &call.request.head)),
            )
            .empty_response(204)
            .summary("Deletes a group.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound]),
        Operation::get("/api/nfs/groups/{name}/members", "listMembers", AccessLevel::Manager)
            .handler(handler!(call => members(call.app, &call.caller, call.params.0, call.query())))
            .json_response::<api::GroupMemberPage>(200)
            .summary("Lists a group's direct members.")
            .query([TENANT, AFTER, LIMIT])
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/groups/{name}/members", "addMember", AccessLevel::Manager)
            .handler(handler!(call => add_member(call.app, &call.caller, call.params.0, call.request)))
            .json_body::<api::AddGroupMemberRequest>()
            .empty_response(204)
            .summary("Adds a user or another group to a group.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/groups/{name}/members", "removeMember", AccessLevel::Manager)
            .handler(
                handler!(call => remove_member(call.app, &call.caller, call.params.0, &call.request.head)),
            )
            .empty_response(204)
            .summary("Removes a user or group from a group.")
            .query([TENANT, Parameter::text("member", "`user:NAME` or `group:NAME`.").required()])
            .idempotent()
            .errors([ErrorCode::NotFound]),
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
    app: &App,
    caller: &Authenticated,
    query: Option<&str>,
    selector: PrincipalSelector,
) -> Result<(Vec<PrincipalSummary>, Option<String>), HttpError> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let manager = app.manager(caller).await?;
    let tenant = managed_tenant(app, caller, &manager, query.text("tenant")).await?;
    let after = hex::decode(query.text("after").unwrap_or_default());
    let after = after.map_err(|_| {
        Failure::new(ErrorCode::InvalidArgument, "`after` must be the `next` of the previous page")
    })?;
    let (principals, next) =
        app.deps.filer.call(token(caller), PrincipalsQuery { tenant, selector, after, limit }).await?;
    Ok((principals, next.map(hex::encode)))
}

pub(super) async fn users(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let (users, next) = page(app, caller, query, PrincipalSelector::Users).await?;
    let users = users.iter().map(user_json).collect();
    Ok(reply::json(StatusCode::OK, &api::UserPage { users, next }))
}

pub(super) async fn groups(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let (groups, next) = page(app, caller, query, PrincipalSelector::Groups).await?;
    let groups = groups.iter().map(group_json).collect();
    Ok(reply::json(StatusCode::OK, &api::GroupPage { groups, next }))
}

/// Lists a group's direct members.
pub(super) async fn members(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let group = path::decode(encoded_name)?.into_owned();
    let (members, next) = page(app, caller, query, PrincipalSelector::MembersOf(group)).await?;
    let member = |principal: &PrincipalSummary| api::GroupMember {
        member: format_principal(&principal.name),
        id: principal.id,
    };
    let members = members.iter().map(member).collect();
    Ok(reply::json(StatusCode::OK, &api::GroupMemberPage { members, next }))
}

fn filer_role(is_manager: bool) -> Role {
    if is_manager { Role::Manager } else { Role::Member }
}

/// Submits a change, at most once per `Idempotency-Key`. Returns the ID of the user or group it created, if
/// any.
pub(super) async fn change(
    app: &App,
    caller: &Authenticated,
    head: &Parts,
    tenant: TenantId,
    change: PrincipalChange,
    fingerprint: Fingerprint,
) -> Result<Option<PrincipalId>, HttpError> {
    let fingerprint = fingerprint.with(tenant.as_bytes()).finish();
    let idempotency_key = idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint });
    let assigned_id = app
        .deps
        .filer
        .administer(token(caller), Change::Principals { tenant, change }, idempotency_key)
        .await?;
    Ok(assigned_id.and_then(|id| PrincipalId::from_slice(&id)))
}

pub(super) async fn create_user(
    app: &Arc<App>,
    caller: &Authenticated,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let manager = app.manager(caller).await?;
    let api::CreateUserRequest { tenant, name, role } = json::read(request.body).await?;
    let tenant = managed_tenant(app, caller, &manager, tenant.as_deref()).await?;
    let fingerprint =
        Fingerprint::new("create user").with(name.as_bytes()).with(&[u8::from(role == api::Role::Manager)]);
    let id = PrincipalId::from_random(app.deps.random.u128());
    let update = PrincipalChange::Create {
        id,
        name: name.clone(),
        kind: PrincipalKind::User(filer_role(role == api::Role::Manager)),
    };
    let assigned_id = change(app, caller, &request.head, tenant, update, fingerprint).await?;
    let user = api::User { id: assigned_id.unwrap_or(id), name, role, created: None, disabled: false };
    Ok(reply::json(StatusCode::CREATED, &user))
}

pub(super) async fn create_group(
    app: &Arc<App>,
    caller: &Authenticated,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let manager = app.manager(caller).await?;
    let api::CreateGroupRequest { tenant, name } = json::read(request.body).await?;
    let tenant = managed_tenant(app, caller, &manager, tenant.as_deref()).await?;
    let fingerprint = Fingerprint::new("create group").with(name.as_bytes());
    let id = PrincipalId::from_random(app.deps.random.u128());
    let update = PrincipalChange::Create { id, name: name.clone(), kind: PrincipalKind::Group };
    let assigned_id = change(app, caller, &request.head, tenant, update, fingerprint).await?;
    Ok(reply::json(StatusCode::CREATED, &api::Group { id: assigned_id.unwrap_or(id), name, created: None }))
}

/// Resolves `tenant=` and checks that the caller manages that tenant.
pub(super) async fn tenant_from_query(
    app: &App,
    caller: &Authenticated,
    query: &Query,
) -> Result<TenantId, HttpError> {
    let manager = app.manager(caller).await?;
    Ok(managed_tenant(app, caller, &manager, query.text("tenant")).await?)
}

/// Deletes a group, or a user with all the user's keys.
pub(super) async fn delete(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    is_group: bool,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let name = path::decode(encoded_name)?.into_owned();
    let tenant = tenant_from_query(app, caller, &Query::parse(head.uri.query())?).await?;
    let fingerprint = Fingerprint::new("delete principal").with(&[is_group.into()]).with(name.as_bytes());
    let removed = if is_group { PrincipalRef::Group(name) } else { PrincipalRef::User(name) };
    change(app, caller, head, tenant, PrincipalChange::Delete(removed), fingerprint).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn set_role(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let user = path::decode(encoded_name)?.into_owned();
    let tenant = tenant_from_query(app, caller, &Query::parse(request.head.uri.query())?).await?;
    let api::SetRoleRequest { role } = json::read(request.body).await?;
    let is_manager = role == api::Role::Manager;
    let fingerprint = Fingerprint::new("set role").with(user.as_bytes()).with(&[is_manager.into()]);
    let update = PrincipalChange::SetRole { user, role: filer_role(is_manager) };
    change(app, caller, &request.head, tenant, update, fingerprint).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn set_disabled(call: Call<'_>, is_disabled: bool) -> Result<Reply, HttpError> {
    let Call { app, caller, params, request } = call;
    let user = path::decode(params.0)?.into_owned();
    let tenant = tenant_from_query(app, &caller, &Query::parse(request.head.uri.query())?).await?;
    let fingerprint = Fingerprint::new("set disabled").with(user.as_bytes()).with(&[is_disabled.into()]);
    change(
        app,
        &caller,
        &request.head,
        tenant,
        PrincipalChange::SetDisabled { user, is_disabled },
        fingerprint,
    )
    .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn add_member(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let group = path::decode(encoded_name)?.into_owned();
    let tenant = tenant_from_query(app, caller, &Query::parse(request.head.uri.query())?).await?;
    let params: api::AddGroupMemberRequest = json::read(request.body).await?;
    let fingerprint = Fingerprint::new("add member").with(group.as_bytes()).with(params.member.as_bytes());
    let update = PrincipalChange::AddMember { group, member: member(&params.member)? };
    change(app, caller, &request.head, tenant, update, fingerprint).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Removes `member=` from a group.
pub(super) async fn remove_member(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let group = path::decode(encoded_name)?.into_owned();
    let query = Query::parse(head.uri.query())?;
    let tenant = tenant_from_query(app, caller, &query).await?;
    let removed = query.required("member", "the parameter `member` is required: user:NAME or group:NAME")?;
    let fingerprint = Fingerprint::new("remove member").with(group.as_bytes()).with(removed.as_bytes());
    let update = PrincipalChange::RemoveMember { group, member: member(removed)? };
    change(app, caller, head, tenant, update, fingerprint).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
