//! Keeps the names of deleted users and revoked keys for the audit log, whose records hold only ids.
//!
//! A principal acts only before its removal, so its name can expire like a record of that time.
//!
//! A tenant keeps its newest 100,000 such names.

use hay_common::ids::{PrincipalId, TenantId};

use crate::access::accounts::is_user_key;
use crate::command::{Context, Reply, retention};
use crate::limits::FORMER_NAMES_MAX;
use crate::rows::{Order, Rows, RowsError, first, read};
use crate::schema::former_names::{
    FormerNameRow, RemovalRow, SINCE, expiry, former_name, removal, removal_in, removals,
};
use crate::schema::keys::{self, Family};
use crate::schema::values::{EmptyValue, KeyRow};

pub(super) fn find(rows: &dyn Rows, tenant: TenantId, id: PrincipalId) -> Result<Option<String>, RowsError> {
    Ok(read::<FormerNameRow>(rows, &former_name(tenant, id))?.map(|row| row.name))
}

pub(crate) fn keep_user(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: PrincipalId,
    name: &str,
) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    keep(context, tenant, id, format!("user:{name}"))
}

/// Keeps the name in `row_key`, unless the key belongs to a user, who is then the actor.
pub(crate) fn keep_key(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    row_key: &[u8],
    row: &KeyRow,
) -> Result<(), RowsError> {
    if context.version < SINCE || is_user_key(context.batch, tenant, row)? {
        return Ok(());
    }
    let name = String::from_utf8_lossy(keys::tenant_key_name(row_key));
    keep(context, tenant, row.principal, format!("key:{name}"))
}

fn keep(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    principal: PrincipalId,
    name: String,
) -> Result<(), RowsError> {
    let newest = first(context.batch, &removals(tenant), Order::Reverse)?;
    let number = newest.and_then(|(key, _)| removal_in(&key)).map_or(0, |(_, number)| number + 1);
    if let Some(oldest) = number.checked_sub(FORMER_NAMES_MAX) {
        forget(context, tenant, oldest)?;
    }
    let removed_ms = context.timestamp_ms();
    context.batch.put(former_name(tenant, principal), &FormerNameRow { name });
    context.batch.put(removal(tenant, number), &RemovalRow { principal, removed_ms });
    context.batch.put(expiry(removed_ms, tenant, number), &EmptyValue);
    Ok(())
}

fn forget(context: &mut Context<'_, '_>, tenant: TenantId, number: u64) -> Result<(), RowsError> {
    if let Some(row) = context.read::<RemovalRow>(&removal(tenant, number))? {
        context.batch.remove(former_name(tenant, row.principal));
        context.batch.remove(removal(tenant, number));
        context.batch.remove(expiry(row.removed_ms, tenant, number));
    }
    Ok(())
}

/// Removes up to `max` names that are older than `kept_ms`.
pub(super) fn expire(context: &mut Context<'_, '_>, kept_ms: u64, max: u32) -> Result<Reply, RowsError> {
    retention::expire(context, Family::FormerNameExpiry, kept_ms, max, |context, key, _, _| {
        let (tenant, number) =
            removal_in(key).ok_or_else(|| RowsError::truncated_key(Family::FormerNameExpiry))?;
        forget(context, tenant, number)?;
        Ok(1)
    })
}
