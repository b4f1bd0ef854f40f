//! Decides what happens to data that is lost, or that the map does not contain.

pub(crate) mod abandon;
pub(crate) mod adopt;
pub(crate) mod foreign_shards;
pub(crate) mod leftovers;
pub(crate) mod salvage;
