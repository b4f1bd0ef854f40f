//! A tenant's users and groups (docs/design/tenants.md).
//!
//! A user is a named principal that can hold keys. Unless the user manages the tenant, access to the tenant's
//! tree comes from tuples that name the user or one of the user's groups. Ids of users and groups are never
//! reused, so grants to a deleted principal give no access.

use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::USERS_PER_TENANT_MAX;
use hay_metadata::declarations::Item;

use crate::access::accounts::{
    change_tokens, check_name, existing_tenant, find_principal, is_user_key, keys_of_principal,
};
use crate::access::audit::former_names;
use crate::access::authentication::require_write;
use crate::access::permissions::{self, subject_of};
use crate::access::provisioning;
use crate::command::{Change, Context};
use crate::features::tenants::{declarations, retire_key};
use crate::limits::GROUPS_PER_TENANT_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, collect_keys, read, refuse};
use crate::schema::credentials::last_sign_ins;
use crate::schema::keys;
use crate::schema::principals::{principal, principal_name, principal_names, principals};
use crate::schema::values::{Answer, KeyRow, PrincipalKind, PrincipalNameRow, PrincipalRow, Role, TokenRow};

pub use hay_metadata::principals::{PrincipalChange, PrincipalRef};

pub mod credentials;
pub mod identities;
mod idle;
pub mod query;
pub mod sign_in;

/// First state-machine version with users and groups.
pub const SINCE: u8 = 3;

/// Authorises an administrative change. Administrators may make any change, provisioners some to their tenants,
/// and managers those that concern their tenant's users.
///
/// # Errors
/// `forbidden`.
pub(crate) fn authorize_change(rows: &dyn Rows, auth: &TokenRow, change: &Change) -> OpResult<()> {
    if auth.administrator || provisioning::allows(rows, auth, change)? {
        return Ok(());
    }
    match change {
        Change::Principals { tenant, .. } if auth.manages(*tenant) => return Ok(()),
        Change::MakeUserWithKey { key, .. } if auth.manages(key.tenant) => return Ok(()),
        Change::Declare(request) if declarations::may_declare(auth, request) => return require_write(auth),
        // The caller is already known to act for its tenant. The change itself checks what that
        // tenant may do.
        Change::Namespace(_) | Change::Events(_) | Change::SetLinkPolicy { .. } => {
            return require_write(auth);
        }
        Change::AuditDirectory { tenant, .. } | Change::SetDirectoryQuota { tenant, .. }
            if *tenant == auth.tenant =>
        {
            return require_write(auth);
        }
        Change::MakeKey(key) | Change::MakeKeyWithPolicy { key, access_key_id: None, .. }
            if key.user.is_some() && auth.manages(key.tenant) =>
        {
            return Ok(());
        }
        Change::RevokeKey { tenant, name }
        | Change::RotateKey { tenant, name, .. }
        | Change::SetKeyDisabled { tenant, name, .. }
            if auth.manages(*tenant) =>
        {
            let row: Option<KeyRow> = read(rows, &keys::tenant_key(*tenant, name))?;
            return match row {
                Some(row) if !is_user_key(rows, *tenant, &row)? => refuse(
                    ErrorCode::Forbidden,
                    format!(
                        "key {name:?} belongs to the tenant, not to a user; only a cluster administrator can \
                         change it"
                    ),
                ),
                Some(_) | None => Ok(()),
            };
        }
        _ => {}
    }
    refuse(ErrorCode::Forbidden, "this operation requires a cluster administrator")
}

/// Applies a change to users and groups.
pub(crate) fn change(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    request: &PrincipalChange,
) -> OpResult<Answer> {
    existing_tenant(context.batch, tenant)?;
    match request {
        PrincipalChange::Create { id, name, kind } => create(context, tenant, *id, name, *kind),
        PrincipalChange::Delete(target) => delete(context, tenant, target),
        PrincipalChange::SetRole { user, role } => set_role(context, tenant, user, *role),
        PrincipalChange::SetDisabled { user, is_disabled } => {
            set_disabled(context, auth, tenant, user, *is_disabled)
        }
        PrincipalChange::AddMember { group, member } => {
            let (group, (member, is_group)) = membership(context.batch, tenant, group, member)?;
            if group == member {
                return refuse(ErrorCode::InvalidArgument, "a group cannot be a member of itself");
            }
            let start = permissions::start_now(context, tenant)?;
            permissions::join(context, tenant, auth, group, subject_of(member, is_group), start)?;
            Ok(Answer::Done)
        }
        PrincipalChange::RemoveMember { group, member } => {
            let (id, (found, is_group)) = membership(context.batch, tenant, group, member)?;
            let was_member = permissions::leave(context, tenant, id, subject_of(found, is_group))?;
            match credentials::remove_group(context, tenant, found, id)? || was_member {
                true => Ok(Answer::Done),
                false => {
                    refuse(ErrorCode::NotFound, format!("{member} is not a direct member of group {group}"))
                }
            }
        }
        PrincipalChange::AddIdentity { user, identity } => {
            identities::add(context, auth, tenant, user, identity)
        }
        PrincipalChange::RemoveIdentity { user, identity } => {
            identities::remove(context, tenant, user, identity)
        }
    }
}

/// Resolves the ids of a group and a member, and whether the member is itself a group.
fn membership(
    rows: &dyn Rows,
    tenant: TenantId,
    group: &str,
    member: &PrincipalRef,
) -> OpResult<(PrincipalId, (PrincipalId, bool))> {
    let (group, _) = find_principal(&PrincipalRef::Group(group.to_owned()), rows, tenant)?;
    let (member, row) = find_principal(member, rows, tenant)?;
    Ok((group, (member, row.is_group())))
}

fn create(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: PrincipalId,
    name: &str,
    kind: PrincipalKind,
) -> OpResult<Answer> {
    let is_group = kind == PrincipalKind::Group;
    let (noun, max) =
        if is_group { ("group", GROUPS_PER_TENANT_MAX) } else { ("user", USERS_PER_TENANT_MAX) };
    check_name(noun, name)?;
    let name_key = principal_name(tenant, is_group, name);
    if context.exists(&name_key)? {
        return refuse(ErrorCode::AlreadyExists, format!("{noun} {name:?} already exists in the tenant"));
    }
    if context.exists(&principal(tenant, id))? {
        return refuse(ErrorCode::InvalidArgument, format!("id {id} is already in use"));
    }
    let existing_names =
        collect_keys(context.batch, &principal_names(tenant, is_group), Order::Forward, max)?;
    if existing_names.len() >= max {
        return refuse(ErrorCode::TooLarge, format!("a tenant can have at most {max} {noun}s"));
    }
    context.batch.put(name_key, &PrincipalNameRow { principal: id });
    let row = PrincipalRow {
        name: name.to_owned(),
        created_ms: context.wall_ms,
        kind,
        is_disabled: false,
        is_confined: false,
    };
    context.batch.put(principal(tenant, id), &row);
    Ok(Answer::Key { id })
}

fn delete(context: &mut Context<'_, '_>, tenant: TenantId, target: &PrincipalRef) -> OpResult<Answer> {
    let (id, row) = find_principal(target, context.batch, tenant)?;
    let is_group = row.is_group();
    // The keys go first, because only the user's row shows that they are not the tenant's own.
    for (key, row) in keys_of_principal(context.batch, tenant, id)? {
        retire_key(context, tenant, key, &row)?;
    }
    context.batch.remove(principal_name(tenant, is_group, &row.name));
    context.batch.remove(principal(tenant, id));
    if !is_group {
        former_names::keep_user(context, tenant, id, &row.name)?;
        declarations::on_removed(context, tenant, &Item::User(row.name));
    }
    credentials::on_user_deleted(context, tenant, id)?;
    permissions::remove_principal_grants(context, tenant, id, is_group)?;
    Ok(Answer::Done)
}

fn set_role(context: &mut Context<'_, '_>, tenant: TenantId, user: &str, role: Role) -> OpResult<Answer> {
    let (id, row) = find_principal(&PrincipalRef::User(user.to_owned()), context.batch, tenant)?;
    context.batch.put(principal(tenant, id), &PrincipalRow { kind: PrincipalKind::User(role), ..row });
    // The role is copied into each of the user's token rows, which saves a lookup on every request.
    for (_, key) in keys_of_principal(context.batch, tenant, id)? {
        change_tokens(context, &key, |row| TokenRow { user: Some(role), ..row })?;
    }
    Ok(Answer::Done)
}

fn set_disabled(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    user: &str,
    is_disabled: bool,
) -> OpResult<Answer> {
    let (id, row) = find_principal(&PrincipalRef::User(user.to_owned()), context.batch, tenant)?;
    if is_disabled && id == auth.principal {
        return refuse(
            ErrorCode::PreconditionFailed,
            "you cannot disable your own user; ask another manager or an administrator",
        );
    }
    declarations::on_state_set(context, tenant, &Item::User(row.name.clone()))?;
    context.batch.put(principal(tenant, id), &PrincipalRow { is_disabled, ..row });
    for (_, key) in keys_of_principal(context.batch, tenant, id)? {
        change_tokens(context, &key, |row| TokenRow { is_disabled, ..row })?;
    }
    Ok(Answer::Done)
}

/// Removes up to `max` rows of a deleted tenant's users and groups. Returns the number removed.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    if let done @ 1.. = credentials::clear(context, tenant, None, max)? {
        return Ok(done);
    }
    let mut removed = Vec::new();
    let (user_names, group_names) = (principal_names(tenant, false), principal_names(tenant, true));
    let declared = crate::schema::declarations::declarations(tenant);
    for range in [user_names, group_names, principals(tenant), last_sign_ins(tenant), declared] {
        removed.extend(collect_keys(context.batch, &range, Order::Forward, max - removed.len())?);
    }
    let done = removed.len();
    let prefix = principals(tenant).start;
    for key in removed {
        if let Some(id) = key.strip_prefix(prefix.as_slice()).and_then(PrincipalId::from_slice)
            && let Some(row) = context.read::<PrincipalRow>(&key)?
            && !row.is_group()
        {
            former_names::keep_user(context, tenant, id, &row.name)?;
        }
        context.batch.remove(key);
    }
    Ok(done)
}
