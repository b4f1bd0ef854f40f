//! Decides how intact data is rearranged within a tier.

pub(crate) mod balance;
pub(crate) mod drain;
pub(crate) mod replica_count;
pub(crate) mod shards;
