//! Usage reports over a range of days, for the tenant itself and for administrators.

use std::collections::BTreeMap;

use hay_common::charging::Charging;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use super::meter::{self, DAY_MS, day_of};
use super::state;
use crate::apply::{Applied, authenticate, log_time, refuse};
use crate::command::TokenHash;
use crate::limits::USAGE_REPORT_DAYS_MAX;
use crate::people::acts_for_tenant;
use crate::rows::{Rows, RowsError, read};
use crate::schema::charging::{ChargingRow, Day, usage_day};
use crate::schema::keys;
use crate::schema::values::{DeletedTenantRow, TenantRow, UsageRow};
use crate::tenants::may_administer;

/// The tenant and range of days to report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// `None` means the caller's own tenant.
    pub tenant: Option<TenantId>,
    /// Any time within the first day, in ms.
    pub from_ms: u64,
    /// Any time within the last day, in ms.
    pub to_ms: u64,
}

/// A tenant's daily usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageReport {
    pub tenant: TenantId,
    /// The tenant's name. `None` once a deleted tenant's data is all gone.
    pub name: Option<String>,
    /// The current charging mode.
    pub charging: Charging,
    /// The start time and usage of each day that has a record. Today's entry covers the time until now.
    pub days: Vec<(u64, Day)>,
}

/// Reports a tenant's usage for each day of a period.
///
/// # Errors
/// `forbidden` for another tenant's usage, unless the caller is an administrator; `not_found` if the tenant
/// has no records.
pub fn report(rows: &dyn Rows, token: &TokenHash, wanted: Period) -> Applied<UsageReport> {
    let who = authenticate(rows, token)?;
    let tenant = wanted.tenant.unwrap_or(who.tenant);
    if tenant == who.tenant {
        acts_for_tenant(&who)?
    } else {
        may_administer(&who)?
    }
    let now_ms = log_time(rows)?;
    let (from_ms, to_ms) = (day_of(wanted.from_ms), day_of(wanted.to_ms));
    let count = to_ms.checked_sub(from_ms).map(|span| span / DAY_MS + 1);
    let Some(count) = count.filter(|count| *count <= USAGE_REPORT_DAYS_MAX) else {
        let text = format!("a report begins before it ends, and is of at most {USAGE_REPORT_DAYS_MAX} days");
        return refuse(ErrorCode::InvalidArgument, text);
    };
    let asked = (0..count).map(|n| from_ms + n * DAY_MS).take_while(|day_ms| *day_ms <= now_ms);
    let asked: Vec<_> = asked.map(|day_ms| (day_ms, usage_day(day_ms, tenant))).collect();
    rows.look_ahead(asked.iter().map(|(_, key)| key.clone()).collect())?;
    let mut days = BTreeMap::new();
    for (day_ms, key) in asked {
        days.extend(read::<Day>(rows, &key)?.map(|day| (day_ms, day)));
    }
    let usage = read::<UsageRow>(rows, &keys::usage(tenant))?;
    let name = name_of(rows, tenant)?;
    if name.is_none() && usage.is_none() && days.is_empty() {
        return refuse(ErrorCode::NotFound, format!("nothing is known of a tenant {tenant} in these days"));
    }
    if let Some(mut usage) = usage.filter(|usage| usage.meter.is_some()) {
        // Add the usage since the last command advanced the meter.
        meter::run(&mut usage, now_ms, |day_ms, day| days.extend([(day_ms, day)]));
        days.extend(meter::so_far(&usage));
    }
    days.retain(|day_ms, _| (from_ms..=to_ms).contains(day_ms));
    let charging = state(rows)?.mode;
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
pub fn charging(rows: &dyn Rows, token: &TokenHash) -> Applied<ChargingRow> {
    may_administer(&authenticate(rows, token)?)?;
    Ok(state(rows)?)
}
