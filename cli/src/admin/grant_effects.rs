//! Explains which access remains after a grant or a revocation.

use hay_api as api;
use hay_command::Context;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Grantee};

/// Strongest first.
const PERMISSIONS: [&str; 3] = ["owner", "editor", "viewer"];

/// Describes the grantee's access that is stronger than the permission that it was just granted.
pub async fn stronger_access(
    path: &RemotePath,
    grantee: Grantee<'_>,
    granted: &str,
    context: &Context,
) -> Result<Vec<String>, ApiError> {
    let stronger = PERMISSIONS.into_iter().take_while(|permission| *permission != granted);
    let found = strongest(path, grantee, stronger, context).await?;
    Ok(Vec::from_iter(found.map(|permission| {
        format!(
            "{permission} remains, because a grant replaces no other; end it with `hay permission revoke`"
        )
    })))
}

async fn strongest(
    path: &RemotePath,
    grantee: Grantee<'_>,
    permissions: impl Iterator<Item = &'static str>,
    context: &Context,
) -> Result<Option<&'static str>, ApiError> {
    for permission in permissions {
        if context.client.check_permission(path, permission, Some(grantee)).await?.allowed {
            return Ok(Some(permission));
        }
    }
    Ok(None)
}

/// Describes the access that the grantee, or for a tenant any of its users, keeps at and below `path`.
pub async fn remaining_access(
    path: &RemotePath,
    grantee: Grantee<'_>,
    context: &Context,
) -> Result<Vec<String>, ApiError> {
    let inherited = context.client.permissions(Some(path), "").await?;
    let mut grants = inherited.permissions;
    let mut remaining = Vec::new();
    // Listing all grants needs access to the whole tree, and its later pages can scan that.
    let is_own_tree = path.tenant().is_none() && !path.as_str().starts_with("shared/");
    let mut is_complete = false;
    if is_own_tree && let Ok(all) = context.client.permissions(None, "").await {
        let directory = path.as_directory();
        let is_below = |grant: &api::Grant| {
            grant.path.strip_prefix(directory.as_str()).is_some_and(|rest| !rest.is_empty())
        };
        grants.extend(all.permissions.into_iter().filter(is_below));
        is_complete = all.next.is_none();
    }
    for grant in grants.iter().filter(|grant| concerns(grant, grantee)) {
        let key = grant.principal.map(|id| format!(" --key {id}")).unwrap_or_default();
        remaining
            .push(format!("a grant remains: {} on /{} to {}{key}", grant.permission, grant.path, grant.to));
    }
    if remaining.is_empty()
        && let Ok(Some(permission)) = strongest(path, grantee, PERMISSIONS.into_iter(), context).await
    {
        remaining.push(format!("{permission} remains through a group or a role; see `hay permission who`"));
    }
    if inherited.s3.is_some_and(|s3| s3.rules.iter().any(|rule| rule.effect.eq_ignore_ascii_case("allow"))) {
        remaining.push(
            "access through the bucket's policy or ACLs may remain; see `hay permission who`".to_owned(),
        );
    }
    if !is_complete {
        remaining.push("any grants below the path remain; see `hay permission list`".to_owned());
    }
    Ok(remaining)
}

fn concerns(grant: &api::Grant, grantee: Grantee<'_>) -> bool {
    let is_named = grant.to == grantee.to || grant.to.strip_prefix("tenant:") == Some(grantee.to);
    let is_same_key = |id: &str| grant.principal.is_some_and(|principal| principal.to_string() == id);
    grant.to == "everybody" || (is_named && grantee.principal.is_none_or(is_same_key))
}
