//! Chooses the volumes to empty. No I/O.
//!
//! A *sparse* volume is a sealed one whose live bytes are a small fraction of a full volume.

use hay_cluster_client::master::VolumeInfo;
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;

use crate::limits::{
    SPARSE_VOLUME_DIVISOR, SPARSE_VOLUME_REFERENCE_BYTES_MIN, SPARSE_VOLUME_REFERENCES, SPARSE_VOLUMES_MAX,
};

/// Returns the volumes to empty, the cheapest first. `volumes` must be in the order of their ids.
pub(super) fn select(volumes: &[VolumeInfo], was_attempted: impl Fn(VolumeId) -> bool) -> Vec<&VolumeInfo> {
    let sparse_below_bytes = full_volume_bytes(volumes) / SPARSE_VOLUME_DIVISOR;
    let is_candidate = |volume: &&VolumeInfo| {
        live_bytes(volume) < sparse_below_bytes && can_be_emptied(volume) && !was_attempted(volume.id)
    };
    let mut sparse: Vec<&VolumeInfo> = volumes.iter().filter(is_candidate).collect();
    // A few sparse volumes are tolerated, because a move costs a write and puts old contents back into the hot tier.
    if sparse.len() <= SPARSE_VOLUMES_MAX {
        return Vec::new();
    }
    sparse.sort_by_key(|volume| live_bytes(volume));
    sparse.truncate(sparse.len() - SPARSE_VOLUMES_MAX / 2);
    sparse
}

/// Estimates the size of a full volume from the newest ones. By the measure of an old, larger volume, the volumes
/// that receive the moved contents could be sparse themselves.
fn full_volume_bytes(volumes: &[VolumeInfo]) -> u64 {
    let newest = volumes.iter().rev().take(SPARSE_VOLUME_REFERENCES);
    let sizes = newest.map(|volume| volume.size_bytes);
    sizes.fold(SPARSE_VOLUME_REFERENCE_BYTES_MIN, u64::max)
}

fn live_bytes(volume: &VolumeInfo) -> u64 {
    volume.size_bytes.saturating_sub(volume.garbage_bytes)
}

fn can_be_emptied(volume: &VolumeInfo) -> bool {
    volume.state == VolumeState::Sealed
        && volume.needles > 0
        && volume.collection.is_empty()
        && !volume.is_cold_or_coded()
        && is_healthy(volume)
}

fn is_healthy(volume: &VolumeInfo) -> bool {
    volume.read_only_reason.is_none()
        && volume.members.iter().all(|member| member.alive && !member.filling && member.damaged == 0)
}

#[cfg(test)]
mod tests {
    use hay_common::ids::Epoch;
    use hay_common::model::SizeClass;

    use super::*;

    fn selected(sizes_mib: impl IntoIterator<Item = u64>) -> Vec<u32> {
        let volume = |(id, size_mib): (u32, u64)| VolumeInfo {
            id: VolumeId(id),
            epoch: Epoch(1),
            class: SizeClass::Large,
            state: VolumeState::Sealed,
            members: Vec::new(),
            size_bytes: size_mib << 20,
            offline_size_bytes: 0,
            needles: 1,
            garbage_bytes: 0,
            collection: String::new(),
            tier: "hot".to_owned(),
            read_only_reason: None,
            coding: None,
        };
        let volumes: Vec<VolumeInfo> = (0..).zip(sizes_mib).map(volume).collect();
        select(&volumes, |_| false).iter().map(|volume| volume.id.0).collect()
    }

    #[test]
    fn only_the_smallest_of_many_sparse_volumes_are_selected() {
        assert_eq!(selected((0..64).chain([730])), [0; 0]);
        assert_eq!(selected((0..65).rev().chain([730])), (32..65).rev().collect::<Vec<_>>());
        assert_eq!(selected([32 << 10].into_iter().chain([730; 100])), [0; 0]);
        assert_eq!(selected([30; 100]), [0; 0], "the full volumes of a small tier");
    }
}
