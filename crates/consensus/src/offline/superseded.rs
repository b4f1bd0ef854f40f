//! The directory of a stopped member whose group a forced recovery has superseded.

use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, SharedDisk};

use crate::error::StartError;
use crate::storage::lineage::{Competitor, read_successor, superseded_message};
use crate::storage::quarantine::{self, Marker};

/// A member that has learned of a forced recovery, and so never opens again.
pub struct SupersededMember {
    successor: Competitor,
}

impl SupersededMember {
    /// Returns the member in the Raft directory `dir`, if it is superseded. Blocks.
    ///
    /// # Errors
    /// Fails if the directory is unreadable or corrupt.
    pub fn find(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StartError> {
        Ok(read_successor(disk, dir)?.map(|successor| Self { successor }))
    }

    /// The address of the member from which it learned of the recovery.
    pub fn recovered_at(&self) -> &str {
        &self.successor.address
    }

    /// Explains its state and the next step. `group` is `master` or `filer`.
    pub fn describe(&self, group: &str) -> String {
        superseded_message(group, &self.successor)
    }

    /// Quarantines all files in `role_dir`, and returns where they are. At its next start, the member joins the
    /// recovered group as a learner with a new id. Blocks.
    ///
    /// # Errors
    /// Fails if the disk fails. [`finish_quarantine`](crate::finish_quarantine) completes an interrupted run.
    pub fn rejoin(self, disk: &SharedDisk, role_dir: &Path, now_ms: u64) -> Result<PathBuf, StartError> {
        let Competitor { address, lineage } = self.successor;
        let damage = format!("the forced recovery at {address} superseded its group");
        let marker = Marker { group_id: lineage.group_id, damage };
        quarantine::quarantine_superseded(disk.as_ref(), role_dir, &marker, now_ms)
    }
}
