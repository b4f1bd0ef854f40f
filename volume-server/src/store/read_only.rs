//! A store whose file system is read-only, as Linux makes it after a disk error.
//!
//! The store keeps serving reads, so that the masters can copy its data away. They need its replicas to follow seals
//! and releases for that, which then take effect only in memory. The store never writes again until it is reopened, even
//! if the file system becomes writable, because its files no longer match its state.

use std::io;
use std::path::Path;
use std::sync::Arc;

use hay_common::disk::{Disk, OpenMode};
use hay_needle::State;

use super::Store;
use super::error::StoreError;
use super::shared::Shared;
use super::volume::Volume;

const REASON: &str = "the file system is read-only";

/// Whether the existing store in `dir` is on a read-only file system. The mount's flags would not show that, because
/// ext4 keeps them after an error. Writes nothing. Blocks.
pub fn is_read_only(disk: &dyn Disk, dir: &Path) -> bool {
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ReadOnlyFilesystem;
    disk.simulated_latency().is_none()
        && disk.open(&dir.join("node"), OpenMode::ReadWrite).is_err_and(is_refused)
}

impl Shared {
    /// How the existing files of a volume are opened.
    pub(super) fn open_mode(&self) -> OpenMode {
        if self.space.is_read_only() { OpenMode::Read } else { OpenMode::ReadWrite }
    }
}

impl Volume {
    /// Unlike [`Volume::fail`], this ends when the store is reopened, because the file itself is intact.
    pub(super) fn mark_read_only(&self) {
        let _guard = self.state_change.lock();
        let mut state = State::clone(&self.state.load());
        state.read_only.get_or_insert_with(|| REASON.to_owned());
        self.state.store(Arc::new(state));
    }
}

impl Store {
    pub fn is_read_only(&self) -> bool {
        self.shared.space.is_read_only()
    }

    /// Checks whether the file system has become read-only. Blocks.
    pub fn detect_read_only(&self) {
        let dir = &self.shared.config.dir;
        if self.is_read_only() || !is_read_only(self.shared.disk.as_ref(), dir) {
            return;
        }
        tracing::error!(dir = %dir.display(), "disk is read-only");
        let _guard = self.creation.lock();
        self.shared.space.mark_read_only();
        let volumes: Vec<_> = self.volumes.read().values().cloned().collect();
        volumes.iter().for_each(|volume| volume.mark_read_only());
    }

    pub(super) fn check_writable(&self) -> Result<(), StoreError> {
        match self.is_read_only() {
            true => {
                Err(StoreError::Unusable { path: self.shared.config.dir.clone(), reason: REASON.to_owned() })
            }
            false => Ok(()),
        }
    }
}
