//! Usage reports over a range of days, for the tenant itself and for administrators.

use std::collections::BTreeMap;

use hay_common::charging::Charging;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::usage::DayDetails;

use super::history;
use crate::access::authentication::{authenticate, require_administrator, require_tenant_access};
use crate::command::TokenHash;
use crate::limits::USAGE_REPORT_DAYS_MAX;
use crate::rows::log_state::log_time;
use crate::rows::meter::{self, DAY_MS, charging_state, day_of};
use crate::rows::{OpResult, Rows, RowsError, read, refuse};
use crate::schema::charging::{ChargingRow, DailyUsage, usage_day};
use crate::schema::invoices::{ChargingHistoryRow, DayCountsRow, day_counts};
use crate::schema::keys::{self, Key};
use crate::schema::values::{DeletedTenantRow, TenantRow, TokenRow, UsageRow};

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
    let reporter = Reporter::new(rows, &auth, period.from_ms, period.to_ms)?;
    rows.prefetch(reporter.keys_of(tenant).collect())?;
    let report = reporter.report(rows, tenant, name_of(rows, tenant)?)?;
    if report.name.is_none() && report.days.is_empty() {
        return refuse(ErrorCode::NotFound, format!("no usage records for tenant {tenant} in this period"));
    }
    Ok(report)
}

/// What the reports of one period for one caller have in common.
pub(super) struct Reporter {
    /// The start of each day of the period, up to today.
    pub days: Vec<u64>,
    now_ms: u64,
    history: ChargingHistoryRow,
    /// See [`UsageReport::charging`].
    last_mode: Charging,
    shows_tiers: bool,
}

impl Reporter {
    /// # Errors
    /// `invalid_argument` if the period is reversed or too long.
    pub fn new(rows: &dyn Rows, auth: &TokenRow, from_ms: u64, to_ms: u64) -> OpResult<Self> {
        let (from_ms, to_ms) = (day_of(from_ms), day_of(to_ms));
        let day_count = to_ms.checked_sub(from_ms).map(|span| span / DAY_MS + 1);
        let Some(day_count) = day_count.filter(|day_count| *day_count <= USAGE_REPORT_DAYS_MAX) else {
            let text = format!(
                "invalid report period: it must not end before it starts, and may cover at most \
                 {USAGE_REPORT_DAYS_MAX} days"
            );
            return refuse(ErrorCode::InvalidArgument, text);
        };
        let now_ms = log_time(rows)?;
        let days = (0..day_count).map(|day_index| from_ms + day_index * DAY_MS);
        let days = days.take_while(|day_ms| *day_ms <= now_ms).collect();
        let state = charging_state(rows)?;
        let history = history::load(rows, &state)?;
        let last_mode =
            history::mode_at(&history, to_ms.saturating_add(DAY_MS - 1)).unwrap_or(state.effective_mode);
        Ok(Self { days, now_ms, history, last_mode, shows_tiers: auth.administrator })
    }

    /// The keys that [`Reporter::report`] reads.
    pub fn keys_of(&self, tenant: TenantId) -> impl Iterator<Item = Key> + '_ {
        let keys_of_day = move |day_ms: &u64| [usage_day(*day_ms, tenant), day_counts(*day_ms, tenant)];
        self.days.iter().flat_map(keys_of_day).chain([keys::usage(tenant)])
    }

    pub fn report(
        &self,
        rows: &dyn Rows,
        tenant: TenantId,
        name: Option<String>,
    ) -> Result<UsageReport, RowsError> {
        let unwritten_days = self.unwritten_days(rows, tenant)?;
        let mut days = Vec::new();
        let mut details = BTreeMap::new();
        for &day_ms in &self.days {
            let written = read::<DailyUsage>(rows, &usage_day(day_ms, tenant))?;
            let usage = unwritten_days.get(&day_ms).copied().or(written);
            let counts = read::<DayCountsRow>(rows, &day_counts(day_ms, tenant))?;
            if usage.is_none() && counts.is_none() {
                continue;
            }
            let DayCountsRow { traffic, tiers } = counts.unwrap_or_default();
            let modes = history::modes_of_day(&self.history, day_ms);
            days.push((day_ms, usage.unwrap_or_default()));
            details.insert(day_ms, DayDetails { modes, traffic, tiers: tiers.filter(|_| self.shows_tiers) });
        }
        Ok(UsageReport { tenant, name, charging: self.last_mode, days, details })
    }

    /// Returns the usage of today, and of the days that have ended since a command last advanced the meter.
    fn unwritten_days(
        &self,
        rows: &dyn Rows,
        tenant: TenantId,
    ) -> Result<BTreeMap<u64, DailyUsage>, RowsError> {
        let mut days = BTreeMap::new();
        let usage = read::<UsageRow>(rows, &keys::usage(tenant))?;
        if let Some(mut usage) = usage.filter(|usage| usage.meter.is_some()) {
            meter::run(&mut usage, self.now_ms, |day_ms, day| days.extend([(day_ms, day)]));
            days.extend(meter::current_day(&usage));
        }
        Ok(days)
    }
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
