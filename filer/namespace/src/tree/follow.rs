//! Resolves paths that contain a link.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::model::LinkTarget;

use crate::access::accounts::name_of;
use crate::access::authentication::authenticate;
use crate::access::invitation::{invited_at, not_joined};
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::access::scope::check_may_follow;
use crate::command::Caller;
use crate::rows::renamed_target::{rename_budget, renamed_target};
use crate::rows::scan::Budget;
use crate::rows::{OpResult, Refusal, Rows, RowsError, TreeView, entry_at, refuse, unless_refused};
use crate::schema::keys;
use crate::schema::links::StoredTarget;
use crate::schema::path::EntryPath;
use crate::schema::shared_namespaces::mount_path;
use crate::schema::values::EntryRow;
use crate::tree::directory::{is_link_error, not_found};

/// The resolved target of a path that contains a link.
pub struct ResolvedLink {
    /// The caller, addressing the target's tree, with read access already checked.
    pub requester: Requester,
    /// The path in the target's tree.
    pub path: String,
    /// The link's own path, and its target after any rename.
    link: (String, StoredTarget),
}

/// Returns the path and target of the link at `path` or at one of its ancestors.
pub(crate) fn find_link(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'_>,
) -> Result<Option<(String, StoredTarget)>, RowsError> {
    for name in std::iter::once(path.as_str()).chain(path.parents()) {
        let is_directory = name.is_empty() || name.ends_with('/');
        if is_directory && rows.get(&keys::entry(tenant, name.as_bytes()))?.is_some() {
            // All ancestors of a directory are directories.
            return Ok(None);
        }
        let name = name.trim_end_matches('/');
        if let Some(row) = entry_at(rows, tenant, name)? {
            return Ok(row.link_target().map(|link_target| (name.to_owned(), link_target.clone())));
        }
    }
    Ok(None)
}

/// Returns the tree and path to which the link in `path` leads, without checking access. The result must not reach
/// the caller.
pub(crate) fn destination_of(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
) -> OpResult<Option<(TenantId, String)>> {
    let link = find_link(&TreeView::new(rows, tenant)?, tenant, EntryPath::stored(path)?)?;
    let Some((link_path, link_target)) = link else { return Ok(None) };
    let present = renamed_target(rows, &link_target, &rename_budget())?.unwrap_or(link_target.path);
    let relative_path = path.get(link_path.len()..).unwrap_or_default();
    let is_directory = present.is_empty() || present.ends_with('/');
    let relative_path = if is_directory { relative_path.trim_start_matches('/') } else { "" };
    Ok(Some((link_target.tenant, format!("{present}{relative_path}"))))
}

/// Checks that a path contains no link.
///
/// # Errors
/// `is_link` if the path leads through a link. Deletes and renames never follow links.
pub(crate) fn check_no_link(rows: &dyn Rows, tenant: TenantId, path: EntryPath<'_>) -> OpResult<()> {
    match find_link(rows, tenant, path)? {
        Some((link, _)) => is_link_error(&link),
        None => Ok(()),
    }
}

/// Follows the link in a path that has no readable entry of its own. Returns `None` if the path contains no
/// link.
///
/// # Errors
/// `link_revoked` or `link_dangling` for callers with full access to the link's tree. Restricted callers get
/// `not_found`, as for any tree that they cannot access.
pub(crate) fn follow(
    rows: &dyn Rows,
    caller: Caller,
    requester: &Requester,
    path: EntryPath<'_>,
) -> OpResult<Option<ResolvedLink>> {
    let tenant = requester.auth.tenant;
    let Some((link_path, link_target)) = find_link(&TreeView::new(rows, tenant)?, tenant, path)? else {
        return Ok(None);
    };
    check_may_follow(&caller, &link_path)?;
    let relative_path = path.as_str().get(link_path.len()..).unwrap_or_default();
    let relative_path = relative_path.strip_prefix('/').unwrap_or(relative_path);
    let is_directory = link_target.path.is_empty() || link_target.path.ends_with('/');
    let authorized = identify(rows, Caller { tree: Some(link_target.tenant), ..caller });
    let authorized = authorized.and_then(|target_requester| {
        let present = present_path(rows, &target_requester, &link_target, &rename_budget())?;
        let target_path = if is_directory { format!("{present}{relative_path}") } else { present.clone() };
        target_requester.authorize_now(rows, RequiredAccess::Read(&target_path))?;
        Ok((target_requester, present, target_path))
    });
    let (target_requester, present, target_path) = match authorized {
        Ok(authorized) => authorized,
        Err(Refusal::Failure(refused)) => {
            return inaccessible_target(rows, requester, &link_path, &link_target, refused);
        }
        Err(error) => return Err(error),
    };
    if !is_directory && !relative_path.is_empty() {
        return refuse(
            ErrorCode::NotDirectory,
            format!("{link_path:?} is a link to a file, not to a directory"),
        );
    }
    EntryPath::stored(&target_path)?;
    let link = (link_path, StoredTarget { path: present, ..link_target });
    Ok(Some(ResolvedLink { requester: target_requester, path: target_path, link }))
}

/// Returns the path to which a link leads now. `requester` addresses the target's tree.
///
/// # Errors
/// `not_found` if the link's directory was renamed, and the caller may not read it. The old path is no fallback,
/// because a write would create that directory again.
pub(crate) fn present_path(
    rows: &dyn Rows,
    requester: &Requester,
    link_target: &StoredTarget,
    budget: &Budget,
) -> OpResult<String> {
    let Some(path) = renamed_target(rows, link_target, budget)? else { return Ok(link_target.path.clone()) };
    requester.authorize_now(rows, RequiredAccess::Read(&path))?;
    Ok(path)
}

/// Builds the error for a link whose target the caller may not see. It reveals whether the link's original
/// entry still exists, since the link's holder has already seen that entry. It reveals nothing about a
/// replacement.
fn inaccessible_target<T>(
    rows: &dyn Rows,
    requester: &Requester,
    link_path: &str,
    link_target: &StoredTarget,
    refused: Failure,
) -> OpResult<T> {
    let is_denied = matches!(refused.code, ErrorCode::NotFound | ErrorCode::Forbidden);
    if requester.restricted_home.is_some() || !is_denied {
        return Err(refused.into());
    }
    let tenant_exists = rows.get(&keys::tenant(link_target.tenant))?.is_some();
    let target_entry =
        entry_at(&TreeView::new(rows, link_target.tenant)?, link_target.tenant, &link_target.path)?;
    let is_namespace = is_shared_namespace(rows, link_target.tenant)?;
    let is_revoked =
        tenant_exists && target_entry.is_some_and(|target_entry| target_entry.id == link_target.entry);
    if let Some(name) =
        invited_at(rows, requester.auth.tenant, link_path)?.filter(|name| link_path == mount_path(name))
    {
        let code = if is_revoked { ErrorCode::LinkRevoked } else { ErrorCode::LinkDangling };
        let link = entry_at(&TreeView::new(rows, requester.auth.tenant)?, requester.auth.tenant, link_path)?;
        if link.is_some_and(|row| row.is_mount()) {
            return refuse(code, not_joined(name));
        }
    }
    match is_revoked {
        true if is_namespace => refuse(
            ErrorCode::LinkRevoked,
            format!(
                "{link_path:?} is the mount of a shared namespace to which your tenant no longer has access; \
                 remove it with `hay rm`"
            ),
        ),
        true => refuse(
            ErrorCode::LinkRevoked,
            format!(
                "{link_path:?} is a link into another tenant's tree, and this token has no access to its \
                 target; access was revoked or never granted"
            ),
        ),
        false => dangling(link_path),
    }
}

fn dangling<T>(link: &str) -> OpResult<T> {
    refuse(
        ErrorCode::LinkDangling,
        format!("{link:?} is a dangling link: its target was deleted, replaced, or moved out of reach"),
    )
}

impl ResolvedLink {
    /// The tenant that owns the target.
    pub fn tenant(&self) -> TenantId {
        self.requester.auth.tenant
    }

    /// Returns the target entry. `tree` is the target's tree.
    ///
    /// # Errors
    /// `link_dangling`; `is_link` if the target leads to another link; `not_found`, `is_directory`,
    /// `not_directory`.
    pub fn entry(&self, tree: &TreeView<'_>) -> OpResult<EntryRow> {
        let (tenant, path) = (self.tenant(), EntryPath::stored(&self.path)?);
        if let Some(row) = entry_at(tree, tenant, &self.path)?.filter(|row| !row.is_link()) {
            return Ok(row);
        }
        let (link_path, link_target) = &self.link;
        if find_link(tree, tenant, path)?.is_some() {
            return refuse(
                ErrorCode::IsLink,
                format!(
                    "{link_path:?} points to another link, and links are followed only once; read the second \
                     link directly"
                ),
            );
        }
        if entry_at(tree, tenant, &link_target.path)?.is_none() {
            return dangling(link_path);
        }
        not_found(tree, tenant, path)
    }

    /// Checks that a write may pass through a link in the tree of `home`. An administrator may write
    /// anywhere, so a link planted by another tenant could choose what the administrator's programs
    /// overwrite. An administrator therefore needs the access that any key of `home` would need.
    fn check_write_through(&self, rows: &dyn Rows, home: TenantId) -> OpResult<()> {
        if !self.requester.auth.administrator {
            // The command checks access itself.
            return Ok(());
        }
        let as_home_key = Requester { restricted_home: Some(home), ..self.requester };
        match as_home_key.authorize_now(rows, RequiredAccess::Write(&self.path)) {
            Err(Refusal::Failure(_)) => {
                let (link, _) = &self.link;
                let text = format!(
                    "your tenant's keys may not write to the target of link {link:?}, so administrators \
                     cannot write through it either; write to the target path directly"
                );
                refuse(ErrorCode::IsLink, text)
            }
            answer => answer,
        }
    }

    /// Describes the target, for a gateway that continues there.
    pub fn target(&self, rows: &dyn Rows) -> Result<LinkTarget, RowsError> {
        target(rows, self.tenant(), &self.path)
    }
}

fn target(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<LinkTarget, RowsError> {
    Ok(LinkTarget { tenant, tenant_name: name_of(rows, tenant)?, path: path.to_owned() })
}

/// Returns a link's target, for a caller with full access to the link's tree. It shows a new name only if the caller
/// may read the renamed directory.
pub(crate) fn target_of(
    rows: &dyn Rows,
    requester: &Requester,
    row: &EntryRow,
    budget: &Budget,
) -> Result<Option<LinkTarget>, RowsError> {
    // The mount of a shared namespace is not shown as a link.
    let Some(link_target) = row.link_target().filter(|_| !row.is_mount()) else { return Ok(None) };
    let target_requester = Requester::in_tree(requester.auth, link_target.tenant);
    let present = unless_refused(present_path(rows, &target_requester, link_target, budget))?;
    target(rows, link_target.tenant, present.as_ref().unwrap_or(&link_target.path)).map(Some)
}

/// Resolves the path of a write through a link, and returns the target's tree and path. The target need not
/// exist.
///
/// # Errors
/// Those of [`follow`]; `not_found` if the path contains no link.
pub fn resolve_write_target(rows: &dyn Rows, caller: Caller, path: &str) -> OpResult<(TenantId, String)> {
    let requester = identify(rows, caller)?;
    requester.authorize_now(rows, RequiredAccess::Read(path))?;
    // A write to another tenant's tree is meant for that tree. Its owner must not be able to redirect it.
    if authenticate(rows, &caller.token)?.tenant != requester.auth.tenant {
        return refuse(ErrorCode::NotFound, "writes do not follow links in another tenant's tree");
    }
    let requested = EntryPath::parse(path)?;
    let Some(resolved) = follow(rows, caller, &requester, requested)? else {
        return refuse(ErrorCode::NotFound, format!("{path:?} contains no link"));
    };
    let (link, target) = &resolved.link;
    let existing = entry_at(&TreeView::new(rows, requester.auth.tenant)?, requester.auth.tenant, link)?;
    if existing.is_some_and(|row| !row.is_writable_link(link)) {
        let source = format!("/tenant:{}/{}", name_of(rows, target.tenant)?, target.path);
        let text = format!(
            "{link:?} is a read-only link to {source:?}, because another tenant or an ordinary user created it, or \
             it was moved; \
             to send writes there, a manager or a tenant key runs `hay link --accept SOURCE LINK` with these paths"
        );
        return refuse(ErrorCode::IsLink, text);
    }
    resolved.check_write_through(rows, requester.auth.tenant)?;
    // Keep the requested kind (file or directory), whatever is at the target. The command checks for
    // conflicts.
    let name = resolved.path.trim_end_matches('/');
    let slash = if requested.is_directory() && !name.is_empty() { "/" } else { "" };
    Ok((resolved.tenant(), format!("{name}{slash}")))
}
