//! Counts open resumable and multipart uploads against the quota: each as an object, and their metadata as bytes
//! (docs/design/tenants.md).
//!
//! An upload's row records what was counted for it, and closing the upload subtracts exactly that. Uploads from
//! before [`SINCE`] therefore need no conversion.
//!
//! The usage row has separate totals for open uploads, so reported usage, soft limits and charges do not include them.
//!
//! - Short appends leave additional chunks at the end of a sequential upload, and each of them counts. Numbered chunks
//!   need no such count, because only the last may be short. The exception is an upload for a copy between stores, in
//!   which every chunk counts.
//! - Uploads that can replace a file may exceed the limit on objects by 32. These are uploads to an existing path,
//!   unless S3 keeps the old version, and parts for a tus concatenation, whose path is not known yet. Their data must
//!   still fit the limit on bytes.
//! - Files and directories are also checked without the uploads. Otherwise a tenant could rename the old file, complete
//!   the upload as a new one, and repeat that without end.
//! - The result of a completed upload, which is kept for a day, does not count.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use crate::command::Context;
use crate::contents::quota;
use crate::limits::{REPLACING_UPLOADS_MAX, UPLOAD_ITEM_BYTES};
use crate::rows::{OpResult, RowsError, refuse};
use crate::schema::tenants::UploadUsage;
use crate::schema::values::{Row, UsageRow};

/// First state-machine version that counts open uploads.
pub(crate) const SINCE: u8 = 15;

/// Counts a new upload, and returns what its `row` must record. One that `may_replace` a file adds no object when
/// it completes, so it is admitted at the limit too.
///
/// # Errors
/// `quota_exceeded`.
pub(crate) fn open(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    key: &[u8],
    row: &impl Row,
    may_replace: bool,
) -> OpResult<UploadUsage> {
    if context.version < SINCE {
        return Ok(UploadUsage::default());
    }
    // The expiry index repeats the key.
    let metadata_bytes = (2 * key.len() + row.encode().len()) as u64 + UPLOAD_ITEM_BYTES;
    let counted = UploadUsage { uploads: 1, metadata_bytes };
    let before = quota::usage(context.batch, tenant)?;
    let after = UsageRow { open: before.open.plus(counted), ..before };
    quota::check_bytes_with_loans(context.batch, tenant, &before, &after, None)?;
    if may_replace {
        check_replacing(&after)?;
    } else {
        quota::check_objects(&before, &after)?;
    }
    context.update_usage(tenant, |usage| usage.open = after.open)?;
    Ok(counted)
}

fn check_replacing(usage: &UsageRow) -> OpResult<()> {
    let Some(max) = usage.quota.hard_objects else { return Ok(()) };
    let free = max.saturating_sub(quota::entries(usage));
    if usage.open.uploads <= free.saturating_add(REPLACING_UPLOADS_MAX) {
        return Ok(());
    }
    refuse(
        ErrorCode::QuotaExceeded,
        format!(
            "the tenant's quota is {max} files and directories, and its open uploads already exceed that by \
             {REPLACING_UPLOADS_MAX}; complete or abort some uploads"
        ),
    )
}

/// Updates `counted` and the tree's usage after the number of an upload's parts or short chunks has changed. The
/// caller enforces the quota.
pub(crate) fn count_items(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    counted: &mut UploadUsage,
    added: u64,
    removed: u64,
) -> Result<(), RowsError> {
    if context.version < SINCE || added == removed {
        return Ok(());
    }
    let items = |count: u64| UploadUsage { uploads: 0, metadata_bytes: count * UPLOAD_ITEM_BYTES };
    let (old, new) = (*counted, counted.plus(items(added)).minus(items(removed)));
    *counted = new;
    context.update_usage(tenant, |usage| usage.open = usage.open.minus(old).plus(new))
}

/// Takes an upload off the quota. A completion reads the usage to compare with first, so that its file takes
/// the upload's place.
pub(crate) fn close(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    counted: UploadUsage,
) -> Result<(), RowsError> {
    // Any update advances the meter, which filers of an earlier version would not do here.
    if counted.is_zero() {
        return Ok(());
    }
    context.update_usage(tenant, |usage| usage.open = usage.open.minus(counted))
}
