//! Routes for usage reports, the charging policy, content references and contents exchanged through shares.

use std::fmt::Write;

use hay_api as api;
use hay_cluster_client::filer::requests::{ChargingStatus, ContentUsage};
use hay_cluster_client::filer::{
    Change, ChunkRange, ContentReport, DailyUsage, Period, SharedContent, SharedQuery, Side, UsageReport,
    Whoami,
};
use hay_common::date::rfc3339;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, TenantId};
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::model::{Copy, CopyState, EntryKind, Location};
use http::StatusCode;

use super::call::Call;
use super::namespaces;
use super::table::{Operation, serve, serve_custom};
use super::tree::{self, find_tenant};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::expiry::parse_expiry;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve_custom!(GET_USAGE_REPORT, |call| report(call)),
        serve!(GET_CHARGING, charging(call)),
        serve!(SET_CHARGING, set_charging(call, identity, body)),
        serve!(LIST_CONTENTS_OF_FILE, file_contents(call)),
        serve!(GET_CONTENT, content(call)),
        serve!(LIST_SHARED_CONTENTS, shared_contents(call)),
    ]
}

const MS_PER_HOUR: u128 = 3_600_000;

fn period_usage_json(day: &DailyUsage) -> api::PeriodUsage {
    api::PeriodUsage {
        stored_byte_hours: day.stored / MS_PER_HOUR,
        charged_byte_hours: day.charged / MS_PER_HOUR,
        bytes: day.bytes,
        files: day.files,
        shared_in_bytes: day.shared_in,
        shared_out_bytes: day.shared_out,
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

fn total(days: &[(u64, DailyUsage)]) -> DailyUsage {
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

fn usage_report_json(report: &UsageReport, from_ms: u64, to_ms: u64) -> api::UsageReport {
    let day = |(start_ms, day): &(u64, DailyUsage)| api::DailyUsage {
        day: date(*start_ms),
        usage: period_usage_json(day),
    };
    api::UsageReport {
        tenant: report.tenant,
        name: report.name.clone(),
        charging: report.charging,
        from: date(from_ms),
        to: date(to_ms),
        days: report.days.iter().map(day).collect(),
        total: period_usage_json(&total(&report.days)),
    }
}

/// Formats the report as CSV. It holds only numbers, dates and an ID, so a spreadsheet cannot mistake a cell
/// for a formula.
fn report_csv(report: &UsageReport) -> String {
    let head =
        "tenant,day,stored_byte_hours,charged_byte_hours,bytes,files,shared_in_bytes,shared_out_bytes\n";
    let mut table = head.to_owned();
    let days = report.days.iter().map(|(start_ms, day)| (date(*start_ms), period_usage_json(day)));
    for (day, usage) in days.chain([("total".to_owned(), period_usage_json(&total(&report.days)))]) {
        let api::PeriodUsage { stored_byte_hours, charged_byte_hours, bytes, files, .. } = usage;
        let (shared_in, shared_out) = (usage.shared_in_bytes, usage.shared_out_bytes);
        let numbers =
            format!("{stored_byte_hours},{charged_byte_hours},{bytes},{files},{shared_in},{shared_out}");
        // Writing to a `String` cannot fail.
        let _ = writeln!(table, "{},{day},{numbers}", report.tenant);
    }
    table
}

async fn report(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, .. } = call;
    let to_ms =
        call.query.non_empty(api::LAST_DAY).map_or_else(|| Ok(app.deps.clock.wall_ms()), parse_day)?;
    let from_ms = match call.query.non_empty(api::FIRST_DAY) {
        Some(text) => parse_day(text)?,
        None => parse_day(&format!("{}01", date(to_ms).get(..8).unwrap_or_default()))?,
    };
    let as_csv = match call.query.non_empty(api::FORMAT) {
        None | Some("json") => false,
        Some("csv") => true,
        Some(_) => return Err(invalid_argument("`format` must be json or csv").into()),
    };
    let tenant = match call.query.non_empty(api::TENANT) {
        None => None,
        // An ID also works for a removed tenant, of which only the usage history remains.
        Some(name) => match name.parse() {
            Ok(id) => Some(id),
            Err(_) => Some(resolve_tenant(app, &caller, name).await?),
        },
    };
    let period = Period { tenant, from_ms, to_ms };
    let report = app.deps.filer.call(token(&caller), period).await?;
    Ok(match as_csv {
        true => reply::text(StatusCode::OK, "text/csv; charset=utf-8", report_csv(&report)),
        false => reply::json(StatusCode::OK, &usage_report_json(&report, from_ms, to_ms)),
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

async fn charging(Call { app, caller, .. }: Call<'_>) -> Result<api::ChargingStatus, HttpError> {
    let state = app.deps.filer.call(token(&caller), ChargingStatus {}).await?;
    Ok(api::ChargingStatus {
        charging: state.mode,
        in_force: state.effective_mode,
        calculated_at: state.since_ms.map(api::Timestamp::from_unix_ms),
        calculating: state.is_computing,
    })
}

async fn set_charging(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetChargingRequest,
) -> Result<api::ChargingStatus, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetChargingRequest { charging: mode } = body;
    tracing::info!(by = %identity.principal.id, %mode, "charging policy change requested");
    app.deps.filer.administer(token(&caller), Change::SetCharging { mode }, None).await?;
    charging(call).await
}

async fn file_contents(call: Call<'_>) -> Result<api::ContentHashPage, HttpError> {
    let Call { app, caller, .. } = call;
    app.administrator(&caller).await?;
    let path = call.query.text(api::PATH);
    let offset = call.query.non_empty(api::AFTER).map_or(Ok(0), str::parse::<u64>);
    let offset = offset.map_err(|_| invalid_argument("`after` must be the `next` of the previous page"))?;
    let (path, caller) = tree::open(app, caller, TreePath::parse_unencoded(path)?).await?;
    let range = ChunkRange { offset, count: REFS_PER_ROW_MAX as u32, ..ChunkRange::default() };
    let found = app.deps.filer.resolve(token(&caller), path.as_str().to_owned(), range).await?;
    // The path has a trailing slash or is the root of a tree.
    if found.entry.kind == EntryKind::Directory {
        return Err(HttpError::new(ErrorCode::IsDirectory, "the path is a directory; specify a file"));
    }
    let end = found.chunks.last().map(|last| last.offset + u64::from(last.chunk.size));
    Ok(api::ContentHashPage {
        contents: found.chunks.iter().map(|chunk| chunk.chunk.hash.to_string()).collect(),
        next: end.filter(|end| *end < found.entry.size).map(|end| end.to_string()),
    })
}

/// Returns `tenant:NAME` for a tenant, or the mount path for a shared namespace.
fn label(name: Option<&str>, id: TenantId) -> String {
    match name {
        Some(name) if name.contains('/') => format!("/{name}"),
        Some(name) => format!("tenant:{name}"),
        None => format!("tenant:{id}"),
    }
}

fn content_json(hash: &ContentHash, report: &ContentReport) -> api::Content {
    let labelled: Vec<_> =
        report.tenants.iter().map(|tenant| (label(tenant.name.as_deref(), tenant.tenant), tenant)).collect();
    let copy = |copy: &Copy| api::ContentCopy {
        id: copy.id,
        volume: match copy.location {
            Location::Volume { volume, .. } => Some(volume),
            Location::Staged { .. } | Location::Offsite(_) => None,
        },
        stored_bytes: copy.stored_bytes,
        state: match copy.state {
            CopyState::Live => "live",
            // The released JSON name of this state.
            CopyState::PendingDeletion => "condemned",
            CopyState::Damaged | CopyState::Unreadable | CopyState::Abandoned => "damaged",
        }
        .to_owned(),
        tenants: labelled
            .iter()
            .filter(|(_, tenant)| tenant.copy == copy.id)
            .map(|(name, _)| name.clone())
            .collect(),
    };
    api::Content {
        content_hash: hash.to_string(),
        ref_count: report.tenants.iter().map(|tenant| tenant.references).sum(),
        tenant_refs: labelled.iter().map(|(name, tenant)| (name.clone(), tenant.references)).collect(),
        size: report.size,
        charging: report.charging,
        charged_bytes: labelled.iter().map(|(name, tenant)| (name.clone(), tenant.charged_bytes)).collect(),
        copies: report.copies.iter().map(copy).collect(),
    }
}

fn parse_hash(text: &str) -> Result<ContentHash, Failure> {
    text.parse().map_err(|error| invalid_argument(format!("{error}")))
}

async fn content(call: Call<'_>) -> Result<api::Content, HttpError> {
    let hash = parse_hash(call.name)?;
    let report = call.app.deps.filer.call(token(&call.caller), ContentUsage { hash }).await?;
    Ok(content_json(&hash, &report))
}

fn shared_content_json(content: SharedContent) -> api::SharedContent {
    api::SharedContent {
        content_hash: content.hash.to_string(),
        size: content.size,
        tenant: content.tenant,
        share_type: content.share_type,
        since: api::Timestamp::from_unix_ms(content.since_ms),
    }
}

async fn shared_contents(call: Call<'_>) -> Result<api::SharedContentPage, HttpError> {
    let Call { app, caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let after = hex::decode(call.query.text(api::AFTER))
        .map_err(|_| invalid_argument("`after` must be the `next` of the previous page"))?;
    let hash = call.query.non_empty(api::HASH).map(parse_hash).transpose()?;
    let filter = SharedQuery {
        side: if call.query.flag(api::TO_OTHERS) { Side::To } else { Side::From },
        hash,
        after,
        limit,
    };
    let caller = match call.query.non_empty(api::TENANT) {
        None => caller,
        Some(name) => {
            tree::open(app, caller, TreePath::parse_unencoded(&format!("tenant:{name}/"))?).await?.1
        }
    };
    let (found, next) = app.deps.filer.call(token(&caller), filter).await?;
    let contents = found.into_iter().map(shared_content_json).collect();
    Ok(api::SharedContentPage { contents, next: next.map(hex::encode) })
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::ReferencingTenant;
    use hay_common::charging::Charging;
    use hay_common::ids::Cookie;
    use hay_common::ids::CopyId;
    use hay_common::ids::VolumeId;
    use hay_common::model::Codec;
    use serde_json::{Value, json};

    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn id(n: u128) -> TenantId {
        TenantId::from_random(n << 64)
    }

    /// Checks the format given in the requirements: `{"tenant:A": 2, "tenant:B": 1}`.
    #[test]
    fn golden_references_to_a_content() {
        let copy = |n: u128, state| Copy {
            id: CopyId::from_random(n << 64),
            location: Location::Volume { volume: VolumeId(7), cookie: Cookie(1) },
            codec: Codec::PLAIN,
            stored_bytes: 11,
            state,
        };
        let tenant = |n: u128, name: Option<&str>, references, charged_bytes| ReferencingTenant {
            tenant: id(n),
            name: name.map(str::to_owned),
            references,
            copy: CopyId::from_random(1 << 64),
            charged_bytes,
        };
        let report = ContentReport {
            size: 11,
            charging: Charging::Split,
            tenants: vec![tenant(1, Some("A"), 2, 6), tenant(2, Some("B"), 1, 5)],
            copies: vec![copy(1, CopyState::Live), copy(2, CopyState::PendingDeletion)],
        };
        let hash = ContentHash([0xab; 32]);
        let value = serde_json::to_value(content_json(&hash, &report)).unwrap();
        let expected = json!({
            "content_hash": "ab".repeat(32),
            "ref_count": 3,
            "tenant_refs": { "tenant:A": 2, "tenant:B": 1 },
            "size": 11,
            "charging": "split",
            "charged_bytes": { "tenant:A": 6, "tenant:B": 5 },
            "copies": [
                {
                    "id": CopyId::from_random(1 << 64), "volume": 7, "stored_bytes": 11, "state": "live",
                    "tenants": ["tenant:A", "tenant:B"],
                },
                {
                    "id": CopyId::from_random(2 << 64), "volume": 7, "stored_bytes": 11, "state": "condemned",
                    "tenants": [],
                },
            ],
        });
        assert_eq!(value, expected);
        assert_eq!(label(Some("shared/x"), id(3)), "/shared/x");
        assert_eq!(label(None, id(3)), format!("tenant:{}", id(3)));
    }

    #[test]
    fn report_sums_before_rounding() {
        // Half a byte-hour on each day.
        let day = |n, stored| {
            let usage =
                DailyUsage { stored, charged: 0, bytes: n + 1, files: 1, shared_in: 3, shared_out: 0 };
            (20_000 * DAY_MS + n * DAY_MS, usage)
        };
        let days = vec![day(0, 1_800_000), day(1, (1 << 100) + 1_800_000)];
        let report = UsageReport { tenant: id(1), name: None, charging: Charging::Full, days };
        let without_remainder = (1_u128 << 100) / MS_PER_HOUR;
        let total = ((1_u128 << 100) + 3_600_000) / MS_PER_HOUR;
        let id = id(1);
        let expected = format!(
            "tenant,day,stored_byte_hours,charged_byte_hours,bytes,files,shared_in_bytes,shared_out_bytes\n\
             {id},2024-10-04,0,0,1,1,3,0\n{id},2024-10-05,{},0,2,1,3,0\n{id},total,{total},0,2,1,6,0\n",
            ((1_u128 << 100) + 1_800_000) / MS_PER_HOUR
        );
        assert!(total > without_remainder);
        assert_eq!(report_csv(&report), expected);
        let text =
            serde_json::to_string(&usage_report_json(&report, 20_000 * DAY_MS, 20_001 * DAY_MS)).unwrap();
        assert!(text.contains(&format!("\"total\":{{\"stored_byte_hours\":{total},")), "{text}");
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&value["from"], &value["days"][1]["day"]), (&json!("2024-10-04"), &json!("2024-10-05")));
    }

    #[test]
    fn day_accepts_only_plain_dates() {
        assert_eq!(parse_day("2024-10-04").map(date), Ok("2024-10-04".to_owned()));
        for invalid in ["2024-10-04T00:00:00Z", "", "2024-13-04", "yesterday!"] {
            assert_eq!(parse_day(invalid).unwrap_err().code, ErrorCode::InvalidArgument, "{invalid}");
        }
    }
}
