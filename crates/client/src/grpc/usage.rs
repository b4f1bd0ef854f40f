//! Filer calls for usage and charging.

use hay_common::charging::Charging;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_proto::convert::{ConvertError, WireId, array, required};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, usage_request::Ask};
use tonic::Request;

use super::filer::caller;
use crate::filer::{
    Caller, ChargingState, ContentReport, ContentTenant, SharedContent, SharedContents, UsageDay,
    UsagePeriod, UsageReport,
};

async fn ask(filer: &DynFiler, from: Caller, ask: Ask) -> Result<v1::UsageReply, Failure> {
    let request = v1::UsageRequest { caller: caller(from), ask: Some(ask) };
    let reply = filer.usage(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner())
}

fn mode(name: &str) -> Result<Charging, Failure> {
    name.parse().map_err(|_| {
        let text = format!("a filer charges tenants in a way that this program does not know: {name:?}");
        Failure::new(ErrorCode::Internal, text)
    })
}

fn named(name: String) -> Option<String> {
    Some(name).filter(|name| !name.is_empty())
}

pub(crate) async fn report(
    filer: &DynFiler,
    from: Caller,
    period: UsagePeriod,
) -> Result<UsageReport, Failure> {
    let UsagePeriod { tenant, from_ms, to_ms } = period;
    let tenant = tenant.map(|tenant| tenant.to_wire()).unwrap_or_default();
    let reply = ask(filer, from, Ask::Report(v1::UsagePeriod { tenant, from_ms, to_ms })).await?;
    let report = required("usage.report", reply.report)?;
    Ok(UsageReport {
        tenant: TenantId::from_wire("usage.tenant", &report.tenant)?,
        name: named(report.name),
        charging: mode(&reply.charging)?,
        days: report.days.iter().map(day).collect::<Result<_, _>>()?,
    })
}

fn day(day: &v1::UsageDay) -> Result<UsageDay, ConvertError> {
    Ok(UsageDay {
        begin_ms: day.begin_ms,
        stored_byte_ms: u128::from_be_bytes(array("usage_day.stored", &day.stored)?),
        charged_byte_ms: u128::from_be_bytes(array("usage_day.charged", &day.charged)?),
        bytes: day.bytes,
        files: day.files,
        shared_in_bytes: day.shared_in,
        shared_out_bytes: day.shared_out,
    })
}

pub(crate) async fn charging(filer: &DynFiler, from: Caller) -> Result<ChargingState, Failure> {
    let reply = ask(filer, from, Ask::Charging(v1::Empty {})).await?;
    let state = required("usage.state", reply.state)?;
    Ok(ChargingState {
        mode: mode(&reply.charging)?,
        in_force: mode(&state.in_force)?,
        since_ms: Some(state.since_ms).filter(|ms| *ms > 0),
        is_reckoning: state.is_reckoning,
    })
}

pub(crate) async fn content(
    filer: &DynFiler,
    from: Caller,
    hash: ContentHash,
) -> Result<ContentReport, Failure> {
    let reply = ask(filer, from, Ask::Content(hash.to_wire())).await?;
    let report = required("usage.content", reply.content)?;
    Ok(ContentReport {
        size: report.size,
        charging: mode(&reply.charging)?,
        tenants: report.tenants.into_iter().map(tenant).collect::<Result<_, _>>()?,
        copies: report.copies.into_iter().map(TryInto::try_into).collect::<Result<_, ConvertError>>()?,
    })
}

fn tenant(tenant: v1::ContentTenant) -> Result<ContentTenant, ConvertError> {
    Ok(ContentTenant {
        tenant: TenantId::from_wire("content_tenant.tenant", &tenant.tenant)?,
        name: named(tenant.name),
        references: tenant.references,
        copy: CopyId::from_wire("content_tenant.copy", &tenant.copy)?,
        pays: tenant.pays,
    })
}

pub(crate) async fn shared(
    filer: &DynFiler,
    from: Caller,
    wanted: SharedContents,
) -> Result<(Vec<SharedContent>, Option<Vec<u8>>), Failure> {
    let page = v1::SharedContentsPage {
        to_others: wanted.to_others,
        hash: wanted.hash.map(|hash| hash.to_wire()).unwrap_or_default(),
        after: wanted.after.into(),
        limit: wanted.limit,
    };
    let reply = ask(filer, from, Ask::Shared(page)).await?;
    let shared = |content: v1::SharedContent| {
        Ok::<_, ConvertError>(SharedContent {
            hash: ContentHash::from_wire("shared_content.hash", &content.hash)?,
            size: content.size,
            tenant: TenantId::from_wire("shared_content.tenant", &content.tenant)?,
            share_type: content.share_type,
            since_ms: content.since_ms,
        })
    };
    let found = reply.shared.into_iter().map(shared).collect::<Result<_, _>>()?;
    Ok((found, (!reply.next.is_empty()).then(|| reply.next.into())))
}
