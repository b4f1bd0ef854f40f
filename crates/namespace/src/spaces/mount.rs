//! Mounts of shared namespaces: the entry at `shared/NAME` that each member gets in its own tree.
//!
//! A tenant that leaves loses its mount. An expelled tenant keeps it, because its users' writes to that path
//! would otherwise silently land in its own tree. The mount is then *closed*: reads, writes and deletes treat
//! it as a dead link.

use hay_common::audit::Action as Deed;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};

use super::{Space, member_of};
use crate::apply::{Applied, Context, Refusal, refuse};
use crate::command::{Caller, Condition, NewContent, PutFile};
use crate::delete::remove_all;
use crate::directory::{entry_at, free_name};
use crate::feed::tell;
use crate::limits::AUDIT_SHARES_KEPT_MAX;
use crate::moves::{Lens, Tree};
use crate::path::EntryPath;
use crate::permissions::{Need, name_of, visit};
use crate::rows::{Order, Rows, RowsError, first, read};
use crate::schema::keys;
use crate::schema::links::LeadsTo;
use crate::schema::spaces::{MOUNTS, memberships, mount_path};
use crate::schema::values::{Attribute, Content, EntryRow, TenantRow, TokenRow, TreeChange};
use crate::{audit, put, quota};

/// Mounts a shared namespace in a member's tree.
pub(super) fn make(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    space: &Space<'_>,
    tenant: TenantId,
    seed: u128,
) -> Applied<()> {
    let lens = Lens::of(context.batch, tenant)?;
    context.batch.look_through(lens);
    match stand(context, who, space, tenant, seed) {
        // Name the tenant if the conflict is not in the caller's own tree.
        Err(Refusal::Failure(Failure { code, message })) if tenant != who.tenant => {
            let name = name_of(context.batch, tenant)?;
            refuse(code, format!("the tree of tenant {name:?} has no place for it: {message}"))
        }
        made => made,
    }
}

fn stand(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    space: &Space<'_>,
    tenant: TenantId,
    seed: u128,
) -> Applied<()> {
    let target = mount_path(space.name);
    if let Some(closed) = mount_at(context.batch, tenant, &target)? {
        // Reuse a closed mount of this namespace. Replace one of an earlier namespace with the same name.
        if closed.leads_to().is_some_and(|to| to.tenant == space.row.id) {
            return note(context, who, space, (tenant, Deed::JoinNamespace), closed.id);
        }
        take_away(context, tenant, target.clone(), closed)?;
    }
    let path = match free_name(context.batch, tenant, &target) {
        Err(Refusal::Failure(Failure { code: code @ ErrorCode::AlreadyExists, .. })) => {
            let text = format!(
                "\"/{target}\" already exists in the tenant's own tree; as that tenant, move it away with \
                 `hay mv /{target} /{target}.own`, then try again"
            );
            return refuse(code, text);
        }
        free => free?.to_owned(),
    };
    let file = PutFile {
        path,
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: EntryId::from_random(seed),
        directory_seed: seed.wrapping_add(1),
        content: NewContent::Empty,
        idempotency: None,
    };
    let before = quota::usage(context.batch, tenant)?;
    let place = put::place(context.batch, tenant, &file)?;
    let Some(root) = entry_at(context.batch, space.row.id, "")? else {
        return refuse(ErrorCode::Internal, "the shared namespace has no root");
    };
    let leads_to = LeadsTo { tenant: space.row.id, path: String::new(), entry: root.id };
    let attributes = vec![Attribute::LeadsTo(leads_to)];
    put::stand(context, tenant, (&file, place), (Content::Mount, attributes), &before)?;
    note(context, who, space, (tenant, Deed::JoinNamespace), file.entry_id)
}

fn mount_at(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Option<EntryRow>, RowsError> {
    Ok(entry_at(rows, tenant, path)?.filter(EntryRow::is_mount))
}

fn take_away(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: String,
    mount: EntryRow,
) -> Result<(), RowsError> {
    let key = keys::entry(tenant, path.as_bytes());
    tell(context, tenant, [TreeChange::Removed { id: mount.id, path }])?;
    remove_all(context, tenant, vec![(key, mount)])
}

/// Closes a former member's mount, or removes it if that tenant is the caller.
pub(super) fn close(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    space: &Space<'_>,
    tenant: TenantId,
) -> Applied<()> {
    let lens = Lens::of(context.batch, tenant)?;
    context.batch.look_through(lens);
    let path = mount_path(space.name);
    let Some(row) = mount_at(context.batch, tenant, &path)? else { return Ok(()) };
    let id = row.id;
    if tenant == who.tenant {
        take_away(context, tenant, path, row)?;
    }
    note(context, who, space, (tenant, Deed::LeaveNamespace), id)
}

/// Removes a closed mount from the caller's tree. Returns whether there was one.
pub(super) fn remove_closed(context: &mut Context<'_, '_>, who: &TokenRow, name: &str) -> Applied<bool> {
    let (tenant, path) = (who.tenant, mount_path(name));
    let lens = Lens::of(context.batch, tenant)?;
    context.batch.look_through(lens);
    match mount_at(context.batch, tenant, &path)? {
        Some(row) if !is_open(context.batch, (tenant, &path), &row)? => {
            take_away(context, tenant, path, row)?;
            Ok(true)
        }
        Some(_) | None => Ok(false),
    }
}

/// Whether an entry is the active mount of a namespace that the tenant belongs to.
fn is_open(rows: &dyn Rows, (tenant, path): (TenantId, &str), there: &EntryRow) -> Result<bool, RowsError> {
    let Some(to) = there.leads_to().filter(|_| there.is_mount()) else { return Ok(false) };
    // A closed mount may have been renamed before the tenant joined again.
    let stands_here = read::<TenantRow>(rows, &keys::tenant(to.tenant))?.is_some_and(|row| row.name == path);
    Ok(stands_here && member_of(rows, to.tenant, tenant)?.is_some_and(|row| row.has_joined))
}

/// Records the change in the audit log of the tenant that has the mount.
fn note(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    space: &Space<'_>,
    (tenant, deed): (TenantId, Deed),
    entry: EntryId,
) -> Applied<()> {
    let about = (mount_path(space.name), Some(entry), String::new());
    let told = audit::of_share(context, who, (tenant, Some(space.row.id)), (deed, about));
    Ok(audit::record_some(context, told, AUDIT_SHARES_KEPT_MAX)?)
}

/// Checks that an entry may be removed, renamed or replaced. An active mount and its parent directory may
/// not.
///
/// # Errors
/// `invalid_path`, `directory_not_empty`.
pub(crate) fn stays(rows: &dyn Rows, tenant: TenantId, path: EntryPath<'_>, there: &EntryRow) -> Applied<()> {
    if is_open(rows, (tenant, path.as_str()), there)? {
        let text = "a shared namespace is neither removed nor renamed where it is mounted: `hay namespace leave` takes it away";
        return refuse(ErrorCode::InvalidPath, text);
    }
    if path.as_str() == MOUNTS && first(rows, &memberships(tenant, true), Order::Forward)?.is_some() {
        let text = "shared namespaces are mounted in this directory, so it stays: name what else is in it, or leave them before";
        return refuse(ErrorCode::DirectoryNotEmpty, text);
    }
    Ok(())
}

/// Resolves a path through an active mount to the namespace's id and the path within it. Returns `None` if
/// the path contains no active mount.
///
/// # Errors
/// `not_found` if the caller may not read the target.
pub fn mounted(rows: &dyn Rows, caller: Caller, path: &str) -> Applied<Option<(TenantId, String)>> {
    let visitor = visit(rows, caller)?;
    let tenant = visitor.who.tenant;
    let Some(below) = path.strip_prefix(MOUNTS).filter(|below| !below.is_empty()) else { return Ok(None) };
    let (name, rest) = below.split_once('/').unwrap_or((below, ""));
    // A caller from another tenant must use its own mount, if it has one.
    if visitor.is_stranger() {
        return Ok(None);
    }
    let path = mount_path(name);
    let Some(row) = mount_at(&Tree::of(rows, tenant)?, tenant, &path)? else { return Ok(None) };
    let Some(to) = row.leads_to() else { return Ok(None) };
    if !is_open(rows, (tenant, &path), &row)? {
        return Ok(None);
    }
    visit(rows, Caller { tree: Some(to.tenant), ..caller })?.may_now(rows, Need::Read(rest))?;
    Ok(Some((to.tenant, rest.to_owned())))
}
