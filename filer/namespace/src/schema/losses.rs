//! The rows of the record of losses. See [`crate::contents::losses`].

use hay_common::ids::VolumeId;
pub use hay_metadata::losses::VolumeLoss;

use super::keys::{Family, Key, key};
use super::values::Row;

impl Row for VolumeLoss {
    const NAME: &'static str = "volume-loss";
}

/// The key of a [`VolumeLoss`].
pub fn volume_loss(volume: VolumeId) -> Key {
    key(Family::VolumeLoss, &[&volume.0.to_be_bytes()])
}

/// The key of a volume's fence. See [`crate::contents::fences`].
pub fn volume_fence(volume: VolumeId) -> Key {
    key(Family::VolumeFence, &[&volume.0.to_be_bytes()])
}

/// The volume in a key of [`volume_loss`] or [`volume_fence`].
pub fn volume_in(key: &[u8]) -> Option<VolumeId> {
    key.get(1..)?.try_into().ok().map(u32::from_be_bytes).map(VolumeId)
}
