//! Reads time-ordered queues from a stored front, because a scan from the start would cross every deleted row
//! that the engine has not compacted yet. No row may be added to such a queue before the current log time.

use std::ops::Range;

use crate::command::Context;
use crate::rows::{Order, Rows, RowsError, collect_keys, first, read};
use crate::schema::jobs::{CursorRow, SINCE, queue_front};
use crate::schema::keys::{self, Family, Key};

fn remaining(rows: &dyn Rows, queue: Family, range: Range<Key>) -> Result<Range<Key>, RowsError> {
    let front = read::<CursorRow>(rows, &queue_front(queue))?.unwrap_or_default();
    Ok(front.next.clamp(range.start, range.end.clone())..range.end)
}

pub fn is_empty(rows: &dyn Rows, queue: Family) -> Result<bool, RowsError> {
    Ok(first(rows, &remaining(rows, queue, keys::all(queue))?, Order::Forward)?.is_none())
}

/// Returns up to `max` keys of `range`, which spans at least the time up to now, and moves the front to the first.
pub(crate) fn oldest(
    context: &mut Context<'_, '_>,
    queue: Family,
    range: Range<Key>,
    max: usize,
) -> Result<Vec<Key>, RowsError> {
    let range = remaining(context.batch, queue, range)?;
    let found = collect_keys(context.batch, &range, Order::Forward, max)?;
    let now = keys::since(queue, context.log_ms);
    let next = found.first().unwrap_or(&now).min(&now).clone();
    if context.version >= SINCE && max > 0 && next > range.start {
        context.batch.put(queue_front(queue), &CursorRow { next, within: Key::new() });
    }
    Ok(found)
}
