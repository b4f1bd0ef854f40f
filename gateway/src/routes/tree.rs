//! Determines which tree a path refers to: the caller's own, another tenant's or a shared namespace.

use std::collections::HashMap;

use hay_cluster_client::filer::requests::{FollowMount, OpenTree};
use hay_cluster_client::filer::scope::Scope;
use hay_cluster_client::filer::{Intent, Tenant, TenantSelector};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use parking_lot::Mutex;

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::identity::narrow::Narrowing;
use crate::identity::token_terms::PrefixHash;
use crate::message::request::path::TreePath;
use crate::operations::read::Lookup;

/// Parses the path of a write and switches the caller to its tree. Administrators can access every tree.
/// Other callers can access their own, and trees in which they may see the path.
///
/// # Errors
/// Returns `invalid_path`, or `not_found` for an inaccessible tree. Only administrators learn whether the
/// tenant exists. Returns `is_link` for a change in a shared namespace with `X-Haystore-No-Follow: mounts`.
pub(super) async fn open_for_write(
    app: &App,
    caller: Authenticated,
    raw: &str,
) -> Result<(TreePath, Authenticated), Failure> {
    open_for(app, caller, TreePath::parse(raw)?, Intent::Write).await
}

/// Like [`open_for_write`], for a path that is looked up right away. A tenant prefix is left for the filer to
/// resolve in the same call.
///
/// # Errors
/// See [`open_for_write`].
pub(super) async fn parse_lookup(app: &App, caller: Authenticated, raw: &str) -> Result<Lookup, Failure> {
    lookup(app, caller, TreePath::parse(raw)?).await
}

/// Like [`parse_lookup`], for a path that is already parsed.
pub(super) async fn lookup(app: &App, caller: Authenticated, path: TreePath) -> Result<Lookup, Failure> {
    if path.is_address()
        || path.depth_below_mounts().is_some()
        || (path.is_root() && path.tenant().is_some())
        || caller.narrowing().is_some()
    {
        // Boxed, so that these rare calls do not enlarge the future of every read.
        let (path, caller) = Box::pin(open(app, caller, path)).await?;
        return Ok(Lookup::new(path.into_string(), caller));
    }
    let tenant = path.tenant().unwrap_or_default().to_owned();
    Ok(Lookup { path: path.into_string(), caller, tenant })
}

/// Switches the caller to the tenant's tree or shared namespace that contains the path, for a read.
///
/// # Errors
/// See [`open_for_write`].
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
/// See [`open_for_write`].
pub(super) async fn open_for(
    app: &App,
    caller: Authenticated,
    path: TreePath,
    intent: Intent,
) -> Result<(TreePath, Authenticated), Failure> {
    let is_change = matches!(intent, Intent::Write | Intent::Delete);
    if let Some((narrowing, tree)) = caller.narrowing().zip(caller.tree()) {
        return Ok((in_signed_tree(narrowing, tree, path, intent)?, caller));
    }
    if path.is_address() && is_change {
        let message =
            "snapshots, versions and the trash are read-only; restore or copy the file to change it";
        return Err(Failure::new(ErrorCode::InvalidPath, message));
    }
    let (path, source) = path.split_source();
    let (path, caller) = select_tenant(app, caller, path, intent).await?;
    // A presigned URL names its tree, and must not enter a namespace that was mounted at its path later.
    if path.depth_below_mounts().is_none() || caller.is_presigned() {
        return Ok((path.in_source(source), caller));
    }
    // Later calls name the tree by ID, and each checks access again.
    match app.deps.filer.call(token(&caller), FollowMount { path: path.as_str().to_owned(), intent }).await? {
        Some(_) if is_change && !caller.writes_through_mounts() => {
            let message = "the path is in a shared namespace, which this request must not change \
                           (X-Haystore-No-Follow: mounts); exclude the path or choose another";
            Err(Failure::new(ErrorCode::IsLink, message))
        }
        Some((tree, below)) => Ok((path.rebase_on_mount(below).in_source(source), caller.in_tree(tree))),
        None => Ok((path.in_source(source), caller)),
    }
}

/// Returns a path within the tree of a narrow token. No name is looked up, so the token's holder learns nothing about
/// other tenants and mounts. The filer checks the rest of the path, and audits a denial.
fn in_signed_tree(
    narrowing: &Narrowing,
    tree: TenantId,
    path: TreePath,
    intent: Intent,
) -> Result<TreePath, Failure> {
    let Narrowing { scope, tree_prefix } = narrowing;
    let has_prefix = |path: &TreePath| PrefixHash::of(&path.tree_prefix()) == *tree_prefix;
    let path =
        [path.clone().assuming_mount(), path].into_iter().find(has_prefix).ok_or_else(Scope::outside)?;
    if path.is_root() {
        // The gateway answers some requests for a root itself.
        scope.check_path(tree, "")?;
    }
    // A reader may name the token's directory without its slash.
    let directory = path.clone().into_directory();
    let is_own_directory = !scope.covers(tree, path.as_str()) && scope.covers(tree, directory.as_str());
    Ok(if is_own_directory && intent == Intent::Read { directory } else { path })
}

/// Opens the paths of one batch, and asks the filer only once for each tenant and mount. This grants nothing, because
/// later calls name the tree by ID, and each checks access to its path.
pub(super) struct BatchTrees {
    caller: Authenticated,
    intent: Intent,
    /// The caller in each tree, by the tenant and mount prefix that leads there.
    opened: Mutex<HashMap<String, Authenticated>>,
}

impl BatchTrees {
    pub(super) fn new(caller: Authenticated, intent: Intent) -> Self {
        Self { caller, intent, opened: Mutex::default() }
    }

    /// See [`open_for`].
    pub(super) async fn open(&self, app: &App, path: TreePath) -> Result<(TreePath, Authenticated), Failure> {
        // An address selects its tree by its original path, and cannot be changed.
        if !path.is_address() {
            let expected = path.clone().assuming_mount();
            if let Some(caller) = self.opened.lock().get(&expected.tree_prefix()) {
                return Ok((expected, *caller));
            }
        }
        let (path, caller) = Box::pin(open_for(app, self.caller, path, self.intent)).await?;
        self.opened.lock().insert(path.tree_prefix(), caller);
        Ok((path, caller))
    }

    /// See [`lookup`].
    pub(super) async fn lookup(&self, app: &App, path: TreePath) -> Result<Lookup, Failure> {
        if path.depth_below_mounts().is_none() {
            return lookup(app, self.caller, path).await;
        }
        let (path, caller) = self.open(app, path).await?;
        Ok(Lookup::new(path.into_string(), caller))
    }
}

/// Like `open`, for grants. A mount point itself stays in the member's tree, where the member grants access
/// to its own users.
///
/// # Errors
/// See [`open_for_write`].
pub(super) async fn open_for_grant(
    app: &App,
    caller: Authenticated,
    path: TreePath,
) -> Result<(TreePath, Authenticated), Failure> {
    match path.depth_below_mounts() {
        Some(1) => select_tenant(app, caller, path.without_trailing_slash(), Intent::Administer).await,
        _ => open_for(app, caller, path, Intent::Administer).await,
    }
}

async fn select_tenant(
    app: &App,
    caller: Authenticated,
    path: TreePath,
    intent: Intent,
) -> Result<(TreePath, Authenticated), Failure> {
    let Some(name) = path.tenant() else { return Ok((path, caller)) };
    let identity = app.whoami(&caller).await?;
    if identity.tenant_name == name {
        return Ok((path, caller));
    }
    if !identity.principal.administrator {
        // Each later call checks access again.
        let query = OpenTree { tenant: name.to_owned(), path: path.as_str().to_owned(), intent };
        let tree = app.deps.filer.call(token(&caller), query).await?;
        return Ok((path, caller.in_tree(tree)));
    }
    // Use the ID from here on, because the name may be reassigned during the request.
    let tree = find_tenant(app, &caller, name).await?.usage.tenant;
    Ok((path, caller.in_tree(tree)))
}

/// Looks up a tenant by name or ID.
///
/// # Errors
/// Returns `not_found`, or `forbidden` unless the caller is an administrator or a provisioner. Success therefore
/// does not show that the caller is an administrator.
pub(super) async fn find_tenant(app: &App, caller: &Authenticated, name: &str) -> Result<Tenant, Failure> {
    fetch_tenant(app, caller, TenantSelector::Named(name.to_owned())).await
}

/// The caller's own tenant.
pub(super) async fn own_tenant(app: &App, caller: &Authenticated) -> Result<Tenant, Failure> {
    fetch_tenant(app, caller, TenantSelector::Own).await
}

async fn fetch_tenant(app: &App, caller: &Authenticated, which: TenantSelector) -> Result<Tenant, Failure> {
    let (tenants, _) = app.deps.filer.call(token(caller), which).await?;
    let no_tenant = || Failure::new(ErrorCode::Internal, "the filer returned no tenant");
    tenants.into_iter().next().ok_or_else(no_tenant)
}
