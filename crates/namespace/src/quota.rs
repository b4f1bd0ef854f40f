//! What a tenant may use. Checked twice: before bytes move, and in the commit, where it is exact.

use hay_common::chunking::Chunking;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{CHUNK_BYTES_MAX, CUT_BYTES_MIN};

use super::apply::{Applied, Context, refuse};
use super::rows::{Rows, RowsError, read};
use crate::limits::TENANT_BYTES_MAX;
use crate::schema::keys;
use crate::schema::values::{EntryRow, Quota, UsageRow};

/// From this version of what commands do on a tenant has at most [`TENANT_BYTES_MAX`]; before, what 64 bits hold.
const BYTES_BOUNDED_SINCE: u8 = 5;

/// What a tenant uses.
pub(super) fn usage(rows: &dyn Rows, tenant: TenantId) -> Result<UsageRow, RowsError> {
    Ok(read(rows, &keys::usage(tenant))?.unwrap_or_default())
}

pub(super) fn bytes(usage: &UsageRow) -> u64 {
    usage.logical_bytes.saturating_add(usage.uploading_bytes)
}

/// Files and directories: either is a row that somebody has to keep.
fn objects(usage: &UsageRow) -> u64 {
    usage.files.saturating_add(usage.directories)
}

/// The bytes of a tenant's files once one of `size` bytes stands where `gone` bytes did.
///
/// # Errors
/// `quota_exceeded` where not every engine could count them. Copies cost a client nothing: without a limit he comes that far.
pub(super) fn bytes_with(
    context: &Context<'_, '_>,
    tenant: TenantId,
    (gone, size): (u64, u64),
) -> Applied<u64> {
    let before = usage(context.batch, tenant)?.logical_bytes;
    let max = if context.version < BYTES_BOUNDED_SINCE { u64::MAX } else { TENANT_BYTES_MAX };
    // Whoever has more already may do what does not add to it.
    let after = before.saturating_sub(gone).checked_add(size).filter(|after| *after <= max.max(before));
    match after {
        Some(bytes) => Ok(bytes),
        None => refuse(
            ErrorCode::QuotaExceeded,
            "the tenant's files would have more bytes than can be counted: remove some",
        ),
    }
}

/// Looks at what a command has done to a tenant's usage since it was `before`. Whoever is beyond a limit already may do
/// what does not add to it.
///
/// # Errors
/// `quota_exceeded` where it goes beyond a hard limit.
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

/// Whether a tenant may go from one to the other.
///
/// # Errors
/// `quota_exceeded`.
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

/// Whether so many bytes, files and directories more are surely no more than a tenant may have, whatever they replace.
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

/// Whether a file of `size` bytes may come, as far as that is known before, and what the tenant would use with it. `missing`: directories that are made for it.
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
    // Of several chunks: the old file counts until the new one is complete.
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
