//! Routes for shared namespaces: trees that several tenants mount.

use hay_api as api;
use hay_cluster_client::filer::{
    Change, ChangeNamespace, Member, Namespace, NamespaceOp, NamespaceSelector, NewMember, NewNamespace,
    parse_optional_relation, parse_relation,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};

use super::call::Call;
use super::table::{Operation, serve};
use super::tenants::quota_from_json;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::reply::tenant::tree_usage_json;
use crate::message::request::path::MOUNT_DIRECTORY;
use crate::operations::fingerprint::Fingerprint;

const TENANT: &str = "tenant:";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_NAMESPACES, list(call)),
        serve!(CREATE_NAMESPACE, create(call, body)),
        serve!(GET_NAMESPACE, show(call)),
        serve!(DELETE_NAMESPACE, delete(call)),
        serve!(ADD_NAMESPACE_MEMBER, add_member(call, body)),
        serve!(REMOVE_NAMESPACE_MEMBER, remove_member(call)),
        serve!(JOIN_NAMESPACE, join(call)),
        serve!(LEAVE_NAMESPACE, leave(call)),
        serve!(SET_NAMESPACE_QUOTA, set_quota(call, body)),
    ]
}

/// Strips the optional `tenant:` prefix.
fn tenant_name(text: &str) -> String {
    text.strip_prefix(TENANT).unwrap_or(text).to_owned()
}

fn new_member(member: &api::AddNamespaceMemberRequest) -> Result<NewMember, Failure> {
    let relation = parse_optional_relation(member.permission.as_deref().unwrap_or_default())?;
    Ok(NewMember { tenant: tenant_name(&member.tenant), relation })
}

/// Returns the name of the member's permission, which is empty for the default.
fn permission_name(member: &NewMember) -> String {
    member.relation.map(|relation| relation.to_string()).unwrap_or_default()
}

fn initial_member(member: &api::InitialMember) -> Result<NewMember, Failure> {
    match member {
        api::InitialMember::Tenant(tenant) => Ok(NewMember { tenant: tenant_name(tenant), relation: None }),
        api::InitialMember::WithPermission(member) => new_member(member),
    }
}

/// Extracts `NAME` from a path that must have the form `/shared/NAME`.
fn namespace_name(path: &str) -> Result<&str, Failure> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let name = path.strip_prefix(MOUNT_DIRECTORY).map(|name| name.strip_suffix('/').unwrap_or(name));
    name.filter(|name| !name.is_empty() && !name.contains('/')).ok_or_else(|| {
        let text = "the path of a shared namespace must have the form /shared/NAME";
        Failure::new(ErrorCode::InvalidArgument, text)
    })
}

/// Fetches a shared namespace with its members, if the caller may see it.
pub(super) async fn find(app: &App, caller: &Authenticated, name: &str) -> Result<Namespace, Failure> {
    let selector = NamespaceSelector::Named(name.to_owned());
    let (found, _) = app.deps.filer.call(token(caller), selector).await?;
    let missing =
        || Failure::new(ErrorCode::Internal, format!("the filer returned no result for namespace {name:?}"));
    found.into_iter().next().ok_or_else(missing)
}

/// Returns the namespace's ID if `path` has the form `/shared/NAME`. Used where a namespace may be given
/// instead of a tenant.
pub(super) async fn at_path(
    app: &App,
    caller: &Authenticated,
    path: &str,
) -> Result<Option<TenantId>, Failure> {
    match path.strip_prefix('/').unwrap_or(path).strip_prefix(MOUNT_DIRECTORY) {
        Some(name) => Ok(Some(find(app, caller, name).await?.usage.tenant)),
        None => Ok(None),
    }
}

async fn list(call: Call<'_>) -> Result<api::NamespacePage, HttpError> {
    let limit = call.query.number(api::LIMIT);
    let after = call.query.text(api::AFTER).to_owned();
    let selector = NamespaceSelector::All { after, limit };
    let (found, more) = call.app.deps.filer.call(token(&call.caller), selector).await?;
    let next = found.last().filter(|_| more).map(|last| last.usage.name.clone());
    let namespaces = found.iter().map(namespace_json).collect();
    Ok(api::NamespacePage { namespaces, next })
}

async fn show(call: Call<'_>) -> Result<api::Namespace, HttpError> {
    let found = find(call.app, &call.caller, call.name).await?;
    Ok(with_members(&found))
}

async fn create(call: Call<'_>, params: api::CreateNamespaceRequest) -> Result<api::Namespace, HttpError> {
    let Call { app, caller, .. } = call;
    let name = namespace_name(&params.path)?;
    let members: Vec<NewMember> = params.members.iter().map(initial_member).collect::<Result<_, _>>()?;
    let default_permission = params.default_permission.clone().unwrap_or_else(|| "viewer".to_owned());
    let owner = params.owner.as_deref().map(tenant_name).filter(|name| !name.is_empty());
    let mut fingerprint = Fingerprint::new("create namespace").with(default_permission.as_bytes());
    fingerprint = fingerprint.with(owner.as_deref().unwrap_or_default().as_bytes());
    for member in &members {
        fingerprint = fingerprint.with(member.tenant.as_bytes()).with(permission_name(member).as_bytes());
    }
    let random = app.deps.random.as_ref();
    let (id, root) = (TenantId::from_random(random.u128()), EntryId::from_random(random.u128()));
    let (default, seed) = (parse_relation(&default_permission)?, random.u128());
    // Only an encrypted namespace needs an encryption secret. The filer returns an error if it needs one and
    // none could be generated.
    let key = app.secrets.generate(random).await.ok();
    let op = NamespaceOp::Create(NewNamespace { id, root, owner, members, default, seed, key });
    change(call, name, op, fingerprint).await?;
    Ok(with_members(&find(app, &caller, name).await?))
}

/// Submits a namespace change to the filer, at most once per `Idempotency-Key`.
async fn change(
    call: Call<'_>,
    name: &str,
    op: NamespaceOp,
    fingerprint: Fingerprint,
) -> Result<Option<TenantId>, HttpError> {
    let fingerprint = fingerprint.with(name.as_bytes()).finish();
    let change = Change::Namespace(ChangeNamespace { name: name.to_owned(), op });
    let affected =
        call.app.deps.filer.administer(token(&call.caller), change, call.idempotency(fingerprint)).await?;
    Ok(affected.and_then(|id| TenantId::from_slice(&id)))
}

async fn delete(call: Call<'_>) -> Result<api::DeletedNamespace, HttpError> {
    let name = call.name;
    let fingerprint = Fingerprint::new("delete namespace");
    let id = change(call, name, NamespaceOp::Delete, fingerprint).await?;
    Ok(api::DeletedNamespace { id })
}

async fn add_member(
    call: Call<'_>,
    body: api::AddNamespaceMemberRequest,
) -> Result<api::Namespace, HttpError> {
    let Call { app, caller, name, .. } = call;
    let member = new_member(&body)?;
    let fingerprint = Fingerprint::new("add namespace member").with(member.tenant.as_bytes());
    let fingerprint = fingerprint.with(permission_name(&member).as_bytes());
    let op = NamespaceOp::AddMember { member, seed: app.deps.random.u128() };
    change(call, name, op, fingerprint).await?;
    Ok(with_members(&find(app, &caller, name).await?))
}

async fn remove_member(call: Call<'_>) -> Result<(), HttpError> {
    let member = tenant_name(call.query.text(api::MEMBER_TENANT));
    let fingerprint = Fingerprint::new("remove namespace member").with(member.as_bytes());
    let op = NamespaceOp::RemoveMember { member };
    change(call, call.name, op, fingerprint).await?;
    Ok(())
}

async fn join(call: Call<'_>) -> Result<api::Namespace, HttpError> {
    let Call { app, caller, name, .. } = call;
    let op = NamespaceOp::Join { seed: app.deps.random.u128() };
    change(call, name, op, Fingerprint::new("join namespace")).await?;
    Ok(with_members(&find(app, &caller, name).await?))
}

async fn leave(call: Call<'_>) -> Result<(), HttpError> {
    let fingerprint = Fingerprint::new("leave namespace");
    change(call, call.name, NamespaceOp::Leave, fingerprint).await?;
    Ok(())
}

async fn set_quota(call: Call<'_>, body: api::SetQuotaRequest) -> Result<api::Namespace, HttpError> {
    let Call { app, caller, name, .. } = call;
    let quota = quota_from_json(body);
    let tenant = find(app, &caller, name).await?.usage.tenant;
    // Setting a quota is idempotent, so no key is needed.
    app.deps.filer.administer(token(&caller), Change::SetQuota { tenant, quota }, None).await?;
    Ok(with_members(&find(app, &caller, name).await?))
}

fn namespace_member_json(member: &Member) -> api::NamespaceMember {
    api::NamespaceMember {
        tenant: format!("{TENANT}{}", member.tenant),
        permission: member.permission.clone(),
        joined: member.has_joined,
        since: api::Timestamp::from_unix_ms(member.since_ms),
    }
}

fn namespace_json(namespace: &Namespace) -> api::Namespace {
    let own_membership = namespace.own.as_ref();
    api::Namespace {
        id: namespace.usage.tenant,
        path: format!("/{MOUNT_DIRECTORY}{}", namespace.usage.name),
        usage: tree_usage_json(&namespace.usage),
        default_permission: namespace.default_permission.clone(),
        created: api::Timestamp::from_unix_ms(namespace.created_ms),
        permission: own_membership.map(|member| member.permission.clone()),
        joined: own_membership.map(|member| member.has_joined),
        members: None,
    }
}

fn with_members(namespace: &Namespace) -> api::Namespace {
    let members = namespace.members.iter().map(namespace_member_json).collect();
    api::Namespace { members: Some(members), ..namespace_json(namespace) }
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::Quota;
    use hay_cluster_client::filer::Usage;
    use serde_json::json;

    use super::*;

    /// Uses the example request from the requirements.
    #[test]
    fn requirements_example_parses() {
        let params = r#"{"path":"/shared/consortium","members":["tenant:A","tenant:B","tenant:C"],"default_permission":"viewer"}"#;
        let params: api::CreateNamespaceRequest = serde_json::from_str(params).unwrap();
        let member = |name: &str| NewMember { tenant: name.to_owned(), relation: None };
        assert_eq!(namespace_name(&params.path), Ok("consortium"));
        assert_eq!(
            params.members.iter().map(initial_member).collect::<Result<Vec<_>, _>>().unwrap(),
            ["A", "B", "C"].map(member)
        );
        assert_eq!((params.default_permission.as_deref(), params.owner), (Some("viewer"), None));
    }

    #[test]
    fn members_and_paths_are_validated() {
        let member = |text: &str| {
            serde_json::from_str::<api::InitialMember>(text).map(|member| initial_member(&member).unwrap())
        };
        let expected =
            NewMember { tenant: "a".to_owned(), relation: Some(hay_cluster_client::filer::Relation::EDITOR) };
        assert_eq!(member(r#"{"tenant":"tenant:a","permission":"editor"}"#).unwrap(), expected);
        assert!(member("7").unwrap_err().to_string().contains("a member must be"));
        for (path, expected) in [
            ("/shared/a", Some("a")),
            ("shared/a/", Some("a")),
            ("/shared/", None),
            ("/shared/a/b", None),
            ("/other/a", None),
            ("a", None),
        ] {
            let params: api::CreateNamespaceRequest =
                serde_json::from_value(json!({ "path": path })).unwrap();
            assert_eq!(namespace_name(&params.path).ok(), expected, "{path}");
        }
    }

    #[test]
    fn namespace_json_includes_usage_and_members() {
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
                distinct_bytes: None,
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
        let no_quota =
            json!({ "hard_bytes": null, "soft_bytes": null, "hard_objects": null, "soft_objects": null });
        let expected = json!({
            "path": "/shared/consortium", "name": "consortium", "id": id, "default_permission": "viewer",
            "created": since, "permission": "owner", "joined": true,
            "logical_bytes": 9, "uploading_bytes": 0, "files": 1, "directories": 2, "quota": no_quota, "warnings": [],
            "members": [
                { "tenant": "tenant:A", "permission": "owner", "joined": true, "since": since },
                { "tenant": "tenant:B", "permission": "viewer", "joined": false, "since": since },
            ],
        });
        assert_eq!(serde_json::to_value(with_members(&namespace)).unwrap(), expected);
    }
}
