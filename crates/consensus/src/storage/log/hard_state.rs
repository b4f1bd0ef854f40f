//! Durable log state other than the entries: the vote, the purge position and any truncation in progress.

use std::io;
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, SharedDisk};
use serde::{Deserialize, Serialize};

use crate::error::StartError;
use crate::storage::checked_file::FileFormat;
use crate::storage::types::{LogId, Vote};

pub(crate) const STATE_FILE: &str = "state";

const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayRaftS", version: 1 };

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HardState {
    pub(crate) vote: Option<Vote>,
    /// The last purged entry. A durable snapshot covers it and all earlier entries.
    pub(crate) purged: Option<LogId>,
    /// The first index of a truncation in progress. Set before any entry is removed, and cleared after the
    /// last.
    pub(crate) truncating_from: Option<u64>,
}

impl HardState {
    pub(crate) fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Self, StartError> {
        Ok(FILE_FORMAT.read(disk, &log_dir.join(STATE_FILE))?.unwrap_or_default())
    }
}

/// The file that stores the hard state. Each change rewrites it, because votes, purges and truncations are
/// rare.
pub(crate) struct HardStateFile {
    disk: SharedDisk,
    path: PathBuf,
    state: HardState,
}

impl HardStateFile {
    pub(crate) fn open(disk: SharedDisk, log_dir: &Path) -> Result<Self, StartError> {
        let state = HardState::read(disk.as_ref(), log_dir)?;
        Ok(Self { disk, path: log_dir.join(STATE_FILE), state })
    }

    pub(crate) fn get(&self) -> &HardState {
        &self.state
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    /// Applies `change` and makes the result durable.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut HardState)) -> io::Result<()> {
        let mut next = self.state;
        change(&mut next);
        FILE_FORMAT.publish(self.disk.as_ref(), &self.path, &next)?;
        self.state = next;
        Ok(())
    }
}
