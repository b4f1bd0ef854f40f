//! Filer calls for the audit log.

use hay_common::audit::{Chain, Head, Part, Sealed, Stream};
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_proto::convert::{ConvertError, WireId, array, required};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1;
use tonic::Request;

use super::filer::caller;
use crate::filer::{Audit, AuditPage, Caller};

pub(crate) async fn audit(filer: &DynFiler, from: Caller, wanted: Audit) -> Result<AuditPage, Failure> {
    let request = v1::AuditRequest {
        caller: caller(from),
        tenant: wanted.tenant.map(|id| id.to_wire()).unwrap_or_default(),
        after: wanted.after,
        limit: wanted.limit,
        principal: wanted.principal.map(|id| id.to_wire()).unwrap_or_default(),
        since_ms: wanted.since_ms,
        until_ms: wanted.until_ms,
        prefix: wanted.prefix,
    };
    let reply = filer.audit(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::AuditReply { parts, next } = reply.into_inner();
    Ok(AuditPage { parts: parts.into_iter().map(part).collect::<Result<_, _>>()?, next })
}

fn part(part: v1::AuditPart) -> Result<Part, ConvertError> {
    let stream = u8::try_from(part.stream).ok().and_then(Stream::of);
    let unknown = ConvertError::Unknown { field: "audit_part.stream", value: u64::from(part.stream) };
    let chain = Chain {
        tenant: TenantId::from_wire("audit_part.tenant", &part.tenant)?,
        stream: stream.ok_or(unknown)?,
    };
    Ok(Part {
        chain,
        dropped: head(part.dropped)?,
        head: head(part.head)?,
        records: part.records.into_iter().map(record).collect::<Result<_, _>>()?,
        is_end: part.is_end,
    })
}

fn head(head: Option<v1::AuditHead>) -> Result<Head, ConvertError> {
    let v1::AuditHead { number, hash } = required("audit_part.head", head)?;
    Ok(Head { number, hash: array("audit_head.hash", &hash)? })
}

fn record(record: v1::AuditRecord) -> Result<Sealed, ConvertError> {
    Ok(Sealed {
        before: array("audit_record.before", &record.before)?,
        hash: array("audit_record.hash", &record.hash)?,
        record: record.record.into(),
    })
}
