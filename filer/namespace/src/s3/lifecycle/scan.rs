//! Finds expired items, in bounded steps that only read.
//!
//! Expiry scans a bucket's rows instead of keeping an index by due time, which every write and every change of a rule
//! would have to update. A scan notes the earliest time at which a row can expire. Later passes skip the bucket until
//! then, or, if its tenant has changed anything, until the next midnight. New rules, a restart and an expiry cause
//! another scan.

use std::ops::Range;

use hay_metadata::s3::{Expiration, LifecycleRule};

use super::due::Expirer;
use super::surveys::{Finding, Survey, Surveys};
use crate::command::{Expired, Expiry};
use crate::limits::{LIFECYCLE_BATCH_MAX, LIFECYCLE_SCAN_ROWS_MAX};
use crate::rows::{Order, Rows, RowsError, TreeView, Walk, first, read};
use crate::schema::jobs::CursorRow;
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::escape::rows_under;
use crate::schema::s3::buckets::bucket_in;
use crate::schema::values::FeedRow;
use crate::tree::arrival::Arrivals;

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
    /// For [`Surveys::record`].
    pub finding: Option<Finding>,
}

/// Examines some rows of one bucket. `seed` is random, and becomes [`Expiry::seed`].
pub fn scan(
    rows: &dyn Rows,
    cursor: &Cursor,
    surveys: &Surveys,
    day_ms: u64,
    seed: u128,
) -> Result<Step, RowsError> {
    let all = keys::all(Family::BucketLifecycle);
    let Some((rules_key, rules)) =
        first(rows, &(all.start.max(cursor.next.clone())..all.end), Order::Forward)?
    else {
        return Ok(Step::default());
    };
    let (tenant, bucket) =
        bucket_in(&rules_key).ok_or_else(|| RowsError::truncated_key(Family::BucketLifecycle))?;
    let (mut items, mut next_row, mut finding) = (Vec::new(), None, None);
    if let Some(expirer) = Expirer::load(rows, tenant, bucket, day_ms, rows.clock_ms())? {
        let mut start = if rules_key == cursor.next { cursor.within.clone() } else { Key::new() };
        let mut survey = surveys.running(&rules_key);
        if start.is_empty() {
            let feed: FeedRow = read(rows, &keys::feed(tenant))?.unwrap_or_default();
            let new = Survey::start(&rules, feed.last, expirer.now_ms, day_ms);
            let valid = surveys.previous(&rules_key).filter(|previous| previous.covers(&new, expirer.now_ms));
            if valid.is_some() {
                // The change feed does not show new uploads.
                start = keys::all(Family::Multipart).start;
            }
            survey = valid.or(Some(new));
        }
        next_row = scan_bucket(&TreeView::new(rows, tenant)?, &expirer, &start, &mut items, &mut survey)?;
        let is_complete = next_row.is_none();
        finding = survey.map(|survey| Finding { rules_key: rules_key.clone(), survey, is_complete });
    }
    let next = match next_row {
        Some(row) => Cursor { next: rules_key, within: row },
        None => Cursor { next: keys::under(rules_key).end, within: Key::new() },
    };
    let expiry = (!items.is_empty()).then_some(Expiry { tenant, bucket, day_ms, seed, items });
    Ok(Step { expiry, next: Some(next), finding })
}

/// Adds the expired items from the row `start` onwards. Returns the next row if a limit was reached.
fn scan_bucket(
    rows: &dyn Rows,
    expirer: &Expirer,
    start: &[u8],
    items: &mut Vec<Expired>,
    survey: &mut Option<Survey>,
) -> Result<Option<Key>, RowsError> {
    let (mut examined, mut next_row) = (0, None);
    let mut arrivals = Arrivals::new(expirer.tenant);
    for family in FAMILIES {
        let (ranges, order) = remaining_ranges(expirer, family, start);
        for range in ranges {
            rows.walk(&range, order, &mut |row_key, value| {
                if examined == LIFECYCLE_SCAN_ROWS_MAX || items.len() == LIFECYCLE_BATCH_MAX {
                    next_row = Some(row_key.to_vec());
                    return Ok(Walk::Stop);
                }
                examined += 1;
                let item =
                    expirer.item_at(family, row_key).ok_or_else(|| RowsError::truncated_key(family))?;
                if expirer.is_due(rows, &mut arrivals, &item, value)? {
                    survey.iter_mut().filter(|_| family != Family::Multipart).for_each(Survey::add_expired);
                    items.push(item);
                } else if let Some(survey) = survey.as_mut()
                    && let Some(earliest_ms) = expirer.earliest(&item, value)?
                {
                    survey.add_kept(earliest_ms, expirer.now_ms);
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

/// The ranges of a family that remain at the row `start`, in the order of the scan.
///
/// A history is scanned backwards, which is oldest first. A version's expiry depends on the next newer one, and the
/// search for that would otherwise pass all versions that were just deleted.
fn remaining_ranges(expirer: &Expirer, family: Family, start: &[u8]) -> (Vec<Range<Key>>, Order) {
    let base = expirer.base(family);
    let is_backwards = family == Family::History;
    let remaining = |all: Range<Key>| match is_backwards && start.first() == base.first() {
        true => all.start..all.end.min([start, &[0]].concat()),
        false => all.start.max(start.to_vec())..all.end,
    };
    let ranges =
        prefixes(&expirer.rules, family).into_iter().map(|prefix| remaining(rows_under(&base, prefix)));
    let ranges = ranges.filter(|range| !range.is_empty());
    if is_backwards { (ranges.rev().collect(), Order::Reverse) } else { (ranges.collect(), Order::Forward) }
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
