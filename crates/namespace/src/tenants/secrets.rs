//! A tenant's keys and their secrets (docs/design/access-control.md).
//!
//! A key has one current secret, and its previous secrets stay valid for a while after a rotation. Each
//! secret is a bearer token, identified by its hash. It is also stored encrypted, because verifying a request
//! signature needs the secret itself. The key that decrypts it is not in the metadata.

use hay_common::error::ErrorCode;
use hay_common::ids::{KeyId, PrincipalId, TenantId};
use hay_common::limits::KEYS_PER_TENANT_MAX;
use serde::{Deserialize, Serialize};

use super::{check_name, known};
use crate::apply::{Applied, Context, refuse};
use crate::command::TokenHash;
use crate::limits::KEY_SECRETS_BEFORE_MAX;
use crate::people::{Named, identities};
use crate::rows::{Order, Rows, RowsError, Walk, keys_of};
use crate::schema::keys::{self, Key};
use crate::schema::tenants::access_key;
use crate::schema::values::{
    Access, AccessKeyRow, Answer, KeyRow, OldSecret, Role, Row, Sealed, Sort, TokenRow,
};

/// A new secret of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSecret {
    /// The access key id: random, but not secret.
    pub id: KeyId,
    /// SHA-256 of the secret.
    pub token: TokenHash,
    /// The secret itself, encrypted by the gateway.
    pub sealed: Sealed,
}

/// A new key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKey {
    pub tenant: TenantId,
    /// Unique within the tenant.
    pub name: String,
    /// The key's user, or `None` for one of the tenant's own keys.
    pub user: Option<String>,
    /// The principal's id, used only for one of the tenant's own keys.
    pub principal: PrincipalId,
    /// Limits the access that the key's user or tenant has.
    pub access: Access,
    pub secret: NewSecret,
    /// The key is invalid from this time on, in ms.
    pub ends_ms: Option<u64>,
}

/// Creates a key whose secret can be rotated.
pub(super) fn make(context: &mut Context<'_, '_>, wanted: &NewKey) -> Applied<Answer> {
    let NewKey { tenant, name, user, principal, access, secret, ends_ms } = wanted;
    if ends_ms.is_some_and(|end| end <= context.moment()) {
        return refuse(ErrorCode::InvalidArgument, "a key can't end before it begins");
    }
    let (principal, user) = match user {
        None => (*principal, None),
        Some(name) => {
            let (id, row) = Named::User(name.clone()).find(context.batch, *tenant)?;
            (id, Some(if let Sort::User(role) = row.sort { role } else { Role::Member }))
        }
    };
    let (tenant, access, ends_ms) = (*tenant, *access, *ends_ms);
    let row = TokenRow { user, ends_ms, ..TokenRow::new(principal, tenant, access) };
    create(context, name, (secret.token, Some(secret.id)), &row)?;
    keep(context, secret)?;
    Ok(Answer::Secret { id: secret.id })
}

/// Registers a token under a key name that is unique within its tenant.
pub(super) fn create(
    context: &mut Context<'_, '_>,
    name: &str,
    secret: (TokenHash, Option<KeyId>),
    row: &TokenRow,
) -> Applied<()> {
    check_name("key", name)?;
    let tenant = known(context.batch, row.tenant)?;
    let row = &TokenRow { is_suspended: tenant.suspended_ms.is_some(), ..*row };
    if context.exists(&keys::tenant_key(row.tenant, name))? {
        return refuse(
            ErrorCode::AlreadyExists,
            format!("tenant {:?} has a key {name:?} already: revoke it, or take another name", tenant.name),
        );
    }
    is_new(context, &secret.0)?;
    let all = keys::tenant_keys(row.tenant);
    if keys_of(context.batch, &all, Order::Forward, KEYS_PER_TENANT_MAX)?.len() >= KEYS_PER_TENANT_MAX {
        return refuse(
            ErrorCode::TooLarge,
            format!("a tenant has at most {KEYS_PER_TENANT_MAX} keys: revoke those that nobody uses"),
        );
    }
    context.batch.put(keys::token(&secret.0), row);
    name_key(context, name, secret, row);
    Ok(())
}

fn is_new(context: &Context<'_, '_>, token: &TokenHash) -> Applied<()> {
    match context.exists(&keys::token(token))? {
        true => refuse(ErrorCode::AlreadyExists, "that token is in use: draw another"),
        false => Ok(()),
    }
}

/// Stores the encrypted secret under its access key id, for verifying signatures.
fn keep(context: &mut Context<'_, '_>, secret: &NewSecret) -> Applied<()> {
    let key = access_key(secret.id);
    if context.exists(&key)? {
        return refuse(ErrorCode::AlreadyExists, "that access key id is in use: draw another");
    }
    context.batch.put(key, &AccessKeyRow { token: secret.token, sealed: secret.sealed.clone() });
    Ok(())
}

pub(super) fn name_key(
    context: &mut Context<'_, '_>,
    name: &str,
    (token, id): (TokenHash, Option<KeyId>),
    row: &TokenRow,
) {
    let TokenRow { principal, tenant, administrator, access, ends_ms, .. } = *row;
    let created_ms = context.wall_ms;
    let key = KeyRow { token, principal, administrator, access, created_ms, id, ends_ms, before: Vec::new() };
    context.batch.put(keys::tenant_key(tenant, name), &key);
}

/// Returns all keys of one principal, including a user's identities as keys.
pub(crate) fn keys_behind(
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
        Ok(Walk::On)
    })?;
    found.extend(identities::as_keys(rows, tenant, Some(principal))?);
    Ok(found)
}

/// Replaces a key's secret. Previous secrets stay valid for at most `overlap_ms`; 0 invalidates them
/// immediately.
pub(super) fn rotate(
    context: &mut Context<'_, '_>,
    (tenant, name): (TenantId, &str),
    secret: &NewSecret,
    overlap_ms: u64,
) -> Applied<Answer> {
    let of = known(context.batch, tenant)?.name;
    let (key, now_ms) = (keys::tenant_key(tenant, name), context.moment());
    let Some(mut row) = context.read::<KeyRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("tenant {of:?} has no key {name:?}"));
    };
    let is_over = row.ends_ms.is_some_and(|end| end <= now_ms);
    let Some(token) = context.read::<TokenRow>(&keys::token(&row.token))?.filter(|_| !is_over) else {
        return refuse(ErrorCode::PreconditionFailed, format!("key {name:?} has expired: make another"));
    };
    if row.administrator {
        let text = "an administrator's first key comes from a filer: start that once with --new-token";
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    is_new(context, &secret.token)?;
    let until_ms = now_ms.saturating_add(overlap_ms);
    let ends_ms = row.ends_ms.map_or(until_ms, |end| end.min(until_ms));
    row.before.push(OldSecret { token: row.token, id: row.id, ends_ms });
    let (good, over): (Vec<_>, Vec<_>) =
        row.before.into_iter().partition(|old| overlap_ms > 0 && old.ends_ms > now_ms);
    over.iter().for_each(|old| forget_secret(context, &old.token, old.id));
    if good.len() > KEY_SECRETS_BEFORE_MAX {
        let text = format!(
            "{KEY_SECRETS_BEFORE_MAX} secrets that key {name:?} had before are still good: end them by an overlap of 0, or wait"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    row.before = good.into_iter().map(|old| OldSecret { ends_ms: old.ends_ms.min(ends_ms), ..old }).collect();
    for old in &row.before {
        context.batch.put(keys::token(&old.token), &TokenRow { ends_ms: Some(old.ends_ms), ..token });
    }
    context.batch.put(keys::token(&secret.token), &token);
    (row.token, row.id) = (secret.token, Some(secret.id));
    context.batch.put(key, &row);
    keep(context, secret)?;
    Ok(Answer::Secret { id: secret.id })
}

fn forget_secret(context: &mut Context<'_, '_>, token: &TokenHash, id: Option<KeyId>) {
    context.batch.remove(keys::token(token));
    if let Some(id) = id {
        context.batch.remove(access_key(id));
    }
}

/// Removes a key and invalidates all its secrets.
pub(crate) fn forget_key(context: &mut Context<'_, '_>, key: Key, row: &KeyRow) {
    row.secrets().for_each(|(token, id)| forget_secret(context, token, id));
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

pub(super) fn revoke(
    context: &mut Context<'_, '_>,
    asking: &TokenHash,
    tenant: TenantId,
    name: &str,
) -> Applied<Answer> {
    let of = known(context.batch, tenant)?.name;
    let key = keys::tenant_key(tenant, name);
    let Some(row) = context.read::<KeyRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("tenant {of:?} has no key {name:?}"));
    };
    if row.secrets().any(|(token, _)| token == asking) {
        return refuse(
            ErrorCode::PreconditionFailed,
            "this is the key that you ask with: revoke it with another administrator's",
        );
    }
    forget_key(context, key, &row);
    Ok(Answer::Done)
}
