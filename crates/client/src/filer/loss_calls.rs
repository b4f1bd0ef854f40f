//! The filer's record of losses.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_metadata::losses::{LossReport, LossRequest, LostFiles, LostFilesQuery};
use hay_proto::convert::{from_postcard, to_postcard};
use hay_proto::v1;
use tonic::{Code, Request};

use super::FilerClient;
use crate::grpc::into_reply;

impl FilerClient {
    /// Reports the known losses of one volume, or of all.
    pub async fn losses(&self, volume: Option<VolumeId>) -> Result<LossReport, Failure> {
        from_postcard("losses.reply", &self.call_losses(LossRequest::Report(volume)).await?)
    }

    /// Returns a page of the files that cannot be read.
    pub async fn lost_files(&self, query: LostFilesQuery) -> Result<LostFiles, Failure> {
        from_postcard("losses.reply", &self.call_losses(LossRequest::Files(query)).await?)
    }

    /// Has the unreadable copies in a volume marked as abandoned, in the background. Idempotent.
    pub async fn abandon_copies(&self, volume: VolumeId) -> Result<(), Failure> {
        self.call_losses(LossRequest::Abandon(volume)).await.map(drop)
    }

    async fn call_losses(&self, request: LossRequest) -> Result<Bytes, Failure> {
        self.with_retries(v1::LossesRequest { request: to_postcard(&request) }, |request| async move {
            match self.0.filer.losses(Request::new(request)).await {
                Err(status) if status.code() == Code::Unimplemented => {
                    let text = "the filer runs an older release, which records no losses; upgrade all filers";
                    Err(Failure::new(ErrorCode::PreconditionFailed, text))
                }
                result => Ok(into_reply(result)?.reply),
            }
        })
        .await
    }
}
