//! Quota enforcement. A write is checked twice: early, before bytes are uploaded, and exactly in its commit.

use hay_common::chunking::Chunking;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{CDC_CHUNK_BYTES_MIN, CHUNK_BYTES_MAX};
use hay_metadata::tenants::Quota;

use crate::command::Context;
use crate::contents::loans::{self, Borrower, Lender};
use crate::limits::{TENANT_BYTES_MAX, UPLOAD_METADATA_FREE_BYTES};
use crate::rows::{OpResult, Rows, RowsError, read, refuse};
use crate::schema::keys;
use crate::schema::values::{EntryRow, TenantRow, UsageRow};

/// First state-machine version that limits a tenant to [`TENANT_BYTES_MAX`]. Earlier versions allow
/// `u64::MAX`.
const BYTES_BOUNDED_SINCE: u8 = 5;

/// Returns a tenant's usage row.
pub(crate) fn usage(rows: &dyn Rows, tenant: TenantId) -> Result<UsageRow, RowsError> {
    Ok(read(rows, &keys::usage(tenant))?.unwrap_or_default())
}

/// Whether the trash keeps deleted and replaced files, which then still count.
pub(crate) fn has_trash(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.trash_keep_ms.is_some()))
}

/// The bytes of files and of uploads in progress, as the quota counts them.
pub(crate) fn bytes(usage: &UsageRow) -> u64 {
    usage.distinct_bytes().unwrap_or(usage.logical_bytes.saturating_add(usage.uploading_bytes))
}

/// Predicts the usage after an upload of `added_bytes` replaces a file of `replaced_bytes`. Distinct bytes grow by
/// the full size, because a credit would tell the uploader which contents the tenant has elsewhere.
pub(crate) fn with_upload(mut usage: UsageRow, replaced_bytes: u64, added_bytes: u64) -> UsageRow {
    usage.logical_bytes = usage.logical_bytes.saturating_sub(replaced_bytes).saturating_add(added_bytes);
    if let Some(distinct) = &mut usage.distinct {
        distinct.bytes = distinct.bytes.saturating_add(added_bytes);
    }
    usage
}

/// Checks that data fits a quota on distinct bytes, even if it is a duplicate. The chunks of an open upload are
/// counted by [`super::duplicates`] instead.
pub(crate) fn check_full_size(usage: &UsageRow, size: u64) -> OpResult<()> {
    match usage.distinct_bytes() {
        Some(_) => check_bytes(usage, &with_upload(*usage, 0, size)),
        None => Ok(()),
    }
}

/// The metadata of open uploads that counts against the hard limit on bytes.
fn metadata_bytes(usage: &UsageRow) -> u64 {
    usage.open.metadata_bytes.saturating_sub(UPLOAD_METADATA_FREE_BYTES)
}

/// The bytes that count against the hard limit.
fn counted_bytes(usage: &UsageRow) -> u64 {
    bytes(usage).saturating_add(metadata_bytes(usage))
}

/// The number of files and directories.
pub(crate) fn entries(usage: &UsageRow) -> u64 {
    usage.files.saturating_add(usage.directories)
}

/// The objects that count against the hard limit: entries and open uploads, because each takes a metadata row.
fn counted_objects(usage: &UsageRow) -> u64 {
    entries(usage).saturating_add(usage.open.uploads)
}

/// Returns a tenant's total file bytes after a file of `size` bytes replaces one of `replaced` bytes.
///
/// # Errors
/// `quota_exceeded` if not every engine could represent the total. Server-side copies cost a client nothing,
/// so a tenant without a quota can get that far.
pub(crate) fn total_bytes_after(
    context: &Context<'_, '_>,
    tenant: TenantId,
    replaced: u64,
    size: u64,
) -> OpResult<u64> {
    let bytes_before = usage(context.batch, tenant)?.logical_bytes;
    let max = if context.version < BYTES_BOUNDED_SINCE { u64::MAX } else { TENANT_BYTES_MAX };
    // A tenant that is already above the limit may still make changes that do not add to its total.
    let bytes_after = bytes_before
        .saturating_sub(replaced)
        .checked_add(size)
        .filter(|bytes_after| *bytes_after <= max.max(bytes_before));
    match bytes_after {
        Some(bytes) => Ok(bytes),
        None => refuse(
            ErrorCode::QuotaExceeded,
            "the tenant's total size would exceed the maximum that can be recorded; delete some files",
        ),
    }
}

/// Checks a command's effect on a tenant's usage, compared with `usage_before`. A tenant that is already
/// above a limit may still make changes that do not add to it.
///
/// # Errors
/// `quota_exceeded` if the command exceeds a hard limit.
pub(crate) fn enforce(context: &Context<'_, '_>, tenant: TenantId, usage_before: &UsageRow) -> OpResult<()> {
    let usage_after = usage(context.batch, tenant)?;
    check_hard_limits(context.batch, tenant, usage_before, &usage_after, None)?;
    let Quota { soft_bytes, soft_objects, .. } = usage_after.quota;
    let crossed = |max: Option<u64>, old, new| max.is_some_and(|max| old <= max && new > max);
    if crossed(soft_bytes, bytes(usage_before), bytes(&usage_after))
        || crossed(soft_objects, entries(usage_before), entries(&usage_after))
    {
        let (bytes, objects) = (bytes(&usage_after), entries(&usage_after));
        tracing::warn!(%tenant, bytes, objects, "soft quota exceeded");
    }
    Ok(())
}

/// Checks the completion of an upload that had a loan and `upload_bytes` of data. Its file is checked like a new
/// write, because the old one may have stayed.
///
/// # Errors
/// `quota_exceeded`.
pub(crate) fn enforce_after_loan(
    rows: &dyn Rows,
    tenant: TenantId,
    usage_before: &UsageRow,
    upload_bytes: u64,
) -> OpResult<()> {
    let uploading_bytes = usage_before.uploading_bytes.saturating_sub(upload_bytes);
    let without_upload = UsageRow { uploading_bytes, ..*usage_before };
    check_bytes_with_loans(rows, tenant, &without_upload, &usage(rows, tenant)?, None)
}

/// Fails with `quota_exceeded` if the step from `usage_before` to `usage_after` increases usage beyond a hard
/// limit.
pub(crate) fn check_hard_limits(
    rows: &dyn Rows,
    tenant: TenantId,
    usage_before: &UsageRow,
    usage_after: &UsageRow,
    borrower: Option<Borrower<'_>>,
) -> OpResult<()> {
    check_bytes_with_loans(rows, tenant, usage_before, usage_after, borrower)?;
    check_objects(usage_before, usage_after)
}

/// Returns the limit `max` if `measure` grows beyond it.
fn exceeded(
    max: Option<u64>,
    measure: fn(&UsageRow) -> u64,
    before: &UsageRow,
    after: &UsageRow,
) -> Option<u64> {
    max.filter(|max| measure(after) > *max && measure(after) > measure(before))
}

/// Checks the limit on bytes, which does not count what uploads borrow.
pub(super) fn check_bytes_with_loans(
    rows: &dyn Rows,
    tenant: TenantId,
    before: &UsageRow,
    after: &UsageRow,
    borrower: Option<Borrower<'_>>,
) -> OpResult<()> {
    if let Some(max) = exceeded(after.quota.hard_bytes, counted_bytes, before, after)
        && loans::cover(rows, tenant, Lender::Tenant, borrower, counted_bytes(after) - max)?
    {
        return Ok(());
    }
    check_bytes(before, after)
}

fn check_bytes(before: &UsageRow, after: &UsageRow) -> OpResult<()> {
    let Some(max) = exceeded(after.quota.hard_bytes, counted_bytes, before, after) else { return Ok(()) };
    let uploads = match (after.uploading_bytes, metadata_bytes(after)) {
        (0, 0) => String::new(),
        (data, 0) => format!(" ({data} bytes are in uploads in progress: see `hay upload list --all`)"),
        (data, metadata) => {
            format!(" ({data} bytes are in uploads in progress, and {metadata} bytes in their metadata)")
        }
    };
    let excess = counted_bytes(after).saturating_sub(max);
    let unit = match after.distinct_bytes() {
        Some(_) => "bytes (`--count distinct`, under which an upload needs room for its full size)",
        None => "bytes",
    };
    refuse(
        ErrorCode::QuotaExceeded,
        format!(
            "the tenant's quota is {max} {unit}, and this write would exceed it by {excess} bytes{uploads}; \
             delete files or ask for a higher quota (snapshots and the trash count too: see `hay trash empty`)"
        ),
    )
}

pub(super) fn check_objects(before: &UsageRow, after: &UsageRow) -> OpResult<()> {
    // Entries are also checked alone. An upload that was admitted beyond the limit to replace a file could
    // otherwise become a new file, once the old one has been renamed.
    let exceeded_by =
        |measure: fn(&UsageRow) -> u64| exceeded(after.quota.hard_objects, measure, before, after);
    let Some(max) = exceeded_by(counted_objects).or_else(|| exceeded_by(entries)) else { return Ok(()) };
    let (uploads, advice) = match after.open.uploads {
        0 => (String::new(), "delete some"),
        count => (format!(", including {count} in open uploads"), "delete some, abort uploads"),
    };
    let total = counted_objects(after);
    refuse(
        ErrorCode::QuotaExceeded,
        format!(
            "the tenant's quota is {max} files and directories, and this write would bring it to \
             {total}{uploads}; {advice} or ask for a higher quota \
             (snapshots and the trash count too: see `hay trash empty`)"
        ),
    )
}

/// Whether this many more bytes and objects certainly fit the quota, even if they replace nothing.
pub(crate) fn fits(
    rows: &dyn Rows,
    tenant: TenantId,
    more_bytes: u64,
    more_objects: u64,
) -> Result<bool, RowsError> {
    let usage = usage(rows, tenant)?;
    let fits = |max: Option<u64>, used: u64, more| max.is_none_or(|max| used.saturating_add(more) <= max);
    Ok(fits(usage.quota.hard_bytes, counted_bytes(&usage), more_bytes)
        && fits(usage.quota.hard_objects, counted_objects(&usage), more_objects))
}

/// The early quota check for a file of `size` bytes. Returns the tenant's usage with the file.
/// `missing_parents` is the number of parent directories to create, and `existing` is the file that would be
/// replaced.
///
/// # Errors
/// `quota_exceeded`.
pub(crate) fn admit(
    rows: &dyn Rows,
    tenant: TenantId,
    existing: Option<&EntryRow>,
    missing_parents: usize,
    size: Option<u64>,
    chunking: Chunking,
    borrower: Option<Borrower<'_>>,
) -> OpResult<UsageRow> {
    let usage_before = usage(rows, tenant)?;
    let size = size.unwrap_or_default();
    let is_one_chunk = match chunking {
        Chunking::Fixed => size <= CHUNK_BYTES_MAX as u64,
        Chunking::Content => size <= CDC_CHUNK_BYTES_MIN as u64,
    };
    // For a multi-chunk upload, the old file counts until the new one is complete.
    let freed_bytes = existing.filter(|_| is_one_chunk).map_or(0, |old| old.content.size());
    let usage_after = UsageRow {
        files: usage_before.files + u64::from(existing.is_none()),
        directories: usage_before.directories + missing_parents as u64,
        ..with_upload(usage_before, freed_bytes, size)
    };
    check_hard_limits(rows, tenant, &usage_before, &usage_after, borrower)?;
    Ok(usage_after)
}
