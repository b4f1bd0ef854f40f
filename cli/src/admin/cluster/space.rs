//! The lines of `hay cluster status` that account for the bytes in the volumes.

use hay_api::{GcStatus, SpaceUse};
use hay_common::units::{format_bytes, format_duration};

pub(super) fn space_lines(space: &SpaceUse, gc: Option<&GcStatus>) -> Vec<String> {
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
    [total].into_iter().chain(reclaim_lines(space, gc)).chain(unconfirmed).chain(orphans).collect()
}

/// Says when the space of deleted files returns.
fn reclaim_lines(space: &SpaceUse, gc: Option<&GcStatus>) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(GcStatus { grace_ms: Some(grace_ms), oldest_ms: Some(oldest_ms), .. }) = gc {
        let mut times =
            vec![format_duration(grace_ms.saturating_sub(*oldest_ms)), format_duration(*grace_ms)];
        times.dedup();
        lines.push(format!(
            "deleted files are collected in {}, unless a backup still needs them",
            times.join(" to ")
        ));
    }
    if space.awaiting_collection_bytes + space.garbage_bytes > 0 {
        lines.push("collected space returns when its volume is compacted; `hay volume compact --all` does that at once".to_owned());
    }
    lines.iter().map(|line| format!("            {line}")).collect()
}
