//! What the map and the reports say about volumes and servers.

pub(crate) mod compare;
pub(crate) mod eligibility;
pub(crate) mod exposure;
pub(crate) mod faults;
pub(crate) mod mixed;
pub(crate) mod replicas;
pub(crate) mod shards;
pub(crate) mod sole;
pub(crate) mod space;
pub(crate) mod stray_files;
pub(crate) mod successors;
pub(crate) mod tiers;
