//! Rules for nearly full disks, on which masters, volume servers and filers must agree.

use crate::limits::MIB;

/// On a nearly full disk, a volume is compacted once this percentage of it is garbage.
const GARBAGE_PERCENT_MIN: u64 = 1;
/// Less garbage than this never justifies rewriting a volume early.
const GARBAGE_BYTES_MIN: u64 = MIB as u64;
/// On a nearly full disk, garbage is urgent once it exceeds this fraction (1/n) of the free space above the
/// reserve.
const URGENT_GARBAGE_DIVISOR: u64 = 8;
/// On a full disk, compaction leaves this fraction (1/n) of the reserve to logs, databases and deletes.
const RESERVE_FLOOR_DIVISOR: u64 = 4;

/// Whether a disk is so full that its `garbage_bytes` should be reclaimed now, below the usual threshold.
/// `usable_bytes` is its free space above the reserve. With less than `headroom_bytes`, it is nearly full.
pub fn is_garbage_urgent(garbage_bytes: u64, usable_bytes: u64, headroom_bytes: u64) -> bool {
    garbage_bytes
        > if usable_bytes < headroom_bytes { usable_bytes / URGENT_GARBAGE_DIVISOR } else { usable_bytes }
}

/// Whether a volume has enough garbage to be compacted on a disk where garbage is urgent.
pub fn is_worth_reclaiming(garbage_bytes: u64, size_bytes: u64) -> bool {
    garbage_bytes >= GARBAGE_BYTES_MIN
        && garbage_bytes.saturating_mul(100) >= size_bytes.saturating_mul(GARBAGE_PERCENT_MIN)
}

/// The bytes that a compaction must leave free when it writes into the free-space reserve.
pub fn compaction_floor(free_bytes: u64, reserve_bytes: u64) -> u64 {
    reserve_bytes.min(free_bytes) / RESERVE_FLOOR_DIVISOR
}

/// The message of a `storage_full` error. It uses MiB, because in GiB both sizes would usually look equal.
pub fn describe_full(owner: &str, free_bytes: u64, reserve_bytes: u64) -> String {
    let (free, reserve) = (free_bytes / MIB as u64, reserve_bytes / MIB as u64);
    format!(
        "the disk of {owner} is full: {free} MiB are free, and {reserve} MiB are reserved \
         (--free-space-reserve); delete files, add space or lower the reserve"
    )
}
