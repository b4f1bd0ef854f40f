//! Sets and shows the quotas of directories. [`crate::contents::directory_quota`] enforces them.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::buckets::DirectoryQuota;

use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::{Caller, Context, Reply};
use crate::contents::directory_quota::{self, counter};
use crate::contents::policy::check_directory;
use crate::limits::{QUOTA_DEPTH_MAX, QUOTA_SCAN_ROWS_MAX};
use crate::rows::{
    OpResult, Order, Rows, RowsError, TreeView, Walk, entry_at, first, refuse, unless_refused,
};
use crate::schema::directory_quotas::{QuotaRow, in_family, scans};
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::EntryPath;
use crate::schema::s3::multipart::tenant_in;
use crate::schema::values::{Answer, TenantRow, TokenRow};
use crate::tree::directory::{not_found, segments};
use crate::tree::pending_renames::pending;

pub use crate::schema::directory_quotas::SINCE;

pub(crate) fn set(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    path: &str,
    limit_bytes: Option<u64>,
) -> OpResult<Answer> {
    check_directory(context, auth, tenant, path)?;
    context.batch.set_overlay(None);
    let Some(limit_bytes) = limit_bytes else {
        directory_quota::remove(context, tenant, path.as_bytes())?;
        return Ok(Answer::Done);
    };
    let row = match directory_quota::of(context.batch, tenant, path)? {
        Some(row) => QuotaRow { limit_bytes, ..row },
        None => {
            admit_new(context, tenant, path)?;
            QuotaRow { path: path.to_owned(), limit_bytes, bytes: 0, next: Some(Key::new()) }
        }
    };
    let Some(key) = directory_quota::key_of(context.batch, tenant, path.as_bytes())? else {
        return refuse(
            ErrorCode::InvalidArgument,
            "the root cannot have a quota of its own; set the tenant's",
        );
    };
    counter::count_existing(context, tenant, key, row, QUOTA_SCAN_ROWS_MAX as usize)?;
    Ok(Answer::Done)
}

/// Checks that a directory can get a quota, and makes the tenant's writes look for it.
fn admit_new(context: &mut Context<'_, '_>, tenant: TenantId, path: &str) -> OpResult<()> {
    let rows: &dyn Rows = context.batch;
    let tenant_row = context.read::<TenantRow>(&keys::tenant(tenant))?;
    let Some(mut tenant_row) = tenant_row.filter(|row| !row.is_shared_namespace()) else {
        let text = "a directory of a shared namespace cannot have a quota; set the namespace's";
        return refuse(ErrorCode::InvalidArgument, text);
    };
    let depth = segments(path) as u16;
    if depth > QUOTA_DEPTH_MAX {
        let text = format!("/{path} is more than {QUOTA_DEPTH_MAX} levels deep; set the quota on a parent");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let overlaps = |other: &str| other.starts_with(path) || path.starts_with(other);
    if pending(rows, tenant)?.moves.iter().any(|rename| overlaps(&rename.from) || overlaps(&rename.to)) {
        let text = format!("a rename that affects /{path} is still in progress; try again shortly");
        return refuse(ErrorCode::Overloaded, text);
    }
    let outer = directory_quota::covering(rows, tenant, path)?;
    if let Some(other) = outer.or(directory_quota::within(rows, tenant, path)?) {
        let text =
            format!("/{} already has a quota, and quotas cannot be nested; remove it first", other.path);
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    tenant_row.quota_depth_max = tenant_row.quota_depth_max.max(depth);
    context.batch.put(keys::tenant(tenant), &tenant_row);
    Ok(())
}

/// Returns up to `max` tenants that have a quota whose first count is incomplete.
pub fn counting_tenants(rows: &dyn Rows, max: usize) -> Result<Vec<TenantId>, RowsError> {
    let mut tenants = Vec::new();
    rows.walk(&keys::all(Family::QuotaScan), Order::Forward, &mut |key, _| {
        let tenant = tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::QuotaScan))?;
        tenants.push(tenant);
        Ok(if tenants.len() < max { Walk::Seek(scans(tenant).end) } else { Walk::Stop })
    })?;
    Ok(tenants)
}

/// Continues one of a tenant's first counts.
pub(crate) fn count(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    rows_max: u32,
) -> Result<Reply, RowsError> {
    let Some((scan_key, _)) = first(context.batch, &scans(tenant), Order::Forward)? else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let key = in_family(Family::DirectoryQuota, &scan_key);
    match context.read(&key)? {
        Some(row) => counter::count_existing(context, tenant, key, row, rows_max as usize)?,
        None => context.batch.remove(scan_key),
    }
    Ok(Reply::Progress { done: 1, more: true })
}

/// Checks that the caller could add up a directory's size from a listing.
pub(crate) fn authorize_size(rows: &dyn Rows, requester: &Requester, directory: &str) -> OpResult<()> {
    requester.authorize_now(rows, RequiredAccess::Read(directory))?;
    let tree = TreeView::new(rows, requester.auth.tenant)?;
    match requester.restricted_home {
        Some(_) => Denials::new(&tree, requester).check_listing(directory, true),
        // These callers see the tenant's usage, and can remove the policy.
        None => Ok(()),
    }
}

/// Returns a directory's quota.
///
/// # Errors
/// `invalid_path`, `not_found`, and the errors of an access check.
pub fn quota_of(rows: &dyn Rows, caller: Caller, directory: &str) -> OpResult<Option<DirectoryQuota>> {
    let requester = identify(rows, caller)?;
    let tenant = requester.auth.tenant;
    let path = EntryPath::directory(directory)?;
    authorize_size(rows, &requester, directory)?;
    let tree = TreeView::new(rows, tenant)?;
    if entry_at(&tree, tenant, directory)?.is_none() {
        return not_found(&tree, tenant, path);
    }
    Ok(directory_quota::of(&tree, tenant, directory)?.map(|row| row.report()))
}

/// Returns the quota that covers a path, unless the caller may not list the quota's directory.
///
/// # Errors
/// `unauthenticated`.
pub fn enclosing_quota(rows: &dyn Rows, caller: Caller, path: &str) -> OpResult<Option<DirectoryQuota>> {
    let requester = identify(rows, caller)?;
    let Some(row) = directory_quota::covering(rows, requester.auth.tenant, path)? else { return Ok(None) };
    Ok(unless_refused(authorize_size(rows, &requester, &row.path))?.map(|()| row.report()))
}
