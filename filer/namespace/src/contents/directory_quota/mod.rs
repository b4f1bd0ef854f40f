//! The quotas of directories (docs/design/tenants.md). Quotas do not nest, so at most one covers a path.
//!
//! A quota's row has an exact counter of the logical bytes of its files, noncurrent versions, multipart uploads and
//! resumable uploads. The trash and snapshots count only for the tenant. So do the chunks of a request that is still in
//! progress, and the parts of a tus concatenation, whose rows have no path.
//!
//! - A tenant without such quotas reads no further row. Its own row has the depth of its deepest quota, and a write
//!   looks up that many of its parents.
//! - Until the scan of the existing data ends, a write is refused only if the counted part exceeds the limit.
//! - A rename that needs several commands cannot cross a quota's boundary, because it is atomic and its size is
//!   unknown.

pub(crate) mod counter;

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::s3::Versioning;
use hay_metadata::undo::Address;

use crate::access::buckets::settings_at;
use crate::command::Context;
use crate::contents::loans::{self, Borrower, Lender};
use crate::rows::{
    OpResult, Order, Rows, RowsError, collect_keys, entry_at, first, read, refuse, unless_refused,
};
use crate::schema::directory_quotas::{QuotaRow, in_family, quota, quotas};
use crate::schema::keys::{self, Family, ID_BYTES, Key};
use crate::schema::values::{EntryRow, Row, TenantRow};

/// The length of a top-level directory's quota key.
const TOP_KEY_BYTES: usize = 1 + 2 * ID_BYTES;

/// See [`TenantRow::quota_depth_max`].
fn depth_max(rows: &dyn Rows, tenant: TenantId) -> Result<usize, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.map_or(0, |row| row.quota_depth_max.into()))
}

/// Whether any directory of the tenant has a quota. Every command has already read the row that says so.
pub(crate) fn is_used(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(depth_max(rows, tenant)? > 0)
}

/// The key that a quota on `path` would have, or `None` if the path is in no top-level directory.
pub(crate) fn key_of(rows: &dyn Rows, tenant: TenantId, path: &[u8]) -> Result<Option<Key>, RowsError> {
    let Some(slash) = path.iter().position(|byte| *byte == b'/') else { return Ok(None) };
    let (top, below) = path.split_at(slash + 1);
    Ok(read::<EntryRow>(rows, &keys::entry(tenant, top))?.map(|top| quota(tenant, top.id, below)))
}

/// Finds the quota that covers a result of [`key_of`].
fn find(rows: &dyn Rows, key: &[u8], depth_max: usize) -> Result<Option<(Key, QuotaRow)>, RowsError> {
    let prefixes = (TOP_KEY_BYTES..=key.len()).filter_map(|end| key.get(..end));
    let directories = prefixes.filter(|prefix| prefix.len() == TOP_KEY_BYTES || prefix.ends_with(b"/"));
    for directory in directories.take(depth_max) {
        if let Some(row) = read(rows, directory)? {
            return Ok(Some((directory.to_vec(), row)));
        }
    }
    Ok(None)
}

/// Like [`key_of`], but `None` for a tenant without quotas.
fn key_if_used(rows: &dyn Rows, tenant: TenantId, path: &[u8]) -> Result<Option<Key>, RowsError> {
    if is_used(rows, tenant)? { key_of(rows, tenant, path) } else { Ok(None) }
}

/// The quota of `path` or of one of its parents.
pub(crate) fn covering(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Option<QuotaRow>, RowsError> {
    let Some(key) = key_if_used(rows, tenant, path.as_bytes())? else { return Ok(None) };
    Ok(find(rows, &key, depth_max(rows, tenant)?)?.map(|(_, row)| row))
}

/// The quota of exactly this directory.
pub(crate) fn of(rows: &dyn Rows, tenant: TenantId, directory: &str) -> Result<Option<QuotaRow>, RowsError> {
    Ok(covering(rows, tenant, directory)?.filter(|row| row.path == directory))
}

/// The first quota on or below a directory.
pub(crate) fn within(
    rows: &dyn Rows,
    tenant: TenantId,
    directory: &str,
) -> Result<Option<QuotaRow>, RowsError> {
    let Some(key) = key_if_used(rows, tenant, directory.as_bytes())? else { return Ok(None) };
    let Some((_, value)) = first(rows, &keys::under(key), Order::Forward)? else { return Ok(None) };
    Ok(Some(QuotaRow::decode(&value)?))
}

/// The early check of a write at `path`, before its bytes are received.
///
/// # Errors
/// `quota_exceeded`.
pub(crate) fn admit(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    replaced: Option<&EntryRow>,
    size: Option<u64>,
) -> OpResult<()> {
    let freed_bytes = replaced.map_or(0, |old| old.content.size());
    let growth = size.unwrap_or_default().saturating_sub(freed_bytes);
    admit_growth(rows, tenant, path, growth, None)
}

/// Like [`admit`], for a write that adds `growth` bytes to the directory.
pub(crate) fn admit_growth(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    growth: u64,
    borrower: Option<Borrower<'_>>,
) -> OpResult<()> {
    match covering(rows, tenant, path)? {
        Some(row) if growth > 0 && !fits(rows, tenant, &row, growth, borrower)? => exceeded(&row),
        _ => Ok(()),
    }
}

/// Whether the directory is within its limit with `more_bytes`, not counting what uploads borrow.
fn fits(
    rows: &dyn Rows,
    tenant: TenantId,
    row: &QuotaRow,
    more_bytes: u64,
    borrower: Option<Borrower<'_>>,
) -> Result<bool, RowsError> {
    let excess_bytes = row.bytes.saturating_add(more_bytes).saturating_sub(row.limit_bytes);
    Ok(excess_bytes == 0 || loans::cover(rows, tenant, Lender::Directory(&row.path), borrower, excess_bytes)?)
}

/// Like [`admit`], for `size` bytes that replace the file at `path`, unless its bucket keeps that as a version.
pub(crate) fn admit_put(rows: &dyn Rows, tenant: TenantId, path: &str, size: Option<u64>) -> OpResult<()> {
    if unless_refused(admit(rows, tenant, path, None, size))?.is_some() {
        return Ok(());
    }
    let settings = settings_at(rows, tenant, Address::parse(path).original)?.unwrap_or_default();
    let replaced = entry_at(rows, tenant, path)?.filter(|_| settings.versioning != Versioning::Enabled);
    admit(rows, tenant, path, replaced.as_ref(), size)
}

/// The message has no numbers, because a writer may be from another tenant, or lack the right to list the directory.
fn exceeded<T>(row: &QuotaRow) -> OpResult<T> {
    let text = format!(
        "the write would exceed the quota of /{}; delete files or old versions there, abort its open \
         uploads (see `hay upload list --all`), or ask for a higher quota",
        row.path
    );
    refuse(ErrorCode::QuotaExceeded, text)
}

/// Refuses to rename or replace a directory that has or contains a quota. Its open uploads would stay behind.
pub(crate) fn check_renamable(rows: &dyn Rows, tenant: TenantId, directory: &str) -> OpResult<()> {
    let Some(row) = within(rows, tenant, directory)? else { return Ok(()) };
    let text = format!(
        "{directory:?} cannot be renamed or replaced, because /{} has a quota; remove the quota first",
        row.path
    );
    refuse(ErrorCode::PreconditionFailed, text)
}

/// Refuses a rename of unknown size across a quota's boundary.
pub(crate) fn check_large_rename(rows: &dyn Rows, tenant: TenantId, from: &str, to: &str) -> OpResult<()> {
    let source = covering(rows, tenant, from)?;
    let target = covering(rows, tenant, to)?;
    let is_crossing = source != target;
    let Some(row) = target.or(source).filter(|_| is_crossing) else { return Ok(()) };
    let text = format!(
        "{from:?} has too many entries to move into or out of /{}, which has a quota; copy and delete instead",
        row.path
    );
    refuse(ErrorCode::InvalidArgument, text)
}

/// Removes a directory's quota, if it has one. Its top-level directory must still exist.
pub(crate) fn remove(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    directory: &[u8],
) -> Result<(), RowsError> {
    let depth = directory.iter().filter(|byte| **byte == b'/').count();
    if depth > depth_max(context.batch, tenant)? {
        return Ok(());
    }
    let Some(key) = key_of(context.batch, tenant, directory)? else { return Ok(()) };
    if !context.exists(&key)? {
        return Ok(());
    }
    remove_rows(context, key);
    if first(context.batch, &quotas(tenant), Order::Forward)?.is_none()
        && let Some(row) = context.read::<TenantRow>(&keys::tenant(tenant))?
    {
        context.batch.put(keys::tenant(tenant), &TenantRow { quota_depth_max: 0, ..row });
    }
    Ok(())
}

fn remove_rows(context: &mut Context<'_, '_>, key: Key) {
    context.batch.remove(in_family(Family::QuotaScan, &key));
    context.batch.remove(key);
}

/// Removes up to `max` quotas of a deleted tenant. Returns the number removed.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let found = collect_keys(context.batch, &quotas(tenant), Order::Forward, max)?;
    let count = found.len();
    found.into_iter().for_each(|key| remove_rows(context, key));
    Ok(count)
}
