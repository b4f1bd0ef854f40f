//! A replicated log of opaque commands that drives a state machine. A thin layer over openraft.
//!
//! The caller supplies a [`StateMachine`] and proposes commands. This crate stores the log, batches commands
//! so that they share a sync, applies them in order on one thread, takes snapshots and purges the log below
//! them. It does not interpret the commands.

mod apply;
mod barrier;
mod bootstrap;
mod candidacy;
mod change_members;
pub mod check;
mod checked_file;
mod commit_pacer;
mod compaction;
mod config;
mod disk_space;
mod election;
mod error;
mod forced_recovery;
mod from_state;
mod group;
mod group_id;
pub mod grpc;
mod hand_over;
mod identity;
mod integrity;
mod leadership;
mod limits;
mod log;
mod machine;
mod member_scrub;
mod members;
pub mod memory_network;
mod network;
mod open;
mod pre_vote;
mod proposer;
mod receive;
mod rejoin;
mod snapshot;
mod start;
mod status;
mod transfer;
pub mod transport;
mod types;
mod wire;

#[cfg(test)]
mod tests;

pub use bootstrap::{BootstrapCheck, Verdict};
pub use change_members::{ChangeMembersError, MembersChange, MembersChanged};
pub use config::GroupConfig;
pub use error::{Leader, MembersError, ProposeError, ReadError, Rejection, ShutdownError, StartError};
pub use forced_recovery::{ForcedRecovery, Survivor, force_single_node};
pub use from_state::create_from_state;
pub use group::Group;
pub use group_id::GroupId;
pub use grpc::{GrpcTransport, RaftEndpoint};
pub use integrity::{Integrity, IntegrityConfig, RecoveryCopy, ScrubResult};
pub use log::shrink_log;
pub use machine::{CommandTime, Compactor, Position, StateError, StateMachine, Verifier};
pub use member_scrub::{MemberScrub, ScrubProgress};
pub use rejoin::{DamagedMember, finish_quarantine};
pub use snapshot::PinnedSnapshot;
pub use start::GroupDeps;
pub use status::{GroupCounters, GroupMember, GroupStatus};
