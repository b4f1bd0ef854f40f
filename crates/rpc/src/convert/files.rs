//! The messages of `Begin`.

use hay_common::chunking::Chunking;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_metadata::files::{BeginPut, BeginResult, NewContent, PutFile};

use super::encoded::{from_optional_postcard, to_optional_postcard};
use super::{
    WireId, decode_caller, encode_optional, encode_optional_array, from_postcard, optional, optional_array,
    to_postcard,
};
use crate::v1;

impl From<BeginPut> for v1::BeginRequest {
    fn from(begin: BeginPut) -> Self {
        let put = PutFile { content: begin.content.unwrap_or(NewContent::Empty), ..begin.put };
        Self {
            caller: Some(begin.caller.into()),
            put: to_postcard(&put),
            has_content: begin.content.is_some(),
            labels: to_optional_postcard(put.labels.as_ref()),
            session: encode_optional(begin.ticket.map(|(session, _)| session)),
            sequence: begin.ticket.map_or(0, |(_, sequence)| sequence),
            size: begin.size,
            md5: encode_optional_array(begin.md5),
        }
    }
}

impl TryFrom<v1::BeginRequest> for BeginPut {
    type Error = Failure;

    fn try_from(request: v1::BeginRequest) -> Result<Self, Failure> {
        let caller = decode_caller(request.caller)?;
        let mut put: PutFile = from_postcard("begin.put", &request.put)?;
        put.labels = from_optional_postcard("begin.labels", &request.labels)?;
        put.content.drop_copy_outside_volumes();
        let content = request.has_content.then_some(put.content);
        let ticket = optional("begin.session", &request.session)?.map(|session| (session, request.sequence));
        let md5 = optional_array("begin.md5", &request.md5)?;
        Ok(Self { caller, put, content, size: request.size, ticket, md5 })
    }
}

impl From<BeginResult> for v1::BeginReply {
    fn from(result: BeginResult) -> Self {
        match result {
            BeginResult::Finished(put) => Self { finished: Some(put.into()), ..Self::default() },
            BeginResult::Proceed {
                tenant,
                required_encryption,
                stage_bytes_max,
                chunking,
                is_key_used,
                required_secret,
                existing_copy,
            } => Self {
                tenant: tenant.to_wire(),
                finished: None,
                required_encryption: required_encryption.map(Into::into),
                stage_bytes_max,
                is_content_defined: chunking == Chunking::Content,
                is_key_used,
                required_secret: required_secret.map(Into::into),
                existing_copy: existing_copy.map(Into::into),
            },
        }
    }
}

impl TryFrom<v1::BeginReply> for BeginResult {
    type Error = Failure;

    fn try_from(reply: v1::BeginReply) -> Result<Self, Failure> {
        if let Some(outcome) = reply.finished {
            return outcome.try_into().map(Self::Finished);
        }
        Ok(Self::Proceed {
            tenant: TenantId::from_wire("begin.tenant", &reply.tenant)?,
            required_encryption: reply.required_encryption.map(TryInto::try_into).transpose()?,
            stage_bytes_max: reply.stage_bytes_max,
            chunking: if reply.is_content_defined { Chunking::Content } else { Chunking::Fixed },
            is_key_used: reply.is_key_used,
            required_secret: reply.required_secret.map(TryInto::try_into).transpose()?,
            existing_copy: reply.existing_copy.map(TryInto::try_into).transpose()?,
        })
    }
}
