//! The counters, spread over rows that are never written by two at once.
//!
//! Nearly every command counts something, so one row of counters would have all of them wait for each other. Each lane has its own, and
//! what counts is their sum. A command that runs beside others is shown counters that stand far from zero and keeps the difference that
//! it made: no command of a tenant decides by them.

use hay_namespace::rows::RowsError;
use hay_namespace::schema::values::Counters;
use tokio_postgres::Row as SqlRow;

use super::statements::{Statement, engine};
use super::value::Value;

const NAMES: [&str; 9] = [
    "contents_owned",
    "references_held",
    "copies",
    "copy_bytes",
    "delete_queue",
    "manifests_unpublished",
    "manifests_published",
    "manifests_draining",
    "sessions",
];

/// Far enough from zero for whatever one transaction takes away.
const AFLOAT: u64 = 1 << 40;

fn numbers(counters: &Counters) -> [u64; 9] {
    let Counters {
        contents_owned,
        references,
        copies,
        copy_bytes,
        delete_queue,
        manifests_unpublished,
        manifests_published,
        manifests_draining,
        sessions,
    } = *counters;
    [
        contents_owned,
        references,
        copies,
        copy_bytes,
        delete_queue,
        manifests_unpublished,
        manifests_published,
        manifests_draining,
        sessions,
    ]
}

fn counters(numbers: [u64; 9]) -> Counters {
    let [
        contents_owned,
        references,
        copies,
        copy_bytes,
        delete_queue,
        manifests_unpublished,
        manifests_published,
        manifests_draining,
        sessions,
    ] = numbers;
    Counters {
        contents_owned,
        references,
        copies,
        copy_bytes,
        delete_queue,
        manifests_unpublished,
        manifests_published,
        manifests_draining,
        sessions,
    }
}

/// What a command is shown that runs beside others.
pub(super) fn afloat() -> Counters {
    counters([AFLOAT; 9])
}

/// Asks for the sums.
pub(super) fn sum() -> String {
    let sums = NAMES.map(|name| format!("sum({name})::bigint"));
    format!("SELECT {} FROM counters", sums.join(", "))
}

/// The answer to [`sum`]; `None` where nothing was ever counted.
pub(super) fn read_sum(row: &SqlRow) -> Result<Option<Counters>, RowsError> {
    let mut sums = [0; 9];
    for (at, sum) in sums.iter_mut().enumerate() {
        match row.try_get::<_, Option<i64>>(at).map_err(engine)? {
            Some(number) => *sum = u64::try_from(number).unwrap_or(0),
            None => return Ok(None),
        }
    }
    Ok(Some(counters(sums)))
}

/// Adds to one of the rows what a transaction has made of the counters that it was shown.
pub(super) fn add(stripe: i64, shown: &Counters, now: &Counters) -> Statement {
    let difference =
        numbers(now).into_iter().zip(numbers(shown)).map(|(now, shown)| now.wrapping_sub(shown) as i64);
    let values = std::iter::once(stripe).chain(difference).map(Value::Number).collect();
    let places = (1..=1 + NAMES.len()).map(|n| format!("${n}")).collect::<Vec<_>>().join(", ");
    let sums = NAMES.map(|name| format!("{name} = counters.{name} + excluded.{name}")).join(", ");
    let names = NAMES.join(", ");
    let sql = format!(
        "INSERT INTO counters (stripe, {names}) VALUES ({places}) ON CONFLICT (stripe) DO UPDATE SET {sums}"
    );
    Statement { sql, values }
}
