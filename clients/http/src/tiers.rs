//! Storage tiers, and the jobs that move volumes between them.

use std::time::Duration;

use hay_api as api;
use hay_common::tiers::{Job, JobAction, JobList, TierStatus};

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

/// The time that a server may need to read one page of a promotion from a slow bucket.
const PROMOTION_PAGE_TIME: Duration = Duration::from_secs(600);

impl Client {
    /// Returns the capacity, use and share of reads of each tier.
    pub async fn tier_status(&self) -> Result<TierStatus, ApiError> {
        self.call(route(&api::GET_TIER_STATUS).expecting()).await
    }

    /// Returns the tiers that a read of the file would touch now.
    pub async fn file_tier(&self, path: &RemotePath) -> Result<api::FileTier, ApiError> {
        self.call(route(&api::GET_FILE_TIER).query("path", path.absolute())).await
    }

    /// Returns a tenant's weight in tiering decisions.
    pub async fn tenant_weight(&self, tenant: &str) -> Result<api::TenantWeight, ApiError> {
        self.call(route(&api::GET_TENANT_WEIGHT).at(tenant)).await
    }

    /// Stores a tenant's weight. With `None`, the gateways' settings apply again.
    pub async fn set_tenant_weight(
        &self,
        tenant: &str,
        weight: Option<u32>,
    ) -> Result<api::TenantWeight, ApiError> {
        let request = api::SetTenantWeightRequest { weight };
        self.mutate(route(&api::SET_TENANT_WEIGHT).at(tenant).json(&request)).await
    }

    /// Returns the tiers of one page of the files below a directory. `after` is the previous page's `next`.
    pub async fn directory_tiers(
        &self,
        directory: &RemotePath,
        after: Option<&str>,
    ) -> Result<api::DirectoryTiers, ApiError> {
        let route = route(&api::GET_DIRECTORY_TIERS).query("path", directory.absolute());
        self.call(route.optional("after", after)).await
    }

    /// Keeps promoted copies of one page of the files below a directory, for at least `duration`.
    pub async fn promote_directory(
        &self,
        directory: &RemotePath,
        duration: Duration,
        after: Option<&str>,
    ) -> Result<api::DirectoryPromotion, ApiError> {
        let route = route(&api::PROMOTE_DIRECTORY).query("path", directory.absolute());
        let route = route.query("seconds", duration.as_secs()).optional("after", after);
        self.mutate(route.taking(PROMOTION_PAGE_TIME)).await
    }

    /// Lists the moves that the masters would start now.
    pub async fn tier_plan(&self) -> Result<JobList, ApiError> {
        self.call(route(&api::GET_TIER_PLAN)).await
    }

    /// Starts moving a volume to a tier or a volume server, or with `dry_run` only describes the move.
    pub async fn move_volume(&self, id: u32, to: &str, dry_run: bool) -> Result<Job, ApiError> {
        self.call(route(&api::MOVE_VOLUME).at(id).query("to", to).query("dry_run", dry_run)).await
    }

    /// Lists the volume moves in progress.
    pub async fn jobs(&self) -> Result<JobList, ApiError> {
        self.call(route(&api::LIST_JOBS)).await
    }

    /// Lists the background jobs of the servers.
    pub async fn background_jobs(&self) -> Result<api::BackgroundJobs, ApiError> {
        self.call(route(&api::LIST_BACKGROUND_JOBS)).await
    }

    /// Pauses, resumes or cancels a move, or with `dry_run` only checks that this is possible.
    pub async fn change_job(&self, id: u64, action: JobAction, dry_run: bool) -> Result<Job, ApiError> {
        let endpoint = match action {
            JobAction::Pause => &api::PAUSE_JOB,
            JobAction::Resume => &api::RESUME_JOB,
            JobAction::Cancel => &api::CANCEL_JOB,
        };
        self.call(route(endpoint).at(id).query("dry_run", dry_run)).await
    }
}
