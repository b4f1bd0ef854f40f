//! Determines which tree a path refers to: the caller's own, another tenant's or a shared namespace.

use hay_client::filer::{Intent, Member, Resolve, Tenant, WhichTenants};
use hay_common::error::{ErrorCode, Failure};

use super::namespaces;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::request::path::{MOUNTS, TreePath};

/// Parses the path of a write and switches the caller to its tree. Administrators can access every tree. Other
/// callers can access their own, and trees in which they may see the path.
///
/// # Errors
/// Returns `invalid_path`, or `not_found` for an inaccessible tree. Only administrators learn whether the
/// tenant exists.
pub(super) async fn tree_path(
    app: &App,
    caller: Authenticated,
    raw: &str,
) -> Result<(TreePath, Authenticated), Failure> {
    open_for(app, caller, TreePath::parse(raw)?, Intent::Write).await
}

/// Like [`tree_path`], for a path that is resolved right away. A tenant prefix is not looked up, but returned
/// as the last element for the filer to resolve in the same call.
///
/// # Errors
/// See [`tree_path`].
pub(super) async fn path_to_resolve(
    app: &App,
    caller: Authenticated,
    raw: &str,
) -> Result<(TreePath, Authenticated, String), Failure> {
    let path = TreePath::parse(raw)?;
    let named = path.tenant().filter(|_| !path.is_root() && path.names_below_mounts().is_none());
    match named.map(str::to_owned) {
        Some(name) => Ok((path, caller, name)),
        None => open(app, caller, path).await.map(|(path, caller)| (path, caller, String::new())),
    }
}

/// Switches the caller to the tenant's tree or shared namespace that contains the path, for a read.
///
/// # Errors
/// See [`tree_path`].
pub(crate) async fn open(
    app: &App,
    caller: Authenticated,
    path: TreePath,
) -> Result<(TreePath, Authenticated), Failure> {
    open_for(app, caller, path, Intent::Read).await
}

/// Like [`open`], for any kind of access. A denial is audited as an attempt at `intent`.
///
/// # Errors
/// See [`tree_path`].
pub(super) async fn open_for(
    app: &App,
    caller: Authenticated,
    path: TreePath,
    intent: Intent,
) -> Result<(TreePath, Authenticated), Failure> {
    let (path, caller) = of_tenant(app, caller, path, intent).await?;
    if path.names_below_mounts().is_none() {
        return Ok((path, caller));
    }
    // Later calls name the tree by ID, and each checks access again.
    match app.deps.filer.mounted(token(&caller), path.as_str(), intent).await? {
        Some((tree, below)) => Ok((path.behind_its_mount(below), caller.in_tree(tree))),
        None => Ok((path, caller)),
    }
}

/// Like `open`, for grants. A mount point itself stays in the member's tree, where the member grants access
/// to its own users.
///
/// # Errors
/// See [`tree_path`].
pub(super) async fn open_to_grant(
    app: &App,
    caller: Authenticated,
    path: TreePath,
) -> Result<(TreePath, Authenticated), Failure> {
    match path.names_below_mounts() {
        Some(1) => of_tenant(app, caller, path.into_named(), Intent::Administer).await,
        _ => open_for(app, caller, path, Intent::Administer).await,
    }
}

/// Like `open`, for directory policies, which can be queried for any path. Rejects a path in a shared
/// namespace that is not mounted in this tree, since the result would describe the wrong tree.
///
/// # Errors
/// See [`tree_path`]. Returns `not_found` for such a path if the caller may see the namespace.
pub(super) async fn open_to_say(
    app: &App,
    caller: Authenticated,
    path: TreePath,
) -> Result<(TreePath, Authenticated), Failure> {
    let (path, caller) = open_for(app, caller, path, Intent::Administer).await?;
    let Some(name) = path.name_at_mounts() else { return Ok((path, caller)) };
    let namespace = match namespaces::find(app, &caller, name).await {
        Err(unknown) if unknown.code == ErrorCode::NotFound => return Ok((path, caller)),
        found => found?,
    };
    let mount = Resolve { path: format!("{MOUNTS}{name}"), offset: 0, chunks: 0, suffix: None };
    match app.deps.filer.resolve(token(&caller), mount).await {
        Ok(_) => Ok((path, caller)),
        Err(failure) => match failure.code {
            // The tree has an ordinary directory with that name.
            ErrorCode::IsDirectory => Ok((path, caller)),
            // There is no entry, or only the mount of a former membership.
            ErrorCode::NotFound | ErrorCode::LinkRevoked | ErrorCode::LinkDangling => {
                let is_invited = caller.tree().is_none() && namespace.own.is_some_and(|own| !own.has_joined);
                Err(if is_invited {
                    not_joined(name)
                } else {
                    not_mounted(path.as_str(), &namespace.members)
                })
            }
            _ => Err(failure),
        },
    }
}

fn not_joined(name: &str) -> Failure {
    let text =
        format!("your tenant has not joined shared namespace {name:?}; run `hay namespace join {name}`");
    Failure::new(ErrorCode::NotFound, text)
}

/// Builds the error for a namespace that is not mounted, suggesting a member's tree through which it is
/// reachable.
fn not_mounted(path: &str, members: &[Member]) -> Failure {
    let way = members.iter().find(|member| member.has_joined).map(|member| {
        format!(": an administrator gets there by one that does, as /tenant:{}/{path}", member.tenant)
    });
    let text = "the tenant does not belong to this shared namespace";
    Failure::new(ErrorCode::NotFound, format!("{text}{}", way.unwrap_or_default()))
}

async fn of_tenant(
    app: &App,
    caller: Authenticated,
    path: TreePath,
    intent: Intent,
) -> Result<(TreePath, Authenticated), Failure> {
    let Some(name) = path.tenant() else { return Ok((path, caller)) };
    let who = app.whoami(&caller).await?;
    if who.tenant_name == name {
        return Ok((path, caller));
    }
    if !who.principal.administrator {
        // Each later call checks access again.
        let tree = app.deps.filer.open_tree(token(&caller), name, path.as_str(), intent).await?;
        return Ok((path, caller.in_tree(tree)));
    }
    // Use the ID from here on, because the name may be reassigned during the request.
    let tree = find_tenant(app, &caller, name).await?.usage.tenant;
    Ok((path, caller.in_tree(tree)))
}

/// Looks up a tenant by name or ID.
///
/// # Errors
/// Returns `not_found`, or `forbidden` if the caller is not an administrator.
pub(super) async fn find_tenant(app: &App, caller: &Authenticated, name: &str) -> Result<Tenant, Failure> {
    one(app, caller, WhichTenants::Named(name.to_owned())).await
}

/// The caller's own tenant.
pub(super) async fn own_tenant(app: &App, caller: &Authenticated) -> Result<Tenant, Failure> {
    one(app, caller, WhichTenants::Own).await
}

async fn one(app: &App, caller: &Authenticated, which: WhichTenants) -> Result<Tenant, Failure> {
    let (tenants, _) = app.deps.filer.tenants(token(caller), which).await?;
    let nothing = || Failure::new(ErrorCode::Internal, "the filer answered nothing for a tenant");
    tenants.into_iter().next().ok_or_else(nothing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_names_a_shared_namespace_in_the_wrong_tree_hears_the_way() {
        let member = |tenant: &str, has_joined| Member {
            tenant: tenant.to_owned(),
            permission: "viewer".to_owned(),
            has_joined,
            since_ms: 0,
        };
        let told = |members: &[Member]| not_mounted("shared/lab/in", members);
        let failure = told(&[member("asked", false), member("acme", true), member("globex", true)]);
        assert_eq!(failure.code, ErrorCode::NotFound);
        assert!(failure.message.ends_with(" /tenant:acme/shared/lab/in"), "{}", failure.message);
        assert!(!told(&[member("asked", false)]).message.contains("tenant:"), "nobody has it");
    }
}
