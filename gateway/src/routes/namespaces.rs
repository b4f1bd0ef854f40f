//! Routes for shared namespaces: trees that several tenants mount.

use std::sync::Arc;

use hay_client::filer::{
    Change, Idempotency, Member, Namespace, NamespaceDeed, NewMember, Quota, WhichNamespaces,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Ask;
use super::table::{AFTER, LIMIT, Operation, Parameter, Who, run};
use super::tenants::NewQuota;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::moment::Moment;
use crate::reply::tenant::StoredJson;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::json as body;
use crate::request::path::{self, MOUNTS};
use crate::request::query::Query;

const TENANT: &str = "tenant:";

pub(super) fn calls() -> Vec<Operation> {
    let changed = |operation: Operation| {
        operation.once().fails([
            ErrorCode::NotFound,
            ErrorCode::AlreadyExists,
            ErrorCode::PreconditionFailed,
            ErrorCode::TooLarge,
        ])
    };
    vec![
        Operation::get("/api/nfs/namespaces", "listNamespaces", Who::Tenant)
            .to(run!(call => list(call.app, &call.caller, call.query())))
            .answers::<NamespacesPageJson>(200)
            .about(
                "Lists the shared namespaces that the caller's tenant belongs to or is invited to. \
                 Administrators see all.",
            )
            .query([AFTER, LIMIT]),
        changed(
            Operation::post("/api/nfs/namespaces", "createNamespace", Who::TenantWriter)
                .to(run!(call => create(call.app, &call.caller, call.ask)))
                .takes::<Wanted>()
                .answers::<NamespaceJson>(201)
                .about("Creates a shared namespace, which members access at `/shared/NAME`.")
                .fails([ErrorCode::KeyUnavailable]),
        ),
        Operation::get("/api/nfs/namespaces/{name}", "getNamespace", Who::Tenant)
            .to(run!(call => show(call.app, &call.caller, call.names.0)))
            .answers::<NamespaceJson>(200)
            .about("Returns a shared namespace with its members.")
            .fails([ErrorCode::NotFound]),
        changed(
            Operation::delete("/api/nfs/namespaces/{name}", "deleteNamespace", Who::TenantWriter)
                .to(run!(call => delete(call.app, &call.caller, call.names.0, &call.ask.head)))
                .answers::<DeletedNamespaceJson>(202)
                .about("Deletes a shared namespace and all its contents."),
        ),
        changed(
            Operation::post("/api/nfs/namespaces/{name}/members", "addNamespaceMember", Who::TenantWriter)
                .to(run!(call => add_member(call.app, &call.caller, call.names.0, call.ask)))
                .takes::<MemberWith>()
                .answers::<NamespaceJson>(200)
                .about(
                    "Invites a tenant or changes a member's permission. A tenant added by an administrator \
                     joins immediately.",
                ),
        ),
        changed(
            Operation::delete(
                "/api/nfs/namespaces/{name}/members",
                "removeNamespaceMember",
                Who::TenantWriter,
            )
            .to(run!(call => remove_member(call.app, &call.caller, call.names.0, &call.ask.head)))
            .gives_nothing(204)
            .about("Removes a member from a shared namespace.")
            .query([Parameter::text("member", "The tenant to remove.").required()]),
        ),
        changed(
            Operation::post("/api/nfs/namespaces/{name}/join", "joinNamespace", Who::TenantWriter)
                .to(run!(call => join(call.app, &call.caller, call.names.0, &call.ask.head)))
                .answers::<NamespaceJson>(200)
                .about(
                    "Accepts an invitation and mounts the shared namespace in the tree of the caller's \
                     tenant.",
                ),
        ),
        changed(
            Operation::post("/api/nfs/namespaces/{name}/leave", "leaveNamespace", Who::TenantWriter)
                .to(run!(call => leave(call.app, &call.caller, call.names.0, &call.ask.head)))
                .gives_nothing(204)
                .about("Leaves a shared namespace, or declines an invitation to it."),
        ),
        Operation::put("/api/nfs/namespaces/{name}/quota", "setNamespaceQuota", Who::Administrator)
            .to(run!(call => set_quota(call.app, &call.caller, call.names.0, call.ask)))
            .takes::<NewQuota>()
            .answers::<NamespaceJson>(200)
            .about(
                "Replaces the quota of a shared namespace. Omitted or null fields mean unlimited, even \
                 if they were set before.",
            )
            .fails([ErrorCode::NotFound]),
    ]
}

/// A tenant to add as a member, with its permission.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "NewNamespaceMember")]
#[serde(deny_unknown_fields)]
struct MemberWith {
    tenant: String,
    permission: Option<String>,
}

/// A member to add: a tenant name, or an object with a tenant and its permission.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "NewNamespaceMembers")]
#[serde(
    untagged,
    expecting = "a member is \"tenant:NAME\", or {\"tenant\":\"tenant:NAME\",\"permission\":\"editor\"}"
)]
enum WantedMember {
    Tenant(String),
    With(MemberWith),
}

#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "NewNamespace")]
#[serde(deny_unknown_fields)]
struct Wanted {
    path: String,
    #[serde(default)]
    members: Vec<WantedMember>,
    default_permission: Option<String>,
    owner: Option<String>,
}

/// Strips the optional `tenant:` prefix.
fn tenant_name(text: &str) -> String {
    text.strip_prefix(TENANT).unwrap_or(text).to_owned()
}

impl MemberWith {
    fn read(&self) -> NewMember {
        NewMember { tenant: tenant_name(&self.tenant), permission: self.permission.clone() }
    }
}

impl WantedMember {
    fn read(&self) -> NewMember {
        match self {
            Self::Tenant(tenant) => NewMember { tenant: tenant_name(tenant), permission: None },
            Self::With(member) => member.read(),
        }
    }
}

impl Wanted {
    /// Extracts `NAME` from the path, which must have the form `/shared/NAME`.
    fn name(&self) -> Result<&str, Failure> {
        let path = self.path.strip_prefix('/').unwrap_or(&self.path);
        let name = path.strip_prefix(MOUNTS).map(|name| name.strip_suffix('/').unwrap_or(name));
        name.filter(|name| !name.is_empty() && !name.contains('/')).ok_or_else(|| {
            let text = "the path of a shared namespace is /shared/NAME, in the trees of all its members";
            Failure::new(ErrorCode::InvalidArgument, text)
        })
    }
}

/// Fetches a shared namespace with its members, if the caller may see it.
pub(super) async fn find(app: &App, caller: &Authenticated, name: &str) -> Result<Namespace, Failure> {
    let which = WhichNamespaces::Named(name.to_owned());
    let (found, _) = app.deps.filer.namespaces(token(caller), which).await?;
    let nothing = || Failure::new(ErrorCode::Internal, "the filer answered nothing for a shared namespace");
    found.into_iter().next().ok_or_else(nothing)
}

/// Returns the namespace's ID if `path` has the form `/shared/NAME`. Used where a namespace may be given
/// instead of a tenant.
pub(super) async fn at_path(
    app: &App,
    caller: &Authenticated,
    path: &str,
) -> Result<Option<TenantId>, Failure> {
    match path.strip_prefix('/').unwrap_or(path).strip_prefix(MOUNTS) {
        Some(name) => Ok(Some(find(app, caller, name).await?.usage.tenant)),
        None => Ok(None),
    }
}

async fn list(app: &Arc<App>, caller: &Authenticated, query: Option<&str>) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = query.text("after").unwrap_or_default().to_owned();
    let which = WhichNamespaces::All { after, limit: u32::try_from(limit).unwrap_or(u32::MAX) };
    let (found, more) = app.deps.filer.namespaces(token(caller), which).await?;
    let next = found.last().filter(|_| more).map(|last| last.usage.name.clone());
    let namespaces = found.iter().map(NamespaceJson::from).collect();
    Ok(reply::json(StatusCode::OK, &NamespacesPageJson { namespaces, next }))
}

async fn show(app: &Arc<App>, caller: &Authenticated, raw: &str) -> Result<Reply, Refusal> {
    let found = find(app, caller, &path::decode(raw)?).await?;
    Ok(reply::json(StatusCode::OK, &with_members(&found)))
}

async fn create(app: &Arc<App>, caller: &Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    app.whoami(caller).await?;
    let wanted: Wanted = body::read(ask.body).await?;
    let name = wanted.name()?;
    let members: Vec<NewMember> = wanted.members.iter().map(WantedMember::read).collect();
    let default_permission = wanted.default_permission.clone().unwrap_or_else(|| "viewer".to_owned());
    let owner = wanted.owner.as_deref().map(tenant_name);
    let mut print = Fingerprint::of("create namespace").with(default_permission.as_bytes());
    print = print.with(owner.as_deref().unwrap_or_default().as_bytes());
    for NewMember { tenant, permission } in &members {
        print = print.with(tenant.as_bytes()).with(permission.as_deref().unwrap_or_default().as_bytes());
    }
    let random = app.deps.random.as_ref();
    let (id, root) = (TenantId::from_random(random.u128()), EntryId::from_random(random.u128()));
    let ids = random.u128();
    // Most namespaces need no secret. The filer returns an error if one is needed and none could be
    // generated.
    let key = app.secrets.draw(random).await.ok();
    let deed = NamespaceDeed::Create { id, root, owner, members, default_permission, ids, key };
    change(app, caller, (name, deed, print), &ask.head).await?;
    Ok(reply::json(StatusCode::CREATED, &with_members(&find(app, caller, name).await?)))
}

/// Submits a namespace change to the filer, at most once per `Idempotency-Key`.
async fn change(
    app: &App,
    caller: &Authenticated,
    (name, deed, print): (&str, NamespaceDeed, Fingerprint),
    head: &Parts,
) -> Result<Option<TenantId>, Refusal> {
    let fingerprint = print.with(name.as_bytes()).finish();
    let once = idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint });
    let change = Change::Namespace { name: name.to_owned(), deed };
    let made = app.deps.filer.administer(token(caller), change, once).await?;
    Ok(made.and_then(|id| TenantId::from_slice(&id)))
}

async fn delete(app: &Arc<App>, caller: &Authenticated, raw: &str, head: &Parts) -> Result<Reply, Refusal> {
    let name = path::decode(raw)?;
    let print = Fingerprint::of("delete namespace");
    let id = change(app, caller, (&name, NamespaceDeed::Delete, print), head).await?;
    Ok(reply::json(StatusCode::ACCEPTED, &DeletedNamespaceJson { id }))
}

async fn add_member(app: &Arc<App>, caller: &Authenticated, raw: &str, ask: Ask) -> Result<Reply, Refusal> {
    app.whoami(caller).await?;
    let name = path::decode(raw)?;
    let member = body::read::<MemberWith>(ask.body).await?.read();
    let print = Fingerprint::of("add namespace member").with(member.tenant.as_bytes());
    let print = print.with(member.permission.as_deref().unwrap_or_default().as_bytes());
    let deed = NamespaceDeed::AddMember { member, ids: app.deps.random.u128() };
    change(app, caller, (&name, deed, print), &ask.head).await?;
    Ok(reply::json(StatusCode::OK, &with_members(&find(app, caller, &name).await?)))
}

async fn remove_member(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    head: &Parts,
) -> Result<Reply, Refusal> {
    let query = Query::parse(head.uri.query())?;
    let member = tenant_name(query.required("member", "say which tenant is a `member` no longer")?);
    let print = Fingerprint::of("remove namespace member").with(member.as_bytes());
    let deed = NamespaceDeed::RemoveMember(member);
    change(app, caller, (&path::decode(raw)?, deed, print), head).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn join(app: &Arc<App>, caller: &Authenticated, raw: &str, head: &Parts) -> Result<Reply, Refusal> {
    let name = path::decode(raw)?;
    let deed = NamespaceDeed::Join { ids: app.deps.random.u128() };
    change(app, caller, (&name, deed, Fingerprint::of("join namespace")), head).await?;
    Ok(reply::json(StatusCode::OK, &with_members(&find(app, caller, &name).await?)))
}

async fn leave(app: &Arc<App>, caller: &Authenticated, raw: &str, head: &Parts) -> Result<Reply, Refusal> {
    let print = Fingerprint::of("leave namespace");
    change(app, caller, (&path::decode(raw)?, NamespaceDeed::Leave, print), head).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn set_quota(app: &Arc<App>, caller: &Authenticated, raw: &str, ask: Ask) -> Result<Reply, Refusal> {
    app.administrator(caller).await?;
    let name = path::decode(raw)?;
    let quota: Quota = body::read::<NewQuota>(ask.body).await?.into();
    let tenant = find(app, caller, &name).await?.usage.tenant;
    // Setting a quota is idempotent, so no key is needed.
    app.deps.filer.administer(token(caller), Change::SetQuota { tenant, quota }, None).await?;
    Ok(reply::json(StatusCode::OK, &with_members(&find(app, caller, &name).await?)))
}

/// A member of a shared namespace, or an invited tenant.
#[derive(Serialize, JsonSchema)]
struct NamespaceMemberJson {
    /// The tenant, in the form `tenant:NAME`.
    tenant: String,
    permission: String,
    /// Whether the tenant has accepted the invitation.
    joined: bool,
    since: Moment,
}

impl From<&Member> for NamespaceMemberJson {
    fn from(member: &Member) -> Self {
        Self {
            tenant: format!("{TENANT}{}", member.tenant),
            permission: member.permission.clone(),
            joined: member.has_joined,
            since: Moment::of(member.since_ms),
        }
    }
}

/// A shared namespace.
#[derive(Serialize, JsonSchema)]
struct NamespaceJson {
    id: TenantId,
    /// The mount path in each member's tree.
    path: String,
    #[serde(flatten)]
    stored: StoredJson,
    default_permission: String,
    created: Moment,
    /// The permission of the caller's tenant, or null if it is not a member.
    permission: Option<String>,
    /// Whether the caller's tenant has accepted the invitation.
    joined: Option<bool>,
    /// The members and invited tenants. Omitted from listings.
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<Vec<NamespaceMemberJson>>,
}

impl From<&Namespace> for NamespaceJson {
    fn from(namespace: &Namespace) -> Self {
        let own = namespace.own.as_ref();
        Self {
            id: namespace.usage.tenant,
            path: format!("/{MOUNTS}{}", namespace.usage.name),
            stored: StoredJson::from(&namespace.usage),
            default_permission: namespace.default_permission.clone(),
            created: Moment::of(namespace.created_ms),
            permission: own.map(|own| own.permission.clone()),
            joined: own.map(|own| own.has_joined),
            members: None,
        }
    }
}

fn with_members(namespace: &Namespace) -> NamespaceJson {
    let members = namespace.members.iter().map(NamespaceMemberJson::from).collect();
    NamespaceJson { members: Some(members), ..NamespaceJson::from(namespace) }
}

#[derive(Serialize, JsonSchema)]
struct NamespacesPageJson {
    namespaces: Vec<NamespaceJson>,
    next: Option<String>,
}

/// A deleted shared namespace.
#[derive(Serialize, JsonSchema)]
struct DeletedNamespaceJson {
    id: Option<TenantId>,
}

#[cfg(test)]
mod tests {
    use hay_client::filer::Usage;
    use serde_json::json;

    use super::*;

    /// Uses the example request from the requirements.
    #[test]
    fn the_call_of_the_requirements_is_understood() {
        let wanted = r#"{"path":"/shared/consortium","members":["tenant:A","tenant:B","tenant:C"],"default_permission":"viewer"}"#;
        let wanted: Wanted = serde_json::from_str(wanted).unwrap();
        let member = |name: &str| NewMember { tenant: name.to_owned(), permission: None };
        assert_eq!(wanted.name(), Ok("consortium"));
        assert_eq!(
            wanted.members.iter().map(WantedMember::read).collect::<Vec<_>>(),
            ["A", "B", "C"].map(member)
        );
        assert_eq!((wanted.default_permission.as_deref(), wanted.owner), (Some("viewer"), None));
    }

    #[test]
    fn members_may_have_permissions_of_their_own_and_paths_one_shape() {
        let member = |text: &str| serde_json::from_str::<WantedMember>(text).map(|member| member.read());
        let expected = NewMember { tenant: "a".to_owned(), permission: Some("editor".to_owned()) };
        assert_eq!(member(r#"{"tenant":"tenant:a","permission":"editor"}"#).unwrap(), expected);
        assert!(member("7").unwrap_err().to_string().contains("a member is"));
        for (path, expected) in [
            ("/shared/a", Some("a")),
            ("shared/a/", Some("a")),
            ("/shared/", None),
            ("/shared/a/b", None),
            ("/other/a", None),
            ("a", None),
        ] {
            let wanted: Wanted = serde_json::from_value(json!({ "path": path })).unwrap();
            assert_eq!(wanted.name().ok(), expected, "{path}");
        }
    }

    #[test]
    fn a_namespace_is_told_as_it_was_asked_for() {
        let member = |tenant: &str, permission: &str, has_joined| Member {
            tenant: tenant.to_owned(),
            permission: permission.to_owned(),
            has_joined,
            since_ms: 0,
        };
        let id = TenantId::from_random(7);
        let namespace = Namespace {
            usage: Usage {
                tenant: id,
                name: "consortium".to_owned(),
                logical_bytes: 9,
                uploading_bytes: 0,
                quota: Quota::default(),
                files: 1,
                directories: 2,
            },
            created_ms: 0,
            default_permission: "viewer".to_owned(),
            own: Some(member("", "owner", true)),
            members: vec![member("A", "owner", true), member("B", "viewer", false)],
        };
        let since = "1970-01-01T00:00:00.000Z";
        let none =
            json!({ "hard_bytes": null, "soft_bytes": null, "hard_objects": null, "soft_objects": null });
        let expected = json!({
            "path": "/shared/consortium", "name": "consortium", "id": id, "default_permission": "viewer",
            "created": since, "permission": "owner", "joined": true,
            "logical_bytes": 9, "uploading_bytes": 0, "files": 1, "directories": 2, "quota": none, "warnings": [],
            "members": [
                { "tenant": "tenant:A", "permission": "owner", "joined": true, "since": since },
                { "tenant": "tenant:B", "permission": "viewer", "joined": false, "since": since },
            ],
        });
        assert_eq!(serde_json::to_value(with_members(&namespace)).unwrap(), expected);
    }
}
