//! Describes tiers, disks and erasure coding for operators.

pub(crate) mod coding;
pub(crate) mod disks;
pub(crate) mod usage;
