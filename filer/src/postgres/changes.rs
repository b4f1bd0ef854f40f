//! Converts a transaction's changes to SQL statements, batched into writes and deletes per table.

use std::collections::BTreeMap;

use hay_namespace::rows::RowsError;
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{Counters, LogTimeRow, Row, SessionRow};

use super::counters;
use super::rows::Known;
use super::statements::Statement;
use super::tables::{Table, table_of};
use super::turn::Turn;
use super::value::Value;

/// Rows to write. `None` deletes the key.
pub(super) type Changes = BTreeMap<Key, Option<Vec<u8>>>;

/// A statement with one array parameter per column.
#[derive(Debug)]
pub(super) struct Write {
    pub sql: String,
    pub lists: Vec<Vec<Value>>,
}

/// Rows for one statement, stored by column.
#[derive(Default)]
struct Lists(Vec<Vec<Value>>);

impl Lists {
    fn push(&mut self, row: Vec<Value>) {
        self.0.resize_with(row.len(), Vec::new);
        for (list, value) in self.0.iter_mut().zip(row) {
            list.push(value);
        }
    }
}

/// Returns the log time after the changes.
pub(super) fn log_ms(changes: &Changes, known: &Known) -> Result<u64, RowsError> {
    let key = keys::log_time();
    let row = changes.get(&key).or_else(|| known.get(&key)).and_then(Option::as_ref);
    Ok(row.map(|row| LogTimeRow::decode(row)).transpose()?.map_or(0, |row| row.ms))
}

/// Removes the deletions of old stored replies from `changes` and returns a separate statement for them. See
/// [`super::transaction`].
pub(super) fn take_old_answers(changes: &mut Changes) -> Option<Write> {
    let (table, mut old) = (table_of(Family::Answer as u8), Lists::default());
    changes.retain(|key, value| {
        let is_old = value.is_none() && key.first() == Some(&(Family::Answer as u8));
        if is_old {
            old.push(table.place(key).0);
        }
        !is_old
    });
    (!old.0.is_empty()).then(|| Write { sql: table.remove(), lists: old.0 })
}

/// Returns the statements that write `changes`. All transactions write tables in the same order. `known`
/// holds the rows that were read.
pub(super) fn writes(
    changes: &Changes,
    known: &Known,
    (turn, log_ms): (Turn, u64),
) -> Result<Vec<Write>, RowsError> {
    let mut set: BTreeMap<(&str, bool), (&Table, Lists)> = BTreeMap::new();
    let mut gone: BTreeMap<&str, (&Table, Lists)> = BTreeMap::new();
    for (key, value) in changes {
        let Some(family) = key.first() else { continue };
        let (table, is) = (table_of(*family), |wanted: Family| *family == wanted as u8);
        if is(Family::Counters) {
            continue;
        }
        let (mut row, _) = table.place(key);
        let Some(value) = value else {
            gone.entry(table.name).or_insert_with(|| (table, Lists::default())).1.push(row);
            continue;
        };
        if is(Family::Session) && !is_news(key, value, known)? {
            continue;
        }
        row.push(Value::Bytes(value.clone()));
        row.extend((table.tell)(value, log_ms)?);
        // A concurrent transaction assumed that these rows are new without looking them up, so a duplicate
        // must fail the insert.
        let is_new = is(Family::Copy) && known.get(key) == Some(&None);
        let replace = turn == Turn::Alone || !(is(Family::Answer) || is(Family::DeleteQueue) || is_new);
        set.entry((table.name, replace)).or_insert_with(|| (table, Lists::default())).1.push(row);
    }
    let gone = gone.into_values().map(|(table, lists)| Write { sql: table.remove(), lists: lists.0 });
    let set = set
        .into_iter()
        .map(|((_, replace), (table, lists))| Write { sql: table.write(replace), lists: lists.0 });
    Ok(gone.chain(set).collect())
}

/// Returns true if the session row has a change that cannot be derived from the session's stored replies.
fn is_news(key: &Key, value: &[u8], known: &Known) -> Result<bool, RowsError> {
    let before = known.get(key).and_then(Option::as_ref).map(|row| SessionRow::decode(row)).transpose()?;
    let now = SessionRow::decode(value)?;
    Ok(before.is_none_or(|before| before.expires_ms != now.expires_ms))
}

/// Returns the statement that adds the transaction's counter deltas.
pub(super) fn counted(changes: &Changes, known: &Known, turn: Turn) -> Result<Option<Statement>, RowsError> {
    let key = keys::counters();
    let Some(Some(now)) = changes.get(&key) else { return Ok(None) };
    let shown = match known.get(&key) {
        Some(Some(shown)) => Counters::decode(shown)?,
        _ => Counters::default(),
    };
    Ok(Some(counters::add(turn.stripe(), &shown, &Counters::decode(now)?)))
}
