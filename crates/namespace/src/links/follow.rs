//! Resolves paths that contain a link.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::model::LinkTarget;

use crate::apply::{Applied, Refusal, authenticate, refuse};
use crate::command::Caller;
use crate::directory::entry_at;
use crate::moves::Tree;
use crate::path::EntryPath;
use crate::permissions::{Need, Visitor, name_of, visit};
use crate::query::absent;
use crate::rows::{Rows, RowsError};
use crate::schema::keys;
use crate::schema::links::LeadsTo;
use crate::schema::spaces::mount_path;
use crate::schema::values::{Attribute, EntryRow};
use crate::spaces::{invited_at, is_space, not_joined};

/// The resolved target of a path that contains a link.
pub struct Place {
    /// The caller in the target's tree, with read access already checked.
    pub visitor: Visitor,
    /// The path in the target's tree.
    pub path: String,
    /// The link's own path and its target.
    link: (String, LeadsTo),
}

/// Returns the path and target of the link at `path` or at one of its ancestors.
pub(crate) fn link_on(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'_>,
) -> Result<Option<(String, LeadsTo)>, RowsError> {
    for name in std::iter::once(path.as_str()).chain(path.parents()) {
        let is_directory = name.is_empty() || name.ends_with('/');
        if is_directory && rows.get(&keys::entry(tenant, name.as_bytes()))?.is_some() {
            // All ancestors of a directory are directories.
            return Ok(None);
        }
        let name = name.trim_end_matches('/');
        if let Some(row) = entry_at(rows, tenant, name)? {
            return Ok(row.leads_to().map(|to| (name.to_owned(), to.clone())));
        }
    }
    Ok(None)
}

/// Returns the tree and path to which the link in `path` leads, without checking access.
pub(crate) fn destination_of(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
) -> Applied<Option<(TenantId, String)>> {
    let link = link_on(&Tree::of(rows, tenant)?, tenant, EntryPath::parse(path)?)?;
    Ok(link.map(|(at, to)| {
        let below = path.get(at.len()..).unwrap_or_default();
        let is_directory = to.path.is_empty() || to.path.ends_with('/');
        let below = if is_directory { below.trim_start_matches('/') } else { "" };
        (to.tenant, format!("{}{below}", to.path))
    }))
}

/// # Errors
/// `is_link` if the path leads through a link. Deletes and renames never follow links.
pub(crate) fn none_above(rows: &dyn Rows, tenant: TenantId, path: EntryPath<'_>) -> Applied<()> {
    match link_on(rows, tenant, path)? {
        Some((link, _)) => in_the_way(&link),
        None => Ok(()),
    }
}

/// Refuses an operation whose path contains a link. For a write, the gateway resolves the link and retries at
/// the target.
pub(crate) fn in_the_way<T>(link: &str) -> Applied<T> {
    refuse(
        ErrorCode::IsLink,
        format!(
            "{link:?} is a link to another tenant's files: remove or rename the link by that name, without a slash at its end, and the files by their \
             own in the tree that it leads to"
        ),
    )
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
    visitor: &Visitor,
    path: EntryPath<'_>,
) -> Applied<Option<Place>> {
    let tenant = visitor.who.tenant;
    let Some((at, to)) = link_on(&Tree::of(rows, tenant)?, tenant, path)? else { return Ok(None) };
    let below = path.as_str().get(at.len()..).unwrap_or_default();
    let below = below.strip_prefix('/').unwrap_or(below);
    let is_directory = to.path.is_empty() || to.path.ends_with('/');
    let real = if is_directory { format!("{}{below}", to.path) } else { to.path.clone() };
    let entered = visit(rows, Caller { tree: Some(to.tenant), ..caller });
    let entered = entered.and_then(|there| there.may_now(rows, Need::Read(&real)).map(|()| there));
    let there = match entered {
        Ok(there) => there,
        Err(Refusal::Failure(refused)) => return closed(rows, visitor, (&at, &to), refused),
        Err(error) => return Err(error),
    };
    if !is_directory && !below.is_empty() {
        return refuse(ErrorCode::NotDirectory, format!("{at:?} is a link to a file, not to a directory"));
    }
    EntryPath::parse(&real)?;
    Ok(Some(Place { visitor: there, path: real, link: (at, to) }))
}

/// Builds the error for a link whose target the caller may not see. It reveals whether the link's original
/// entry still exists, since the link's holder has already seen that entry. It reveals nothing about a
/// replacement.
fn closed<T>(rows: &dyn Rows, visitor: &Visitor, (at, to): (&str, &LeadsTo), refused: Failure) -> Applied<T> {
    let is_closed = matches!(refused.code, ErrorCode::NotFound | ErrorCode::Forbidden);
    if visitor.guest_of.is_some() || !is_closed {
        return Err(refused.into());
    }
    let is_there = rows.get(&keys::tenant(to.tenant))?.is_some();
    let there = entry_at(&Tree::of(rows, to.tenant)?, to.tenant, &to.path)?;
    let is_of_space = is_space(rows, to.tenant)?;
    let is_revoked = is_there && there.is_some_and(|there| there.id == to.entry);
    if let Some(name) = invited_at(rows, visitor.who.tenant, at)?.filter(|name| at == mount_path(name)) {
        let code = if is_revoked { ErrorCode::LinkRevoked } else { ErrorCode::LinkDangling };
        let link = entry_at(&Tree::of(rows, visitor.who.tenant)?, visitor.who.tenant, at)?;
        if link.is_some_and(|row| row.is_mount()) {
            return refuse(code, not_joined(name));
        }
    }
    match is_revoked {
        true if is_of_space => refuse(
            ErrorCode::LinkRevoked,
            format!(
                "{at:?} leads into a shared namespace that is not open to your tenant any more: `hay rm` removes what is left of it here"
            ),
        ),
        true => refuse(
            ErrorCode::LinkRevoked,
            format!("{at:?} is a link to what another tenant does not open to this token, or not any more"),
        ),
        false => dangling(at),
    }
}

fn dangling<T>(link: &str) -> Applied<T> {
    refuse(
        ErrorCode::LinkDangling,
        format!(
            "{link:?} is a link to what is not there any more: its owner has removed, renamed or replaced it"
        ),
    )
}

impl Place {
    /// The tenant that owns the target.
    pub fn tenant(&self) -> TenantId {
        self.visitor.who.tenant
    }

    /// Returns the target entry. `tree` is the target's tree.
    ///
    /// # Errors
    /// `link_dangling`; `is_link` if the target leads to another link; `not_found`, `is_directory`,
    /// `not_directory`.
    pub fn entry(&self, tree: &Tree<'_>) -> Applied<EntryRow> {
        let (tenant, path) = (self.tenant(), EntryPath::parse(&self.path)?);
        if let Some(row) = entry_at(tree, tenant, &self.path)?.filter(|row| !row.is_link()) {
            return Ok(row);
        }
        let (at, to) = &self.link;
        if link_on(tree, tenant, path)?.is_some() {
            return refuse(
                ErrorCode::IsLink,
                format!("{at:?} leads to another link here, and is followed once: read that where it stands"),
            );
        }
        if entry_at(tree, tenant, &to.path)?.is_none() {
            return dangling(at);
        }
        absent(tree, tenant, path)
    }

    /// Checks that a write may pass through a link in the tree of `home`. An administrator may write
    /// anywhere, so a link planted by another tenant could choose what the administrator's programs
    /// overwrite. An administrator therefore needs the access that any key of `home` would need.
    fn takes_from(&self, rows: &dyn Rows, home: TenantId) -> Applied<()> {
        if !self.visitor.who.administrator {
            // The command checks access itself.
            return Ok(());
        }
        let any_key = Visitor { guest_of: Some(home), ..self.visitor };
        match any_key.may_now(rows, Need::Write(&self.path)) {
            Err(Refusal::Failure(_)) => {
                let (link, _) = &self.link;
                let text = format!(
                    "{link:?} is a link to what your tenant's keys may not change, and takes nothing from an administrator either: store by the path that it \
                     leads to"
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

/// Returns a link's target, for callers who may see it.
pub(crate) fn target_of(rows: &dyn Rows, row: &EntryRow) -> Result<Option<LinkTarget>, RowsError> {
    // The mount of a shared namespace is not shown as a link.
    row.leads_to().filter(|_| !row.is_mount()).map(|to| target(rows, to.tenant, &to.path)).transpose()
}

/// Resolves the path of a write through a link, and returns the target's tree and path. The target need not
/// exist.
///
/// # Errors
/// Those of [`follow`]; `not_found` if the path contains no link.
pub fn place_of(rows: &dyn Rows, caller: Caller, path: &str) -> Applied<(TenantId, String)> {
    let visitor = visit(rows, caller)?;
    visitor.may_now(rows, Need::Read(path))?;
    // A write to another tenant's tree is meant for that tree. Its owner must not be able to redirect it.
    if authenticate(rows, &caller.token)?.tenant != visitor.who.tenant {
        return refuse(ErrorCode::NotFound, "links in another tenant's tree are not stored through");
    }
    let asked = EntryPath::parse(path)?;
    let Some(place) = follow(rows, caller, &visitor, asked)? else {
        return refuse(ErrorCode::NotFound, format!("no link is in {path:?}"));
    };
    let (link, _) = &place.link;
    let there = entry_at(&Tree::of(rows, visitor.who.tenant)?, visitor.who.tenant, link)?;
    if there.is_some_and(|row| row.attributes.contains(&Attribute::ForReading)) {
        let text = format!(
            "{link:?} is a link for reading alone, as a user has made it who does not manage the tenant: store by the path that it leads to, or have it \
             made anew with a key of the tenant"
        );
        return refuse(ErrorCode::IsLink, text);
    }
    place.takes_from(rows, visitor.who.tenant)?;
    // Keep the requested kind (file or directory), whatever is at the target. The command checks for
    // conflicts.
    let name = place.path.trim_end_matches('/');
    let slash = if asked.is_directory() && !name.is_empty() { "/" } else { "" };
    Ok((place.tenant(), format!("{name}{slash}")))
}
