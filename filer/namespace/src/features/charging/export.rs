//! The usage of many tenants and shared namespaces, deleted ones included, in pages that are ordered by id.
//!
//! A page has at most 4,096 days of tenants. It takes the next ids from the rows of the tenants and from each day's
//! records, so the export includes tenants of which only records remain.

use std::collections::BTreeSet;

use hay_common::ids::TenantId;
use hay_metadata::usage::{ExportPage, ExportQuery, ExportedTenant};

use super::report::{Reporter, name_of};
use crate::access::authentication::authenticate;
use crate::access::provisioning::{require_provisioner, tenants_of};
use crate::command::TokenHash;
use crate::limits::{TENANTS_REPORTED_MAX, USAGE_EXPORT_PAGE_DAYS_MAX};
use crate::rows::scan::successor;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::invoices::{RemovedTenantRow, day_and_tenant, removed_tenant, tenant_day};
use crate::schema::keys::{self, Family};
use crate::schema::values::{TenantRow, TokenRow};

/// Returns a page of the export. A deleted tenant is left out if it has no records in the period.
///
/// # Errors
/// `forbidden` if the caller may export nothing; `invalid_argument` for an invalid period.
pub fn export(rows: &dyn Rows, token: &TokenHash, query: ExportQuery) -> OpResult<ExportPage> {
    let auth = authenticate(rows, token)?;
    let reporter = Reporter::new(rows, &auth, query.from_ms, query.to_ms)?;
    let max = (USAGE_EXPORT_PAGE_DAYS_MAX / reporter.days.len().max(1)).clamp(1, TENANTS_REPORTED_MAX);
    let covered = covered_tenants(rows, &auth, &reporter.days, query.after, max)?;
    let keys_of = |tenant: &TenantId| {
        let names = [keys::tenant(*tenant), keys::deleted_tenant(*tenant), removed_tenant(*tenant)];
        reporter.keys_of(*tenant).chain(names)
    };
    rows.prefetch(covered.iter().flat_map(keys_of).collect())?;
    let mut tenants = Vec::new();
    for &tenant in &covered {
        let is_deleted = read::<TenantRow>(rows, &keys::tenant(tenant))?.is_none();
        let removed = read::<RemovedTenantRow>(rows, &removed_tenant(tenant))?;
        let name = name_of(rows, tenant)?.or(removed.map(|row| row.name));
        let report = reporter.report(rows, tenant, name)?;
        if !is_deleted || !report.days.is_empty() {
            tenants.push(ExportedTenant { report, is_deleted });
        }
    }
    Ok(ExportPage { tenants, next: covered.last().copied().filter(|_| covered.len() == max) })
}

/// Decides which tenants the caller's export covers. Returns the first `max` after `after`, in ascending order. The last
/// one becomes the cursor, so the caller must be allowed to know all of them.
fn covered_tenants(
    rows: &dyn Rows,
    auth: &TokenRow,
    days: &[u64],
    after: Option<TenantId>,
    max: usize,
) -> OpResult<Vec<TenantId>> {
    require_provisioner(auth)?;
    if !auth.administrator {
        return Ok(tenants_of(rows, auth.tenant, after, max)?);
    }
    let mut found = BTreeSet::new();
    for family in [Family::Tenant, Family::DeletedTenant] {
        found.extend(tenants_in(rows, family, after, max)?);
    }
    // Of a tenant that an older release removed, only these rows remain.
    for family in [Family::UsageDay, Family::DayCounts] {
        found.extend(tenants_of_days(rows, family, days, after, max)?);
    }
    Ok(found.into_iter().take(max).collect())
}

/// Returns the first `max` tenants after `after` in a family whose keys are tenants.
pub(super) fn tenants_in(
    rows: &dyn Rows,
    family: Family,
    after: Option<TenantId>,
    max: usize,
) -> Result<Vec<TenantId>, RowsError> {
    let mut range = keys::all(family);
    if let Some(after) = after {
        range.start = successor(&[&[family as u8], after.as_bytes().as_slice()].concat());
    }
    let found = collect_keys(rows, &range, Order::Forward, max)?;
    found.iter().map(|key| keys::tenant_in(key).ok_or_else(|| RowsError::truncated_key(family))).collect()
}

/// Returns the first `max` tenants after `after` that have a row on one of `days`. It visits at most `max` + 2 rows of
/// each day, so that a whole export takes linear time.
fn tenants_of_days(
    rows: &dyn Rows,
    family: Family,
    days: &[u64],
    after: Option<TenantId>,
    max: usize,
) -> Result<BTreeSet<TenantId>, RowsError> {
    let mut found = BTreeSet::new();
    let Some((first_ms, last_ms)) = days.first().zip(days.last()) else { return Ok(found) };
    let range = keys::since(family, *first_ms)..keys::until(family, *last_ms).end;
    rows.walk(&range, Order::Forward, &mut |key, _| {
        let (day_ms, tenant) = day_and_tenant(key).ok_or_else(|| RowsError::truncated_key(family))?;
        if let Some(after) = after.filter(|after| tenant <= *after) {
            return Ok(Walk::Seek(successor(&tenant_day(family, day_ms, after))));
        }
        found.insert(tenant);
        let is_past_page = found.len() > max && found.pop_last() == Some(tenant);
        Ok(if is_past_page { Walk::Seek(keys::until(family, day_ms).end) } else { Walk::Continue })
    })?;
    Ok(found)
}
