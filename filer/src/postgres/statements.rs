//! Builds SQL statements. Their text contains only names from [`super::tables`], and every value is a bound
//! parameter.

use std::cmp::Ordering;
use std::ops::Range;

use hay_namespace::rows::{Order, RowsError};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{Row, SessionRow};
use tokio_postgres::Row as SqlRow;
use uuid::Uuid;

use super::tables::{Column, Kind, Table};
use super::value::Value;

/// Joins a session's row with its newest stored reply. See [`latest`].
const LATEST: &str = " LEFT JOIN LATERAL (SELECT sequence, at_ms FROM answers WHERE answers.session_id = sessions.session_id \
                      ORDER BY sequence DESC LIMIT 1) AS latest ON true";

/// A statement with its bound parameters.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Statement {
    pub sql: String,
    pub values: Vec<Value>,
}

impl Statement {
    fn bind(&mut self, values: impl IntoIterator<Item = Value>) -> String {
        let names = values.into_iter().map(|value| {
            self.values.push(value);
            format!("${}", self.values.len())
        });
        names.collect::<Vec<_>>().join(", ")
    }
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

/// Updates a session's progress from its newest stored reply. Progress is not written to the session row,
/// because all commands of a gateway would then contend on that row.
pub(super) fn latest(mut session: SessionRow, answer: Option<(&[u8], i64)>) -> SessionRow {
    if let Some((sequence, at_ms)) = answer
        && let Ok(sequence) = sequence.try_into().map(u64::from_be_bytes)
    {
        session.highest = session.highest.max(sequence);
        session.used_ms = session.used_ms.max(at_ms.unsigned_abs());
    }
    session
}

pub(super) fn engine(error: tokio_postgres::Error) -> RowsError {
    RowsError::Engine(Box::new(error))
}

impl Table {
    fn columns(&self) -> impl Iterator<Item = &Column> {
        std::iter::once(&self.front).chain(&self.rest)
    }

    /// Returns the key column names, each followed by `after`.
    fn key_names(&self, after: &str) -> String {
        self.columns().map(|column| format!("{}{after}", column.name)).collect::<Vec<_>>().join(", ")
    }

    /// Splits `key` into column values. Also returns how `key` compares with the row key that has exactly
    /// those values, since a range bound can be shorter or longer than a row key.
    pub fn place(&self, key: &[u8]) -> (Vec<Value>, Ordering) {
        let Some(width) = self.front.kind.width() else {
            return (vec![value(self.front.kind, key)], Ordering::Equal);
        };
        let of_key = key.get(1..).unwrap_or_default();
        let (front, rest) = of_key.split_at_checked(width).unwrap_or((of_key, &[]));
        let rest_width = self.rest.map_or(Some(0), |column| column.kind.width());
        let compared = match rest_width {
            _ if front.len() < width => Ordering::Less,
            Some(rest_width) => rest.len().cmp(&rest_width),
            None => Ordering::Equal,
        };
        let mut place = vec![value(self.front.kind, front)];
        place.extend(self.rest.map(|column| value(column.kind, rest)));
        (place, compared)
    }

    /// Selects the row of one key. With `as_it_stands`, a session's row is not joined with its newest reply.
    pub fn one(&self, key: &[u8], as_it_stands: bool) -> Statement {
        let mut one = Statement::default();
        let (place, _) = self.place(key);
        let wanted = self.columns().zip(place);
        let wanted = wanted.map(|(column, value)| format!("{} = {}", column.name, one.bind([value])));
        let wanted = wanted.collect::<Vec<_>>().join(" AND ");
        let from = if as_it_stands { format!("value FROM {}", self.name) } else { self.value_from() };
        one.sql = format!("SELECT {from} WHERE {wanted}");
        one
    }

    /// Selects the rows for an array of keys. The table's key must be a single column.
    pub fn some(&self) -> String {
        let (names, value, Column { name, kind }) = (self.key_names(""), self.value_from(), self.front);
        format!("SELECT {names}, {value} WHERE {name} = ANY($1::{}[])", kind.sql())
    }

    /// Returns the value columns and the `FROM` clause.
    fn value_from(&self) -> String {
        match self.family {
            Some(Family::Session) => format!("value, latest.sequence, latest.at_ms FROM sessions{LATEST}"),
            _ => format!("value FROM {}", self.name),
        }
    }

    /// Selects the next page of `range`, which must lie in this table.
    pub fn page(&self, range: &Range<Key>, order: Order, rows_max: usize) -> Statement {
        let mut page = Statement::default();
        let wanted = self.within(range, &mut page);
        let (names, direction) = (self.key_names(""), if order == Order::Forward { "" } else { " DESC" });
        let limit = page.bind([Value::number(rows_max as u64)]);
        let (value, order) = (self.value_from(), self.key_names(direction));
        page.sql = format!("SELECT {names}, {value} WHERE {wanted} ORDER BY {order} LIMIT {limit}");
        page
    }

    /// Returns the SQL condition for keys in `range`. If they all share the first key column, it is tested
    /// for equality, so that the database scans only one partition.
    fn within(&self, range: &Range<Key>, statement: &mut Statement) -> String {
        let ((from, from_is), (to, to_is)) = (self.place(&range.start), self.place(&range.end));
        // A bound that is longer than a row key sorts after that row.
        let after = if from_is == Ordering::Greater { ">" } else { ">=" };
        let before = if to_is == Ordering::Greater { "<=" } else { "<" };
        let front_of = |key: &Key| Some(key.get(..1 + self.front.kind.width()?)?.to_vec());
        let front = front_of(&range.start);
        if let (Some(front), Some(rest), [one, from]) = (&front, self.rest, from.as_slice()) {
            let to = (front_of(&range.end).as_ref() == Some(front)).then(|| to.get(1).cloned()).flatten();
            if to.is_some() || range.end == keys::under(front.clone()).end {
                let (one, from) = (statement.bind([one.clone()]), statement.bind([from.clone()]));
                let to = to.map(|to| format!(" AND {} {before} {}", rest.name, statement.bind([to])));
                let front = self.front.name;
                return format!("{front} = {one} AND {} {after} {from}{}", rest.name, to.unwrap_or_default());
            }
        }
        let names = self.key_names("");
        let start = format!("({names}) {after} ({})", statement.bind(from));
        match self.family {
            // The range continues in the next table.
            Some(family) if range.end.first() != Some(&(family as u8)) => start,
            _ => format!("{start} AND ({names}) {before} ({})", statement.bind(to)),
        }
    }

    /// Decodes the key and value of a result row of [`Table::page`].
    pub fn read(&self, row: &SqlRow) -> Result<(Key, Vec<u8>), RowsError> {
        let mut key: Key = self.family.map(|family| family as u8).into_iter().collect();
        for (at, column) in self.columns().enumerate() {
            if column.kind == Kind::Id {
                key.extend_from_slice(row.try_get::<_, Uuid>(at).map_err(engine)?.as_bytes());
            } else {
                key.extend_from_slice(row.try_get::<_, &[u8]>(at).map_err(engine)?);
            }
        }
        Ok((key, self.read_value(row, self.columns().count())?))
    }

    /// Decodes the value, which starts at column `at`.
    pub fn read_value(&self, row: &SqlRow, at: usize) -> Result<Vec<u8>, RowsError> {
        let value: &[u8] = row.try_get(at).map_err(engine)?;
        if self.family != Some(Family::Session) || row.len() == at + 1 {
            return Ok(value.to_vec());
        }
        let sequence: Option<&[u8]> = row.try_get(at + 1).map_err(engine)?;
        let at_ms: Option<i64> = row.try_get(at + 2).map_err(engine)?;
        Ok(latest(SessionRow::decode(value)?, sequence.zip(at_ms)).encode())
    }

    /// Returns an insert that takes one array per column. With `replace`, existing rows are overwritten;
    /// otherwise they cause an error.
    pub fn write(&self, replace: bool) -> String {
        let key = self.columns().map(|column| (column.name, column.kind.sql()));
        let columns: Vec<_> = key.chain([("value", "bytea")]).chain(self.told.iter().copied()).collect();
        let names: Vec<_> = columns.iter().map(|(name, _)| *name).collect();
        let lists = columns.iter().enumerate().map(|(n, (_, kind))| format!("${}::{kind}[]", n + 1));
        let lists: Vec<_> = lists.collect();
        let mut sql = format!(
            "INSERT INTO {} ({}) SELECT * FROM unnest({})",
            self.name,
            names.join(", "),
            lists.join(", ")
        );
        if replace {
            let of_key = self.columns().count();
            let set = names.iter().skip(of_key).map(|name| format!("{name} = excluded.{name}"));
            let set = set.collect::<Vec<_>>().join(", ");
            sql.push_str(&format!(" ON CONFLICT ({}) DO UPDATE SET {set}", self.key_names("")));
        }
        sql
    }

    /// Returns a delete that takes one array per key column.
    pub fn remove(&self) -> String {
        let lists =
            self.columns().enumerate().map(|(n, column)| format!("${}::{}[]", n + 1, column.kind.sql()));
        let same = self.columns().map(|column| format!("rows.{0} = gone.{0}", column.name));
        format!(
            "DELETE FROM {} AS rows USING unnest({}) AS gone ({}) WHERE {}",
            self.name,
            lists.collect::<Vec<_>>().join(", "),
            self.key_names(""),
            same.collect::<Vec<_>>().join(" AND ")
        )
    }
}
