//! Keeps the name of a deleted tenant for as long as its usage records.

use hay_common::ids::TenantId;

use crate::command::Context;
use crate::features::tenants::provisioners;
use crate::rows::{Rows, RowsError};
use crate::schema::invoices::{RemovedTenantRow, day_and_tenant, removed_tenant};
use crate::schema::keys::{self, Key};
use crate::schema::values::{DeletedTenantRow, SERVICE_SINCE};

/// Copies the name from the row of a deleted tenant, which is about to be removed.
pub(super) fn keep_name(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    last_day_ms: u64,
) -> Result<(), RowsError> {
    if context.version < SERVICE_SINCE {
        return Ok(());
    }
    if let Some(DeletedTenantRow { name, .. }) = context.read(&keys::deleted_tenant(tenant))? {
        context.batch.put(removed_tenant(tenant), &RemovedTenantRow { name, last_day_ms });
    }
    Ok(())
}

/// Removes the names of the tenants whose last usage record is among `expired_days`.
pub(super) fn expire_names(context: &mut Context<'_, '_>, expired_days: &[Key]) -> Result<(), RowsError> {
    let days: Vec<_> = expired_days.iter().filter_map(|key| day_and_tenant(key)).collect();
    context.batch.prefetch(days.iter().map(|(_, tenant)| removed_tenant(*tenant)).collect())?;
    for (day_ms, tenant) in days {
        let row = context.read::<RemovedTenantRow>(&removed_tenant(tenant))?;
        if row.is_some_and(|row| row.last_day_ms == day_ms) {
            context.batch.remove(removed_tenant(tenant));
            provisioners::forget(context, tenant)?;
        }
    }
    Ok(())
}
