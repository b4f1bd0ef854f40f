//! Wire conversions for the audit log.

use bytes::Bytes;
use hay_common::audit::{Chain, Head, Part, Sealed, Stream};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{PrincipalId, TenantId};
use hay_namespace::audit::query::{AuditPage, AuditQuery};
use hay_proto::convert::WireId;
use hay_proto::v1;

use super::inbound;
use crate::TokenHash;

/// Length of an audit log cursor: tenant, stream and record number.
const PLACE_BYTES: usize = 16 + 1 + 8;

/// Decodes the caller's token and the query.
pub(super) fn query(request: v1::AuditRequest) -> Result<(TokenHash, AuditQuery), Failure> {
    let tenant = (!request.tenant.is_empty()).then(|| TenantId::from_wire("audit.tenant", &request.tenant));
    let principal = (!request.principal.is_empty())
        .then(|| PrincipalId::from_wire("audit.principal", &request.principal));
    let wanted = AuditQuery {
        tenant: tenant.transpose()?,
        after: if request.after.is_empty() { None } else { Some(place(&request.after)?) },
        principal: principal.transpose()?,
        since_ms: request.since_ms,
        until_ms: request.until_ms,
        prefix: request.prefix,
        limit: request.limit as usize,
    };
    Ok((inbound::token(request.caller)?, wanted))
}

fn place(bytes: &[u8]) -> Result<(Chain, u64), Failure> {
    let read = || {
        let bytes: &[u8; PLACE_BYTES] = bytes.try_into().ok()?;
        let (tenant, rest) = bytes.split_first_chunk::<16>()?;
        let (stream, number) = rest.split_first()?;
        let chain = Chain { tenant: TenantId::from_slice(tenant)?, stream: Stream::of(*stream)? };
        Some((chain, u64::from_be_bytes(number.try_into().ok()?)))
    };
    read().ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, "that is no place in an audit log"))
}

fn head(head: &Head) -> Option<v1::AuditHead> {
    Some(v1::AuditHead { number: head.number, hash: Bytes::copy_from_slice(&head.hash) })
}

fn part(part: Part) -> v1::AuditPart {
    let record = |sealed: Sealed| v1::AuditRecord {
        before: Bytes::copy_from_slice(&sealed.before),
        hash: Bytes::copy_from_slice(&sealed.hash),
        record: sealed.record.into(),
    };
    v1::AuditPart {
        tenant: part.chain.tenant.to_wire(),
        stream: part.chain.stream as u32,
        dropped: head(&part.dropped),
        head: head(&part.head),
        records: part.records.into_iter().map(record).collect(),
        is_end: part.is_end,
    }
}

/// Encodes a page of records.
pub(super) fn page(page: AuditPage) -> v1::AuditReply {
    let next = page.next.map(|(chain, number)| {
        let stream = [chain.stream as u8];
        [chain.tenant.as_bytes().as_slice(), &stream, &number.to_be_bytes()].concat()
    });
    v1::AuditReply {
        parts: page.parts.into_iter().map(part).collect(),
        next: next.unwrap_or_default().into(),
    }
}
