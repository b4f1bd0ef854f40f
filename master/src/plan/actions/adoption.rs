//! The result of planning an adoption.

use hay_common::ids::VolumeId;

use crate::live::OldData;
use crate::state::Command;

/// Why a volume is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// The replicas have different size classes, so they belong to different volumes.
    #[error(
        "volume servers hold different volumes with this id: one for small contents and one for large \
         contents"
    )]
    ClassMismatch,
    /// The volume must be sealed before it can be merged.
    #[error("the volume is writable; seal it with `hay volume seal` and try again")]
    Writable,
    /// A repair is about to change its members.
    #[error("the volume is being repaired; try again when the repair has finished")]
    Repairing,
    /// It already has the maximum number of members.
    #[error("the volume already has the maximum number of replicas")]
    TooManyReplicas,
    /// Only shards are left, and no server can restore their index.
    #[error(
        "only its shards are left, and no server can take their index; set tiering.erasure on the volume servers"
    )]
    NoIndexServer,
    /// A volume can have only one stripe.
    #[error(
        "two erasure-coded volumes have this id; decode the one in the map with `hay volume move` and try again"
    )]
    TwoStripes,
    /// An index server has not read its stubs yet.
    #[error("a server is still reading the volume's index; try again")]
    IndexUnread,
    #[error("the shards of too many volumes are being copied; try again when they have finished")]
    TooManySalvages,
}

/// The adoption of one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoption {
    pub volume: VolumeId,
    /// The command that adds it to the map.
    pub command: Command,
    /// Needle count of the largest replica.
    pub needles: u64,
    /// Size of the largest replica.
    pub size_bytes: u64,
    /// Whether it will be under-replicated.
    pub is_under_replicated: bool,
}

/// The volumes to adopt and the volumes to skip.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Volumes to adopt, in id order.
    pub adopted: Vec<Adoption>,
    /// Volumes whose old data is salvaged in the background.
    pub salvaged: Vec<(VolumeId, OldData)>,
    /// Skipped volumes.
    pub skipped: Vec<(VolumeId, SkipReason)>,
}
