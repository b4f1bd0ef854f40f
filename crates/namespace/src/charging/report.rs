//! What a tenant has used over some days, for itself and for who charges it.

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

/// Which days of which tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// Whose; `None`: the caller's own.
    pub tenant: Option<TenantId>,
    /// A moment of the first day, in ms.
    pub from_ms: u64,
    /// A moment of the last.
    pub to_ms: u64,
}

/// What a tenant has used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageReport {
    /// Which.
    pub tenant: TenantId,
    /// Its name, as long as something of it is left.
    pub name: Option<String>,
    /// How tenants are charged now.
    pub charging: Charging,
    /// Each day of which something is known, with when it began. Today's is of all that was until now.
    pub days: Vec<(u64, Day)>,
}

/// What a tenant has used on the days of a period.
///
/// # Errors
/// `forbidden` to all but administrators, save for the caller's own tenant; `not_found` where nothing is known of the tenant.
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
        // What no command has counted yet.
        meter::run(&mut usage, now_ms, |day_ms, day| days.extend([(day_ms, day)]));
        days.extend(meter::so_far(&usage));
    }
    days.retain(|day_ms, _| (from_ms..=to_ms).contains(day_ms));
    let charging = state(rows)?.mode;
    Ok(UsageReport { tenant, name, charging, days: days.into_iter().collect() })
}

/// The name of a tenant of which something is left.
pub(super) fn name_of(rows: &dyn Rows, tenant: TenantId) -> Result<Option<String>, RowsError> {
    if let Some(row) = read::<TenantRow>(rows, &keys::tenant(tenant))? {
        return Ok(Some(row.name));
    }
    Ok(read::<DeletedTenantRow>(rows, &keys::deleted_tenant(tenant))?.map(|row| row.name))
}

/// How tenants are charged, for administrators.
///
/// # Errors
/// `forbidden` to all others.
pub fn charging(rows: &dyn Rows, token: &TokenHash) -> Applied<ChargingRow> {
    may_administer(&authenticate(rows, token)?)?;
    Ok(state(rows)?)
}
