//! Stores leases together with their places in the queue for removal.

use hay_common::error::ErrorCode;

use crate::command::{Context, queue};
use crate::limits::LEASES_PER_PRINCIPAL_MAX;
use crate::rows::{OpResult, Rows, RowsError, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::leases::{LeaseKey, LeaseRow, SINCE, lease_in, removal};
use crate::schema::values::EmptyValue;
use crate::tree::saved::update_holdings;

pub(super) fn store(context: &mut Context<'_, '_>, key: Key, row: &LeaseRow) -> OpResult<()> {
    let is_renewal = remove(context, &key)?;
    if row.grantee.is_some() && count(context, &key, 1)? > LEASES_PER_PRINCIPAL_MAX && !is_renewal {
        let text = format!(
            "a user or key with a grant can have at most {LEASES_PER_PRINCIPAL_MAX} locked files, and as many \
             handles, in one tree; close some files"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    context.batch.put(removal(row.removal_ms, &key), &EmptyValue);
    context.batch.put(key, row);
    Ok(())
}

pub(super) fn parse(key: &[u8]) -> Result<LeaseKey, RowsError> {
    LeaseKey::parse(key).ok_or_else(|| RowsError::truncated_key(Family::Lease))
}

/// Changes the principal's number of leases of this kind, and returns it.
fn count(context: &mut Context<'_, '_>, key: &[u8], change: i64) -> Result<u64, RowsError> {
    let LeaseKey { tenant, leased, principal } = parse(key)?;
    let mut row = update_holdings(context, tenant, principal, |row| {
        let count = row.count_mut(leased);
        *count = count.saturating_add_signed(change);
    })?;
    Ok(*row.count_mut(leased))
}

/// Returns whether the lease existed.
pub(super) fn remove(context: &mut Context<'_, '_>, key: &[u8]) -> Result<bool, RowsError> {
    let Some(row) = context.read::<LeaseRow>(key)? else { return Ok(false) };
    context.batch.remove(removal(row.removal_ms, key));
    context.batch.remove(key.to_vec());
    if row.grantee.is_some() {
        count(context, key, -1)?;
    }
    Ok(true)
}

/// Removes the leases that are due, including those of deleted tenants.
pub(crate) fn expire(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let due = keys::until(Family::LeaseRemoval, context.log_ms);
    let due = queue::oldest(context, Family::LeaseRemoval, due, *remaining)?;
    context.batch.prefetch(due.iter().map(|key| lease_in(key)).collect())?;
    for key in due {
        remove(context, &lease_in(&key))?;
        context.batch.remove(key);
        *remaining -= 1;
    }
    Ok(())
}
