//! The components that run beside openraft. None of them knows the [`Group`](crate::Group) that owns them.

pub(crate) mod barrier;
pub(crate) mod bootstrap;
pub(crate) mod compaction;
pub(crate) mod diagnosis;
pub(crate) mod discovery;
pub(crate) mod election;
pub(crate) mod follower_reads;
pub(crate) mod free_space;
pub(crate) mod integrity;
pub(crate) mod leadership;
pub(crate) mod members;
pub(crate) mod pre_vote;
pub(crate) mod proposer;
pub(crate) mod read_index;
pub(crate) mod stand_down;
pub(crate) mod tenure;
