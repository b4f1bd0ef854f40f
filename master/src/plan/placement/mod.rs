//! Decides which servers take a new volume, replica or shard.

pub(crate) mod capacity;
pub(crate) mod census;
pub(crate) mod new_volumes;
pub(crate) mod shards;
pub(crate) mod slots;
pub(crate) mod targets;
