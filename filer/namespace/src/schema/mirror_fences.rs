//! The fences of mirrors' targets. See [`crate::tree::mirror_fences`].

use hay_common::ids::TenantId;
use hay_metadata::mirror_fences::{FenceSettings, MirrorFence};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::values::Row;

/// First state-machine version with this row.
pub const SINCE: u8 = 29;

/// The key of a [`MirrorFencesRow`].
pub fn mirror_fences(tenant: TenantId) -> Key {
    key(Family::MirrorFences, &[tenant.as_bytes()])
}

/// The fences of one tree. The row outlasts them, so that no revision is used again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorFencesRow {
    pub last_revision: u64,
    pub directories: Vec<FencedDirectory>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencedDirectory {
    /// Empty, or ends in a slash.
    pub path: String,
    /// The tenant of the user that the settings name.
    pub home: TenantId,
    pub fence: MirrorFence,
}

impl MirrorFencesRow {
    pub fn find(&self, path: &str) -> Option<&MirrorFence> {
        self.directories.iter().find(|directory| directory.path == path).map(|directory| &directory.fence)
    }

    /// Gives a directory a new fence, which no run holds.
    pub fn insert(&mut self, path: &str, home: TenantId, settings: FenceSettings) {
        self.remove(path);
        self.last_revision += 1;
        let fence = MirrorFence { settings, revision: self.last_revision, holder: None };
        self.directories.push(FencedDirectory { path: path.to_owned(), home, fence });
    }

    pub fn remove(&mut self, path: &str) {
        self.directories.retain(|directory| directory.path != path);
    }
}

impl Row for MirrorFencesRow {
    const NAME: &'static str = "mirror-fences";
}
