//! Keeps a user whom only the policies of its keys limit from getting a credential without a policy.
//!
//! A user from another store has grants on whole buckets, which the policies of its imported keys narrow. A user is
//! *confined* if it has such a key, and no credential without a policy. It stays so after that key is removed.

use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};

use super::accounts::keys_of_principal;
use crate::command::Context;
use crate::rows::{OpResult, RowsError, refuse};
use crate::schema::principals::{PrincipalKind, PrincipalRow, Role, principal};
use crate::schema::tenants::imported_access_key;
use crate::schema::values::KeyRow;

/// First state-machine version with confined users.
const SINCE: u8 = 29;

/// Checks that `user` may get an identity, or a key without a policy. A manager may, because its role already
/// covers the whole tenant.
///
/// # Errors
/// `precondition_failed`.
pub(crate) fn check_unconfined(
    context: &Context<'_, '_>,
    tenant: TenantId,
    user: PrincipalId,
) -> OpResult<()> {
    match confined_user(context, tenant, user)? {
        Some(PrincipalRow { name, kind: PrincipalKind::User(Role::Member), .. }) => refuse(
            ErrorCode::PreconditionFailed,
            format!(
                "user {name:?} is limited by the policies of its imported keys, and a key without a policy or an \
                 identity would bypass them; create a key with --policy, or another user with its own grants"
            ),
        ),
        Some(_) | None => Ok(()),
    }
}

/// Records the confinement of the key's user, which its remaining keys may not show.
pub(crate) fn before_key_removal(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    key: &KeyRow,
) -> Result<(), RowsError> {
    if let Some(row) = confined_user(context, tenant, key.principal)? {
        context.batch.put(principal(tenant, key.principal), &PrincipalRow { is_confined: true, ..row });
    }
    Ok(())
}

fn confined_user(
    context: &Context<'_, '_>,
    tenant: TenantId,
    user: PrincipalId,
) -> Result<Option<PrincipalRow>, RowsError> {
    if context.version < SINCE {
        return Ok(None);
    }
    let Some(row) = context.read::<PrincipalRow>(&principal(tenant, user))? else { return Ok(None) };
    let is_confined = row.is_confined || has_only_narrowed_keys(context, tenant, user)?;
    Ok(is_confined.then_some(row))
}

/// Whether all of the user's credentials have a policy, and one of them was imported.
fn has_only_narrowed_keys(
    context: &Context<'_, '_>,
    tenant: TenantId,
    user: PrincipalId,
) -> Result<bool, RowsError> {
    let mut has_imported = false;
    for (_, key) in keys_of_principal(context.batch, tenant, user)? {
        // A policy has the key's first id, also after a rotation.
        let Some(first_id) = key.policy else { return Ok(false) };
        has_imported = has_imported || context.exists(&imported_access_key(first_id))?;
    }
    Ok(has_imported)
}
