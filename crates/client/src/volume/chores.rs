//! What volume servers are asked to do with their volumes in the background, and how it goes.

use hay_common::error::Failure;
use hay_common::ids::VolumeId;

use super::{VolumeClient, silent};
use crate::grpc;
use crate::limits::CHORE_ASKED_WAIT;

/// What is done to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chore {
    /// It is read to its end, and compared with its checksums.
    Verify,
    /// It is written anew without what was deleted.
    Compact,
}

/// How it goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChoreState {
    /// Nobody has asked for it, and it was not due, since the server started.
    Unknown,
    /// It waits for its turn.
    Waiting,
    /// It is under way.
    Running,
    /// It has ended well.
    Done,
    /// It has ended, and the volume is what it was.
    Failed,
}

/// A chore of one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChoreStatus {
    /// How it goes.
    pub state: ChoreState,
    /// So many bytes are done …
    pub done_bytes: u64,
    /// … of so many.
    pub of_bytes: u64,
    /// When it last ended, in milliseconds since 1970.
    pub ended_ms: Option<u64>,
    /// What came of it then, or why nothing did, for people.
    pub result: String,
    /// Damaged needles that it has met, those included that could be mended.
    pub damaged: u64,
}

impl VolumeClient {
    /// Has the server at `address` do a chore with its copy of a volume, where that neither is under way nor waits already; or with
    /// `only_look` asks how it goes.
    ///
    /// # Errors
    /// Why the server does not take it on, or that it does not answer.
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
