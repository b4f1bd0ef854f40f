//! Adds the requests and bytes that gateways report to each tenant's day.
//!
//! Traffic has a daily row of its own, so that reports do not conflict with the tenant's writes in a database.

use hay_common::ids::TenantId;
use hay_metadata::usage::TrafficReport;

use crate::command::{Context, Reply};
use crate::rows::meter::day_of;
use crate::rows::{Rows, RowsError};
use crate::schema::invoices::{DayCountsRow, TrafficSequenceRow, day_counts, traffic_sequence};

/// Counts a report, unless it has been counted. Its traffic belongs to the day of the log time, so a day that has
/// ended, and may have been invoiced, never changes.
///
/// The sequence has a row of its own, because a gateway may have to repeat a report for longer than a session lasts.
pub(crate) fn record(context: &mut Context<'_, '_>, report: &TrafficReport) -> Result<Reply, RowsError> {
    let sequence_key = traffic_sequence(day_of(report.made_ms), report.gateway);
    let counted = context.read::<TrafficSequenceRow>(&sequence_key)?;
    if counted.is_some_and(|counted| counted.sequence >= report.sequence) {
        return Ok(Reply::Progress { done: 0, more: false });
    }
    context.batch.put(sequence_key, &TrafficSequenceRow { sequence: report.sequence });
    update_today(context, &report.tenants, |row, traffic| row.traffic.add(traffic))
}

/// Calls `change` with today's row of each tenant and the tenant's value.
pub(super) fn update_today<T>(
    context: &mut Context<'_, '_>,
    values: &[(TenantId, T)],
    change: impl Fn(&mut DayCountsRow, &T),
) -> Result<Reply, RowsError> {
    let today_ms = day_of(context.log_ms);
    context.batch.prefetch(values.iter().map(|(tenant, _)| day_counts(today_ms, *tenant)).collect())?;
    for (tenant, value) in values {
        let key = day_counts(today_ms, *tenant);
        let mut row = context.read::<DayCountsRow>(&key)?.unwrap_or_default();
        change(&mut row, value);
        context.batch.put(key, &row);
    }
    Ok(Reply::Progress { done: values.len() as u64, more: false })
}
