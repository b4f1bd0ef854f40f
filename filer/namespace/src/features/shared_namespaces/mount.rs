//! Mounts of shared namespaces: the entry at `shared/NAME` that each member gets in its own tree.
//!
//! A tenant that leaves loses its mount. A tenant that is removed by an owner keeps it, because its users'
//! writes to that path would otherwise silently land in its own tree. The mount is then *inactive*: reads,
//! writes and deletes treat it as a dead link.
//!
//! Renaming or importing a directory as `/shared` stays allowed. An active mount cannot be deleted, so `rm -r` cannot
//! end a membership.

use hay_common::audit::{Action as AuditAction, Event};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_common::shell;

use super::Namespace;
use crate::access::accounts::name_of;
use crate::access::audit;
use crate::access::membership::is_active_mount;
use crate::access::permissions::{RequiredAccess, identify};
use crate::command::{Caller, Condition, Context, NewContent, PutFile};
use crate::contents::quota;
use crate::rows::{OpResult, Refusal, RenameOverlay, Rows, RowsError, TreeView, entry_at, refuse};
use crate::schema::keys;
use crate::schema::links::StoredTarget;
use crate::schema::shared_namespaces::{MOUNT_DIRECTORY, mount_path};
use crate::schema::values::{Attribute, Content, EntryRow, TokenRow, TreeChange};
use crate::tree::delete::remove_all;
use crate::tree::directory::check_unused_name;
use crate::tree::feed::append_changes;
use crate::tree::put;

/// Mounts a shared namespace in a member's tree.
pub(super) fn create(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    namespace: &Namespace<'_>,
    tenant: TenantId,
    id_base: u128,
) -> OpResult<()> {
    let overlay = RenameOverlay::load(context.batch, tenant)?;
    context.batch.set_overlay(overlay);
    match write_mount(context, auth, namespace, tenant, id_base) {
        // Name the tenant if the conflict is not in the caller's own tree.
        Err(Refusal::Failure(Failure { code, message })) if tenant != auth.tenant => {
            let name = name_of(context.batch, tenant)?;
            refuse(code, format!("cannot mount the shared namespace in tenant {name:?}: {message}"))
        }
        result => result,
    }
}

fn write_mount(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    namespace: &Namespace<'_>,
    tenant: TenantId,
    id_base: u128,
) -> OpResult<()> {
    let target = mount_path(namespace.name);
    if let Some(inactive) = mount_at(context.batch, tenant, &target)? {
        // Reuse an inactive mount of this namespace. Replace one of an earlier namespace with the same name.
        if inactive.link_target().is_some_and(|to| to.tenant == namespace.row.id) {
            return audit_mount(context, auth, namespace, tenant, AuditAction::JoinNamespace, inactive.id);
        }
        remove_mount(context, tenant, target.clone(), inactive)?;
    }
    let path = match check_unused_name(context.batch, tenant, &target) {
        Err(Refusal::Failure(Failure { code: code @ ErrorCode::AlreadyExists, .. })) => {
            let word = shell::word(format_args!("/{target}"));
            let text = format!(
                "\"/{target}\" already exists in the tenant's own tree; as that tenant, move it away with \
                 `hay mv {word} {word}.own`, then try again"
            );
            return refuse(code, text);
        }
        result => result?.to_owned(),
    };
    let file = PutFile {
        path,
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: EntryId::from_random(id_base),
        directory_seed: id_base.wrapping_add(1),
        content: NewContent::Empty,
        idempotency: None,
        labels: None,
    };
    let usage_before = quota::usage(context.batch, tenant)?;
    let target_state = put::check_target(context.batch, tenant, &file)?;
    let Some(root) = entry_at(context.batch, namespace.row.id, "")? else {
        return refuse(ErrorCode::Internal, "internal error: the shared namespace has no root directory");
    };
    let link_target = StoredTarget { tenant: namespace.row.id, path: String::new(), entry: root.id };
    let attributes = vec![Attribute::StoredTarget(link_target)];
    put::write_entry(context, tenant, &file, target_state, Content::Mount, attributes, &usage_before)?;
    audit_mount(context, auth, namespace, tenant, AuditAction::JoinNamespace, file.entry_id)
}

fn mount_at(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Option<EntryRow>, RowsError> {
    Ok(entry_at(rows, tenant, path)?.filter(EntryRow::is_mount))
}

fn remove_mount(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: String,
    mount: EntryRow,
) -> Result<(), RowsError> {
    let key = keys::entry(tenant, path.as_bytes());
    append_changes(context, tenant, [TreeChange::Removed { id: mount.id, path }])?;
    remove_all(context, tenant, vec![(key, mount)])
}

/// Deactivates a former member's mount, or removes it if that tenant is the caller.
pub(super) fn deactivate(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    namespace: &Namespace<'_>,
    tenant: TenantId,
) -> OpResult<()> {
    let overlay = RenameOverlay::load(context.batch, tenant)?;
    context.batch.set_overlay(overlay);
    let path = mount_path(namespace.name);
    let Some(row) = mount_at(context.batch, tenant, &path)? else { return Ok(()) };
    let id = row.id;
    if tenant == auth.tenant {
        remove_mount(context, tenant, path, row)?;
    }
    audit_mount(context, auth, namespace, tenant, AuditAction::LeaveNamespace, id)
}

/// Removes an inactive mount from the caller's tree. Returns whether there was one.
pub(super) fn remove_inactive(context: &mut Context<'_, '_>, auth: &TokenRow, name: &str) -> OpResult<bool> {
    let (tenant, path) = (auth.tenant, mount_path(name));
    let overlay = RenameOverlay::load(context.batch, tenant)?;
    context.batch.set_overlay(overlay);
    match mount_at(context.batch, tenant, &path)? {
        Some(row) if !is_active_mount(context.batch, tenant, &path, &row)? => {
            remove_mount(context, tenant, path, row)?;
            Ok(true)
        }
        Some(_) | None => Ok(false),
    }
}

/// Records the change in the audit log of the tenant that has the mount.
fn audit_mount(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    namespace: &Namespace<'_>,
    tenant: TenantId,
    action: AuditAction,
    entry: EntryId,
) -> OpResult<()> {
    let event = Event { entry: Some(entry), ..audit::new_event(action, mount_path(namespace.name)) };
    Ok(audit::record_share(context, auth, tenant, Some(namespace.row.id), event)?)
}

/// Resolves a path through an active mount to the namespace's id and the path within it. Returns `None` if
/// the path contains no active mount.
///
/// # Errors
/// `not_found` if the caller may not read the target.
pub fn mounted(rows: &dyn Rows, caller: Caller, path: &str) -> OpResult<Option<(TenantId, String)>> {
    let requester = identify(rows, caller)?;
    let tenant = requester.auth.tenant;
    let Some(below) = path.strip_prefix(MOUNT_DIRECTORY).filter(|below| !below.is_empty()) else {
        return Ok(None);
    };
    let (name, rest) = below.split_once('/').unwrap_or((below, ""));
    // A caller from another tenant must use its own mount, if it has one.
    if requester.is_foreign() {
        return Ok(None);
    }
    let path = mount_path(name);
    let Some(row) = mount_at(&TreeView::new(rows, tenant)?, tenant, &path)? else { return Ok(None) };
    let Some(link_target) = row.link_target() else { return Ok(None) };
    if !is_active_mount(rows, tenant, &path, &row)? {
        return Ok(None);
    }
    identify(rows, Caller { tree: Some(link_target.tenant), ..caller })?
        .authorize_now(rows, RequiredAccess::Read(rest))?;
    Ok(Some((link_target.tenant, rest.to_owned())))
}
