//! Whether a key is disabled, and when it was last used. Both are in the key's row, and are removed with it.
//!
//! A disabled key has a flag in each of its token rows, apart from the flag of a disabled user, so checking it needs no
//! further read.
//!
//! The time of a key's last use is in the key's row, which requests do not read. A gateway gets it with the name of an
//! authenticated caller, about once a minute. If it is missing or an hour old, the gateway queues a use, and sends its
//! queue every 2 s until a filer has stored it. A key thus costs about one write an hour, however many gateways serve
//! it.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::declarations::Item;
use hay_metadata::keys::{KeyState, KeyUse, is_key_use_due};

use super::declarations;
use crate::access::accounts::{change_tokens, existing_tenant};
use crate::access::authentication::authenticate;
use crate::access::provisioning::require_key_manager;
use crate::command::{Context, Reply, TokenHash};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, refuse};
use crate::schema::keys;
use crate::schema::values::{Answer, KeyRow, Row, SAFEGUARDS_SINCE, TokenRow};

/// First state-machine version with disabled keys and times of last use.
pub const SINCE: u8 = SAFEGUARDS_SINCE;

fn has_secret(row: &KeyRow, token: &TokenHash) -> bool {
    row.secrets().any(|(own, _)| own == token)
}

fn state(key: &[u8], row: &KeyRow) -> KeyState {
    KeyState {
        name: String::from_utf8_lossy(keys::tenant_key_name(key)).into_owned(),
        is_disabled: row.is_disabled,
        last_used_ms: row.last_used_ms,
    }
}

/// A rotation copies the token row, so later secrets are disabled too.
pub(super) fn set_disabled(
    context: &mut Context<'_, '_>,
    caller_token: &TokenHash,
    tenant: TenantId,
    name: &str,
    is_disabled: bool,
) -> OpResult<Answer> {
    let tenant_name = existing_tenant(context.batch, tenant)?.name;
    let key = keys::tenant_key(tenant, name);
    let Some(row) = context.read::<KeyRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("tenant {tenant_name:?} has no key {name:?}"));
    };
    if is_disabled && has_secret(&row, caller_token) {
        return refuse(ErrorCode::PreconditionFailed, "a key cannot disable itself; use another key");
    }
    change_tokens(context, &row, |token| TokenRow { is_key_disabled: is_disabled, ..token })?;
    context.batch.put(key, &KeyRow { is_disabled, ..row });
    declarations::on_state_set(context, tenant, &Item::Key(name.to_owned()))?;
    Ok(Answer::Done)
}

/// Skips the keys that have been revoked since, or that another gateway has just reported.
pub(crate) fn record_uses(context: &mut Context<'_, '_>, uses: &[KeyUse]) -> Result<Reply, RowsError> {
    context.batch.prefetch(uses.iter().map(|used| keys::tenant_key(used.tenant, &used.name)).collect())?;
    let mut done = 0;
    for used in uses {
        let key = keys::tenant_key(used.tenant, &used.name);
        // A time from a clock that is ahead would hide all uses until then.
        let used_ms = used.used_ms.min(context.timestamp_ms());
        if let Some(row) = context.read::<KeyRow>(&key)?
            && has_secret(&row, &used.token)
            && is_key_use_due(row.last_used_ms, used_ms)
        {
            context.batch.put(key, &KeyRow { last_used_ms: Some(used_ms), ..row });
            done += 1;
        }
    }
    Ok(Reply::Progress { done, more: false })
}

/// Returns the key that has this secret. Keys are stored by name, so this scans those of the tenant.
pub(super) fn find(
    rows: &dyn Rows,
    tenant: TenantId,
    token: &TokenHash,
) -> Result<Option<KeyState>, RowsError> {
    let mut found = None;
    rows.walk(&keys::tenant_keys(tenant), Order::Forward, &mut |key, value| {
        let row = KeyRow::decode(value)?;
        if !has_secret(&row, token) {
            return Ok(Walk::Continue);
        }
        found = Some(state(key, &row));
        Ok(Walk::Stop)
    })?;
    Ok(found)
}

/// Returns the states of all keys of a tenant.
///
/// # Errors
/// `forbidden` unless the caller is an administrator, or manages or provisions the tenant.
pub fn list(rows: &dyn Rows, token: &TokenHash, tenant: TenantId) -> OpResult<Vec<KeyState>> {
    require_key_manager(rows, &authenticate(rows, token)?, tenant)?;
    let mut states = Vec::new();
    rows.walk(&keys::tenant_keys(tenant), Order::Forward, &mut |key, value| {
        states.push(state(key, &KeyRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok(states)
}
