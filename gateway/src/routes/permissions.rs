//! Routes that grant, revoke, list and check permissions.

use std::sync::Arc;

use hay_client::filer::{Granted, Grantee, Idempotency, Permit, PermitChange, WhichGrants};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::PrincipalId;
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::{AFTER, Operation, Parameter, Who, run};
use super::{Ask, people, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::json;
use crate::request::moment::moment;
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    let path = Parameter::text("path", "A file or directory, or `/` for the whole tree.");
    let permission = Parameter::text("permission", "`viewer`, `editor` or `owner`.");
    let to = Parameter::text("to", "`everybody`, `tenant:NAME`, `user:NAME` or `group:NAME`.");
    let principal = Parameter::text("principal", "The ID of one key, user or group of the tenant in `to`.");
    vec![
        Operation::get("/api/nfs/permissions", "listPermissions", Who::Owner)
            .to(run!(call => list(call.app, call.caller, call.query())))
            .answers::<GrantsPageJson>(200)
            .about(
                "Lists the grants on a path and its ancestors. Without `path`, lists all grants in the \
                 caller's tree.",
            )
            .query([path, AFTER]),
        Operation::post("/api/nfs/permissions", "grantPermission", Who::Owner)
            .to(run!(call => grant(call.app, call.caller, call.ask)))
            .takes::<NewGrant>()
            .answers::<MadeGrantJson>(201)
            .about("Grants access to a file, or to a directory and all its contents.")
            .once()
            .fails([ErrorCode::TooLarge]),
        Operation::delete("/api/nfs/permissions", "revokePermission", Who::Owner)
            .to(run!(call => revoke(call.app, call.caller, &call.ask.head)))
            .gives_nothing(204)
            .about("Revokes a grant, or without `permission` all the grantee's grants on the path.")
            .query([path.required(), to.required(), principal, permission])
            .once(),
        Operation::get("/api/nfs/permissions/check", "checkPermission", Who::Viewer)
            .to(run!(call => check(call.app, call.caller, call.query())))
            .answers::<CheckedJson>(200)
            .about("Checks a permission for the caller. Owners may check it for the subject given by `to`.")
            .query([path.required(), permission.required(), to, principal]),
    ]
}

const EVERYBODY: &str = "everybody";
const TENANT: &str = "tenant:";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewGrant {
    path: String,
    permission: String,
    /// The grantee: `everybody`, `user:NAME` or `group:NAME` in the tree's own tenant, or another tenant's
    /// name or ID with an optional `tenant:` prefix.
    to: String,
    /// The ID of one key, user or group of the tenant in `to`.
    principal: Option<String>,
    expires_at: Option<String>,
}

fn invalid(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

/// Parses a grantee. A tenant whose name is `everybody` or looks like a user or group needs the `tenant:`
/// prefix.
fn grantee(to: &str, principal: Option<&str>) -> Result<Grantee, Failure> {
    let principal = principal.filter(|id| !id.is_empty());
    if let (Some(named), None) = (people::named(to), principal) {
        return Ok(Grantee::Named(named));
    }
    let name = to.strip_prefix(TENANT).unwrap_or(to);
    let tenant = Some(name).filter(|name| !name.is_empty() && to != EVERYBODY);
    match (tenant, principal) {
        (None, None) if to == EVERYBODY => Ok(Grantee::Everybody),
        (Some(tenant), None) => Ok(Grantee::Tenant(tenant.to_owned())),
        (Some(tenant), Some(id)) => {
            let principal: PrincipalId = id.parse().map_err(|_| {
                invalid(format!("{id:?} is no principal: GET /api/nfs/whoami tells whoever has the key"))
            })?;
            Ok(Grantee::Key(tenant.to_owned(), principal))
        }
        (None, _) => Err(invalid("`to` is a tenant's name, or \"everybody\" without a principal")),
    }
}

pub(super) async fn grant(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let once = idempotency::key(&ask.head.headers)?;
    let NewGrant { path, permission, to, principal, expires_at } = json::read(ask.body).await?;
    if principal.as_deref() == Some("") {
        return Err(invalid("`principal` names nobody: leave it out to let in the whole tenant").into());
    }
    let grantee = grantee(&to, principal.as_deref())?;
    let expires_ms = expires_at.as_deref().map(moment).transpose()?;
    let (path, caller) = tree::open_to_grant(app, caller, TreePath::of_json(&path)?).await?;
    let print = print("grant", &caller, &path, &[&permission, &to, principal.as_deref().unwrap_or("")]);
    let fingerprint = print.with(&expires_ms.unwrap_or_default().to_be_bytes()).finish();
    let shown = MadeGrantJson {
        path: format!("{}{}", path.front(), path.as_str()),
        permission: permission.clone(),
        to,
        principal,
        expires_at: expires_ms.map(Moment::of),
    };
    let permit = Permit {
        path: path.as_str().to_owned(),
        to: grantee,
        change: PermitChange::Grant(permission, expires_ms),
        idempotency: once.map(|key| Idempotency { key, fingerprint }),
    };
    app.deps.filer.permit(token(&caller), permit).await?;
    Ok(reply::json(StatusCode::CREATED, &shown))
}

/// Revokes the grant given by the query. Without `permission`, revokes all the grantee's permissions on the
/// path.
pub(super) async fn revoke(app: &Arc<App>, caller: Authenticated, head: &Parts) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let once = idempotency::key(&head.headers)?;
    let query = Query::parse(head.uri.query())?;
    let to = query.required("to", "say `to` whom it was granted: a tenant's name or everybody")?;
    let principal = query.text("principal");
    let grantee = grantee(to, principal)?;
    let permission = query.text("permission").filter(|name| !name.is_empty());
    let (path, caller) = tree::open_to_grant(app, caller, path_of(&query)?).await?;
    let parts = [permission.unwrap_or(""), to, principal.unwrap_or("")];
    let fingerprint = print("revoke", &caller, &path, &parts).finish();
    let permit = Permit {
        path: path.as_str().to_owned(),
        to: grantee,
        change: PermitChange::Revoke(permission.map(str::to_owned)),
        idempotency: once.map(|key| Idempotency { key, fingerprint }),
    };
    app.deps.filer.permit(token(&caller), permit).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

fn print(what: &str, caller: &Authenticated, path: &TreePath, parts: &[&str]) -> Fingerprint {
    let print = Fingerprint::of(what).in_tree(caller.tree()).with(path.as_str().as_bytes());
    parts.iter().fold(print, |print, part| print.with(part.as_bytes()))
}

fn path_of(query: &Query) -> Result<TreePath, Failure> {
    TreePath::of_json(query.required("path", "say which `path`; / is the whole tree")?)
}

/// Lists the grants on `path` and its ancestors. Without `path`, pages through all grants in the tree.
pub(super) async fn list(
    app: &Arc<App>,
    caller: Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let query = Query::parse(query)?;
    let (which, front, caller) = match query.text("path") {
        Some(_) => {
            let (path, caller) = tree::open_to_grant(app, caller, path_of(&query)?).await?;
            (WhichGrants::At(path.as_str().to_owned()), path.front(), caller)
        }
        None => {
            let after = hex::decode(query.text("after").unwrap_or_default())
                .map_err(|_| invalid("`after` is `next` of the page before"))?;
            (WhichGrants::All(after), String::new(), caller)
        }
    };
    let (grants, next) = app.deps.filer.grants(token(&caller), which).await?;
    let permissions = grants.iter().map(|grant| GrantJson::of(grant, &front)).collect();
    Ok(reply::json(StatusCode::OK, &GrantsPageJson { permissions, next: next.map(hex::encode) }))
}

/// A grant.
#[derive(Serialize, JsonSchema)]
struct GrantJson {
    path: String,
    /// `viewer`, `editor` or `owner`.
    permission: String,
    /// `everybody`, `tenant:NAME`, `user:NAME` or `group:NAME`.
    to: String,
    /// One key, user or group of the tenant in `to`, or null if the grant is not restricted to one.
    principal: Option<PrincipalId>,
    expires_at: Option<Moment>,
    granted_at: Moment,
    granted_by: PrincipalId,
}

impl GrantJson {
    /// `front` is the tree prefix of the caller's path, if it had one.
    fn of(grant: &Granted, front: &str) -> Self {
        let (to, principal) = match &grant.to {
            Grantee::Everybody => (EVERYBODY.to_owned(), None),
            Grantee::Tenant(tenant) => (format!("{TENANT}{tenant}"), None),
            Grantee::Key(tenant, principal) => (format!("{TENANT}{tenant}"), Some(*principal)),
            Grantee::Named(who) => (people::shown(who), None),
        };
        Self {
            path: format!("{front}{}", grant.path),
            permission: grant.relation.clone(),
            to,
            principal,
            expires_at: grant.expires_ms.map(Moment::of),
            granted_at: Moment::of(grant.made_ms),
            granted_by: grant.by,
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct GrantsPageJson {
    permissions: Vec<GrantJson>,
    next: Option<String>,
}

/// A new grant, with the fields as they were requested.
#[derive(Serialize, JsonSchema)]
struct MadeGrantJson {
    path: String,
    permission: String,
    to: String,
    principal: Option<String>,
    expires_at: Option<Moment>,
}

#[derive(Serialize, JsonSchema)]
struct CheckedJson {
    allowed: bool,
}

/// Checks whether the caller, or the subject given by `to`, has `permission` on `path`.
pub(super) async fn check(
    app: &Arc<App>,
    caller: Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let query = Query::parse(query)?;
    let permission = query.required("permission", "say which `permission`: owner, editor or viewer")?;
    let other = query.text("to").map(|to| grantee(to, query.text("principal"))).transpose()?;
    let (path, caller) = tree::open(app, caller, path_of(&query)?).await?;
    let allowed = app.deps.filer.check_permission(token(&caller), path.as_str(), permission, other).await?;
    Ok(reply::json(StatusCode::OK, &CheckedJson { allowed }))
}

#[cfg(test)]
mod tests {
    use hay_client::filer::NamedPrincipal;

    use super::*;

    #[test]
    fn whom_is_read_or_refused() {
        let id = PrincipalId::from_random(7);
        let acme = || "acme".to_owned();
        for (to, principal, expected) in [
            ("everybody", None, Some(Grantee::Everybody)),
            ("tenant:acme", None, Some(Grantee::Tenant(acme()))),
            ("tenant:acme", Some(id.to_string()), Some(Grantee::Key(acme(), id))),
            ("tenant:acme", Some("first".to_owned()), None),
            ("everybody", Some(id.to_string()), None),
            ("tenant:", None, None),
            ("acme", None, Some(Grantee::Tenant(acme()))),
            ("acme", Some(id.to_string()), Some(Grantee::Key(acme(), id))),
            ("tenant:everybody", None, Some(Grantee::Tenant("everybody".to_owned()))),
            ("user:ann", None, Some(Grantee::Named(NamedPrincipal::User("ann".to_owned())))),
            ("group:a:b", None, Some(Grantee::Named(NamedPrincipal::Group("a:b".to_owned())))),
            ("tenant:user:ann", None, Some(Grantee::Tenant("user:ann".to_owned()))),
            ("", None, None),
        ] {
            assert_eq!(grantee(to, principal.as_deref()).ok(), expected, "{to:?} {principal:?}");
        }
    }
}
