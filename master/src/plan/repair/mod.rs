//! Decides how lost replicas and shards are replaced.

pub(crate) mod automatic;
pub(crate) mod backfills;
pub(crate) mod shards;
