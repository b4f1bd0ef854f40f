//! Routes that grant, revoke, list and check permissions.

use hay_api as api;
use hay_cluster_client::filer::requests::CheckPermission;
use hay_cluster_client::filer::{
    GrantInfo, GrantSelector, Grantee, Intent, PermissionChange, SetPermission, parse_relation,
};
use hay_common::error::Failure;
use hay_common::ids::PrincipalId;

use super::call::Call;
use super::table::{Operation, serve};
use super::{s3_settings, tenants, tree, users};
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::expiry::parse_expiry;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_PERMISSIONS, list(call)),
        serve!(GRANT_PERMISSION, grant(call, body)),
        serve!(REVOKE_PERMISSION, revoke(call)),
        serve!(CHECK_PERMISSION, check(call)),
    ]
}

const EVERYBODY: &str = "everybody";
const TENANT: &str = "tenant:";

/// Parses a grantee. A tenant whose name is `everybody` or looks like a user or group needs the `tenant:`
/// prefix.
fn grantee(to: &str, principal: Option<&str>) -> Result<Grantee, Failure> {
    let principal = principal.filter(|id| !id.is_empty());
    if let (Some(user_or_group), None) = (users::parse_principal(to), principal) {
        return Ok(Grantee::Named(user_or_group));
    }
    let name = to.strip_prefix(TENANT).unwrap_or(to);
    let tenant = Some(name).filter(|name| !name.is_empty() && to != EVERYBODY);
    match (tenant, principal) {
        (None, None) if to == EVERYBODY => Ok(Grantee::Everybody),
        (Some(tenant), None) => Ok(Grantee::Tenant { name: tenant.to_owned() }),
        (Some(tenant), Some(id)) => {
            let principal: PrincipalId = id.parse().map_err(|_| {
                invalid_argument(format!(
                    "{id:?} is not a principal ID; the key's holder can get it from GET /api/nfs/whoami"
                ))
            })?;
            Ok(Grantee::Key { tenant: tenant.to_owned(), principal })
        }
        (None, _) => {
            Err(invalid_argument("`to` must be a tenant's name, or \"everybody\" without a principal"))
        }
    }
}

async fn grant(call: Call<'_>, body: api::GrantRequest) -> Result<api::CreatedGrant, HttpError> {
    let Call { app, caller, .. } = call;
    let api::GrantRequest { path, permission, to, principal, expires_at, include_earlier } = body;
    if principal.as_deref() == Some("") {
        return Err(
            invalid_argument("`principal` is empty; omit it to grant access to the whole tenant").into()
        );
    }
    let grantee = grantee(&to, principal.as_deref())?;
    let expires_ms = expires_at.as_deref().map(parse_expiry).transpose()?;
    let path = TreePath::parse_unencoded(&path)?;
    let (path, caller) = match grantee {
        // At a mount point, this extends the tenant's membership, which is a grant on the namespace's root.
        Grantee::Tenant { .. } if include_earlier => {
            tree::open_for(app, caller, path, Intent::Administer).await?
        }
        _ => tree::open_for_grant(app, caller, path).await?,
    };
    let action = if include_earlier { "grant with earlier" } else { "grant" };
    let fingerprint =
        fingerprint(action, &caller, &path, &[&permission, &to, principal.as_deref().unwrap_or("")]);
    let fingerprint = fingerprint.with(&expires_ms.unwrap_or_default().to_be_bytes()).finish();
    let created = api::CreatedGrant {
        path: format!("{}{}", path.tree_prefix(), path.as_str()),
        permission: permission.clone(),
        to,
        principal,
        expires_at: expires_ms.map(api::Timestamp::from_unix_ms),
    };
    let relation = parse_relation(&permission)?;
    let change = SetPermission {
        path: path.as_str().to_owned(),
        to: grantee,
        change: match include_earlier {
            true => PermissionChange::GrantWithEarlier { relation, expires_ms },
            false => PermissionChange::Grant { relation, expires_ms },
        },
        idempotency: call.idempotency(fingerprint),
    };
    app.deps.filer.set_permission(token(&caller), change).await?;
    Ok(created)
}

/// Revokes the grant given by the query. Without `permission`, revokes all the grantee's permissions on the
/// path.
async fn revoke(call: Call<'_>) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    app.whoami(&caller).await?;
    let to = call.query.text(api::GRANTEE);
    let principal = call.query.optional(api::PRINCIPAL);
    let grantee = grantee(to, principal)?;
    let permission = call.query.non_empty(api::PERMISSION);
    let (path, caller) = tree::open_for_grant(app, caller, call.selected_path()?).await?;
    let parts = [permission.unwrap_or(""), to, principal.unwrap_or("")];
    let fingerprint = fingerprint("revoke", &caller, &path, &parts).finish();
    let change = SetPermission {
        path: path.as_str().to_owned(),
        to: grantee,
        change: PermissionChange::Revoke { relation: permission.map(parse_relation).transpose()? },
        idempotency: call.idempotency(fingerprint),
    };
    app.deps.filer.set_permission(token(&caller), change).await?;
    Ok(())
}

fn fingerprint(action: &str, caller: &Authenticated, path: &TreePath, parts: &[&str]) -> Fingerprint {
    let fingerprint = Fingerprint::new(action).in_tree(caller.tree()).with(path.as_str().as_bytes());
    parts.iter().fold(fingerprint, |fingerprint, part| fingerprint.with(part.as_bytes()))
}

/// Lists the grants on `path` and its ancestors. Without `path`, pages through all grants in the tree.
async fn list(call: Call<'_>) -> Result<api::GrantPage, HttpError> {
    let Call { app, caller, .. } = call;
    let identity = app.whoami(&caller).await?;
    let (selector, tree_prefix, caller) = match call.query.optional(api::PATH) {
        Some("") => return Err(invalid_argument("`path` is empty; use / for the whole tree").into()),
        Some(_) if call.query.non_empty(api::TENANT).is_some() => {
            let text =
                "`tenant` does not apply to `path`; name the tenant in the path, as in /tenant:NAME/docs";
            return Err(invalid_argument(text).into());
        }
        Some(_) => {
            let (path, caller) = tree::open_for_grant(app, caller, call.selected_path()?).await?;
            (GrantSelector::At(path.as_str().to_owned()), path.tree_prefix(), caller)
        }
        None => {
            let after = hex::decode(call.query.text(api::AFTER))
                .map_err(|_| invalid_argument("`after` must be the `next` of the previous page"))?;
            let name = call.query.optional(api::TENANT);
            let tenant = tenants::managed_tenant(app, &caller, &identity, name).await?;
            match name.filter(|_| tenant != identity.principal.tenant) {
                Some(name) => (GrantSelector::All(after), format!("{TENANT}{name}/"), caller.in_tree(tenant)),
                None => (GrantSelector::All(after), String::new(), caller),
            }
        }
    };
    let (grants, next) = app.deps.filer.call(token(&caller), selector.clone()).await?;
    let s3 = match selector {
        GrantSelector::At(path) => Some(s3_settings::access(app, &caller, Some(path), &tree_prefix).await),
        GrantSelector::All(after) if after.is_empty() => {
            Some(s3_settings::access(app, &caller, None, &tree_prefix).await)
        }
        GrantSelector::All(_) => None,
    };
    let permissions = grants.iter().map(|grant| grant_json(grant, &tree_prefix)).collect();
    Ok(api::GrantPage { permissions, next: next.map(hex::encode), s3 })
}

/// `tree_prefix` is how the request addressed another tenant or a shared namespace, such as `tenant:NAME/`.
pub(super) fn grant_json(grant: &GrantInfo, tree_prefix: &str) -> api::Grant {
    let (to, principal) = match &grant.to {
        Grantee::Everybody => (EVERYBODY.to_owned(), None),
        Grantee::Tenant { name: tenant } => (format!("{TENANT}{tenant}"), None),
        Grantee::Key { tenant, principal } => (format!("{TENANT}{tenant}"), Some(*principal)),
        Grantee::Named(member) => (users::format_principal(member), None),
    };
    api::Grant {
        path: format!("{tree_prefix}{}", grant.path),
        permission: grant.relation.to_string(),
        to,
        principal,
        expires_at: grant.expires_ms.map(api::Timestamp::from_unix_ms),
        granted_at: api::Timestamp::from_unix_ms(grant.created_ms),
        granted_by: grant.granted_by,
    }
}

/// Checks whether the caller, or the subject given by `to`, has `permission` on `path`.
async fn check(call: Call<'_>) -> Result<api::PermissionCheck, HttpError> {
    let Call { app, caller, .. } = call;
    app.whoami(&caller).await?;
    let permission = call.query.text(api::PERMISSION);
    let to = call.query.optional(api::GRANTEE);
    let principal = call.query.non_empty(api::PRINCIPAL);
    if to.is_none() && principal.is_some() {
        return Err(invalid_argument("`principal` needs `to`, the tenant that it belongs to").into());
    }
    let subject = to.map(|to| grantee(to, principal)).transpose()?;
    let (path, caller) = tree::open(app, caller, call.selected_path()?).await?;
    let query = CheckPermission {
        path: path.as_str().to_owned(),
        relation: parse_relation(permission)?,
        other: subject,
    };
    let allowed = app.deps.filer.call(token(&caller), query).await?;
    Ok(api::PermissionCheck { allowed })
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::PrincipalRef;

    use super::*;

    #[test]
    fn grantee_is_parsed_or_rejected() {
        let id = PrincipalId::from_random(7);
        let acme = || "acme".to_owned();
        for (to, principal, expected) in [
            ("everybody", None, Some(Grantee::Everybody)),
            ("tenant:acme", None, Some(Grantee::Tenant { name: acme() })),
            ("tenant:acme", Some(id.to_string()), Some(Grantee::Key { tenant: acme(), principal: id })),
            ("tenant:acme", Some("first".to_owned()), None),
            ("everybody", Some(id.to_string()), None),
            ("tenant:", None, None),
            ("acme", None, Some(Grantee::Tenant { name: acme() })),
            ("acme", Some(id.to_string()), Some(Grantee::Key { tenant: acme(), principal: id })),
            ("tenant:everybody", None, Some(Grantee::Tenant { name: "everybody".to_owned() })),
            ("user:ann", None, Some(Grantee::Named(PrincipalRef::User("ann".to_owned())))),
            ("group:a:b", None, Some(Grantee::Named(PrincipalRef::Group("a:b".to_owned())))),
            ("tenant:user:ann", None, Some(Grantee::Tenant { name: "user:ann".to_owned() })),
            ("", None, None),
        ] {
            assert_eq!(grantee(to, principal.as_deref()).ok(), expected, "{to:?} {principal:?}");
        }
    }
}
