//! The fence of a mirror's target.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

impl Client {
    /// Returns the fence of exactly this directory, if it has one.
    pub async fn fence(&self, directory: &RemotePath) -> Result<Option<api::Fence>, ApiError> {
        Ok(self.call(route(&api::GET_FENCE).query("path", directory.absolute())).await?.fence)
    }

    /// Sets, changes or releases a fence. Once this returns, no write that the fence forbids can commit.
    pub async fn set_fence(
        &self,
        directory: &RemotePath,
        request: &api::SetFenceRequest,
    ) -> Result<(), ApiError> {
        self.mutate(route(&api::SET_FENCE).query("path", directory.absolute()).json(request)).await
    }

    /// Makes a run the only writer of a fenced directory. Its writes need [`crate::WriteOptions::mirror`].
    pub async fn claim_fence(
        &self,
        directory: &RemotePath,
        request: &api::ClaimFenceRequest,
    ) -> Result<(), ApiError> {
        self.mutate(route(&api::CLAIM_FENCE).query("path", directory.absolute()).json(request)).await
    }
}
