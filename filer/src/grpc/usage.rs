//! Request handling and wire conversions for usage reports, charging and content ownership.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::ContentHash;
use hay_namespace::charging::contents::{ContentReport, Referring};
use hay_namespace::charging::report::{Period, UsageReport};
use hay_namespace::charging::shared::{SharedContent, SharedQuery};
use hay_namespace::schema::charging::{ChargingRow, Day, Side};
use hay_proto::convert::{ConvertError, WireId, optional, required};
use hay_proto::v1::{self, usage_request::Ask};

use super::inbound;
use crate::server::core::Core;

/// Handles a usage query.
pub(super) async fn answer(core: &Core, request: v1::UsageRequest) -> Result<v1::UsageReply, Failure> {
    let caller = inbound::caller(request.caller)?;
    Ok(match required("usage.ask", request.ask)? {
        Ask::Report(wanted) => report(core.usage_report(caller.token, period(&wanted)?).await?),
        Ask::Charging(v1::Empty {}) => state(&core.charging(caller.token).await?),
        Ask::Content(hash) => {
            let hash = ContentHash::from_wire("usage.content", &hash)?;
            content(core.content(caller.token, hash).await?)
        }
        Ask::Shared(page) => {
            let (found, next) = core.shared_contents(caller, shared_query(page)?).await?;
            let shared = found.iter().map(shared).collect();
            v1::UsageReply { shared, next: next.unwrap_or_default().into(), ..Default::default() }
        }
    })
}

fn period(wanted: &v1::UsagePeriod) -> Result<Period, ConvertError> {
    let v1::UsagePeriod { tenant, from_ms, to_ms } = wanted;
    Ok(Period { tenant: optional("usage.tenant", tenant)?, from_ms: *from_ms, to_ms: *to_ms })
}

fn shared_query(page: v1::SharedContentsPage) -> Result<SharedQuery, ConvertError> {
    let hash = (!page.hash.is_empty()).then(|| ContentHash::from_wire("usage.shared.hash", &page.hash));
    Ok(SharedQuery {
        side: if page.to_others { Side::To } else { Side::From },
        hash: hash.transpose()?,
        after: page.after.into(),
        limit: page.limit as usize,
    })
}

fn report(report: UsageReport) -> v1::UsageReply {
    let history = v1::UsageHistory {
        tenant: report.tenant.to_wire(),
        name: report.name.unwrap_or_default(),
        days: report.days.into_iter().map(day).collect(),
    };
    v1::UsageReply { charging: report.charging.to_string(), report: Some(history), ..Default::default() }
}

fn day((begin_ms, day): (u64, Day)) -> v1::UsageDay {
    let wide = |number: u128| Bytes::copy_from_slice(&number.to_be_bytes());
    v1::UsageDay {
        begin_ms,
        stored: wide(day.stored),
        charged: wide(day.charged),
        bytes: day.bytes,
        files: day.files,
        shared_in: day.shared_in,
        shared_out: day.shared_out,
    }
}

fn state(row: &ChargingRow) -> v1::UsageReply {
    let in_force = row.by.to_string();
    let state = v1::ChargingState { in_force, since_ms: row.done_ms, is_reckoning: row.at.is_some() };
    v1::UsageReply { charging: row.mode.to_string(), state: Some(state), ..Default::default() }
}

fn content(report: ContentReport) -> v1::UsageReply {
    let tenant = |referring: Referring| v1::ContentTenant {
        tenant: referring.tenant.to_wire(),
        name: referring.name.unwrap_or_default(),
        references: referring.references,
        copy: referring.copy.to_wire(),
        pays: referring.pays,
    };
    let content = v1::ContentReport {
        size: report.size,
        tenants: report.tenants.into_iter().map(tenant).collect(),
        copies: report.copies.into_iter().map(Into::into).collect(),
    };
    v1::UsageReply { charging: report.charging.to_string(), content: Some(content), ..Default::default() }
}

fn shared(content: &SharedContent) -> v1::SharedContent {
    v1::SharedContent {
        hash: content.hash.to_wire(),
        size: content.row.size,
        tenant: content.other.to_wire(),
        share_type: content.row.by.name().to_owned(),
        since_ms: content.row.since_ms,
    }
}
