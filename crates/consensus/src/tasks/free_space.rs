//! Measures the member's free space for its probe reports, so that a member that is short of space does not lead.

use std::path::PathBuf;

use hay_common::disk::SharedDisk;

use super::stand_down::membership;
use crate::network::Network;
use crate::network::probe::FreeSpace;
use crate::storage::types::Raft;

/// State of the task that measures the free space.
pub(crate) struct FreeSpaceWatch {
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) disk: SharedDisk,
    /// The member's directory.
    pub(crate) dir: PathBuf,
    pub(crate) reserve_bytes: u64,
}

impl FreeSpaceWatch {
    /// Runs until it is aborted. It is separate from the probes, which must not wait for the disk.
    pub(crate) async fn run(self) {
        let probes = &self.network.probes;
        loop {
            let has_others = membership(&self.raft).nodes().count() > 1;
            let free_space = if has_others { self.measure().await } else { FreeSpace::Unknown };
            probes.record_free_space(free_space);
            tokio::time::sleep(probes.interval).await;
        }
    }

    async fn measure(&self) -> FreeSpace {
        let (disk, dir) = (self.disk.clone(), self.dir.clone());
        match hay_blocking::blocking(self.disk.as_ref(), move || disk.space(&dir)).await {
            Ok(Ok(space)) => FreeSpace::of(space.free, self.reserve_bytes),
            // A filer that cannot measure its space refuses writes.
            Ok(Err(_)) => FreeSpace::Short,
            Err(_) => FreeSpace::Unknown,
        }
    }
}
