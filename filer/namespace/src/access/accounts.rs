//! The rows of tenants, principals and keys, as authorisation and administration both use them.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, KeyId, PrincipalId, TenantId};
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_metadata::principals::PrincipalRef;

use crate::command::{Context, TokenHash};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, read, refuse};
use crate::schema::key_policies;
use crate::schema::keys::{self, Key};
use crate::schema::principals::{IdentityRow, identities, principal, principal_name};
use crate::schema::tenants::{OldSecret, access_key};
use crate::schema::values::{
    Access, EntryRow, KeyRow, PrincipalNameRow, PrincipalRow, Row, TenantNameRow, TenantRow, TokenRow,
    UsageRow,
};

/// Looks up a tenant by name or id.
pub(crate) fn find_tenant(rows: &dyn Rows, name: &str) -> Result<Option<TenantId>, RowsError> {
    match name.parse::<TenantId>() {
        Ok(id) => Ok(read(rows, &keys::tenant(id))?
            .filter(|row: &TenantRow| !row.is_shared_namespace())
            .map(|_| id)),
        Err(_) => Ok(read::<TenantNameRow>(rows, &keys::tenant_name(name))?.map(|row| row.tenant)),
    }
}

/// A tenant's name for display. Falls back to the id for a deleted tenant.
pub(crate) fn name_of(rows: &dyn Rows, tenant: TenantId) -> Result<String, RowsError> {
    let row: Option<TenantRow> = read(rows, &keys::tenant(tenant))?;
    Ok(row.map_or_else(|| tenant.to_string(), |row| row.name))
}

/// Returns the identities of one user, or of all users of a tenant, with their row keys.
pub(crate) fn identities_of(
    rows: &dyn Rows,
    tenant: TenantId,
    user: Option<PrincipalId>,
) -> Result<Vec<(Key, IdentityRow)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(&identities(tenant, user), Order::Forward, &mut |key, value| {
        found.push((key.to_vec(), IdentityRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok(found)
}

/// Returns the identities as unnamed API keys, so that operations on API keys cover them too.
pub(crate) fn identity_keys(
    rows: &dyn Rows,
    tenant: TenantId,
    user: Option<PrincipalId>,
) -> Result<impl Iterator<Item = (Key, KeyRow)>, RowsError> {
    let found = identities_of(rows, tenant, user)?;
    Ok(found.into_iter().map(|(key, row)| {
        let row = identity_key(&row);
        (key, row)
    }))
}

pub(crate) fn identity_key(row: &IdentityRow) -> KeyRow {
    KeyRow {
        token: TokenHash(row.identity.token_hash()),
        principal: row.user,
        administrator: false,
        access: Access::Write,
        created_ms: row.created_ms,
        id: None,
        ends_ms: None,
        previous: vec![OldSecret { token: row.sign_in_token(), id: None, ends_ms: u64::MAX }],
        is_disabled: false,
        last_used_ms: None,
        policy: None,
    }
}

/// Looks up the name of a user or group by id.
pub fn principal_by_id(
    rows: &dyn Rows,
    tenant: TenantId,
    id: PrincipalId,
) -> Result<Option<PrincipalRef>, RowsError> {
    let row: Option<PrincipalRow> = read(rows, &principal(tenant, id))?;
    Ok(row
        .map(|row| if row.is_group() { PrincipalRef::Group(row.name) } else { PrincipalRef::User(row.name) }))
}

/// Looks up the id and row of a user or group.
///
/// # Errors
/// `not_found`.
pub fn find_principal(
    reference: &PrincipalRef,
    rows: &dyn Rows,
    tenant: TenantId,
) -> OpResult<(PrincipalId, PrincipalRow)> {
    let (name, is_group) = match reference {
        PrincipalRef::User(name) => (name, false),
        PrincipalRef::Group(name) => (name, true),
    };
    let id = match name.parse() {
        Ok(id) => Some(id),
        Err(_) => {
            let name_row: Option<PrincipalNameRow> = read(rows, &principal_name(tenant, is_group, name))?;
            name_row.map(|row| row.principal)
        }
    };
    if let Some(id) = id
        && let Some(row) = read::<PrincipalRow>(rows, &principal(tenant, id))?
        && row.is_group() == is_group
    {
        return Ok((id, row));
    }
    refuse(ErrorCode::NotFound, format!("{reference} not found in the tenant"))
}

pub(crate) fn is_disabled(rows: &dyn Rows, tenant: TenantId, user: PrincipalId) -> Result<bool, RowsError> {
    Ok(read::<PrincipalRow>(rows, &principal(tenant, user))?.is_some_and(|row| row.is_disabled))
}

/// Whether a key belongs to a user rather than to the tenant itself.
pub(crate) fn is_user_key(rows: &dyn Rows, tenant: TenantId, key: &KeyRow) -> Result<bool, RowsError> {
    Ok(rows.get(&principal(tenant, key.principal))?.is_some())
}

/// Validates the name of a tenant, key, user, group or shared namespace.
pub(crate) fn check_name(noun: &str, name: &str) -> OpResult<()> {
    let has_invalid_chars = name.contains('/') || name.chars().any(char::is_control) || name.trim() != name;
    // An id is accepted wherever a name is, so a name must not parse as one.
    let is_id = name.parse::<TenantId>().is_ok();
    if name.is_empty()
        || name.len() > SEGMENT_BYTES_MAX
        || has_invalid_chars
        || is_id
        || name == "."
        || name == ".."
    {
        return refuse(
            ErrorCode::InvalidArgument,
            format!(
                "invalid {noun} name {name:?}: it must be 1 to {SEGMENT_BYTES_MAX} bytes long, \
                 without slashes, control characters or surrounding spaces, and must not be an id, \
                 `.` or `..`"
            ),
        );
    }
    Ok(())
}

/// Returns an existing tenant, or `not_found`. Excludes shared namespaces, which have neither keys nor users.
pub(crate) fn existing_tenant(rows: &dyn Rows, tenant: TenantId) -> OpResult<TenantRow> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if !row.is_shared_namespace() => Ok(row),
        _ => tenant_not_found(tenant),
    }
}

pub(crate) fn tenant_not_found<T>(tenant: TenantId) -> OpResult<T> {
    refuse(ErrorCode::NotFound, format!("tenant {tenant} not found"))
}

/// Whether a tenant exists and is not suspended, so that its grants and shares apply.
pub(crate) fn is_active(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.suspended_ms.is_none()))
}

/// Writes the rows of a new tree, for a tenant or a shared namespace.
pub(crate) fn insert_tree(context: &mut Context<'_, '_>, name: &str, tenant: TenantId, root: EntryId) {
    context.batch.put(keys::tenant(tenant), &TenantRow::new(name, context.wall_ms));
    context.batch.put(keys::entry(tenant, b""), &EntryRow::directory(root, context.wall_ms));
    context.batch.put(keys::usage(tenant), &UsageRow::default());
}

/// Returns all keys of one principal, including a user's identities as keys.
pub(crate) fn keys_of_principal(
    rows: &dyn Rows,
    tenant: TenantId,
    principal: PrincipalId,
) -> Result<Vec<(Key, KeyRow)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(&keys::tenant_keys(tenant), Order::Forward, &mut |key, value| {
        let row = KeyRow::decode(value)?;
        if row.principal == principal {
            found.push((key.to_vec(), row));
        }
        Ok(Walk::Continue)
    })?;
    found.extend(identity_keys(rows, tenant, Some(principal))?);
    Ok(found)
}

pub(crate) fn remove_secret(context: &mut Context<'_, '_>, token: &TokenHash, id: Option<KeyId>) {
    context.batch.remove(keys::token(token));
    if let Some(id) = id {
        context.batch.remove(access_key(id));
    }
}

/// Removes a key and invalidates all its secrets.
pub(crate) fn remove_key(context: &mut Context<'_, '_>, key: Key, row: &KeyRow) {
    row.secrets().for_each(|(token, id)| remove_secret(context, token, id));
    if let Some(id) = row.policy {
        context.batch.remove(key_policies::policy(id));
        context.batch.remove(key_policies::text(id));
    }
    context.batch.remove(key);
}

/// Updates the token rows of all of a key's secrets.
pub(crate) fn change_tokens(
    context: &mut Context<'_, '_>,
    row: &KeyRow,
    change: impl Fn(TokenRow) -> TokenRow,
) -> Result<(), RowsError> {
    for (token, _) in row.secrets() {
        let key = keys::token(token);
        if let Some(row) = context.read::<TokenRow>(&key)? {
            context.batch.put(key, &change(row));
        }
    }
    Ok(())
}
