//! Storage tiers, and the jobs that move volumes between them.

use hay_api as api;
use hay_common::tiers::{Job, JobAction, JobList, TierStatus};

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

impl Client {
    /// Returns the capacity, use and share of reads of each tier.
    pub async fn tier_status(&self) -> Result<TierStatus, ApiError> {
        self.call(route(&api::GET_TIER_STATUS).expecting()).await
    }

    /// Returns the tiers that a read of the file would touch now.
    pub async fn file_tier(&self, path: &RemotePath) -> Result<api::FileTier, ApiError> {
        self.call(route(&api::GET_FILE_TIER).query("path", path.absolute())).await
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
