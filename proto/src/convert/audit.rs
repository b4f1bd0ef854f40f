//! Conversions of the types in `hay_metadata::audit` and `hay_common::audit`.

use std::collections::BTreeMap;

use bytes::Bytes;
use hay_common::audit::{Chain, ChainPage, ChainedRecord, Head, Stream};
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_metadata::audit::{
    AuditNames, AuditPage, AuditQuery, TimeOrder, decode_audit_cursor, encode_audit_cursor,
};
use hay_metadata::caller::Caller;

use super::{
    ConvertError, WireId, array, decode_all, decode_caller, encode_all, encode_limit, encode_optional,
    optional, required,
};
use crate::v1;

impl v1::AuditRequest {
    pub fn new(caller: Caller, query: AuditQuery) -> Self {
        Self {
            caller: Some(caller.into()),
            tenant: encode_optional(query.tenant),
            after: encode_audit_cursor(query.after).into(),
            limit: encode_limit(query.limit),
            principal: encode_optional(query.principal),
            since_ms: query.since_ms,
            until_ms: query.until_ms,
            prefix: query.prefix,
            newest_first: query.order.map(|order| order == TimeOrder::NewestFirst),
            after_ms: query.after_ms,
        }
    }
}

impl TryFrom<v1::AuditRequest> for (Caller, AuditQuery) {
    type Error = Failure;

    fn try_from(request: v1::AuditRequest) -> Result<Self, Failure> {
        let query = AuditQuery {
            tenant: optional("audit.tenant", &request.tenant)?,
            after: decode_audit_cursor(&request.after)?,
            principal: optional("audit.principal", &request.principal)?,
            since_ms: request.since_ms,
            until_ms: request.until_ms,
            prefix: request.prefix,
            order: request
                .newest_first
                .map(|newest| if newest { TimeOrder::NewestFirst } else { TimeOrder::OldestFirst }),
            after_ms: request.after_ms,
            limit: request.limit as usize,
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

impl From<AuditPage> for v1::AuditReply {
    fn from(page: AuditPage) -> Self {
        Self {
            parts: encode_all(page.parts),
            next: encode_audit_cursor(page.next).into(),
            next_ms: page.next_ms,
            tenant_names: encode_names(page.names.tenants),
            principal_names: encode_names(page.names.principals),
        }
    }
}

impl TryFrom<v1::AuditReply> for AuditPage {
    type Error = Failure;

    fn try_from(reply: v1::AuditReply) -> Result<Self, Failure> {
        let names = AuditNames {
            tenants: decode_names(reply.tenant_names)?,
            principals: decode_names(reply.principal_names)?,
        };
        Ok(Self {
            parts: decode_all(reply.parts)?,
            next: decode_audit_cursor(&reply.next)?,
            next_ms: reply.next_ms,
            names,
        })
    }
}

fn encode_names<Id: WireId>(names: BTreeMap<Id, String>) -> Vec<v1::AuditName> {
    names.into_iter().map(|(id, name)| v1::AuditName { id: id.to_wire(), name }).collect()
}

fn decode_names<Id: WireId + Ord>(names: Vec<v1::AuditName>) -> Result<BTreeMap<Id, String>, ConvertError> {
    names.into_iter().map(|named| Ok((Id::from_wire("audit_name.id", &named.id)?, named.name))).collect()
}

impl From<ChainPage> for v1::AuditPart {
    fn from(part: ChainPage) -> Self {
        Self {
            tenant: part.chain.tenant.to_wire(),
            stream: part.chain.stream as u32,
            dropped: Some(part.dropped.into()),
            head: Some(part.head.into()),
            records: encode_all(part.records),
            is_end: part.is_end,
        }
    }
}

impl TryFrom<v1::AuditPart> for ChainPage {
    type Error = ConvertError;

    fn try_from(part: v1::AuditPart) -> Result<Self, ConvertError> {
        let stream = u8::try_from(part.stream).ok().and_then(Stream::of);
        let unknown = ConvertError::Unknown { field: "audit_part.stream", value: u64::from(part.stream) };
        Ok(Self {
            chain: Chain {
                tenant: TenantId::from_wire("audit_part.tenant", &part.tenant)?,
                stream: stream.ok_or(unknown)?,
            },
            dropped: required("audit_part.dropped", part.dropped)?.try_into()?,
            head: required("audit_part.head", part.head)?.try_into()?,
            records: decode_all(part.records)?,
            is_end: part.is_end,
        })
    }
}

impl From<Head> for v1::AuditHead {
    fn from(head: Head) -> Self {
        Self { number: head.number, hash: Bytes::copy_from_slice(&head.hash) }
    }
}

impl TryFrom<v1::AuditHead> for Head {
    type Error = ConvertError;

    fn try_from(head: v1::AuditHead) -> Result<Self, ConvertError> {
        Ok(Self { number: head.number, hash: array("audit_head.hash", &head.hash)? })
    }
}

impl From<ChainedRecord> for v1::AuditRecord {
    fn from(record: ChainedRecord) -> Self {
        Self {
            before: Bytes::copy_from_slice(&record.before),
            hash: Bytes::copy_from_slice(&record.hash),
            record: record.record.into(),
        }
    }
}

impl TryFrom<v1::AuditRecord> for ChainedRecord {
    type Error = ConvertError;

    fn try_from(record: v1::AuditRecord) -> Result<Self, ConvertError> {
        Ok(Self {
            before: array("audit_record.before", &record.before)?,
            hash: array("audit_record.hash", &record.hash)?,
            record: record.record.into(),
        })
    }
}
