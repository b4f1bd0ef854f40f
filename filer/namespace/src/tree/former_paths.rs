//! Records the renames of directories for the links that point to them. A tree does not know those links.

use hay_common::ids::TenantId;

use crate::command::Context;
use crate::limits::DIRECTORY_MOVES_KEPT;
use crate::rows::{Order, RowsError, collect_keys};
use crate::schema::former_paths::{self, LastNumberRow, NumberRow, RenameRow, path_hash};
use crate::schema::values::SERVICE_SINCE;

/// Records the rename of a directory, and forgets the oldest one beyond the limit.
pub(super) fn on_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: &str,
    to: &str,
) -> Result<(), RowsError> {
    if context.version < SERVICE_SINCE {
        return Ok(());
    }
    let LastNumberRow(last) = context.read(&former_paths::last_number(tenant))?.unwrap_or_default();
    let number = last + 1;
    let old_path = path_hash(from);
    let row = RenameRow { number, new_path: to.to_owned() };
    context.batch.put(former_paths::rename(tenant, &old_path, number), &row);
    context.batch.put(former_paths::numbered(tenant, number), &NumberRow(old_path));
    context.batch.put(former_paths::last_number(tenant), &LastNumberRow(number));

    if let Some(oldest) = number.checked_sub(DIRECTORY_MOVES_KEPT)
        && let Some(NumberRow(old_path)) = context.read(&former_paths::numbered(tenant, oldest))?
    {
        context.batch.remove(former_paths::rename(tenant, &old_path, oldest));
        context.batch.remove(former_paths::numbered(tenant, oldest));
    }
    Ok(())
}

/// Removes a batch of a deleted tenant's rows. Returns 0 once nothing is left.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let keys = collect_keys(context.batch, &former_paths::all(tenant), Order::Forward, max)?;
    let count = keys.len();
    for key in keys {
        context.batch.remove(key);
    }
    Ok(count)
}
