//! Routes with which managers administer a tenant's users and groups.

use std::sync::Arc;

use hay_client::filer::{Change, Idempotency, NamedPrincipal, PeopleChange, Person, WhichPeople};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Ask;
use super::table::{AFTER, LIMIT, Operation, Parameter, TENANT, Who, run};
use super::tenants::managed;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::query::Query;
use crate::request::{json, path};

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/users", "listUsers", Who::Manager)
            .to(run!(call => users(call.app, &call.caller, call.query())))
            .answers::<UsersPageJson>(200)
            .about("Lists a tenant's users, sorted by name.")
            .query([TENANT, AFTER, LIMIT])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/users", "createUser", Who::Manager)
            .to(run!(call => create_user(call.app, &call.caller, call.ask)))
            .takes::<NewUser>()
            .answers::<UserJson>(201)
            .about("Creates a user. A user who is not a manager has no access until it is granted.")
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::put("/api/nfs/users/{name}", "setRole", Who::Manager)
            .to(run!(call => set_role(call.app, &call.caller, call.names.0, call.ask)))
            .takes::<NewRole>()
            .gives_nothing(204)
            .about("Changes a user's role.")
            .query([TENANT])
            .once()
            .fails([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/users/{name}", "deleteUser", Who::Manager)
            .to(run!(call => delete(call.app, &call.caller, (call.names.0, false), &call.ask.head)))
            .gives_nothing(204)
            .about("Deletes a user and invalidates the user's keys.")
            .query([TENANT])
            .once()
            .fails([ErrorCode::NotFound]),
        Operation::get("/api/nfs/groups", "listGroups", Who::Manager)
            .to(run!(call => groups(call.app, &call.caller, call.query())))
            .answers::<GroupsPageJson>(200)
            .about("Lists a tenant's groups, sorted by name.")
            .query([TENANT, AFTER, LIMIT])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/groups", "createGroup", Who::Manager)
            .to(run!(call => create_group(call.app, &call.caller, call.ask)))
            .takes::<NewGroup>()
            .answers::<GroupJson>(201)
            .about("Creates a group.")
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::delete("/api/nfs/groups/{name}", "deleteGroup", Who::Manager)
            .to(run!(call => delete(call.app, &call.caller, (call.names.0, true), &call.ask.head)))
            .gives_nothing(204)
            .about("Deletes a group.")
            .query([TENANT])
            .once()
            .fails([ErrorCode::NotFound]),
        Operation::get("/api/nfs/groups/{name}/members", "listMembers", Who::Manager)
            .to(run!(call => members(call.app, &call.caller, (call.names.0, call.query()))))
            .answers::<GroupMembersPageJson>(200)
            .about("Lists a group's direct members.")
            .query([TENANT, AFTER, LIMIT])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/groups/{name}/members", "addMember", Who::Manager)
            .to(run!(call => add_member(call.app, &call.caller, call.names.0, call.ask)))
            .takes::<NewMember>()
            .gives_nothing(204)
            .about("Adds a user or another group to a group.")
            .query([TENANT])
            .once()
            .fails([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/groups/{name}/members", "removeMember", Who::Manager)
            .to(run!(call => remove_member(call.app, &call.caller, call.names.0, &call.ask.head)))
            .gives_nothing(204)
            .about("Removes a user or group from a group.")
            .query([TENANT, Parameter::text("member", "`user:NAME` or `group:NAME`.").required()])
            .once()
            .fails([ErrorCode::NotFound]),
    ]
}

const USER: &str = "user:";
const GROUP: &str = "group:";

/// A user's role in the tenant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Role {
    #[default]
    Member,
    Manager,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewUser {
    /// The tenant's name or ID. Default: the caller's tenant.
    tenant: Option<String>,
    name: String,
    #[serde(default)]
    role: Role,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewGroup {
    tenant: Option<String>,
    name: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewRole {
    role: Role,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewMember {
    member: String,
}

/// Parses `user:NAME` or `group:NAME`.
pub(super) fn named(text: &str) -> Option<NamedPrincipal> {
    let user = text.strip_prefix(USER).map(|name| NamedPrincipal::User(name.to_owned()));
    user.or_else(|| text.strip_prefix(GROUP).map(|name| NamedPrincipal::Group(name.to_owned())))
}

/// The inverse of [`named`].
pub(super) fn shown(who: &NamedPrincipal) -> String {
    match who {
        NamedPrincipal::User(name) => format!("{USER}{name}"),
        NamedPrincipal::Group(name) => format!("{GROUP}{name}"),
    }
}

fn member(text: &str) -> Result<NamedPrincipal, Failure> {
    let wrong = || Failure::new(ErrorCode::InvalidArgument, "a `member` is user:NAME or group:NAME");
    named(text).ok_or_else(wrong)
}

fn name_of(who: &NamedPrincipal) -> &str {
    let (NamedPrincipal::User(name) | NamedPrincipal::Group(name)) = who;
    name
}

/// A user.
#[derive(Serialize, JsonSchema)]
struct UserJson {
    id: PrincipalId,
    name: String,
    role: Role,
    /// Creation time. Omitted from the response that creates the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<Moment>,
}

impl From<&Person> for UserJson {
    fn from(person: &Person) -> Self {
        Self {
            id: person.id,
            name: name_of(&person.named).to_owned(),
            role: if person.is_manager { Role::Manager } else { Role::Member },
            created: Some(Moment::of(person.created_ms)),
        }
    }
}

/// A group.
#[derive(Serialize, JsonSchema)]
struct GroupJson {
    id: PrincipalId,
    name: String,
    /// Creation time. Omitted from the response that creates the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<Moment>,
}

impl From<&Person> for GroupJson {
    fn from(person: &Person) -> Self {
        let name = name_of(&person.named).to_owned();
        Self { id: person.id, name, created: Some(Moment::of(person.created_ms)) }
    }
}

/// A direct member of a group.
#[derive(Serialize, JsonSchema)]
struct GroupMemberJson {
    /// `user:NAME` or `group:NAME`.
    member: String,
    id: PrincipalId,
}

#[derive(Serialize, JsonSchema)]
struct UsersPageJson {
    users: Vec<UserJson>,
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct GroupsPageJson {
    groups: Vec<GroupJson>,
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct GroupMembersPageJson {
    members: Vec<GroupMemberJson>,
    next: Option<String>,
}

/// Fetches a page of users or groups according to `tenant=`, `after=` and `limit=`.
async fn page(
    app: &App,
    caller: &Authenticated,
    query: Option<&str>,
    which: WhichPeople,
) -> Result<(Vec<Person>, Option<String>), Refusal> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let who = app.manager(caller).await?;
    let tenant = managed(app, caller, &who, query.text("tenant")).await?;
    let after = hex::decode(query.text("after").unwrap_or_default());
    let after = after
        .map_err(|_| Failure::new(ErrorCode::InvalidArgument, "`after` is `next` of the page before"))?;
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let (people, next) = app.deps.filer.people(token(caller), tenant, which, (after, limit)).await?;
    Ok((people, next.map(hex::encode)))
}

pub(super) async fn users(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let (users, next) = page(app, caller, query, WhichPeople::Users).await?;
    let users = users.iter().map(UserJson::from).collect();
    Ok(reply::json(StatusCode::OK, &UsersPageJson { users, next }))
}

pub(super) async fn groups(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let (groups, next) = page(app, caller, query, WhichPeople::Groups).await?;
    let groups = groups.iter().map(GroupJson::from).collect();
    Ok(reply::json(StatusCode::OK, &GroupsPageJson { groups, next }))
}

/// Lists a group's direct members.
pub(super) async fn members(
    app: &Arc<App>,
    caller: &Authenticated,
    (raw, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    let group = path::decode(raw)?.into_owned();
    let (members, next) = page(app, caller, query, WhichPeople::MembersOf(group)).await?;
    let member = |person: &Person| GroupMemberJson { member: shown(&person.named), id: person.id };
    let members = members.iter().map(member).collect();
    Ok(reply::json(StatusCode::OK, &GroupMembersPageJson { members, next }))
}

/// Submits a change, at most once per `Idempotency-Key`. Returns the ID of the user or group it created, if
/// any.
pub(super) async fn change(
    app: &App,
    caller: &Authenticated,
    head: &Parts,
    (tenant, change): (TenantId, PeopleChange),
    print: Fingerprint,
) -> Result<Option<PrincipalId>, Refusal> {
    let fingerprint = print.with(tenant.as_bytes()).finish();
    let once = idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint });
    let made = app.deps.filer.administer(token(caller), Change::People { tenant, change }, once).await?;
    Ok(made.and_then(|id| PrincipalId::from_slice(&id)))
}

pub(super) async fn create_user(app: &Arc<App>, caller: &Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let who = app.manager(caller).await?;
    let NewUser { tenant, name, role } = json::read(ask.body).await?;
    let tenant = managed(app, caller, &who, tenant.as_deref()).await?;
    let print = Fingerprint::of("create user").with(name.as_bytes()).with(&[u8::from(role == Role::Manager)]);
    let id = PrincipalId::from_random(app.deps.random.u128());
    let named = NamedPrincipal::User(name.clone());
    let wanted = PeopleChange::Create { id, named, is_manager: role == Role::Manager };
    let made = change(app, caller, &ask.head, (tenant, wanted), print).await?;
    Ok(reply::json(StatusCode::CREATED, &UserJson { id: made.unwrap_or(id), name, role, created: None }))
}

pub(super) async fn create_group(app: &Arc<App>, caller: &Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let who = app.manager(caller).await?;
    let NewGroup { tenant, name } = json::read(ask.body).await?;
    let tenant = managed(app, caller, &who, tenant.as_deref()).await?;
    let print = Fingerprint::of("create group").with(name.as_bytes());
    let id = PrincipalId::from_random(app.deps.random.u128());
    let wanted = PeopleChange::Create { id, named: NamedPrincipal::Group(name.clone()), is_manager: false };
    let made = change(app, caller, &ask.head, (tenant, wanted), print).await?;
    Ok(reply::json(StatusCode::CREATED, &GroupJson { id: made.unwrap_or(id), name, created: None }))
}

/// Resolves `tenant=` and checks that the caller manages that tenant.
pub(super) async fn tenant_of(app: &App, caller: &Authenticated, query: &Query) -> Result<TenantId, Refusal> {
    let who = app.manager(caller).await?;
    Ok(managed(app, caller, &who, query.text("tenant")).await?)
}

/// Deletes a group, or a user with all the user's keys.
pub(super) async fn delete(
    app: &Arc<App>,
    caller: &Authenticated,
    (raw, is_group): (&str, bool),
    head: &Parts,
) -> Result<Reply, Refusal> {
    let name = path::decode(raw)?.into_owned();
    let tenant = tenant_of(app, caller, &Query::parse(head.uri.query())?).await?;
    let print = Fingerprint::of("delete principal").with(&[is_group.into()]).with(name.as_bytes());
    let gone = if is_group { NamedPrincipal::Group(name) } else { NamedPrincipal::User(name) };
    change(app, caller, head, (tenant, PeopleChange::Delete(gone)), print).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn set_role(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    ask: Ask,
) -> Result<Reply, Refusal> {
    let user = path::decode(raw)?.into_owned();
    let tenant = tenant_of(app, caller, &Query::parse(ask.head.uri.query())?).await?;
    let NewRole { role } = json::read(ask.body).await?;
    let is_manager = role == Role::Manager;
    let print = Fingerprint::of("set role").with(user.as_bytes()).with(&[is_manager.into()]);
    let wanted = PeopleChange::SetRole { user, is_manager };
    change(app, caller, &ask.head, (tenant, wanted), print).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn add_member(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    ask: Ask,
) -> Result<Reply, Refusal> {
    let group = path::decode(raw)?.into_owned();
    let tenant = tenant_of(app, caller, &Query::parse(ask.head.uri.query())?).await?;
    let wanted: NewMember = json::read(ask.body).await?;
    let print = Fingerprint::of("add member").with(group.as_bytes()).with(wanted.member.as_bytes());
    let wanted = PeopleChange::AddMember(group, member(&wanted.member)?);
    change(app, caller, &ask.head, (tenant, wanted), print).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Removes `member=` from a group.
pub(super) async fn remove_member(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    head: &Parts,
) -> Result<Reply, Refusal> {
    let group = path::decode(raw)?.into_owned();
    let query = Query::parse(head.uri.query())?;
    let tenant = tenant_of(app, caller, &query).await?;
    let gone = query.required("member", "say which `member`: user:NAME or group:NAME")?;
    let print = Fingerprint::of("remove member").with(group.as_bytes()).with(gone.as_bytes());
    let wanted = PeopleChange::RemoveMember(group, member(gone)?);
    change(app, caller, head, (tenant, wanted), print).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
