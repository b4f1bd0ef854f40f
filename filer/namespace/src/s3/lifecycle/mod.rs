//! Lifecycle rules, which expire objects, noncurrent versions, delete markers and unfinished uploads.
//!
//! The leading filer scans a snapshot, and proposes a command only for what has expired. The command decides
//! again for each item, so it may be late or repeated.

mod due;
mod rules;
pub(crate) mod scan;
mod surveys;

use self::due::Expirer;
use super::{SINCE, multipart, objects};
use crate::command::{Context, Expired, Expiry};
use crate::limits::LIFECYCLE_BATCH_MAX;
use crate::rows::{OpResult, RenameOverlay, Rows, RowsError};
use crate::schema::values::{EntryRow, Row};
use crate::tree::arrival::Arrivals;

pub use self::rules::DAY;
pub(crate) use self::rules::expiry_of;
pub use self::scan::{Cursor, Step, scan};
pub use self::surveys::{Finding, Surveys};

/// Applies the command, and returns the number of items removed.
pub(crate) fn expire(context: &mut Context<'_, '_>, request: &Expiry) -> OpResult<u64> {
    let Expiry { tenant, bucket, day_ms, mut seed, .. } = *request;
    let expirer = Expirer::load(context.batch, tenant, bucket, day_ms, context.wall_ms)?;
    let Some(expirer) = expirer.filter(|_| context.version >= SINCE) else { return Ok(0) };
    let overlay = RenameOverlay::load(context.batch, tenant)?;
    context.batch.set_overlay(overlay);
    let items = || request.items.iter().take(LIFECYCLE_BATCH_MAX);
    context.batch.prefetch(items().map(|item| expirer.row_key(item)).collect())?;
    let mut arrivals = Arrivals::new(tenant);
    let mut removed = 0;
    for item in items() {
        let row_key = expirer.row_key(item);
        let Some(value) = context.batch.get(&row_key)? else { continue };
        if !expirer.is_due(context.batch, &mut arrivals, item, &value)? {
            continue;
        }
        // A delete takes consecutive ids from its seed, at most one for each segment of its path.
        seed = seed.wrapping_add(1 << 16);
        let is_removed = match item {
            Expired::Current(_) => objects::expire(context, tenant, &expirer.path(item), None, seed)?,
            Expired::History(..) => {
                let version = EntryRow::decode(&value).map_err(RowsError::from)?.version_id();
                objects::expire(context, tenant, &expirer.path(item), Some(version), seed)?
            }
            Expired::Upload(..) => multipart::abort_upload(context, &row_key)?,
        };
        removed += u64::from(is_removed);
    }
    Ok(removed)
}
