//! The filer's record of losses.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_metadata::losses::{LossReport, LossRequest, LostFiles, LostFilesQuery};
use hay_rpc::convert::{from_postcard, to_postcard};
use hay_rpc::v1;
use tonic::Request;

use super::FilerClient;
use crate::grpc::into_reply;

impl FilerClient {
    /// Reports the known losses of one volume, or of all.
    pub async fn losses(&self, volume: Option<VolumeId>) -> Result<LossReport, Failure> {
        from_postcard("losses.reply", &self.call_losses(LossRequest::Report(volume)).await?)
    }

    /// Returns a page of the files that cannot be read.
    pub async fn lost_files(&self, query: LostFilesQuery) -> Result<LostFiles, Failure> {
        from_postcard("losses.reply", &self.call_losses(LossRequest::Files(Box::new(query))).await?)
    }

    /// Has the unreadable copies in a volume marked as abandoned, in the background. Idempotent.
    pub async fn abandon_copies(&self, volume: VolumeId) -> Result<(), Failure> {
        self.call_losses(LossRequest::Abandon(volume)).await.map(drop)
    }

    /// Returns once the filers refuse new copies in a volume, with `copy_gone`. Idempotent.
    pub async fn fence_volume(&self, volume: VolumeId) -> Result<(), Failure> {
        self.call_losses(LossRequest::Fence(volume)).await.map(drop)
    }

    /// Returns those of `volumes` in which the filers refuse new copies.
    pub async fn fenced_among(&self, volumes: Vec<VolumeId>) -> Result<Vec<VolumeId>, Failure> {
        from_postcard("losses.reply", &self.call_losses(LossRequest::Fenced(volumes)).await?)
    }

    async fn call_losses(&self, request: LossRequest) -> Result<Bytes, Failure> {
        self.with_retries(v1::LossesRequest { request: to_postcard(&request) }, |request| async move {
            Ok(into_reply(self.0.filer.losses(Request::new(request)).await)?.reply)
        })
        .await
    }
}
