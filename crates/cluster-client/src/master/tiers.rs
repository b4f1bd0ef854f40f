//! The status of the tiers, and the jobs that move volumes between them.

use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_common::tiers::{Job, JobAction, JobList, TierStatus};

use super::MasterClient;
use crate::grpc::tiers as grpc;

impl MasterClient {
    /// Returns the capacity, use and share of reads of each tier.
    pub async fn tier_status(&self) -> Result<TierStatus, Failure> {
        grpc::status(&self.0.master).await
    }

    /// Starts moving a volume. `to` is a tier, or the id or address of a volume server. With `dry_run`, only
    /// returns the job that would start.
    pub async fn move_volume(&self, id: VolumeId, to: &str, dry_run: bool) -> Result<Job, Failure> {
        grpc::move_volume(&self.0.master, id, to, dry_run).await
    }

    /// Lists the moves in progress or, with `planned`, those that the masters would start now.
    pub async fn list_jobs(&self, planned: bool) -> Result<JobList, Failure> {
        grpc::list_jobs(&self.0.master, planned).await
    }

    /// Pauses, resumes or cancels a move. With `dry_run`, only checks that this is possible.
    pub async fn change_job(&self, id: u64, action: JobAction, dry_run: bool) -> Result<Job, Failure> {
        grpc::change_job(&self.0.master, id, action, dry_run).await
    }
}
