//! Makes an open upload count in full against a quota on distinct bytes, whether or not the tenant has its data.
//!
//! Each upload records the bytes that added no content, and its end subtracts exactly those. An `id` is that of an
//! unpublished manifest or of a multipart upload.
//!
//! A writer who measures the free space with refused uploads can still infer whether data was a duplicate: after
//! completing it, after replacing a part or ending one of two uploads of the same data, or just after an abort, because
//! new contents are freed in the background.

use hay_common::ids::TenantId;

use crate::command::Context;
use crate::contents::quota;
use crate::rows::RowsError;
use crate::schema::keys::ID_BYTES;
use crate::schema::uploads::{DuplicatesRow, duplicates};
use crate::schema::values::UsageRow;

/// Records the duplicates that a command has added to an upload, which now has `upload_bytes`.
pub(crate) fn count(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: &[u8; ID_BYTES],
    upload_bytes: u64,
    usage_before: &UsageRow,
) -> Result<(), RowsError> {
    if usage_before.distinct_bytes().is_none() && usage_before.duplicate_bytes == 0 {
        return Ok(());
    }
    let usage = quota::usage(context.batch, tenant)?;
    let full_bytes = quota::bytes(usage_before)
        .saturating_add(usage.uploading_bytes)
        .saturating_sub(usage_before.uploading_bytes);
    update(context, tenant, id, |bytes| {
        bytes.saturating_add(full_bytes).saturating_sub(quota::bytes(&usage)).min(upload_bytes)
    })
}

/// Takes the duplicates of an upload that has ended off the quota.
pub(crate) fn release(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: &[u8; ID_BYTES],
) -> Result<(), RowsError> {
    if quota::usage(context.batch, tenant)?.duplicate_bytes == 0 {
        return Ok(());
    }
    update(context, tenant, id, |_| 0)
}

fn update(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: &[u8; ID_BYTES],
    change: impl FnOnce(u64) -> u64,
) -> Result<(), RowsError> {
    let key = duplicates(tenant, id);
    let old = context.read::<DuplicatesRow>(&key)?.map_or(0, |row| row.0);
    let new = change(old);
    match new {
        _ if new == old => return Ok(()),
        0 => context.batch.remove(key),
        _ => context.batch.put(key, &DuplicatesRow(new)),
    }
    context.update_usage(tenant, |usage| {
        usage.duplicate_bytes = usage.duplicate_bytes.saturating_sub(old).saturating_add(new);
    })
}
