//! The lines of `hay cluster status` that account for the bytes in the volumes.

use hay_api::SpaceUse;
use hay_common::units::format_bytes;

pub(super) fn space_lines(space: &SpaceUse) -> Vec<String> {
    let total = format!(
        "space       {} before replication: {} in use, {} awaiting collection, {} awaiting compaction, {} overhead",
        format_bytes(space.total_bytes),
        format_bytes(space.in_use_bytes),
        format_bytes(space.awaiting_collection_bytes),
        format_bytes(space.garbage_bytes),
        format_bytes(space.overhead_bytes),
    );
    let orphans = (space.orphan_bytes > 0).then(|| {
        format!(
            "orphans     {} that no file refers to; `hay fsck --cluster --repair` deletes those in sealed volumes \
             after two days",
            format_bytes(space.orphan_bytes)
        )
    });
    let unconfirmed = (space.unconfirmed_bytes > 0).then(|| {
        format!(
            "            {} in writes and deletions in progress, or in orphans, which `hay fsck --cluster --repair` \
             deletes",
            format_bytes(space.unconfirmed_bytes)
        )
    });
    [total].into_iter().chain(unconfirmed).chain(orphans).collect()
}
