//! A tenant's keys and their secrets (docs/design/tenants.md).
//!
//! A key has one current secret, and its previous secrets stay valid for a while after a rotation. Each
//! secret is a bearer token, identified by its hash. It is also stored encrypted, because verifying a request
//! signature needs the secret itself. The key that decrypts it is not in the metadata.
//!
//! Plaintext secrets never enter the metadata log, so if the reply with a new secret is lost, the filer cannot repeat
//! it. The client must revoke the new key or repeat the rotation, which never extends an older secret's life.

use hay_common::audit::{Action, Event};
use hay_common::error::ErrorCode;
use hay_common::ids::{KeyId, TenantId};
use hay_common::limits::KEYS_PER_TENANT_MAX;
use hay_metadata::keys::KeyPolicy;
use hay_metadata::principals::PrincipalRef;

use super::{key_policy, retire_key};
use crate::access::accounts::{check_name, existing_tenant, find_principal, is_disabled, remove_secret};
use crate::access::audit::{attribute_to, in_permissions_stream, new_event, record_bounded};
use crate::access::confinement;
use crate::access::provisioning::is_provisioner;
use crate::command::{Context, TokenHash};
use crate::limits::{AUDIT_PERMISSIONS_KEPT_MAX, KEY_PREVIOUS_SECRETS_MAX};
use crate::rows::{OpResult, Order, Rows, Walk, collect_keys, refuse};
use crate::schema::keys;
use crate::schema::tenants::access_key;
use crate::schema::values::{
    AccessKeyRow, Answer, DISPLACEMENT_SINCE, KeyRow, OldSecret, PrincipalKind, Role, Row, TokenRow,
};

pub use hay_metadata::keys::{NewKey, NewSecret};

/// Creates a key whose secret can be rotated.
pub(super) fn create_rotatable(
    context: &mut Context<'_, '_>,
    request: &NewKey,
    policy: Option<&KeyPolicy>,
) -> OpResult<Answer> {
    let NewKey { tenant, name, user, principal, access, secret, ends_ms } = request;
    if ends_ms.is_some_and(|end| end <= context.timestamp_ms()) {
        return refuse(ErrorCode::InvalidArgument, "the key's expiry must be in the future");
    }
    let (principal, user) = match user {
        None => (*principal, None),
        Some(name) => {
            let (id, row) = find_principal(&PrincipalRef::User(name.clone()), context.batch, *tenant)?;
            (id, Some(if let PrincipalKind::User(role) = row.kind { role } else { Role::Member }))
        }
    };
    let (tenant, access, ends_ms) = (*tenant, *access, *ends_ms);
    let is_disabled = is_disabled(context.batch, tenant, principal)?;
    let policy = policy.map(|policy| key_policy::store(context, secret.id, policy)).transpose()?;
    let row = TokenRow { user, ends_ms, is_disabled, policy, ..TokenRow::new(principal, tenant, access) };
    create(context, name, secret.token, Some(secret.id), &row)?;
    store_encrypted(context, secret)?;
    Ok(Answer::Secret { id: secret.id })
}

/// Registers a token under a key name that is unique within its tenant.
pub(super) fn create(
    context: &mut Context<'_, '_>,
    name: &str,
    token: TokenHash,
    id: Option<KeyId>,
    row: &TokenRow,
) -> OpResult<()> {
    check_name("key", name)?;
    let tenant = existing_tenant(context.batch, row.tenant)?;
    // A manager can create users and their keys, so users never hold the role.
    let provisioner = row.user.is_none() && is_provisioner(context.batch, row.tenant)?;
    let row = &TokenRow { is_suspended: tenant.suspended_ms.is_some(), provisioner, ..*row };
    if context.exists(&keys::tenant_key(row.tenant, name))? {
        return refuse(
            ErrorCode::AlreadyExists,
            format!(
                "tenant {:?} already has a key named {name:?}; revoke it or choose another name",
                tenant.name
            ),
        );
    }
    check_token_unused(context, &token)?;
    if row.policy.is_none() {
        confinement::check_unconfined(context, row.tenant, row.principal)?;
    }
    let tenant_key_range = keys::tenant_keys(row.tenant);
    if collect_keys(context.batch, &tenant_key_range, Order::Forward, KEYS_PER_TENANT_MAX)?.len()
        >= KEYS_PER_TENANT_MAX
        && !remove_longest_expired(context, row.tenant)?
    {
        return refuse(
            ErrorCode::TooLarge,
            format!("a tenant can have at most {KEYS_PER_TENANT_MAX} keys; revoke unused keys"),
        );
    }
    context.batch.put(keys::token(&token), row);
    write_key_row(context, name, token, id, row);
    Ok(())
}

/// Makes space for one key. Returns false if no key has expired.
fn remove_longest_expired(context: &mut Context<'_, '_>, tenant: TenantId) -> OpResult<bool> {
    if context.version < DISPLACEMENT_SINCE {
        return Ok(false);
    }
    let (range, log_ms, mut expired) = (keys::tenant_keys(tenant), context.log_ms, Vec::new());
    context.batch.walk(&range, Order::Forward, &mut |key, value| {
        let row = KeyRow::decode(value)?;
        expired.extend(row.ends_ms.is_some_and(|end| end <= log_ms).then(|| (key.to_vec(), row)));
        Ok(Walk::Continue)
    })?;
    let Some((key, row)) = expired.into_iter().min_by_key(|(_, row)| row.ends_ms) else { return Ok(false) };
    let name = String::from_utf8_lossy(key.get(range.start.len()..).unwrap_or_default()).into_owned();
    let detail = format!("principal {}, expired, and removed at the limit of keys", row.principal);
    let (chain, event) =
        attribute_to(context, None, tenant, Event { detail, ..new_event(Action::RevokeKey, name) });
    record_bounded(context, in_permissions_stream(chain), event, AUDIT_PERMISSIONS_KEPT_MAX)?;
    confinement::before_key_removal(context, tenant, &row)?;
    retire_key(context, tenant, key, &row)?;
    Ok(true)
}

fn check_token_unused(context: &Context<'_, '_>, token: &TokenHash) -> OpResult<()> {
    match context.exists(&keys::token(token))? {
        true => refuse(ErrorCode::AlreadyExists, "the token is already in use; generate a new one"),
        false => Ok(()),
    }
}

/// Stores the encrypted secret under its access key id, for verifying signatures.
fn store_encrypted(context: &mut Context<'_, '_>, secret: &NewSecret) -> OpResult<()> {
    let key = access_key(secret.id);
    if context.exists(&key)? {
        return refuse(ErrorCode::AlreadyExists, "the access key id is already in use; generate a new one");
    }
    context.batch.put(key, &AccessKeyRow { token: secret.token, encrypted: secret.encrypted.clone() });
    Ok(())
}

pub(super) fn write_key_row(
    context: &mut Context<'_, '_>,
    name: &str,
    token: TokenHash,
    id: Option<KeyId>,
    row: &TokenRow,
) {
    let TokenRow { principal, tenant, administrator, access, ends_ms, .. } = *row;
    let created_ms = context.wall_ms;
    let key = KeyRow {
        token,
        principal,
        administrator,
        access,
        created_ms,
        id,
        ends_ms,
        previous: Vec::new(),
        is_disabled: false,
        last_used_ms: None,
        policy: row.policy,
    };
    context.batch.put(keys::tenant_key(tenant, name), &key);
}

/// Replaces a key's secret. Previous secrets stay valid for at most `overlap_ms`; 0 invalidates them
/// immediately.
pub(super) fn rotate(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    name: &str,
    secret: &NewSecret,
    overlap_ms: u64,
) -> OpResult<Answer> {
    let tenant_name = existing_tenant(context.batch, tenant)?.name;
    let (key, now_ms) = (keys::tenant_key(tenant, name), context.timestamp_ms());
    let Some(mut row) = context.read::<KeyRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("tenant {tenant_name:?} has no key {name:?}"));
    };
    let is_expired = row.ends_ms.is_some_and(|end| end <= now_ms);
    let Some(token) = context.read::<TokenRow>(&keys::token(&row.token))?.filter(|_| !is_expired) else {
        return refuse(ErrorCode::PreconditionFailed, format!("key {name:?} has expired; create a new one"));
    };
    if row.administrator {
        let text =
            "an administrator key cannot be rotated; start a filer once with --new-token to get a new one";
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    check_token_unused(context, &secret.token)?;
    let until_ms = now_ms.saturating_add(overlap_ms);
    let ends_ms = row.ends_ms.map_or(until_ms, |end| end.min(until_ms));
    row.previous.push(OldSecret { token: row.token, id: row.id, ends_ms });
    let (valid, expired): (Vec<_>, Vec<_>) =
        row.previous.into_iter().partition(|old| overlap_ms > 0 && old.ends_ms > now_ms);
    expired.iter().for_each(|old| remove_secret(context, &old.token, old.id));
    if valid.len() > KEY_PREVIOUS_SECRETS_MAX {
        let text = format!(
            "key {name:?} already has {KEY_PREVIOUS_SECRETS_MAX} previous secrets that are still \
             valid; wait for them to expire, or rotate with an overlap of 0"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    row.previous =
        valid.into_iter().map(|old| OldSecret { ends_ms: old.ends_ms.min(ends_ms), ..old }).collect();
    for old in &row.previous {
        context.batch.put(keys::token(&old.token), &TokenRow { ends_ms: Some(old.ends_ms), ..token });
    }
    context.batch.put(keys::token(&secret.token), &token);
    (row.token, row.id) = (secret.token, Some(secret.id));
    context.batch.put(key, &row);
    store_encrypted(context, secret)?;
    Ok(Answer::Secret { id: secret.id })
}

pub(super) fn revoke(
    context: &mut Context<'_, '_>,
    caller_token: &TokenHash,
    tenant: TenantId,
    name: &str,
) -> OpResult<Answer> {
    let tenant_name = existing_tenant(context.batch, tenant)?.name;
    let key = keys::tenant_key(tenant, name);
    let Some(row) = context.read::<KeyRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("tenant {tenant_name:?} has no key {name:?}"));
    };
    if row.secrets().any(|(token, _)| token == caller_token) {
        return refuse(
            ErrorCode::PreconditionFailed,
            "a key cannot revoke itself; use another administrator's key",
        );
    }
    confinement::before_key_removal(context, tenant, &row)?;
    retire_key(context, tenant, key, &row)?;
    Ok(Answer::Done)
}
