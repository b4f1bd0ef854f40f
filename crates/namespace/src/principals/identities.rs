//! OpenID Connect identities of a tenant's users (docs/design/access-control.md).
//!
//! An identity maps an issuer's subject to one user. The gateway verifies the external token and sends the
//! identity's hash in place of a token hash. An identity therefore has a token row like any key. That row
//! also holds the user's role and whether the tenant is suspended.
//!
//! A *key* is an API key, and a *token* is its secret. A *manager* is a user who administers the tenant.

use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::IDENTITY_BYTES_MAX;

use super::PrincipalRef;
use crate::command::TokenHash;
use crate::context::Context;
use crate::limits::{IDENTITIES_PER_TENANT_MAX, IDENTITIES_PER_USER_MAX};
use crate::principals::{find_principal, principal_by_id};
use crate::refusal::{OpResult, refuse};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::keys::{self, Key};
use crate::schema::principals::{IdentityRow, identities, identity};
use crate::schema::values::{Access, Answer, KeyRow, PrincipalKind, Role, Row, TenantRow, TokenRow};
use crate::tenants::{existing_tenant, remove_key};

/// First state-machine version with identities.
pub const SINCE: u8 = 4;

/// Returns the identities of one user, or of all users of a tenant, with their row keys.
pub(super) fn list(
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
pub(crate) fn as_keys(
    rows: &dyn Rows,
    tenant: TenantId,
    user: Option<PrincipalId>,
) -> Result<impl Iterator<Item = (Key, KeyRow)>, RowsError> {
    let found = list(rows, tenant, user)?;
    Ok(found.into_iter().map(|(key, row)| {
        let row = as_key(&row);
        (key, row)
    }))
}

fn as_key(row: &IdentityRow) -> KeyRow {
    KeyRow {
        token: TokenHash(row.identity.token_hash()),
        principal: row.user,
        administrator: false,
        access: Access::Write,
        created_ms: row.created_ms,
        id: None,
        ends_ms: None,
        previous: Vec::new(),
    }
}

/// Maps an identity to a user.
pub(super) fn add(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    user: &str,
    new_identity: &Identity,
) -> OpResult<Answer> {
    if !new_identity.is_usable() {
        let text = format!(
            "issuer and subject must each be 1 to {IDENTITY_BYTES_MAX} bytes long, without \
             control characters"
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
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
    for (range, max, holder) in [
        (identities(tenant, Some(user)), IDENTITIES_PER_USER_MAX, "a user"),
        (identities(tenant, None), IDENTITIES_PER_TENANT_MAX, "a tenant"),
    ] {
        if collect_keys(context.batch, &range, Order::Forward, max)?.len() >= max {
            return refuse(ErrorCode::TooLarge, format!("{holder} can have at most {max} identities"));
        }
    }
    let role = if let PrincipalKind::User(role) = user_row.kind { role } else { Role::Member };
    let is_suspended = existing_tenant(context.batch, tenant)?.suspended_ms.is_some();
    let token = TokenRow { user: Some(role), is_suspended, ..TokenRow::new(user, tenant, Access::Write) };
    context.batch.put(keys::token(&hash), &token);
    let row = IdentityRow { user, identity: new_identity.clone(), created_ms: context.wall_ms };
    context.batch.put(identity(tenant, user, &hash), &row);
    Ok(Answer::Done)
}

/// Whether the tenant already has an identity from this issuer. An administrator must have added the first.
fn has_issuer(rows: &dyn Rows, tenant: TenantId, issuer: &str) -> Result<bool, RowsError> {
    Ok(list(rows, tenant, None)?.iter().any(|(_, row)| row.identity.issuer == issuer))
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
    remove_key(context, key, &as_key(&row));
    Ok(Answer::Done)
}
