//! OpenID Connect identities of a tenant's users (docs/design/tenants.md).
//!
//! An identity maps an issuer's subject to one user. The gateway verifies the external token and sends the
//! identity's hash in place of a token hash. An identity therefore has a token row like any key. That row
//! also holds the user's role and whether the tenant is suspended.

use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::IDENTITY_BYTES_MAX;

use super::PrincipalRef;
use crate::access::accounts::{
    existing_tenant, find_principal, identities_of, identity_key, is_disabled, principal_by_id, remove_key,
};
use crate::access::confinement;
use crate::command::{Context, TokenHash};
use crate::limits::{IDENTITIES_PER_TENANT_MAX, IDENTITIES_PER_USER_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, collect_keys, read, refuse};
use crate::schema::keys;
use crate::schema::principals::{IdentityRow, identities, identity};
use crate::schema::values::{Access, Answer, PrincipalKind, Role, TenantRow, TokenRow};

/// First state-machine version with identities.
pub const SINCE: u8 = 4;

/// Maps an identity to a user.
pub(super) fn add(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    user: &str,
    new_identity: &Identity,
) -> OpResult<Answer> {
    check_usable(new_identity)?;
    let (user, user_row) = find_principal(&PrincipalRef::User(user.to_owned()), context.batch, tenant)?;
    if !auth.administrator && !has_issuer(context.batch, tenant, &new_identity.issuer)? {
        let text = format!(
            "the tenant has no identity from issuer {:?} yet; a cluster administrator must add \
             the first one",
            new_identity.issuer
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    let hash = TokenHash(new_identity.token_hash());
    if let Some(existing) = context.read::<TokenRow>(&keys::token(&hash))? {
        return refuse(ErrorCode::AlreadyExists, conflict_message(context.batch, auth, &existing)?);
    }
    confinement::check_unconfined(context, tenant, user)?;
    let role = if let PrincipalKind::User(role) = user_row.kind { role } else { Role::Member };
    insert(context, tenant, user, role, new_identity).map(|_| Answer::Done)
}

pub(super) fn check_usable(new_identity: &Identity) -> OpResult<()> {
    if !new_identity.is_usable() {
        let text = format!(
            "issuer and subject must each be 1 to {IDENTITY_BYTES_MAX} bytes long, without \
             control characters"
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    Ok(())
}

/// Writes the rows of an identity that is not mapped yet.
pub(super) fn insert(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    user: PrincipalId,
    role: Role,
    new_identity: &Identity,
) -> OpResult<(TokenRow, IdentityRow)> {
    let hash = TokenHash(new_identity.token_hash());
    for (range, max, holder) in [
        (identities(tenant, Some(user)), IDENTITIES_PER_USER_MAX, "a user"),
        (identities(tenant, None), IDENTITIES_PER_TENANT_MAX, "a tenant"),
    ] {
        if collect_keys(context.batch, &range, Order::Forward, max)?.len() >= max {
            return refuse(ErrorCode::TooLarge, format!("{holder} can have at most {max} identities"));
        }
    }
    let is_suspended = existing_tenant(context.batch, tenant)?.suspended_ms.is_some();
    let is_disabled = is_disabled(context.batch, tenant, user)?;
    let token = TokenRow {
        user: Some(role),
        is_suspended,
        is_disabled,
        ..TokenRow::new(user, tenant, Access::Write)
    };
    context.batch.put(keys::token(&hash), &token);
    let row = IdentityRow { user, identity: new_identity.clone(), created_ms: context.wall_ms };
    context.batch.put(identity(tenant, user, &hash), &row);
    Ok((token, row))
}

/// Whether the tenant already has an identity from this issuer. An administrator must have added the first.
fn has_issuer(rows: &dyn Rows, tenant: TenantId, issuer: &str) -> Result<bool, RowsError> {
    Ok(identities_of(rows, tenant, None)?.iter().any(|(_, row)| row.identity.issuer == issuer))
}

/// Builds the error message for an identity that is already mapped. Only administrators learn its user, who
/// may belong to another tenant.
fn conflict_message(rows: &dyn Rows, auth: &TokenRow, existing: &TokenRow) -> Result<String, RowsError> {
    let base_message = "the identity is already mapped to a user";
    if !auth.administrator {
        return Ok(base_message.to_owned());
    }
    let tenant: Option<TenantRow> = read(rows, &keys::tenant(existing.tenant))?;
    let user = principal_by_id(rows, existing.tenant, existing.principal)?;
    Ok(match (user, tenant) {
        (Some(user), Some(tenant)) => format!("{base_message}: {user} of tenant {:?}", tenant.name),
        _ => base_message.to_owned(),
    })
}

/// Removes an identity from a user. It is invalid from this command on.
pub(super) fn remove(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    name: &str,
    removed: &Identity,
) -> OpResult<Answer> {
    let (user, _) = find_principal(&PrincipalRef::User(name.to_owned()), context.batch, tenant)?;
    let key = identity(tenant, user, &TokenHash(removed.token_hash()));
    let Some(row) = context.read::<IdentityRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("user {name} has no such identity"));
    };
    remove_key(context, key, &identity_key(&row));
    Ok(Answer::Done)
}
