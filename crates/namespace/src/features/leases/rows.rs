//! Stores leases together with their places in the queue for removal.

use crate::command::{Context, queue};
use crate::rows::RowsError;
use crate::schema::keys::{self, Family, Key};
use crate::schema::leases::{LeaseRow, SINCE, lease_in, removal};
use crate::schema::values::EmptyValue;

pub(super) fn store(context: &mut Context<'_, '_>, key: Key, row: &LeaseRow) -> Result<(), RowsError> {
    remove(context, &key)?;
    context.batch.put(removal(row.removal_ms, &key), &EmptyValue);
    context.batch.put(key, row);
    Ok(())
}

/// Returns whether the lease existed.
pub(super) fn remove(context: &mut Context<'_, '_>, key: &[u8]) -> Result<bool, RowsError> {
    let Some(row) = context.read::<LeaseRow>(key)? else { return Ok(false) };
    context.batch.remove(removal(row.removal_ms, key));
    context.batch.remove(key.to_vec());
    Ok(true)
}

/// Removes the leases that are due, including those of deleted tenants.
pub(crate) fn expire(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let due = keys::until(Family::LeaseRemoval, context.log_ms);
    for key in queue::oldest(context, Family::LeaseRemoval, due, *remaining)? {
        context.batch.remove(lease_in(&key));
        context.batch.remove(key);
        *remaining -= 1;
    }
    Ok(())
}
