//! Describes tiers, disks, erasure coding and fault tolerance for operators.

pub(crate) mod coding;
pub(crate) mod disks;
pub(crate) mod survival;
pub(crate) mod usage;
