//! Converts a transaction's changes to SQL statements, batched into writes and deletes per table.

use std::collections::BTreeMap;

use hay_common::limits::SESSION_WINDOW;
use hay_namespace::rows::RowsError;
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{Counters, LogTimeRow, Row, SessionRow};

use super::counters;
use super::locks::LockMode;
use super::rows::ReadCache;
use crate::postgres::sql::statements::Statement;
use crate::postgres::sql::tables::{Table, table_of};
use crate::postgres::sql::value::Value;

/// Rows to write. `None` deletes the key.
pub(crate) type Changes = BTreeMap<Key, Option<Vec<u8>>>;

/// Deletes stored replies, each only if its session has a reply numbered `needed` or higher. The statement is
/// therefore harmless after a failed commit, and can be sent before the commit's outcome is known.
const DELETE_EXPIRED_REPLIES: &str = "DELETE FROM answers AS rows \
     USING unnest($1::uuid[], $2::bytea[], $3::bytea[]) AS gone (session_id, sequence, needed) \
     WHERE rows.session_id = gone.session_id AND rows.sequence = gone.sequence AND gone.needed <= \
     (SELECT sequence FROM answers WHERE answers.session_id = gone.session_id ORDER BY sequence DESC LIMIT 1)";

/// Rows for one statement, stored by column.
#[derive(Default)]
struct ColumnArrays(Vec<Vec<Value>>);

impl ColumnArrays {
    fn push(&mut self, row: Vec<Value>) {
        self.0.resize_with(row.len(), Vec::new);
        for (list, value) in self.0.iter_mut().zip(row) {
            list.push(value);
        }
    }

    /// Returns `sql` with one array parameter per column.
    fn bind_to(self, sql: String) -> Statement {
        Statement { sql, values: self.0.into_iter().map(Value::Array).collect() }
    }
}

/// Returns the log time after the changes.
pub(crate) fn log_ms(changes: &Changes, cache: &ReadCache) -> Result<u64, RowsError> {
    let key = keys::log_time();
    let row = changes.get(&key).or_else(|| cache.get(&key)).and_then(Option::as_ref);
    Ok(row.map(|row| LogTimeRow::decode(row)).transpose()?.map_or(0, |row| row.ms))
}

/// Removes the deletions of old stored replies from `changes` and returns a separate statement for them. See
/// [`crate::postgres::commands::transaction`].
pub(crate) fn take_expired_replies(changes: &mut Changes) -> Option<Statement> {
    let (table, mut expired) = (table_of(Family::Answer as u8), ColumnArrays::default());
    changes.retain(|key, value| {
        let is_expired = value.is_none() && key.first() == Some(&(Family::Answer as u8));
        if is_expired {
            let sequence = key.last_chunk().map_or(u64::MAX, |bytes| u64::from_be_bytes(*bytes));
            let (mut row, _) = table.split_key(key);
            row.push(Value::Bytes(sequence.saturating_add(SESSION_WINDOW).to_be_bytes().to_vec()));
            expired.push(row);
        }
        !is_expired
    });
    (!expired.0.is_empty()).then(|| expired.bind_to(DELETE_EXPIRED_REPLIES.to_owned()))
}

/// Returns the statements that write `changes`. Their order is the same in all releases, to avoid deadlocks.
/// `cache` holds the rows that were read, and `stripe` receives the counter deltas.
pub(crate) fn writes(
    changes: &Changes,
    cache: &ReadCache,
    lock_mode: LockMode,
    stripe: i64,
    log_ms: u64,
) -> Result<Vec<Statement>, RowsError> {
    let mut upserts: BTreeMap<(&str, bool), (&Table, ColumnArrays)> = BTreeMap::new();
    let mut deletes: BTreeMap<&str, (&Table, ColumnArrays)> = BTreeMap::new();
    for (key, value) in changes {
        let Some(family) = key.first() else { continue };
        let table = table_of(*family);
        let is_family = |expected: Family| *family == expected as u8;
        if is_family(Family::Counters) {
            continue;
        }
        let (mut row, _) = table.split_key(key);
        let Some(value) = value else {
            deletes.entry(table.name).or_insert_with(|| (table, ColumnArrays::default())).1.push(row);
            continue;
        };
        if is_family(Family::Session) && !needs_write(key, value, cache)? {
            continue;
        }
        row.push(Value::Bytes(value.clone()));
        row.extend((table.derive)(value, log_ms)?);
        // A non-exclusive transaction assumes, without a lookup, that replies, delete-queue entries and new
        // copies do not exist yet. If one does, the insert must fail.
        let is_new = is_family(Family::Copy) && cache.get(key) == Some(&None);
        let replace = lock_mode == LockMode::Exclusive
            || !(is_family(Family::Answer) || is_family(Family::DeleteQueue) || is_new);
        upserts.entry((table.name, replace)).or_insert_with(|| (table, ColumnArrays::default())).1.push(row);
    }
    let deletes = deletes.into_values().map(|(table, arrays)| arrays.bind_to(table.delete_sql()));
    let upserts =
        upserts.into_iter().map(|((_, replace), (table, arrays))| arrays.bind_to(table.insert_sql(replace)));
    Ok(deletes.chain(upserts).chain(counter_update(changes, cache, stripe)?).collect())
}

/// Whether the changes of a command that opens sessions also evict one.
pub(crate) fn evicts_session(changes: &Changes, cache: &ReadCache) -> bool {
    changes.range(keys::all(Family::Session)).any(|row| cache.get(row.0).is_some_and(Option::is_some))
}

/// Returns true if the session row has a change that cannot be derived from the session's stored replies.
fn needs_write(key: &Key, value: &[u8], cache: &ReadCache) -> Result<bool, RowsError> {
    let before = cache.get(key).and_then(Option::as_ref).map(|row| SessionRow::decode(row)).transpose()?;
    let after = SessionRow::decode(value)?;
    Ok(before.is_none_or(|before| before.expires_ms != after.expires_ms))
}

/// Returns the statement that adds the transaction's counter deltas.
fn counter_update(changes: &Changes, cache: &ReadCache, stripe: i64) -> Result<Option<Statement>, RowsError> {
    let key = keys::counters();
    let Some(Some(after)) = changes.get(&key) else { return Ok(None) };
    let before = match cache.get(&key) {
        Some(Some(before)) => Counters::decode(before)?,
        _ => Counters::default(),
    };
    Ok(Some(counters::add(stripe, &before, &Counters::decode(after)?)))
}
