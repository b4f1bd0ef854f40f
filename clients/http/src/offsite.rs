//! Requests to the jobs of the off-site copy. They need an administrator.

use hay_api as api;

use crate::routes::route;
use crate::{ApiError, Client};

impl Client {
    /// Has the store publish a recovery point now. The cluster's status shows when it is complete.
    pub async fn request_offsite_point(&self) -> Result<api::OffsiteRequested, ApiError> {
        self.call(route(&api::REQUEST_OFFSITE_POINT)).await
    }

    /// Has the store read its entire off-site copy, and ship again what is damaged.
    pub async fn start_offsite_audit(&self) -> Result<api::OffsiteRequested, ApiError> {
        self.call(route(&api::AUDIT_OFFSITE)).await
    }

    /// Ends a copy whose setting was removed. Fails with `precondition_failed` while the leading filer has the setting.
    pub async fn end_offsite(&self) -> Result<api::OffsiteRequested, ApiError> {
        self.call(route(&api::END_OFFSITE)).await
    }

    /// Starts to heal lost contents from the off-site copy, unless that is in progress.
    pub async fn start_offsite_healing(&self) -> Result<api::OffsiteHealing, ApiError> {
        self.call(route(&api::HEAL_FROM_OFFSITE)).await
    }

    /// Returns the progress of the latest healing. Fails with `not_found` if the leading filer has begun none.
    pub async fn offsite_healing(&self) -> Result<api::OffsiteHealing, ApiError> {
        self.call(route(&api::GET_OFFSITE_HEALING)).await
    }
}
