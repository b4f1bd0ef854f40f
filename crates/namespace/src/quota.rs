//! Quota enforcement. A write is checked twice: early, before bytes are uploaded, and exactly in its commit.

use hay_common::chunking::Chunking;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{CHUNK_BYTES_MAX, CUT_BYTES_MIN};

use super::apply::{Applied, Context, refuse};
use super::rows::{Rows, RowsError, read};
use crate::limits::TENANT_BYTES_MAX;
use crate::schema::keys;
use crate::schema::values::{EntryRow, Quota, UsageRow};

/// First state-machine version that limits a tenant to [`TENANT_BYTES_MAX`]. Earlier versions allow
/// `u64::MAX`.
const BYTES_BOUNDED_SINCE: u8 = 5;

/// Returns a tenant's usage row.
pub(super) fn usage(rows: &dyn Rows, tenant: TenantId) -> Result<UsageRow, RowsError> {
    Ok(read(rows, &keys::usage(tenant))?.unwrap_or_default())
}

pub(super) fn bytes(usage: &UsageRow) -> u64 {
    usage.logical_bytes.saturating_add(usage.uploading_bytes)
}

/// Files and directories both count, because each takes a metadata row.
fn objects(usage: &UsageRow) -> u64 {
    usage.files.saturating_add(usage.directories)
}

/// Returns a tenant's total file bytes after a file of `size` bytes replaces one of `gone` bytes.
///
/// # Errors
/// `quota_exceeded` if not every engine could represent the total. Server-side copies cost a client nothing,
/// so a tenant without a quota can get that far.
pub(super) fn bytes_with(
    context: &Context<'_, '_>,
    tenant: TenantId,
    (gone, size): (u64, u64),
) -> Applied<u64> {
    let before = usage(context.batch, tenant)?.logical_bytes;
    let max = if context.version < BYTES_BOUNDED_SINCE { u64::MAX } else { TENANT_BYTES_MAX };
    // A tenant that is already above the limit may still make changes that do not add to its total.
    let after = before.saturating_sub(gone).checked_add(size).filter(|after| *after <= max.max(before));
    match after {
        Some(bytes) => Ok(bytes),
        None => refuse(
            ErrorCode::QuotaExceeded,
            "the tenant's files would have more bytes than can be counted: remove some",
        ),
    }
}

/// Checks a command's effect on a tenant's usage, compared with `before`. A tenant that is already above a
/// limit may still make changes that do not add to it.
///
/// # Errors
/// `quota_exceeded` if the command exceeds a hard limit.
pub(super) fn settle(context: &Context<'_, '_>, tenant: TenantId, before: &UsageRow) -> Applied<()> {
    let after = usage(context.batch, tenant)?;
    within(before, &after)?;
    let Quota { soft_bytes, soft_objects, .. } = after.quota;
    let crossed = |max: Option<u64>, before, after| max.is_some_and(|max| before <= max && after > max);
    if crossed(soft_bytes, bytes(before), bytes(&after))
        || crossed(soft_objects, objects(before), objects(&after))
    {
        let (bytes, objects) = (bytes(&after), objects(&after));
        tracing::warn!(%tenant, bytes, objects, "a tenant is beyond a soft limit");
    }
    Ok(())
}

/// Fails with `quota_exceeded` if the step from `before` to `after` increases usage beyond a hard limit.
pub(super) fn within(before: &UsageRow, after: &UsageRow) -> Applied<()> {
    let beyond = |max: Option<u64>, before, after| max.filter(|max| after > *max && after > before);
    if let Some(max) = beyond(after.quota.hard_bytes, bytes(before), bytes(after)) {
        let uploads = match after.uploading_bytes {
            0 => String::new(),
            bytes => format!(", {bytes} of them in uploads that are under way"),
        };
        let text = format!("the tenant may store {max} bytes and would have {}{uploads}", bytes(after));
        return refuse(ErrorCode::QuotaExceeded, format!("{text}: remove files, or ask for more"));
    }
    if let Some(max) = beyond(after.quota.hard_objects, objects(before), objects(after)) {
        let would = objects(after);
        return refuse(
            ErrorCode::QuotaExceeded,
            format!(
                "the tenant may have {max} files and directories, and would have {would}: remove some, or ask for more"
            ),
        );
    }
    Ok(())
}

/// Whether this many more bytes and objects certainly fit the quota, even if they replace nothing.
pub(super) fn has_room(
    rows: &dyn Rows,
    tenant: TenantId,
    (more_bytes, more_objects): (u64, u64),
) -> Result<bool, RowsError> {
    let usage = usage(rows, tenant)?;
    let fits = |max: Option<u64>, used: u64, more| max.is_none_or(|max| used.saturating_add(more) <= max);
    Ok(fits(usage.quota.hard_bytes, bytes(&usage), more_bytes)
        && fits(usage.quota.hard_objects, objects(&usage), more_objects))
}

/// The early quota check for a file of `size` bytes. Returns the tenant's usage with the file. `missing` is
/// the number of parent directories to create.
///
/// # Errors
/// `quota_exceeded`.
pub(super) fn admit(
    rows: &dyn Rows,
    tenant: TenantId,
    (there, missing): (Option<&EntryRow>, usize),
    (size, chunking): (Option<u64>, Chunking),
) -> Applied<UsageRow> {
    let before = usage(rows, tenant)?;
    let size = size.unwrap_or_default();
    let is_one_chunk = match chunking {
        Chunking::Fixed => size <= CHUNK_BYTES_MAX as u64,
        Chunking::Content => size <= CUT_BYTES_MIN as u64,
    };
    // For a multi-chunk upload, the old file counts until the new one is complete.
    let goes = there.filter(|_| is_one_chunk).map_or(0, |old| old.content.size());
    let after = UsageRow {
        logical_bytes: before.logical_bytes.saturating_sub(goes).saturating_add(size),
        files: before.files + u64::from(there.is_none()),
        directories: before.directories + missing as u64,
        ..before
    };
    within(&before, &after)?;
    Ok(after)
}
