//! Starts and polls the background jobs of volume servers.

use hay_common::error::Failure;
use hay_common::ids::VolumeId;

use super::{VolumeClient, silent};
use crate::grpc;
use crate::limits::CHORE_ASKED_WAIT;

/// A background job on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chore {
    /// Reads the whole volume and verifies its checksums.
    Verify,
    /// Rewrites the volume without its deleted needles.
    Compact,
}

/// The state of a background job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChoreState {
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
pub struct ChoreStatus {
    pub state: ChoreState,
    /// Bytes processed so far.
    pub done_bytes: u64,
    /// Total bytes to process.
    pub of_bytes: u64,
    /// When the job last ended, in milliseconds since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// Human-readable result or error of the last run.
    pub result: String,
    /// Number of damaged needles found, including those that were repaired.
    pub damaged: u64,
}

impl VolumeClient {
    /// Starts a background job on the replica at `address`, unless it is already running or queued, and
    /// returns its status. With `only_look`, only returns the status.
    ///
    /// # Errors
    /// Fails if the server rejects the job or does not answer within `CHORE_ASKED_WAIT`.
    pub async fn chore(
        &self,
        address: &str,
        volume: VolumeId,
        chore: Chore,
        only_look: bool,
    ) -> Result<ChoreStatus, Failure> {
        let server = self.peers.volume(address)?;
        let asked = grpc::volume::chore(&server, volume, chore, only_look);
        tokio::time::timeout(CHORE_ASKED_WAIT, asked).await.unwrap_or_else(|_| Err(silent(address)))
    }
}
