//! The fence of a mirror's target.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

impl Client {
    /// Returns the fence of exactly this directory, if it has one.
    pub async fn fence(&self, directory: &RemotePath) -> Result<Option<api::Fence>, ApiError> {
        let status: api::FenceStatus = self.json(Method::GET, &routes::at(routes::FENCE, directory)).await?;
        Ok(status.fence)
    }

    /// Sets, changes or releases a fence. Once this returns, no write that the fence forbids can commit.
    pub async fn set_fence(
        &self,
        directory: &RemotePath,
        request: &api::SetFenceRequest,
    ) -> Result<(), ApiError> {
        self.mutate_with(Method::PUT, &routes::at(routes::FENCE, directory), request).await
    }

    /// Makes a run the only writer of a fenced directory. Its writes need [`crate::WriteOptions::mirror`].
    pub async fn claim_fence(
        &self,
        directory: &RemotePath,
        request: &api::ClaimFenceRequest,
    ) -> Result<(), ApiError> {
        self.mutate_with(Method::POST, &routes::at(routes::FENCE_CLAIM, directory), request).await
    }
}
