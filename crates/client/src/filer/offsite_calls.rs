//! The filer calls about the off-site copy.

use std::ops::Range;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::offsite::{
    LastPoint, LastPointStep, OffsiteReply, OffsiteRequest, OffsiteStatus, PlacedContent,
};
use hay_metadata::query::{MetadataQuery, MetadataReply};

use super::FilerClient;

/// The gateway makes these calls on its own authority.
pub(super) const NO_CALLER: Caller = Caller::new(TokenHash([0; 32]), None);

fn invalid_reply() -> Failure {
    Failure::new(ErrorCode::Unavailable, "the filer's reply about the off-site copy is invalid; try again")
}

impl FilerClient {
    pub async fn offsite_status(&self) -> Result<OffsiteStatus, Failure> {
        match self.query(NO_CALLER, &MetadataQuery::OffsiteStatus).await? {
            MetadataReply::OffsiteStatus(status) => Ok(status),
            _ => Err(invalid_reply()),
        }
    }

    pub async fn request_offsite(
        &self,
        caller: Caller,
        request: OffsiteRequest,
    ) -> Result<OffsiteReply, Failure> {
        match self.query(caller, &MetadataQuery::Offsite(request)).await? {
            MetadataReply::Offsite(reply) => Ok(reply),
            _ => Err(invalid_reply()),
        }
    }

    /// The leader answers when the point is settled, or after a short wait.
    pub async fn last_point(&self, step: LastPointStep) -> Result<LastPoint, Failure> {
        match self.query(NO_CALLER, &MetadataQuery::LastPoint(step)).await? {
            MetadataReply::LastPoint(state) => Ok(state),
            _ => Err(invalid_reply()),
        }
    }

    /// Reads a range of a restored copy from the bucket. The range must fit one RPC part.
    pub async fn read_offsite(&self, content: PlacedContent, range: Range<u32>) -> Result<Bytes, Failure> {
        match self.query(NO_CALLER, &MetadataQuery::ReadOffsite(content, range)).await? {
            MetadataReply::ReadOffsite(data) => data.verified().cloned().ok_or_else(invalid_reply),
            _ => Err(invalid_reply()),
        }
    }
}
