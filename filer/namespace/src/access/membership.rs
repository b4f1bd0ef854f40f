//! Which tenants belong to a shared namespace, and whether their mounts are active.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_permissions::Relation;

use crate::rows::{OpResult, Order, Rows, RowsError, first, read, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::shared_namespaces::{MOUNT_DIRECTORY, MemberRow, member, memberships};
use crate::schema::values::{EntryRow, TenantRow};

/// Whether a tenant id belongs to a shared namespace.
pub(crate) fn is_shared_namespace(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.is_shared_namespace()))
}

/// Returns a tenant's membership or invitation.
pub(crate) fn member_of(
    rows: &dyn Rows,
    namespace: TenantId,
    tenant: TenantId,
) -> Result<Option<MemberRow>, RowsError> {
    read(rows, &member(namespace, tenant))
}

/// Whether a tenant owns a shared namespace.
pub(crate) fn is_owner(rows: &dyn Rows, namespace: TenantId, tenant: TenantId) -> Result<bool, RowsError> {
    let row = member_of(rows, namespace, tenant)?;
    Ok(row.is_some_and(|row| row.has_joined && row.relation == Relation::OWNER))
}

/// Whether an entry is the active mount of a namespace that the tenant belongs to.
pub(crate) fn is_active_mount(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    existing: &EntryRow,
) -> Result<bool, RowsError> {
    let Some(link_target) = existing.link_target().filter(|_| existing.is_mount()) else { return Ok(false) };
    // An inactive mount may have been renamed before the tenant joined again.
    let is_at_mount_path =
        read::<TenantRow>(rows, &keys::tenant(link_target.tenant))?.is_some_and(|row| row.name == path);
    Ok(is_at_mount_path && member_of(rows, link_target.tenant, tenant)?.is_some_and(|row| row.has_joined))
}

/// Checks that an entry may be removed, renamed or replaced. An active mount and its parent directory may
/// not.
///
/// # Errors
/// `invalid_path`, `directory_not_empty`.
pub(crate) fn check_removable(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'_>,
    existing: &EntryRow,
) -> OpResult<()> {
    if is_active_mount(rows, tenant, path.as_str(), existing)? {
        let text = "the mount of a shared namespace cannot be deleted or renamed; use `hay namespace \
             leave` to remove it";
        return refuse(ErrorCode::InvalidPath, text);
    }
    // `true` selects the namespaces that the tenant has joined, as opposed to its invitations.
    if path.as_str() == MOUNT_DIRECTORY && first(rows, &memberships(tenant, true), Order::Forward)?.is_some()
    {
        let text = "this directory contains mounts of shared namespaces and cannot be deleted or \
             renamed; leave the namespaces first, or name its other entries individually";
        return refuse(ErrorCode::DirectoryNotEmpty, text);
    }
    Ok(())
}
