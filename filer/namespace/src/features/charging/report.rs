//! Usage reports over a range of days, for the tenant itself and for administrators.

use std::collections::BTreeMap;

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use crate::access::authentication::{authenticate, require_administrator, require_tenant_access};
use crate::command::TokenHash;
use crate::limits::USAGE_REPORT_DAYS_MAX;
use crate::rows::log_state::log_time;
use crate::rows::meter::{self, DAY_MS, charging_state, day_of};
use crate::rows::{OpResult, Rows, RowsError, read, refuse};
use crate::schema::charging::{ChargingRow, DailyUsage, usage_day};
use crate::schema::keys;
use crate::schema::values::{DeletedTenantRow, TenantRow, UsageRow};

pub use hay_metadata::usage::{Period, UsageReport};

/// Reports a tenant's usage for each day of a period.
///
/// # Errors
/// `forbidden` for another tenant's usage, unless the caller is an administrator; `not_found` if the tenant
/// has no records.
pub fn report(rows: &dyn Rows, token: &TokenHash, period: Period) -> OpResult<UsageReport> {
    let auth = authenticate(rows, token)?;
    let tenant = period.tenant.unwrap_or(auth.tenant);
    if tenant == auth.tenant {
        require_tenant_access(&auth)?
    } else {
        require_administrator(&auth)?
    }
    let now_ms = log_time(rows)?;
    let (from_ms, to_ms) = (day_of(period.from_ms), day_of(period.to_ms));
    let day_count = to_ms.checked_sub(from_ms).map(|span| span / DAY_MS + 1);
    let Some(day_count) = day_count.filter(|day_count| *day_count <= USAGE_REPORT_DAYS_MAX) else {
        let text = format!(
            "invalid report period: it must not end before it starts, and may cover at most \
             {USAGE_REPORT_DAYS_MAX} days"
        );
        return refuse(ErrorCode::InvalidArgument, text);
    };
    let day_keys =
        (0..day_count).map(|day_index| from_ms + day_index * DAY_MS).take_while(|day_ms| *day_ms <= now_ms);
    let day_keys: Vec<_> = day_keys.map(|day_ms| (day_ms, usage_day(day_ms, tenant))).collect();
    rows.prefetch(day_keys.iter().map(|(_, key)| key.clone()).collect())?;
    let mut days = BTreeMap::new();
    for (day_ms, key) in day_keys {
        days.extend(read::<DailyUsage>(rows, &key)?.map(|day| (day_ms, day)));
    }
    let usage = read::<UsageRow>(rows, &keys::usage(tenant))?;
    let name = name_of(rows, tenant)?;
    if name.is_none() && usage.is_none() && days.is_empty() {
        return refuse(ErrorCode::NotFound, format!("no usage records for tenant {tenant} in this period"));
    }
    if let Some(mut usage) = usage.filter(|usage| usage.meter.is_some()) {
        // Add the usage since the last command advanced the meter.
        meter::run(&mut usage, now_ms, |day_ms, day| days.extend([(day_ms, day)]));
        days.extend(meter::current_day(&usage));
    }
    days.retain(|day_ms, _| (from_ms..=to_ms).contains(day_ms));
    let charging = charging_state(rows)?.mode;
    Ok(UsageReport { tenant, name, charging, days: days.into_iter().collect() })
}

/// Returns the name of a tenant that exists or is still being deleted.
pub(super) fn name_of(rows: &dyn Rows, tenant: TenantId) -> Result<Option<String>, RowsError> {
    if let Some(row) = read::<TenantRow>(rows, &keys::tenant(tenant))? {
        return Ok(Some(row.name));
    }
    Ok(read::<DeletedTenantRow>(rows, &keys::deleted_tenant(tenant))?.map(|row| row.name))
}

/// Returns the charging state.
///
/// # Errors
/// `forbidden` unless the caller is an administrator.
pub fn charging(rows: &dyn Rows, token: &TokenHash) -> OpResult<ChargingRow> {
    require_administrator(&authenticate(rows, token)?)?;
    Ok(charging_state(rows)?)
}
