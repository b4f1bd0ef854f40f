//! OpenID Connect identities of a tenant's users (docs/design/access-control.md).
//!
//! An identity maps an issuer's subject to one user. The gateway verifies the external token and sends the
//! identity's hash in place of a key's. An identity therefore has a token row like any key, which also holds
//! the user's role and the tenant's suspension.

use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::IDENTITY_BYTES_MAX;

use super::Named;
use crate::apply::{Applied, Context, refuse};
use crate::command::TokenHash;
use crate::limits::{IDENTITIES_PER_TENANT_MAX, IDENTITIES_PER_USER_MAX};
use crate::rows::{Order, Rows, RowsError, Walk, keys_of, read};
use crate::schema::keys::{self, Key};
use crate::schema::people::{IdentityRow, identities, identity};
use crate::schema::values::{Access, Answer, KeyRow, Role, Row, Sort, TenantRow, TokenRow};
use crate::tenants::{forget_key, known};

/// First state-machine version with identities.
pub const SINCE: u8 = 4;

/// Returns the identities of one user, or of all users of a tenant, with their row keys.
pub(super) fn of(
    rows: &dyn Rows,
    tenant: TenantId,
    user: Option<PrincipalId>,
) -> Result<Vec<(Key, IdentityRow)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(&identities(tenant, user), Order::Forward, &mut |key, value| {
        found.push((key.to_vec(), IdentityRow::decode(value)?));
        Ok(Walk::On)
    })?;
    Ok(found)
}

/// Returns the identities as unnamed keys, so that operations on keys cover them too.
pub(crate) fn as_keys(
    rows: &dyn Rows,
    tenant: TenantId,
    user: Option<PrincipalId>,
) -> Result<impl Iterator<Item = (Key, KeyRow)>, RowsError> {
    let found = of(rows, tenant, user)?;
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
        before: Vec::new(),
    }
}

/// Maps an identity to a user.
pub(super) fn add(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (tenant, user): (TenantId, &str),
    wanted: &Identity,
) -> Applied<Answer> {
    if !wanted.is_usable() {
        let text = format!(
            "an issuer and its subject have 1 to {IDENTITY_BYTES_MAX} bytes each, and no control characters"
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let (user, found) = Named::User(user.to_owned()).find(context.batch, tenant)?;
    if !who.administrator && !is_vouched_for(context.batch, tenant, &wanted.issuer)? {
        let text = format!(
            "nobody of the tenant has an identity of {:?} yet: an administrator of the cluster names the first one, so that no tenant claims the people of \
             others",
            wanted.issuer
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    let hash = TokenHash(wanted.token_hash());
    if let Some(there) = context.read::<TokenRow>(&keys::token(&hash))? {
        return refuse(ErrorCode::AlreadyExists, whose(context.batch, who, &there)?);
    }
    for (range, max, whose) in [
        (identities(tenant, Some(user)), IDENTITIES_PER_USER_MAX, "a user"),
        (identities(tenant, None), IDENTITIES_PER_TENANT_MAX, "the users of a tenant together"),
    ] {
        if keys_of(context.batch, &range, Order::Forward, max)?.len() >= max {
            return refuse(ErrorCode::TooLarge, format!("{whose} can have {max} identities at most"));
        }
    }
    let role = if let Sort::User(role) = found.sort { role } else { Role::Member };
    let is_suspended = known(context.batch, tenant)?.suspended_ms.is_some();
    let token = TokenRow { user: Some(role), is_suspended, ..TokenRow::new(user, tenant, Access::Write) };
    context.batch.put(keys::token(&hash), &token);
    let row = IdentityRow { user, identity: wanted.clone(), created_ms: context.wall_ms };
    context.batch.put(identity(tenant, user, &hash), &row);
    Ok(Answer::Done)
}

/// Whether the tenant already has an identity from this issuer. An administrator must have added the first.
fn is_vouched_for(rows: &dyn Rows, tenant: TenantId, issuer: &str) -> Result<bool, RowsError> {
    Ok(of(rows, tenant, None)?.iter().any(|(_, row)| row.identity.issuer == issuer))
}

/// Builds the error message for an identity that is already mapped. Only administrators learn its user, who
/// may belong to another tenant.
fn whose(rows: &dyn Rows, who: &TokenRow, there: &TokenRow) -> Result<String, RowsError> {
    let taken = "that identity belongs to a user already";
    if !who.administrator {
        return Ok(taken.to_owned());
    }
    let tenant: Option<TenantRow> = read(rows, &keys::tenant(there.tenant))?;
    let user = Named::of(rows, there.tenant, there.principal)?;
    Ok(match (user, tenant) {
        (Some(user), Some(tenant)) => format!("{taken}: {user} of tenant {:?}", tenant.name),
        _ => taken.to_owned(),
    })
}

/// Removes an identity from a user. It is invalid from this command on.
pub(super) fn remove(
    context: &mut Context<'_, '_>,
    (tenant, name): (TenantId, &str),
    gone: &Identity,
) -> Applied<Answer> {
    let (user, _) = Named::User(name.to_owned()).find(context.batch, tenant)?;
    let key = identity(tenant, user, &TokenHash(gone.token_hash()));
    let Some(row) = context.read::<IdentityRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("user {name} has no such identity"));
    };
    forget_key(context, key, &as_key(&row));
    Ok(Answer::Done)
}
