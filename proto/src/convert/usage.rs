//! Conversions of the types in `hay_metadata::usage`.

use bytes::Bytes;
use hay_common::charging::Charging;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_metadata::caller::Caller;
use hay_metadata::usage::{
    ChargingState, ContentReport, DailyUsage, Period, ReferencingTenant, SharedContent, SharedQuery, Side,
    UsageQuery, UsageReport,
};

use super::{
    ConvertError, Paged, WireId, array, decode_all, decode_caller, encode_all, encode_limit, encode_optional,
    non_empty, optional, required,
};
use crate::v1;
use crate::v1::usage_request::Query as WireQuery;

fn decode_charging(name: &str) -> Result<Charging, Failure> {
    name.parse().map_err(|_| {
        let text = format!("the filer reported the unknown charging mode {name:?}; upgrade this gateway");
        Failure::new(ErrorCode::Internal, text)
    })
}

impl v1::UsageRequest {
    pub fn new(caller: Caller, query: UsageQuery) -> Self {
        let query = match query {
            UsageQuery::Report(Period { tenant, from_ms, to_ms }) => {
                WireQuery::Report(v1::UsagePeriod { tenant: encode_optional(tenant), from_ms, to_ms })
            }
            UsageQuery::Charging => WireQuery::Charging(v1::Empty {}),
            UsageQuery::Content(hash) => WireQuery::Content(hash.to_wire()),
            UsageQuery::Shared(query) => WireQuery::Shared(v1::SharedContentsPage {
                to_others: query.side == Side::To,
                hash: encode_optional(query.hash),
                after: query.after.into(),
                limit: encode_limit(query.limit),
            }),
        };
        Self { caller: Some(caller.into()), query: Some(query) }
    }
}

impl TryFrom<v1::UsageRequest> for (Caller, UsageQuery) {
    type Error = Failure;

    fn try_from(request: v1::UsageRequest) -> Result<Self, Failure> {
        let caller = decode_caller(request.caller)?;
        let query = match required("usage.query", request.query)? {
            WireQuery::Report(v1::UsagePeriod { tenant, from_ms, to_ms }) => {
                UsageQuery::Report(Period { tenant: optional("usage.tenant", &tenant)?, from_ms, to_ms })
            }
            WireQuery::Charging(_) => UsageQuery::Charging,
            WireQuery::Content(hash) => UsageQuery::Content(ContentHash::from_wire("usage.content", &hash)?),
            WireQuery::Shared(query) => UsageQuery::Shared(SharedQuery {
                side: if query.to_others { Side::To } else { Side::From },
                hash: optional("usage.shared.hash", &query.hash)?,
                after: query.after.into(),
                limit: query.limit as usize,
            }),
        };
        Ok((caller, query))
    }
}

impl From<UsageReport> for v1::UsageReply {
    fn from(report: UsageReport) -> Self {
        let history = v1::UsageHistory {
            tenant: report.tenant.to_wire(),
            name: report.name.unwrap_or_default(),
            days: report.days.iter().map(|(begin_ms, day)| encode_day(*begin_ms, day)).collect(),
        };
        Self { charging: report.charging.to_string(), report: Some(history), ..Self::default() }
    }
}

impl TryFrom<v1::UsageReply> for UsageReport {
    type Error = Failure;

    fn try_from(reply: v1::UsageReply) -> Result<Self, Failure> {
        let history = required("usage.report", reply.report)?;
        Ok(Self {
            tenant: TenantId::from_wire("usage.tenant", &history.tenant)?,
            name: non_empty(history.name),
            charging: decode_charging(&reply.charging)?,
            days: decode_all(history.days)?,
        })
    }
}

fn encode_day(begin_ms: u64, day: &DailyUsage) -> v1::UsageDay {
    v1::UsageDay {
        begin_ms,
        stored: Bytes::copy_from_slice(&day.stored.to_be_bytes()),
        charged: Bytes::copy_from_slice(&day.charged.to_be_bytes()),
        bytes: day.bytes,
        files: day.files,
        shared_in: day.shared_in,
        shared_out: day.shared_out,
    }
}

impl TryFrom<v1::UsageDay> for (u64, DailyUsage) {
    type Error = ConvertError;

    fn try_from(day: v1::UsageDay) -> Result<Self, ConvertError> {
        let usage = DailyUsage {
            stored: u128::from_be_bytes(array("usage_day.stored", &day.stored)?),
            charged: u128::from_be_bytes(array("usage_day.charged", &day.charged)?),
            bytes: day.bytes,
            files: day.files,
            shared_in: day.shared_in,
            shared_out: day.shared_out,
        };
        Ok((day.begin_ms, usage))
    }
}

impl From<ChargingState> for v1::UsageReply {
    fn from(charging: ChargingState) -> Self {
        let state = v1::ChargingState {
            effective_mode: charging.effective_mode.to_string(),
            since_ms: charging.since_ms.unwrap_or(0),
            is_computing: charging.is_computing,
        };
        Self { charging: charging.mode.to_string(), state: Some(state), ..Self::default() }
    }
}

impl TryFrom<v1::UsageReply> for ChargingState {
    type Error = Failure;

    fn try_from(reply: v1::UsageReply) -> Result<Self, Failure> {
        let state = required("usage.state", reply.state)?;
        Ok(Self {
            mode: decode_charging(&reply.charging)?,
            effective_mode: decode_charging(&state.effective_mode)?,
            since_ms: Some(state.since_ms).filter(|ms| *ms > 0),
            is_computing: state.is_computing,
        })
    }
}

impl From<ContentReport> for v1::UsageReply {
    fn from(report: ContentReport) -> Self {
        let content = v1::ContentReport {
            size: report.size,
            tenants: encode_all(report.tenants),
            copies: encode_all(report.copies),
        };
        Self { charging: report.charging.to_string(), content: Some(content), ..Self::default() }
    }
}

impl TryFrom<v1::UsageReply> for ContentReport {
    type Error = Failure;

    fn try_from(reply: v1::UsageReply) -> Result<Self, Failure> {
        let content = required("usage.content", reply.content)?;
        Ok(Self {
            size: content.size,
            charging: decode_charging(&reply.charging)?,
            tenants: decode_all(content.tenants)?,
            copies: decode_all(content.copies)?,
        })
    }
}

impl From<ReferencingTenant> for v1::ContentTenant {
    fn from(holder: ReferencingTenant) -> Self {
        Self {
            tenant: holder.tenant.to_wire(),
            name: holder.name.unwrap_or_default(),
            references: holder.references,
            copy: holder.copy.to_wire(),
            charged_bytes: holder.charged_bytes,
        }
    }
}

impl TryFrom<v1::ContentTenant> for ReferencingTenant {
    type Error = ConvertError;

    fn try_from(holder: v1::ContentTenant) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("content_tenant.tenant", &holder.tenant)?,
            name: non_empty(holder.name),
            references: holder.references,
            copy: CopyId::from_wire("content_tenant.copy", &holder.copy)?,
            charged_bytes: holder.charged_bytes,
        })
    }
}

impl From<Paged<SharedContent, Option<Vec<u8>>>> for v1::UsageReply {
    fn from(Paged { items, next }: Paged<SharedContent, Option<Vec<u8>>>) -> Self {
        Self { shared: encode_all(items), next: next.unwrap_or_default().into(), ..Self::default() }
    }
}

impl TryFrom<v1::UsageReply> for (Vec<SharedContent>, Option<Vec<u8>>) {
    type Error = ConvertError;

    fn try_from(reply: v1::UsageReply) -> Result<Self, ConvertError> {
        Ok((decode_all(reply.shared)?, non_empty(reply.next.into())))
    }
}

impl From<SharedContent> for v1::SharedContent {
    fn from(SharedContent { hash, size, tenant, share_type, since_ms }: SharedContent) -> Self {
        Self { hash: hash.to_wire(), size, tenant: tenant.to_wire(), share_type, since_ms }
    }
}

impl TryFrom<v1::SharedContent> for SharedContent {
    type Error = ConvertError;

    fn try_from(content: v1::SharedContent) -> Result<Self, ConvertError> {
        Ok(Self {
            hash: ContentHash::from_wire("shared_content.hash", &content.hash)?,
            size: content.size,
            tenant: TenantId::from_wire("shared_content.tenant", &content.tenant)?,
            share_type: content.share_type,
            since_ms: content.since_ms,
        })
    }
}
