//! Numbered rows that are kept for a time: the oldest go first, a bounded piece at a time. An index by the time of the oldest row says whose turn it is.

use super::apply::{Context, log_time};
use super::command::Reply;
use super::rows::{Order, Rows, RowsError, first};
use crate::limits::CHANGES_FORGOTTEN_MAX;
use crate::schema::keys::{self, Family, Key};

/// Up to which moment rows are forgotten. `None`: the log has not lived that long.
fn due_until(rows: &dyn Rows, kept_ms: u64) -> Result<Option<u64>, RowsError> {
    Ok(log_time(rows)?.checked_sub(kept_ms))
}

/// Whether something of the index `family` could be forgotten now: a look is cheap, a command is a sync.
pub(super) fn is_due(rows: &dyn Rows, family: Family, kept_ms: u64) -> Result<bool, RowsError> {
    match due_until(rows, kept_ms)? {
        Some(until_ms) => Ok(first(rows, &keys::until(family, until_ms), Order::Forward)?.is_some()),
        None => Ok(false),
    }
}

/// Forgets what was kept for `kept_ms`, at most `max` rows. `drop_oldest` is given a key of the index, up to which moment rows go, and how many at most;
/// it says how many went, and puts what is left into the index again.
pub(super) fn forget(
    context: &mut Context<'_, '_>,
    (family, kept_ms, max): (Family, u64, u32),
    mut drop_oldest: impl FnMut(&mut Context<'_, '_>, &Key, u64, usize) -> Result<usize, RowsError>,
) -> Result<Reply, RowsError> {
    let Some(until_ms) = due_until(context.batch, kept_ms)? else {
        return Ok(Reply::Swept { done: 0, more: false });
    };
    let max = (max as usize).min(CHANGES_FORGOTTEN_MAX);
    let (range, mut done) = (keys::until(family, until_ms), 0);
    while done < max {
        let Some((key, _)) = first(context.batch, &range, Order::Forward)? else {
            return Ok(Reply::Swept { done: done as u64, more: false });
        };
        context.batch.remove(key.clone());
        // An entry of the index counts even where nothing of it is due, so that the command is bounded.
        done += drop_oldest(context, &key, until_ms, max - done)?.max(1);
    }
    Ok(Reply::Swept { done: done as u64, more: true })
}
