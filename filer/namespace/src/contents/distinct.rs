//! Counts a tenant's *distinct bytes*: the total size of the contents that it references, each counted once.
//!
//! Only a tenant whose quota counts them has the counter. A scan in hash order builds it in bounded steps.
//! Meanwhile, writes adjust it for the contents that the scan has passed (docs/design/tenants.md).
//!
//! The sum changes only with a content's first and last reference, so a delete needs no search and cannot raise it. The
//! quota counts logical bytes until the scan is complete.
//!
//! Rechunking needs quota for a second copy, because the new chunks are new contents. Without that quota, a multipart
//! object keeps the chunks of its parts.

use hay_common::ids::{ContentHash, TenantId};

use crate::command::Context;
use crate::contents::quota;
use crate::limits::DISTINCT_SCAN_CONTENTS_MAX;
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::charging::{owned, owned_content};
use crate::schema::keys::{self, Family};
use crate::schema::values::{ContentRefRow, DISTINCT_QUOTA_SINCE, DistinctUsage, Row};

/// The counter before the first step of the scan.
const UNSCANNED: DistinctUsage = DistinctUsage { bytes: 0, next: Some(ContentHash([0; _])) };

/// Whether the tenant's scan has begun and is not complete.
pub(crate) fn is_scanning(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(quota::usage(rows, tenant)?.distinct.is_some_and(|distinct| distinct.next.is_some()))
}

/// Begins or continues the scan. Does nothing once it is complete.
pub(crate) fn scan(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    let mut distinct = quota::usage(context.batch, tenant)?.distinct.unwrap_or(UNSCANNED);
    let Some(start) = distinct.next.take() else { return Ok(()) };
    let remaining = keys::content_ref(tenant, &start)..owned(tenant).end;
    let mut count = 0;
    context.batch.walk(&remaining, Order::Forward, &mut |key, value| {
        if count == DISTINCT_SCAN_CONTENTS_MAX {
            distinct.next =
                Some(owned_content(key).ok_or_else(|| RowsError::truncated_key(Family::ContentRef))?);
            return Ok(Walk::Stop);
        }
        count += 1;
        distinct.bytes = distinct.bytes.saturating_add(ContentRefRow::decode(value)?.size.into());
        Ok(Walk::Continue)
    })?;
    context.update_usage(tenant, |usage| usage.distinct = Some(distinct))
}

/// Adds the size of a content at the tenant's first reference, or subtracts it at the last.
pub(super) fn adjust(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    change_bytes: i64,
) -> Result<(), RowsError> {
    if context.version < DISTINCT_QUOTA_SINCE {
        return Ok(());
    }
    let distinct = quota::usage(context.batch, tenant)?.distinct;
    let Some(mut distinct) = distinct.filter(|distinct| distinct.covers(hash)) else { return Ok(()) };
    distinct.bytes = distinct.bytes.saturating_add_signed(change_bytes);
    context.update_usage(tenant, |usage| usage.distinct = Some(distinct))
}
