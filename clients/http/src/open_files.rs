//! Locks and handles. The requests make one attempt, because their callers have deadlines.

use hay_api as api;

use super::routes::route;
use super::{ApiError, Client};

impl Client {
    /// Takes, changes, renews or releases locks, without retrying.
    pub async fn set_locks(&self, request: &api::LockRequest) -> Result<api::LockResult, ApiError> {
        self.call_once(route(&api::SET_LOCKS).json(request)).await
    }

    /// Opens, renews or closes a handle, without retrying.
    pub async fn hold_file(&self, request: &api::HandleRequest) -> Result<api::Handle, ApiError> {
        self.call_once(route(&api::HOLD_FILE).json(request)).await
    }

    /// Fails if the write would be refused now. Does not retry.
    pub async fn check_write(
        &self,
        request: &api::WriteCheckRequest,
    ) -> Result<api::WriteCheckResult, ApiError> {
        self.call_once(route(&api::CHECK_WRITE).json(request)).await
    }

    /// Returns whether a write was applied, and prevents it otherwise. Does not retry.
    pub async fn settle_write(&self, request: &api::SettleRequest) -> Result<api::SettleResult, ApiError> {
        self.call_once(route(&api::SETTLE_WRITE).json(request)).await
    }
}
