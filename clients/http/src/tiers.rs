//! Storage tiers, and the jobs that move volumes between them.

use hay_common::tiers::{Job, JobAction, JobList, TierStatus};
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

impl Client {
    /// Returns the capacity, use and share of reads of each tier.
    pub async fn tier_status(&self) -> Result<TierStatus, ApiError> {
        self.json(Method::GET, routes::TIERS).await
    }

    /// Returns the tiers that a read of the file would touch now.
    pub async fn file_tier(&self, path: &RemotePath) -> Result<hay_api::FileTier, ApiError> {
        self.json(Method::GET, &routes::file_tier(path)).await
    }

    /// Lists the moves that the masters would start now.
    pub async fn tier_plan(&self) -> Result<JobList, ApiError> {
        self.json(Method::GET, routes::TIER_PLAN).await
    }

    /// Starts moving a volume to a tier or a volume server, or with `dry_run` only describes the move.
    pub async fn move_volume(&self, id: u32, to: &str, dry_run: bool) -> Result<Job, ApiError> {
        self.json(Method::POST, &routes::move_volume(id, to, dry_run)).await
    }

    /// Lists the volume moves in progress.
    pub async fn jobs(&self) -> Result<JobList, ApiError> {
        self.json(Method::GET, routes::JOBS).await
    }

    /// Lists the background jobs of the servers.
    pub async fn background_jobs(&self) -> Result<hay_api::BackgroundJobs, ApiError> {
        self.json(Method::GET, routes::BACKGROUND_JOBS).await
    }

    /// Pauses, resumes or cancels a move, or with `dry_run` only checks that this is possible.
    pub async fn change_job(&self, id: u64, action: JobAction, dry_run: bool) -> Result<Job, ApiError> {
        self.json(Method::POST, &routes::job_action(id, action.name(), dry_run)).await
    }
}
