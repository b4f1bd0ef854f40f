//! Global counters, striped over rows so that no two transactions write the same row concurrently.
//!
//! Nearly every command changes a counter, so a single row would serialize them all. Each transaction
//! locks a row of its own (see [`super::locks`]), and a counter's value is the sum of all rows. A tenant command
//! sees large placeholder values, and only its delta is stored. This is safe because no tenant command depends
//! on a counter's value.

use hay_namespace::rows::RowsError;
use hay_namespace::schema::values::Counters;
use tokio_postgres::Row as SqlRow;

use crate::postgres::sql::statements::{Statement, engine_error};
use crate::postgres::sql::value::Value;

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

/// The placeholder value. It is large enough that no transaction can decrement it to zero.
const PLACEHOLDER: u64 = 1 << 40;

pub(crate) fn numbers(counters: &Counters) -> [u64; 9] {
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

pub(crate) fn counters(numbers: [u64; 9]) -> Counters {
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

/// Returns the placeholder counters that a concurrent command sees.
pub(crate) fn placeholders() -> Counters {
    counters([PLACEHOLDER; 9])
}

/// Returns the query that sums all stripes.
pub(crate) fn sum() -> String {
    let sums = NAMES.map(|name| format!("sum({name})::bigint"));
    format!("SELECT {} FROM counters", sums.join(", "))
}

/// Decodes the result of [`sum`]. Returns `None` if the table is empty.
pub(crate) fn read_sum(row: &SqlRow) -> Result<Option<Counters>, RowsError> {
    let mut sums = [0; 9];
    for (index, sum) in sums.iter_mut().enumerate() {
        match row.try_get::<_, Option<i64>>(index).map_err(engine_error)? {
            Some(number) => *sum = u64::try_from(number).unwrap_or(0),
            None => return Ok(None),
        }
    }
    Ok(Some(counters(sums)))
}

/// Returns the statement that adds the difference between `after` and `before` to one stripe.
pub(crate) fn add(stripe: i64, before: &Counters, after: &Counters) -> Statement {
    let difference = numbers(after)
        .into_iter()
        .zip(numbers(before))
        .map(|(after, before)| after.wrapping_sub(before) as i64);
    let values = std::iter::once(stripe).chain(difference).map(Value::Number).collect();
    let parameters = (1..=1 + NAMES.len()).map(|n| format!("${n}")).collect::<Vec<_>>().join(", ");
    let sums = NAMES.map(|name| format!("{name} = counters.{name} + excluded.{name}")).join(", ");
    let names = NAMES.join(", ");
    let sql = format!(
        "INSERT INTO counters (stripe, {names}) VALUES ({parameters}) ON CONFLICT (stripe) DO UPDATE SET {sums}"
    );
    Statement { sql, values }
}
