//! Builds SQL statements. Their text contains only names from [`super::tables`], and every value is a bound
//! parameter.

use std::cmp::Ordering;
use std::ops::Range;

use hay_namespace::rows::{Order, RowsError};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{Row, SessionRow};
use tokio_postgres::Row as SqlRow;
use uuid::Uuid;

use super::tables::{Column, Kind, TENANT, Table};
use super::value::Value;

/// Joins a session's row with its newest stored reply. See [`with_latest_reply`].
const JOIN_LATEST_REPLY: &str = " LEFT JOIN LATERAL (SELECT sequence, at_ms FROM answers WHERE answers.session_id = sessions.session_id \
                      ORDER BY sequence DESC LIMIT 1) AS latest ON true";

/// A statement with its bound parameters.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Statement {
    pub sql: String,
    pub values: Vec<Value>,
}

impl Statement {
    /// Creates a statement without parameters.
    pub fn plain(sql: impl Into<String>) -> Self {
        Self { sql: sql.into(), values: Vec::new() }
    }

    /// Combines inserts and deletes of different rows into one statement. Returns `None` if there are none.
    ///
    /// PostgreSQL runs unreferenced `WITH` clauses from last to first, so they are listed in reverse. It does not
    /// promise that order. Another could cause a deadlock with another filer, which is retried.
    pub fn combine(writes: Vec<Self>) -> Option<Self> {
        let (mut clauses, mut values) = (Vec::new(), Vec::new());
        for write in writes.into_iter().rev() {
            clauses.push(format!("w{} AS ({})", clauses.len(), shift_parameters(&write.sql, values.len())));
            values.extend(write.values);
        }
        (!clauses.is_empty()).then(|| Self { sql: format!("WITH {} SELECT 1", clauses.join(", ")), values })
    }

    fn bind(&mut self, values: impl IntoIterator<Item = Value>) -> String {
        let names = values.into_iter().map(|value| {
            self.values.push(value);
            format!("${}", self.values.len())
        });
        names.collect::<Vec<_>>().join(", ")
    }
}

/// Adds `offset` to the number of every parameter in `sql`.
fn shift_parameters(sql: &str, offset: usize) -> String {
    let mut parts = sql.split('$');
    let mut shifted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit());
        let number: usize =
            part.strip_suffix(rest).and_then(|digits| digits.parse().ok()).unwrap_or_default();
        shifted.push_str(&format!("${}{rest}", number + offset));
    }
    shifted
}

/// Converts key bytes to a column value, zero-padding them to the column's width.
fn value(kind: Kind, bytes: &[u8]) -> Value {
    let mut bytes = bytes.to_vec();
    if let Some(width) = kind.width() {
        bytes.resize(width, 0);
    }
    match Uuid::from_slice(&bytes) {
        Ok(id) if kind == Kind::Id => Value::Id(id),
        _ => Value::Bytes(bytes),
    }
}

/// Updates a session's highest sequence number and last use from its newest stored reply. These are not
/// written to the session row, because all commands of a gateway would then contend on that row.
fn with_latest_reply(mut session: SessionRow, reply: Option<(&[u8], i64)>) -> SessionRow {
    if let Some((sequence, at_ms)) = reply
        && let Ok(sequence) = sequence.try_into().map(u64::from_be_bytes)
    {
        session.highest = session.highest.max(sequence);
        session.used_ms = session.used_ms.max(at_ms.unsigned_abs());
    }
    session
}

pub(crate) fn engine_error(error: tokio_postgres::Error) -> RowsError {
    RowsError::Engine(Box::new(error))
}

impl Table {
    fn columns(&self) -> impl Iterator<Item = &Column> {
        std::iter::once(&self.first_key).chain(&self.second_key)
    }

    /// Returns the key column names, each followed by `suffix`.
    fn key_names(&self, suffix: &str) -> String {
        self.columns().map(|column| format!("{}{suffix}", column.name)).collect::<Vec<_>>().join(", ")
    }

    /// Splits `key` into column values. Also returns how `key` compares with the row key that has exactly
    /// those values, since a range bound can be shorter or longer than a row key.
    pub fn split_key(&self, key: &[u8]) -> (Vec<Value>, Ordering) {
        let Some(width) = self.first_key.kind.width() else {
            return (vec![value(self.first_key.kind, key)], Ordering::Equal);
        };
        let key_part = key.get(1..).unwrap_or_default();
        let (first_key, rest) = key_part.split_at_checked(width).unwrap_or((key_part, &[]));
        let rest_width = self.second_key.map_or(Some(0), |column| column.kind.width());
        let compared = match rest_width {
            _ if first_key.len() < width => Ordering::Less,
            Some(rest_width) => rest.len().cmp(&rest_width),
            None => Ordering::Equal,
        };
        let mut key_values = vec![value(self.first_key.kind, first_key)];
        key_values.extend(self.second_key.map(|column| value(column.kind, rest)));
        (key_values, compared)
    }

    /// Selects the row of one key.
    pub fn select_one(&self, key: &[u8]) -> Statement {
        let mut select = Statement::default();
        let (key_values, _) = self.split_key(key);
        let condition = self.columns().zip(key_values);
        let condition =
            condition.map(|(column, value)| format!("{} = {}", column.name, select.bind([value])));
        let condition = condition.collect::<Vec<_>>().join(" AND ");
        select.sql = format!("SELECT {} WHERE {condition}", self.value_from());
        select
    }

    /// Returns a `SELECT` for the rows of `keys`, and binds its parameters to `statement`. Its columns are the
    /// same for all tables: `tag`, the key's position counted from 1, and those of [`Table::read_value`].
    pub fn select_keys(&self, tag: usize, keys: &[Key], statement: &mut Statement) -> String {
        let mut arrays = vec![Vec::new(); self.columns().count()];
        for key in keys {
            arrays.iter_mut().zip(self.split_key(key).0).for_each(|(array, value)| array.push(value));
        }
        let (mut conditions, mut parameters, mut names) = (Vec::new(), Vec::new(), Vec::new());
        for (Column { name, kind }, array) in self.columns().zip(arrays) {
            // With the tenant as a scalar, the executor opens one partition instead of all.
            let may_be_partitioned = *name == TENANT.name && self.second_key.is_some() && names.is_empty();
            let common =
                array.first().filter(|first| may_be_partitioned && array.iter().all(|v| v == *first));
            if let Some(tenant) = common {
                conditions.push(format!("{name} = {}", statement.bind([tenant.clone()])));
            } else {
                conditions.push(format!("{name} = wanted.{name}"));
                parameters.push(format!("{}::{}[]", statement.bind([Value::Array(array)]), kind.sql()));
                names.push(*name);
            }
        }
        let padding = if self.family == Some(Family::Session) { "" } else { ", NULL::bytea, NULL::bigint" };
        // `LIMIT` keeps the planner from reordering the join, so every key is one index lookup even in a plan
        // that was made while the table was empty.
        format!(
            "SELECT {tag}, wanted.n, found.*{padding} FROM unnest({}) WITH ORDINALITY AS wanted ({}, n), \
             LATERAL (SELECT {} WHERE {} LIMIT 1) AS found",
            parameters.join(", "),
            names.join(", "),
            self.value_from(),
            conditions.join(" AND ")
        )
    }

    /// Returns the value columns and the `FROM` clause.
    fn value_from(&self) -> String {
        match self.family {
            Some(Family::Session) => {
                format!("value, latest.sequence, latest.at_ms FROM sessions{JOIN_LATEST_REPLY}")
            }
            _ => format!("value FROM {}", self.name),
        }
    }

    /// Selects the next page of `range`, which must lie in this table.
    pub fn page(&self, range: &Range<Key>, order: Order, rows_max: usize) -> Statement {
        let mut page = Statement::default();
        let condition = self.range_condition(range, &mut page);
        let (names, direction) = (self.key_names(""), if order == Order::Forward { "" } else { " DESC" });
        let limit = page.bind([Value::number(rows_max as u64)]);
        let (value, order) = (self.value_from(), self.key_names(direction));
        page.sql = format!("SELECT {names}, {value} WHERE {condition} ORDER BY {order} LIMIT {limit}");
        page
    }

    /// Returns the SQL condition for keys in `range`. If they all share the first key column, it is tested
    /// for equality, so that the database scans only one partition.
    fn range_condition(&self, range: &Range<Key>, statement: &mut Statement) -> String {
        let ((from, from_order), (to, to_order)) = (self.split_key(&range.start), self.split_key(&range.end));
        // A bound that is longer than a row key sorts after that row.
        let lower_op = if from_order == Ordering::Greater { ">" } else { ">=" };
        let upper_op = if to_order == Ordering::Greater { "<=" } else { "<" };
        let prefix_of = |key: &Key| Some(key.get(..1 + self.first_key.kind.width()?)?.to_vec());
        let first_key = prefix_of(&range.start);
        if let (Some(first_key), Some(rest), [first_value, from]) =
            (&first_key, self.second_key, from.as_slice())
        {
            let to =
                (prefix_of(&range.end).as_ref() == Some(first_key)).then(|| to.get(1).cloned()).flatten();
            if to.is_some() || range.end == keys::under(first_key.clone()).end {
                let (first_value, from) =
                    (statement.bind([first_value.clone()]), statement.bind([from.clone()]));
                let to = to.map(|to| format!(" AND {} {upper_op} {}", rest.name, statement.bind([to])));
                let first_key = self.first_key.name;
                return format!(
                    "{first_key} = {first_value} AND {} {lower_op} {from}{}",
                    rest.name,
                    to.unwrap_or_default()
                );
            }
        }
        let names = self.key_names("");
        let start = format!("({names}) {lower_op} ({})", statement.bind(from));
        match self.family {
            // The range continues in the next table.
            Some(family) if range.end.first() != Some(&(family as u8)) => start,
            _ => format!("{start} AND ({names}) {upper_op} ({})", statement.bind(to)),
        }
    }

    /// Decodes the key and value of a result row of [`Table::page`].
    pub fn read(&self, row: &SqlRow) -> Result<(Key, Vec<u8>), RowsError> {
        let mut key: Key = self.family.map(|family| family as u8).into_iter().collect();
        for (index, column) in self.columns().enumerate() {
            if column.kind == Kind::Id {
                key.extend_from_slice(row.try_get::<_, Uuid>(index).map_err(engine_error)?.as_bytes());
            } else {
                key.extend_from_slice(row.try_get::<_, &[u8]>(index).map_err(engine_error)?);
            }
        }
        Ok((key, self.read_value(row, self.columns().count())?))
    }

    /// Decodes the value, which starts at column `index`.
    pub fn read_value(&self, row: &SqlRow, index: usize) -> Result<Vec<u8>, RowsError> {
        let value: &[u8] = row.try_get(index).map_err(engine_error)?;
        if self.family != Some(Family::Session) {
            return Ok(value.to_vec());
        }
        let sequence: Option<&[u8]> = row.try_get(index + 1).map_err(engine_error)?;
        let at_ms: Option<i64> = row.try_get(index + 2).map_err(engine_error)?;
        Ok(with_latest_reply(SessionRow::decode(value)?, sequence.zip(at_ms)).encode())
    }

    /// Returns an insert that takes one array per column. With `replace`, existing rows are overwritten;
    /// otherwise they cause an error.
    pub fn insert_sql(&self, replace: bool) -> String {
        let key = self.columns().map(|column| (column.name, column.kind.sql()));
        let columns: Vec<_> =
            key.chain([("value", "bytea")]).chain(self.derived_columns.iter().copied()).collect();
        let names: Vec<_> = columns.iter().map(|(name, _)| *name).collect();
        let arrays = columns.iter().enumerate().map(|(n, (_, kind))| format!("${}::{kind}[]", n + 1));
        let arrays: Vec<_> = arrays.collect();
        let mut sql = format!(
            "INSERT INTO {} ({}) SELECT * FROM unnest({})",
            self.name,
            names.join(", "),
            arrays.join(", ")
        );
        if replace {
            let key_columns = self.columns().count();
            let set = names.iter().skip(key_columns).map(|name| format!("{name} = excluded.{name}"));
            let set = set.collect::<Vec<_>>().join(", ");
            sql.push_str(&format!(" ON CONFLICT ({}) DO UPDATE SET {set}", self.key_names("")));
        }
        sql
    }

    /// Returns a delete that takes one array per key column.
    pub fn delete_sql(&self) -> String {
        let arrays =
            self.columns().enumerate().map(|(n, column)| format!("${}::{}[]", n + 1, column.kind.sql()));
        let key_matches = self.columns().map(|column| format!("rows.{0} = gone.{0}", column.name));
        format!(
            "DELETE FROM {} AS rows USING unnest({}) AS gone ({}) WHERE {}",
            self.name,
            arrays.collect::<Vec<_>>().join(", "),
            self.key_names(""),
            key_matches.collect::<Vec<_>>().join(" AND ")
        )
    }
}
