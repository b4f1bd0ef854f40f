//! The rows that hold the bytes of staged copies, and the removal of a copy that has no needle to delete.

use hay_common::ids::ContentHash;
use hay_common::model::{Copy, Location};
use hay_common::staged::StagedData;

use crate::command::Context;
use crate::rows::{Rows, RowsError, read};
use crate::schema::encryption::encrypted_needle;
use crate::schema::keys;
use crate::schema::values::{StagedRow, StagingRow};

/// Removes a copy's row, and the index row that maps an encrypted copy's needle key to its content hash.
pub(crate) fn remove_copy(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<(), RowsError> {
    context.batch.remove(keys::copy(hash, copy.id));
    if let Some(encryption_params) = copy.codec.encryption_params() {
        context.batch.remove(encrypted_needle(encryption_params.needle, copy.id));
    }
    context.update_counters(|c| {
        c.copies = c.copies.saturating_sub(1);
        c.copy_bytes = c.copy_bytes.saturating_sub(u64::from(copy.stored_bytes));
    })
}

/// Subtracts removed rows from the staging totals.
pub(crate) fn count_unstaged(
    context: &mut Context<'_, '_>,
    contents: u64,
    bytes: u64,
) -> Result<(), RowsError> {
    let mut staging = staging_totals(context.batch)?;
    staging.contents = staging.contents.saturating_sub(contents);
    staging.bytes = staging.bytes.saturating_sub(bytes);
    context.batch.put(keys::staging(), &staging);
    Ok(())
}

/// Removes an unreferenced copy if it is staged. Returns whether it was.
pub(crate) fn remove_if_staged(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<bool, RowsError> {
    let Location::Staged { number, .. } = copy.location else { return Ok(false) };
    remove_copy(context, hash, copy)?;
    context.batch.remove(keys::staged(number));
    count_unstaged(context, 1, copy.stored_bytes.into())?;
    Ok(true)
}

/// Returns the totals of the staged contents.
pub fn staging_totals(rows: &dyn Rows) -> Result<StagingRow, RowsError> {
    Ok(read(rows, &keys::staging())?.unwrap_or_default())
}

/// Returns a copy's data, if it is staged.
///
/// # Errors
/// Fails if the data is unreadable or missing.
pub fn staged_data(rows: &dyn Rows, copy: &Copy) -> Result<Option<StagedData>, RowsError> {
    let Location::Staged { number, .. } = copy.location else { return Ok(None) };
    match read::<StagedRow>(rows, &keys::staged(number))? {
        Some(row) => Ok(Some(row.data)),
        None => Err(RowsError::Contradiction(format!("copy {} is staged, but has no data", copy.id))),
    }
}
