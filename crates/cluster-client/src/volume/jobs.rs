//! Starts and polls the background jobs of volume servers.

use hay_common::error::Failure;
use hay_common::ids::VolumeId;

use super::{VolumeClient, timed_out};
use crate::grpc;
use crate::limits::VOLUME_JOB_REQUEST_TIMEOUT;

/// A background job on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeJob {
    /// Reads the whole volume and verifies its checksums.
    Verify,
    /// Rewrites the volume without its deleted needles.
    Compact,
}

/// The state of a background job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeJobState {
    /// The job has been neither requested nor due since the server started.
    Unknown,
    /// The job is queued.
    Waiting,
    Running,
    /// The job succeeded.
    Done,
    /// The job failed and left the volume unchanged.
    Failed,
}

/// The status of a background job on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeJobStatus {
    pub state: VolumeJobState,
    /// Bytes processed so far.
    pub done_bytes: u64,
    /// Total bytes to process.
    pub total_bytes: u64,
    /// When the job last ended, in milliseconds since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// Human-readable result or error of the last run.
    pub result: String,
    /// Number of damaged needles found, including those that were repaired.
    pub damaged: u64,
}

impl VolumeClient {
    /// Starts a background job on the replica at `address`, unless it is queued or a running scrub, and
    /// returns its status. With `status_only`, only returns the status.
    ///
    /// # Errors
    /// Fails if the server rejects the job or does not answer within `VOLUME_JOB_REQUEST_TIMEOUT`.
    pub async fn job(
        &self,
        address: &str,
        volume: VolumeId,
        job: VolumeJob,
        status_only: bool,
    ) -> Result<VolumeJobStatus, Failure> {
        let server = self.peers.volume(address)?;
        let call = grpc::volume::job(&server, volume, job, status_only);
        tokio::time::timeout(VOLUME_JOB_REQUEST_TIMEOUT, call)
            .await
            .unwrap_or_else(|_| Err(timed_out(address)))
    }
}
