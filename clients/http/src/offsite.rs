//! Requests to the jobs of the off-site copy. They need an administrator.

use hay_api as api;
use http::Method;

use crate::{ApiError, Client, routes};

impl Client {
    /// Has the store publish a recovery point now. The cluster's status shows when it is complete.
    pub async fn request_offsite_point(&self) -> Result<api::OffsiteRequested, ApiError> {
        self.json(Method::POST, routes::OFFSITE_POINT).await
    }

    /// Has the store read its entire off-site copy, and ship again what is damaged.
    pub async fn start_offsite_audit(&self) -> Result<api::OffsiteRequested, ApiError> {
        self.json(Method::POST, routes::OFFSITE_AUDIT).await
    }

    /// Ends a copy whose setting was removed. Fails with `precondition_failed` while the leading filer has the setting.
    pub async fn end_offsite(&self) -> Result<api::OffsiteRequested, ApiError> {
        self.json(Method::POST, routes::OFFSITE_END).await
    }

    /// Starts to heal lost contents from the off-site copy, unless that is in progress.
    pub async fn start_offsite_healing(&self) -> Result<api::OffsiteHealing, ApiError> {
        self.json(Method::POST, routes::OFFSITE_HEAL).await
    }

    /// Returns the progress of the latest healing. Fails with `not_found` if the leading filer has begun none.
    pub async fn offsite_healing(&self) -> Result<api::OffsiteHealing, ApiError> {
        self.json(Method::GET, routes::OFFSITE_HEAL).await
    }
}
