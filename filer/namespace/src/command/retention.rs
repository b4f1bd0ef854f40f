//! Time-based expiry of sequences of numbered rows, oldest first and in bounded batches. An index keyed by
//! the time of each sequence's oldest row shows which is due next.

use crate::command::Reply;
use crate::command::context::Context;
use crate::limits::RETENTION_BATCH_MAX;
use crate::rows::log_state::log_time;
use crate::rows::{Order, Rows, RowsError, first};
use crate::schema::keys::{self, Family, Key};

/// Rows up to the returned time have expired. `None` if log time is below the retention period.
fn due_until(rows: &dyn Rows, kept_ms: u64) -> Result<Option<u64>, RowsError> {
    Ok(log_time(rows)?.checked_sub(kept_ms))
}

/// Whether any sequence in the index `family` has expired rows. Checking first avoids proposing a command,
/// which costs an fsync.
pub(crate) fn is_due(rows: &dyn Rows, family: Family, kept_ms: u64) -> Result<bool, RowsError> {
    match due_until(rows, kept_ms)? {
        Some(until_ms) => Ok(first(rows, &keys::until(family, until_ms), Order::Forward)?.is_some()),
        None => Ok(false),
    }
}

/// Removes up to `max` rows that are older than `kept_ms`. `drop_oldest` receives an index key, the cutoff
/// time and a row limit. It returns the number of rows removed, and reindexes the sequence if any remain.
pub(crate) fn expire(
    context: &mut Context<'_, '_>,
    family: Family,
    kept_ms: u64,
    max: u32,
    mut drop_oldest: impl FnMut(&mut Context<'_, '_>, &Key, u64, usize) -> Result<usize, RowsError>,
) -> Result<Reply, RowsError> {
    let Some(until_ms) = due_until(context.batch, kept_ms)? else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let max = (max as usize).min(RETENTION_BATCH_MAX);
    let (range, mut done) = (keys::until(family, until_ms), 0);
    while done < max {
        let Some((key, _)) = first(context.batch, &range, Order::Forward)? else {
            return Ok(Reply::Progress { done: done as u64, more: false });
        };
        context.batch.remove(key.clone());
        // Each index entry counts as at least one row, so that the command is bounded.
        done += drop_oldest(context, &key, until_ms, max - done)?.max(1);
    }
    Ok(Reply::Progress { done: done as u64, more: true })
}
