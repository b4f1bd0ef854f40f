//! Decides which servers take a new volume, replica or shard.
//!
//! Hosts are in the masters' state, because a new leader must know those of dead servers. They are recorded only
//! once they matter, and until then each directory counts as a host.

pub(crate) mod capacity;
pub(crate) mod census;
pub(crate) mod new_volumes;
pub(crate) mod shards;
pub(crate) mod slots;
pub(crate) mod targets;
