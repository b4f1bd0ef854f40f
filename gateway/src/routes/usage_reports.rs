//! Routes for one tenant's usage report, and for the export of all tenants' usage.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{
    DailyUsage, DayDetails, ExportQuery, ExportedTenant, Period, TierEstimate, UsageReport,
};
use hay_common::charging::Charging;
use hay_common::date::rfc3339;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};

use super::call::Call;
use super::namespaces;
use super::table::{Operation, serve_custom};
use super::tree::find_tenant;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::message::request::expiry::parse_expiry;
use crate::message::request::invalid_argument;
use crate::transfer::download::producer::{send, spawn_producer};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_custom!(GET_USAGE_REPORT, |call| report(call)),
        serve_custom!(EXPORT_USAGE, |call| export(call)),
    ]
}

const MS_PER_HOUR: u128 = 3_600_000;
const CSV_MEDIA_TYPE: &str = "text/csv; charset=utf-8";

fn period_usage_json(usage: &DailyUsage, details: &DayDetails) -> api::PeriodUsage {
    let modes: Vec<_> = details.modes.iter().map(|mode| mode.map_or("unknown", Charging::name)).collect();
    let tier_bytes = |tiers: TierEstimate| api::TierBytes {
        hot: tiers.hot_bytes,
        warm: tiers.warm_bytes,
        cold: tiers.cold_bytes,
    };
    api::PeriodUsage {
        stored_byte_hours: usage.stored / MS_PER_HOUR,
        charged_byte_hours: usage.charged / MS_PER_HOUR,
        bytes: usage.bytes,
        files: usage.files,
        shared_in_bytes: usage.shared_in,
        shared_out_bytes: usage.shared_out,
        charging: modes.join("+"),
        requests: details.traffic.requests,
        sent_bytes: details.traffic.sent_bytes,
        received_bytes: details.traffic.received_bytes,
        tier_bytes: details.tiers.map(tier_bytes),
    }
}

/// Formats the date of a timestamp, as in 2026-12-31.
fn date(ms: u64) -> String {
    rfc3339(ms).split('T').next().unwrap_or_default().to_owned()
}

/// Parses a date and returns its last millisecond.
fn parse_day(text: &str) -> Result<u64, Failure> {
    match text.len() {
        // `parse_expiry` maps a date to the midnight that ends it.
        10 => Ok(parse_expiry(text)?.saturating_sub(1)),
        _ => Err(invalid_argument(format!("{text:?} is not a date such as 2026-12-31"))),
    }
}

fn total_usage(days: &[(u64, DailyUsage)]) -> DailyUsage {
    let days = || days.iter().map(|(_, day)| day);
    let last = days().next_back();
    DailyUsage {
        stored: days().map(|day| day.stored).sum(),
        charged: days().map(|day| day.charged).sum(),
        bytes: last.map_or(0, |day| day.bytes),
        files: last.map_or(0, |day| day.files),
        shared_in: days().map(|day| day.shared_in).sum(),
        shared_out: days().map(|day| day.shared_out).sum(),
    }
}

fn total_details(report: &UsageReport) -> DayDetails {
    let mut total = DayDetails::default();
    for day in report.details.values() {
        total.traffic.add(&day.traffic);
        total.tiers = day.tiers.or(total.tiers);
        for mode in &day.modes {
            if !total.modes.contains(mode) {
                total.modes.push(*mode);
            }
        }
    }
    if total.modes.is_empty() {
        total.modes.push(Some(report.charging));
    }
    total
}

fn total_json(report: &UsageReport) -> api::PeriodUsage {
    period_usage_json(&total_usage(&report.days), &total_details(report))
}

fn days_json(report: &UsageReport) -> Vec<api::DailyUsage> {
    let days = report.days.iter().zip(report.details.values());
    days.map(|((start_ms, usage), details)| api::DailyUsage {
        day: date(*start_ms),
        usage: period_usage_json(usage, details),
    })
    .collect()
}

fn usage_report_json(report: &UsageReport, from_ms: u64, to_ms: u64) -> api::UsageReport {
    api::UsageReport {
        tenant: report.tenant,
        name: report.name.clone(),
        charging: report.charging,
        from: date(from_ms),
        to: date(to_ms),
        days: days_json(report),
        total: total_json(report),
    }
}

fn exported_json(exported: &ExportedTenant) -> api::ExportedUsage {
    let report = &exported.report;
    let kind = match &report.name {
        Some(name) if name.contains('/') => "namespace",
        Some(_) => "tenant",
        None => "unknown",
    };
    api::ExportedUsage {
        tenant: report.tenant,
        name: report.name.clone(),
        kind: kind.to_owned(),
        deleted: exported.is_deleted,
        days: days_json(report),
        total: total_json(report),
    }
}

/// Returns a time within the first day that a call asks for, and one within the last.
fn requested_days(call: &Call<'_>) -> Result<(u64, u64), Failure> {
    let to_ms =
        call.query.non_empty(api::LAST_DAY).map_or_else(|| Ok(call.app.deps.clock.wall_ms()), parse_day)?;
    let from_ms = match call.query.non_empty(api::FIRST_DAY) {
        Some(text) => parse_day(text)?,
        None => parse_day(&format!("{}01", date(to_ms).get(..8).unwrap_or_default()))?,
    };
    Ok((from_ms, to_ms))
}

fn wants_csv(call: &Call<'_>) -> Result<bool, Failure> {
    match call.query.non_empty(api::FORMAT) {
        None | Some("json") => Ok(false),
        Some("csv") => Ok(true),
        Some(_) => Err(invalid_argument("`format` must be json or csv")),
    }
}

async fn report(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let (from_ms, to_ms) = requested_days(&call)?;
    let as_csv = wants_csv(&call)?;
    let tenant = match call.query.non_empty(api::TENANT) {
        None => None,
        // An ID also works for a removed tenant, of which only the usage history remains.
        Some(name) => match name.parse() {
            Ok(id) => Some(id),
            Err(_) => Some(resolve_tenant(app, &caller, name).await?),
        },
    };
    let report = app.deps.filer.call(token(&caller), Period { tenant, from_ms, to_ms }).await?;
    let report = usage_report_json(&report, from_ms, to_ms);
    Ok(match as_csv {
        true => reply::text(StatusCode::OK, CSV_MEDIA_TYPE, report.to_csv()),
        false => reply::json(StatusCode::OK, &report),
    })
}

/// Resolves a tenant name or a shared namespace's path. Any caller may name its own tenant.
async fn resolve_tenant(app: &App, caller: &Authenticated, name: &str) -> Result<TenantId, Failure> {
    if let Some(namespace) = namespaces::at_path(app, caller, name).await? {
        return Ok(namespace);
    }
    let identity = app.whoami(caller).await?;
    if identity.tenant_name == name {
        return Ok(identity.principal.tenant);
    }
    Ok(find_tenant(app, caller, name).await?.usage.tenant)
}

async fn export(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let (from_ms, to_ms) = requested_days(&call)?;
    let after = call.query.non_empty(api::AFTER).map(str::parse::<TenantId>).transpose();
    let after = after.map_err(|_| invalid_argument("`after` must be the `next` of the previous page"))?;
    let query = ExportQuery { from_ms, to_ms, after };
    if wants_csv(&call)? {
        return Ok(stream_csv(Arc::clone(app), caller, query).await?);
    }
    let page = app.deps.filer.call(token(&caller), query).await?;
    let page = api::UsageExport {
        from: date(from_ms),
        to: date(to_ms),
        tenants: page.tenants.iter().map(exported_json).collect(),
        next: page.next.map(|next| next.to_string()),
    };
    Ok(reply::json(StatusCode::OK, &page))
}

/// Sends all pages in one response, because a table has no place for a cursor, and a part of it would pass for the whole.
async fn stream_csv(app: Arc<App>, caller: Authenticated, mut query: ExportQuery) -> Result<Reply, Failure> {
    let stream = spawn_producer(1, |sender| async move {
        // The header waits for the first page, so that a refusal gets its own status.
        let mut text = api::ExportedUsage::csv_header();
        loop {
            let page = app.deps.filer.call(token(&caller), query).await?;
            text.extend(page.tenants.iter().map(|tenant| exported_json(tenant).csv_rows()));
            if !text.is_empty() {
                send(&sender, std::mem::take(&mut text)).await?;
            }
            if page.next.is_none() {
                return Ok(());
            }
            query.after = page.next;
        }
    });
    let mut reply = Response::new(ReplyBody::streamed(stream.await?));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(CSV_MEDIA_TYPE));
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::Traffic;
    use hay_common::error::ErrorCode;
    use serde_json::{Value, json};

    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const FIRST_DAY_MS: u64 = 20_000 * DAY_MS;

    /// Two days with half a byte-hour each, and 2^100 byte-milliseconds more on the second.
    fn sample_report() -> UsageReport {
        let usage =
            |bytes, stored| DailyUsage { stored, charged: 0, bytes, files: 1, shared_in: 3, shared_out: 0 };
        let traffic = Traffic { requests: 7, sent_bytes: 8, received_bytes: 9 };
        let tiers = TierEstimate { hot_bytes: 1, warm_bytes: 0, cold_bytes: 0 };
        let first = DayDetails { modes: vec![None, Some(Charging::Full)], traffic, tiers: Some(tiers) };
        let second = DayDetails { modes: vec![Some(Charging::Full)], traffic, tiers: None };
        let second_day_ms = FIRST_DAY_MS + DAY_MS;
        UsageReport {
            tenant: TenantId::from_random(1 << 64),
            name: Some(r#"=1,"a""#.to_owned()),
            charging: Charging::Full,
            days: vec![
                (FIRST_DAY_MS, usage(1, 1_800_000)),
                (second_day_ms, usage(2, (1 << 100) + 1_800_000)),
            ],
            details: [(FIRST_DAY_MS, first), (second_day_ms, second)].into(),
        }
    }

    #[test]
    fn report_sums_before_rounding() {
        let report = usage_report_json(&sample_report(), FIRST_DAY_MS, FIRST_DAY_MS + DAY_MS);
        let without_remainder = (1_u128 << 100) / MS_PER_HOUR;
        let second = ((1_u128 << 100) + 1_800_000) / MS_PER_HOUR;
        let total = ((1_u128 << 100) + 3_600_000) / MS_PER_HOUR;
        let id = report.tenant;
        let expected = format!(
            "tenant,day,stored_byte_hours,charged_byte_hours,bytes,files,shared_in_bytes,shared_out_bytes,\
             charging,requests,sent_bytes,received_bytes,hot_bytes,warm_bytes,cold_bytes\n\
             {id},2024-10-04,0,0,1,1,3,0,unknown+full,7,8,9,1,0,0\n\
             {id},2024-10-05,{second},0,2,1,3,0,full,7,8,9,,,\n\
             {id},total,{total},0,2,1,6,0,unknown+full,14,16,18,1,0,0\n"
        );
        assert!(total > without_remainder);
        assert_eq!(report.to_csv(), expected);
        let text = serde_json::to_string(&report).unwrap();
        assert!(text.contains(&format!("\"total\":{{\"stored_byte_hours\":{total},")), "{text}");
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&value["from"], &value["days"][1]["day"]), (&json!("2024-10-04"), &json!("2024-10-05")));
    }

    #[test]
    fn exported_name_stays_text() {
        let exported = exported_json(&ExportedTenant { report: sample_report(), is_deleted: true });
        let start = format!(r#"{},"tenant:=1,""a""",tenant,true,2024-10-04,0,"#, exported.tenant);
        assert!(exported.csv_rows().starts_with(&start));
    }

    #[test]
    fn day_accepts_only_plain_dates() {
        assert_eq!(parse_day("2024-10-04").map(date), Ok("2024-10-04".to_owned()));
        for invalid in ["2024-10-04T00:00:00Z", "", "2024-13-04", "yesterday!"] {
            assert_eq!(parse_day(invalid).unwrap_err().code, ErrorCode::InvalidArgument, "{invalid}");
        }
    }
}
