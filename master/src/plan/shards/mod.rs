//! The stripes of erasure-coded volumes: their index, their adoption and their deletion.
//! See docs/design/volumes.md.
//!
//! If no index is intact, one is restored from the data shards, and deleted needles return as orphans. The restored
//! index counts as complete, so a volume is coded only from a complete replica. After a loss of the masters, the
//! new ones adopt the indexes, or the shards alone if no index is left, and learn the stripes from the shards'
//! headers.
//!
//! Shards are plain files. If they were volumes, any planner or fsck that failed to skip them would delete their
//! contents as orphans.
//!
//! The masters delete an ended stripe once the volume's members are healthy, and a replaced shard once its
//! successor is intact. An abandoned shard never rejoins its stripe, because the index no longer has the stubs of
//! its needles.

pub(super) mod adopt;
pub(super) mod cleanup;
pub(super) mod index;
