//! Lets an upload borrow the quota of the file that it will replace (docs/design/tenants.md).
//!
//! A *loan* row only names the upload and its path. What it borrows is computed whenever a write would otherwise be
//! refused, so a delete, a rename or a new setting can leave no stale credit.
//!
//! - For each path, the borrowed bytes are the smaller of its largest upload and the file that a completion would free.
//! - Every write is checked without the borrowed bytes, so a replacement takes no quota from other writers.
//! - The completion of an upload with a loan is checked like a new write. Other completions only move bytes that have
//!   already fitted.
//! - A directory lends even with the trash, which its quota does not count.

use std::collections::BTreeMap;

use hay_common::ids::{ManifestId, TenantId, UploadId};
use hay_metadata::s3::Versioning;
use hay_metadata::undo::Address;

use crate::access::buckets::settings_at;
use crate::command::Context;
use crate::contents::directory_quota::{self, counter};
use crate::contents::quota;
use crate::limits::{LOAN_MANIFESTS_MAX, LOANS_MAX};
use crate::rows::{Batch, Order, Rows, RowsError, Walk, collect_keys, entry_at, read};
use crate::schema::keys::{self, Family};
use crate::schema::loans::{LoanRow, loan, loans};
use crate::schema::s3::multipart::MultipartRow;
use crate::schema::values::{ManifestRow, ManifestState, Row, SERVICE_SINCE};

/// Data that an upload is about to receive, for an early check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Borrower<'p> {
    pub path: &'p str,
    pub bytes: u64,
    /// Whether the upload is only starting, so that its bytes do not add to those of another at its path.
    pub is_new: bool,
}

/// The quota from which uploads borrow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lender<'p> {
    Tenant,
    /// The quota of this directory.
    Directory(&'p str),
}

/// The id at the end of the key of a resumable or multipart upload.
fn id_in(upload: &[u8]) -> Result<UploadId, RowsError> {
    let id = upload.last_chunk::<{ keys::ID_BYTES }>().and_then(|id| UploadId::from_slice(id));
    id.ok_or_else(|| RowsError::truncated_key(Family::Upload))
}

/// Lets the upload with the key `upload` borrow, if it would replace a file under a quota. This precedes the addition
/// of its data, which may first go into `manifest`.
pub(crate) fn take(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    upload: &[u8],
    path: &str,
    manifest: Option<ManifestId>,
) -> Result<(), RowsError> {
    if context.version < SERVICE_SINCE || !has_lender(context.batch, tenant, path)? {
        return Ok(());
    }
    let key = loan(tenant, id_in(upload)?);
    let old_row = context.read::<LoanRow>(&key)?;
    // A visitor with a narrow token must not take all loans from the tenant's own uploads.
    let loans_max = if context.scope.is_some() { LOANS_MAX / 2 } else { LOANS_MAX };
    if old_row.is_none()
        && (freed_bytes(context.batch, tenant, path)? == 0
            || collect_keys(context.batch, &loans(tenant), Order::Forward, loans_max)?.len() == loans_max)
    {
        return Ok(());
    }
    let mut manifests = old_row.as_ref().map(|row| row.manifests.clone()).unwrap_or_default();
    if let Some(new) = manifest.filter(|new| !manifests.contains(new)) {
        for earlier in std::mem::take(&mut manifests) {
            if unpublished_bytes(context.batch, tenant, earlier)? > 0 {
                manifests.push(earlier);
            }
        }
        manifests.push(new);
        manifests.truncate(LOAN_MANIFESTS_MAX);
    }
    let row = LoanRow { upload: upload.to_vec(), path: path.to_owned(), manifests };
    if old_row.as_ref() != Some(&row) {
        context.batch.put(key, &row);
    }
    Ok(())
}

/// Removes the loan of an upload that ends. Returns whether it had one.
pub(crate) fn end(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    upload: UploadId,
) -> Result<bool, RowsError> {
    let key = loan(tenant, upload);
    let has_loan = context.version >= SERVICE_SINCE && context.exists(&key)?;
    if has_loan {
        context.batch.remove(key);
    }
    Ok(has_loan)
}

/// Whether the current command has ended a loan of the upload with this key.
pub(super) fn has_just_ended(batch: &Batch<'_>, tenant: TenantId, upload: &[u8]) -> Result<bool, RowsError> {
    let key = loan(tenant, id_in(upload)?);
    let had_loan = batch.committed_values(&key)?.remove(&key).flatten().is_some();
    Ok(had_loan && batch.get(&key)?.is_none())
}

/// Whether uploads borrow at least `excess_bytes`, by which a write would exceed the lender's limit.
pub(crate) fn cover(
    rows: &dyn Rows,
    tenant: TenantId,
    lender: Lender<'_>,
    borrower: Option<Borrower<'_>>,
    excess_bytes: u64,
) -> Result<bool, RowsError> {
    let mut by_path = loans_by_path(rows, tenant)?;
    if let Some(borrower) = borrower {
        by_path.entry(borrower.path.to_owned()).or_default();
    }
    if by_path.is_empty() || (lender == Lender::Tenant && !tenant_lends(rows, tenant)?) {
        return Ok(false);
    }
    let mut borrowed_bytes = 0_u64;
    for (path, path_loans) in &by_path {
        if matches!(lender, Lender::Directory(directory) if !path.starts_with(directory)) {
            continue;
        }
        // Only one completion frees the file, so only the largest upload borrows.
        let mut largest_bytes = 0;
        for row in path_loans {
            largest_bytes = largest_bytes.max(counted_bytes(rows, tenant, lender, row)?);
        }
        let wanted_bytes = match borrower.filter(|borrower| borrower.path == path) {
            Some(Borrower { bytes, is_new: true, .. }) => largest_bytes.max(bytes),
            Some(Borrower { bytes, .. }) => largest_bytes.saturating_add(bytes),
            None => largest_bytes,
        };
        borrowed_bytes = borrowed_bytes.saturating_add(wanted_bytes.min(freed_bytes(rows, tenant, path)?));
        if borrowed_bytes >= excess_bytes {
            return Ok(true);
        }
    }
    Ok(false)
}

fn loans_by_path(rows: &dyn Rows, tenant: TenantId) -> Result<BTreeMap<String, Vec<LoanRow>>, RowsError> {
    let mut by_path = BTreeMap::<String, Vec<LoanRow>>::new();
    rows.walk(&loans(tenant), Order::Forward, &mut |_, value| {
        let row = LoanRow::decode(value)?;
        by_path.entry(row.path.clone()).or_default().push(row);
        Ok(Walk::Continue)
    })?;
    Ok(by_path)
}

fn has_lender(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<bool, RowsError> {
    Ok(tenant_lends(rows, tenant)? || directory_quota::covering(rows, tenant, path)?.is_some())
}

/// The trash keeps a replaced file on the tenant's quota. A quota on distinct bytes lends nothing either, because
/// other files may have the same contents.
fn tenant_lends(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    let usage = quota::usage(rows, tenant)?;
    Ok(usage.quota.hard_bytes.is_some() && usage.distinct.is_none() && !quota::has_trash(rows, tenant)?)
}

/// The size of the file at `path`, or 0 if a write would keep it as a version.
fn freed_bytes(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<u64, RowsError> {
    let Some(file) = entry_at(rows, tenant, path)? else { return Ok(0) };
    let settings = settings_at(rows, tenant, Address::parse(path).original)?.unwrap_or_default();
    let is_kept = match settings.versioning {
        Versioning::Off => false,
        Versioning::Suspended => file.version.is_some(),
        Versioning::Enabled => true,
    };
    Ok(if is_kept { 0 } else { file.content.size() })
}

/// The bytes of a loan's upload that the lender's quota counts.
fn counted_bytes(
    rows: &dyn Rows,
    tenant: TenantId,
    lender: Lender<'_>,
    row: &LoanRow,
) -> Result<u64, RowsError> {
    let Some(upload) = rows.get(&row.upload)? else { return Ok(0) };
    let mut bytes = match row.upload.first() == Some(&(Family::Multipart as u8)) {
        true => MultipartRow::decode(&upload)?.bytes,
        false => unpublished_bytes(rows, tenant, ManifestId(id_in(&row.upload)?.0))?,
    };
    if let Lender::Directory(directory) = lender {
        // A multipart upload follows its bucket's rename, and another bucket may have the loan's path by now.
        let counted_by = counter::quota_of(rows, tenant, &row.upload, &upload)?;
        return Ok(if counted_by.is_some_and(|(_, quota)| quota.path == directory) { bytes } else { 0 });
    }
    for manifest in &row.manifests {
        bytes = bytes.saturating_add(unpublished_bytes(rows, tenant, *manifest)?);
    }
    Ok(bytes)
}

fn unpublished_bytes(rows: &dyn Rows, tenant: TenantId, id: ManifestId) -> Result<u64, RowsError> {
    match read::<ManifestRow>(rows, &keys::manifest(tenant, id))?.map(|row| row.state) {
        Some(ManifestState::Unpublished { bytes, .. }) => Ok(bytes),
        _ => Ok(0),
    }
}
