//! Records the renames of directories in a tree that has had saved sets.

use hay_common::ids::{EntryId, TenantId};

use crate::command::Context;
use crate::limits::DIRECTORY_MOVES_KEPT;
use crate::rows::RowsError;
use crate::rows::origin::directory_entries;
use crate::schema::moves::{self, MoveNumberRow, MoveRow, MovesRow};
use crate::schema::saved::{self, SavedStateRow};

/// The ids of the existing directories in `path`, outermost first.
pub(super) fn directory_ids(
    context: &Context<'_, '_>,
    tenant: TenantId,
    path: &str,
) -> Result<Vec<EntryId>, RowsError> {
    if context.version < moves::SINCE {
        return Ok(Vec::new());
    }
    Ok(directory_entries(context.batch, tenant, path)?.iter().map(|entry| entry.id).collect())
}

/// Records that the entry `id` is about to move to the free path `to`, whose parents exist.
pub(crate) fn on_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: EntryId,
    to: &str,
) -> Result<(), RowsError> {
    if context.version < moves::SINCE || !to.ends_with('/') {
        return Ok(());
    }
    let Some(SavedStateRow { last_id: last_set, .. }) = context.read(&saved::state(tenant))? else {
        return Ok(());
    };
    let mut state: MovesRow = context.read(&moves::state(tenant))?.unwrap_or_default();
    let number = state.last + 1;
    let key = moves::of_directory(tenant, id);
    if let Some(earlier) = context.read::<MoveRow>(&key)? {
        context.batch.remove(moves::numbered(tenant, earlier.number));
    }
    let mut directories = directory_ids(context, tenant, to)?;
    directories.push(id);
    context.batch.put(key, &MoveRow { number, last_set, path: to.to_owned(), directories });
    context.batch.put(moves::numbered(tenant, number), &MoveNumberRow(id));

    let oldest = moves::numbered(tenant, number.saturating_sub(DIRECTORY_MOVES_KEPT));
    if let Some(MoveNumberRow(id)) = context.read(&oldest)?
        && let Some(forgotten) = context.read::<MoveRow>(&moves::of_directory(tenant, id))?
    {
        state.forgotten_set = forgotten.last_set;
        context.batch.remove(moves::of_directory(tenant, id));
        context.batch.remove(oldest);
    }
    context.batch.put(moves::state(tenant), &MovesRow { last: number, last_set, ..state });
    Ok(())
}
