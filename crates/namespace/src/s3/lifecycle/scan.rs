//! Finds expired items, in bounded steps that only read.

use hay_metadata::s3::{Expiration, LifecycleRule};

use super::due::Expirer;
use crate::command::{Expired, Expiry};
use crate::limits::{LIFECYCLE_BATCH_MAX, LIFECYCLE_SCAN_ROWS_MAX};
use crate::rows::{Order, Rows, RowsError, TreeView, Walk, first};
use crate::schema::jobs::CursorRow;
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::escape::rows_under;
use crate::schema::s3::buckets::bucket_in;

/// The families that hold a bucket's items, in key order.
const FAMILIES: [Family; 3] = [Family::Entry, Family::History, Family::Multipart];

/// The position of a pass over all buckets that have rules. The default is the start.
pub type Cursor = CursorRow;

/// The result of one step of a pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Step {
    /// The command to propose, if anything has expired.
    pub expiry: Option<Expiry>,
    /// `None` at the end of the pass.
    pub next: Option<Cursor>,
}

/// Examines some rows of one bucket. `seed` is random, and becomes [`Expiry::seed`].
pub fn scan(rows: &dyn Rows, cursor: &Cursor, day_ms: u64, seed: u128) -> Result<Step, RowsError> {
    let all = keys::all(Family::BucketLifecycle);
    let Some((rules_key, _)) = first(rows, &(all.start.max(cursor.next.clone())..all.end), Order::Forward)?
    else {
        return Ok(Step::default());
    };
    let (tenant, bucket) =
        bucket_in(&rules_key).ok_or_else(|| RowsError::truncated_key(Family::BucketLifecycle))?;
    let (mut items, mut next_row) = (Vec::new(), None);
    if let Some(expirer) = Expirer::load(rows, tenant, bucket, day_ms, rows.clock_ms())? {
        let start = if rules_key == cursor.next { cursor.within.as_slice() } else { &[] };
        next_row = scan_bucket(&TreeView::new(rows, tenant)?, &expirer, start, &mut items)?;
    }
    let next = match next_row {
        Some(row) => Cursor { next: rules_key, within: row },
        None => Cursor { next: keys::under(rules_key).end, within: Key::new() },
    };
    let expiry = (!items.is_empty()).then_some(Expiry { tenant, bucket, day_ms, seed, items });
    Ok(Step { expiry, next: Some(next) })
}

/// Adds the expired items from the row `start` onwards. Returns the next row if a limit was reached.
fn scan_bucket(
    rows: &dyn Rows,
    expirer: &Expirer,
    start: &[u8],
    items: &mut Vec<Expired>,
) -> Result<Option<Key>, RowsError> {
    let (mut examined, mut next_row) = (0, None);
    for family in FAMILIES {
        let base = expirer.base(family);
        for prefix in prefixes(&expirer.rules, family) {
            let all = rows_under(&base, prefix);
            let range = all.start.max(start.to_vec())..all.end;
            if range.is_empty() {
                continue;
            }
            rows.walk(&range, Order::Forward, &mut |row_key, value| {
                if examined == LIFECYCLE_SCAN_ROWS_MAX || items.len() == LIFECYCLE_BATCH_MAX {
                    next_row = Some(row_key.to_vec());
                    return Ok(Walk::Stop);
                }
                examined += 1;
                let item =
                    expirer.item_at(family, row_key).ok_or_else(|| RowsError::truncated_key(family))?;
                if expirer.is_due(rows, &item, value)? {
                    items.push(item);
                }
                Ok(Walk::Continue)
            })?;
            if next_row.is_some() {
                return Ok(next_row);
            }
        }
    }
    Ok(None)
}

/// The key prefixes under which a rule can expire a row of the family. They are sorted and do not overlap.
fn prefixes(rules: &[LifecycleRule], family: Family) -> Vec<&str> {
    let applies = |rule: &&LifecycleRule| match family {
        Family::History => rule.noncurrent.is_some() || rule.expiration.is_some(),
        Family::Multipart => rule.abort_upload_days.is_some(),
        _ => matches!(rule.expiration, Some(Expiration::Days(_) | Expiration::Date(_))),
    };
    let enabled = rules.iter().filter(|rule| rule.is_enabled);
    let mut prefixes: Vec<&str> = enabled.filter(applies).map(|rule| rule.filter.prefix.as_str()).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
    prefixes
}
